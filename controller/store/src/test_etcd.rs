//! The test kit's etcd, with this crate's client.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
    time::Duration,
};

use longspan_tests::etcd;
pub use longspan_tests::etcd::programs;

use super::{
    Error, Store,
    etcd::{Access, Etcd, EtcdConfig},
};

/// The timeout of calls; short, so that outages are noticed soon.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A running etcd.
pub struct Server {
    process: etcd::Etcd,
    /// What opens it.
    access: Access,
}

impl Server {
    /// Starts a server and waits until it answers.
    pub async fn start(program: &str) -> Server {
        Server::start_with(program, &[]).await
    }

    /// The same with further options for etcd.
    pub async fn start_with(program: &str, options: &[&str]) -> Server {
        Server::cluster_with(program, 1, options).await.remove(0)
    }

    /// One with TLS; `options` name its certificate.
    pub async fn start_secure(program: &str, options: &[&str], access: Access) -> Server {
        let mut server = Server::prepare(program, 1, options).remove(0);
        server.client = server.client.replacen("http:", "https:", 1);
        server.access = access;
        server.run();
        server.answers().await;
        server
    }

    /// Starts a cluster and waits until all members answer.
    pub async fn cluster(program: &str, members: usize) -> Vec<Server> {
        Server::cluster_with(program, members, &[]).await
    }

    async fn cluster_with(program: &str, members: usize, options: &[&str]) -> Vec<Server> {
        let mut servers = Server::prepare(program, members, options);
        for server in &mut servers {
            server.run();
        }
        for server in &servers {
            server.answers().await;
        }
        servers
    }

    /// A cluster that does not run yet.
    fn prepare(program: &str, members: usize, options: &[&str]) -> Vec<Server> {
        let members = etcd::Etcd::prepare_cluster(program, members, options);
        let server = |process| Server {
            process,
            access: Access::default(),
        };
        members.into_iter().map(server).collect()
    }

    /// Its URL for clients.
    pub fn endpoint(&self) -> String {
        self.client.clone()
    }

    /// A client of this server.
    pub async fn store(&self) -> Etcd {
        let access = self.access.clone();
        let config = EtcdConfig {
            // The tests' keys are none of a backbone.
            compact: Some(true),
            access: Arc::new(move || Ok(access.clone())),
            ..EtcdConfig::open_to_all(vec![self.endpoint()])
        };
        let etcd = Etcd::open(config, CALL_TIMEOUT).await;
        etcd.expect("a valid endpoint")
    }

    /// Waits until it answers.
    pub async fn answers(&self) {
        let store = self.store().await;
        for _ in 0..100 {
            match store.read("/", None).await {
                Ok(_) => return,
                Err(Error::Unavailable(_)) => {}
                Err(other) => panic!("{other}"),
            }
        }
        let log = std::fs::read_to_string(self.log()).unwrap_or_default();
        panic!("etcd does not answer: {log}");
    }

    /// From now on it takes a user.
    pub fn sign_in(&mut self, user: &str, password: &str) {
        self.access.user = Some((user.into(), password.into()));
    }
}

impl Deref for Server {
    type Target = etcd::Etcd;

    fn deref(&self) -> &etcd::Etcd {
        &self.process
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut etcd::Etcd {
        &mut self.process
    }
}
