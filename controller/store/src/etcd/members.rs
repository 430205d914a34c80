//! The members of the cluster. All calls go to one member, and to the next after it has failed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use etcd_client::{
    Certificate, Client, ConnectOptions, Error, Identity, KvClient, LeaseClient, TlsOptions,
    WatchClient,
};
use tokio::sync::{Mutex, watch};

use super::{fault, settings::Access};

/// HTTP/2 pings distinguish a server that hangs from one that is idle. etcd closes connections that send them more
/// often than every 5 s, or while no call is open (`too_many_pings`).
const PING_EVERY: Duration = Duration::from_secs(6);
/// How long a ping may go unanswered.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// How long connecting to one member may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest answer, as in etcd's own client. A slow watcher gets up to 1,000 revisions in one answer, which
/// may exceed tonic's default of 4 MB.
const LONGEST_ANSWER: usize = i32::MAX as usize;

/// One member.
#[derive(Clone)]
pub struct Member {
    /// Its index among the endpoints.
    n: usize,
    pub endpoint: Arc<str>,
    pub kv: KvClient,
    pub lease: LeaseClient,
    pub watch: WatchClient,
    /// What it was opened with.
    pub access: Arc<Access>,
    sign_in: Arc<SignIn>,
    /// The member that calls go to.
    current: Arc<watch::Sender<usize>>,
    members: usize,
}

/// Exchanges the user's password for a token, which the member forgets some minutes after its last use.
struct SignIn {
    /// How often it was done.
    times: AtomicU64,
    client: Mutex<Client>,
}

/// All members, each with its own connection: a tonic channel over all of them keeps sending calls to dead
/// ones.
pub struct Members {
    all: Vec<Member>,
    current: Arc<watch::Sender<usize>>,
    pub access: Arc<Access>,
}

impl Members {
    /// Connects lazily.
    pub async fn new(endpoints: &[String], access: Access) -> Result<Members, Error> {
        let access = Arc::new(access);
        let mut all = Vec::new();
        let current = Arc::new(watch::Sender::new(0));
        for (n, endpoint) in endpoints.iter().enumerate() {
            let client = Client::connect([endpoint], Some(options(&access))).await?;
            let (kv, watch) = (client.kv_client(), client.watch_client());
            all.push(Member {
                n,
                endpoint: endpoint.as_str().into(),
                kv: kv.max_decoding_message_size(LONGEST_ANSWER),
                lease: client.lease_client(),
                watch: watch.max_decoding_message_size(LONGEST_ANSWER),
                access: access.clone(),
                sign_in: Arc::new(SignIn {
                    times: AtomicU64::new(0),
                    client: Mutex::new(client),
                }),
                current: current.clone(),
                members: endpoints.len(),
            });
        }
        Ok(Members {
            all,
            current,
            access,
        })
    }

    pub fn all(&self) -> &[Member] {
        &self.all
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// The member for the next call.
    pub fn current(&self) -> Member {
        self.all[*self.current.borrow()].clone()
    }
}

fn options(access: &Access) -> ConnectOptions {
    // Without `require_leader`, a member that is cut off from the others accepts calls and watches and
    // never answers. The user is left out: with one, the client would connect and sign in at once.
    let options = ConnectOptions::new()
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_keep_alive(PING_EVERY, PING_TIMEOUT)
        .with_keep_alive_while_idle(false)
        .with_require_leader(true);
    let Some(ca) = &access.ca else {
        return options;
    };
    let mut tls = TlsOptions::new().ca_certificate(Certificate::from_pem(&ca.text));
    if let Some((chain, key)) = &access.identity {
        tls = tls.identity(Identity::from_pem(&chain.text, key));
    }
    options.with_tls(tls)
}

impl Member {
    /// Makes a call; signs in and makes it again where the member asks for that. It was not carried out then.
    pub async fn ask<T, F>(&self, call: impl Fn(Member) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let before = self.sign_in.times.load(Ordering::Relaxed);
        // Whoever shows a certificate but no token is taken for the user that the certificate names.
        let is_signed_out = |error: &Error| {
            fault::is_signed_out(error) || (before == 0 && fault::is_forbidden(error))
        };
        match call(self.clone()).await {
            Err(error) if self.access.user.is_some() && is_signed_out(&error) => {
                self.sign_in.run(before, &self.access).await?;
                call(self.clone()).await
            }
            answer => answer,
        }
    }

    /// It has failed: the next one gets the calls from now on.
    pub fn pass_over(&self) {
        self.current.send_if_modified(|current| {
            // A concurrent failure may have done this already.
            let is_due = *current == self.n && self.members > 1;
            if is_due {
                *current = (self.n + 1) % self.members;
            }
            is_due
        });
    }

    /// Returns when calls go to another member.
    pub async fn passed_over(&self) {
        let mut current = self.current.subscribe();
        // The sender lives as long as `self`.
        let _ = current.wait_for(|current| *current != self.n).await;
    }
}

impl SignIn {
    /// Does nothing if it was done since `before`: etcd takes a tenth of a second to check a password.
    async fn run(&self, before: u64, access: &Access) -> Result<(), Error> {
        let mut client = self.client.lock().await;
        if self.times.load(Ordering::Relaxed) == before {
            client.update_user(access.user.clone()).await?;
            self.times.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}
