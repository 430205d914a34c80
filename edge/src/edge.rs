//! The edge: the node inside it, its listeners, and the order in which they start and stop.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use longspan_relay::node::{self, Node};
use longspan_tls::Certificate;
use metrics::gauge;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    auth::{self, Auth, Verb},
    bind_error::BindError,
    config::Config,
    drain::Admission,
    http,
    listeners::{Addresses, Listeners},
    live::Live,
    messages::{self, Messages},
    metrics::describe,
    publish::Publications,
    rooms::Rooms,
    rtmp_server,
    shared::{Shared, Visit},
    webhook::{self, Webhook},
    webrtc, webrtc_server,
};

/// How often unused rooms are removed, and the certificate's age is measured.
const SWEEP: Duration = Duration::from_secs(1);

/// How long sessions may take to end, and publishers to release their streams, before the node is
/// stopped.
const SESSION_END: Duration = Duration::from_secs(2);

/// How long viewers have to ask again after their stream has ended. They are told where it goes on.
const REDIRECTS: Duration = Duration::from_secs(1);

/// Access to a running edge from the same process.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

impl Handle {
    /// The embedded node.
    pub fn node(&self) -> &node::Handle {
        &self.0.node
    }

    /// The edge's rooms.
    pub fn rooms(&self) -> &Arc<Rooms> {
        &self.0.rooms
    }

    /// Replaces who may connect from now on. An error changes nothing.
    pub fn change_auth(
        &self,
        auth: &auth::Config,
        webhook: Option<webhook::Config>,
    ) -> Result<(), BindError> {
        Auth::new(auth)?;
        self.0.webhook.change(webhook)?;
        Ok(self.0.auth.change(auth)?)
    }

    /// The streams watched at this edge.
    pub fn live(&self) -> &Arc<Live> {
        &self.0.live
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0
    }
}

/// An edge whose addresses are bound.
pub struct Edge {
    shared: Arc<Shared>,
    node: Node,
    listeners: Listeners,
    addresses: Addresses,
    /// What users with TLS see.
    certificate: Option<Arc<Certificate>>,
}

impl Edge {
    /// Binds the addresses; nothing is served yet.
    pub async fn bind(config: Config) -> Result<Edge, BindError> {
        describe();
        let Config {
            mut node,
            http,
            rtmp,
            tls,
            webrtc,
            auth,
            webhook,
            limits,
        } = config;
        let webhook = Webhook::new(webhook)?;
        let auth = Auth::new(&auth)?;
        let (listeners, mut addresses) = Listeners::bind(http, rtmp, tls.as_ref(), &limits).await?;
        let certificate = tls.map(|tls| tls.certificate);
        let host = certificate.as_ref().and_then(|own| own.host());
        let is_known = !node.http_url.is_empty() || host.is_some();
        if node.http_url.is_empty() {
            node.http_url = addresses.http_url(host.as_deref());
        }
        if node.rtmp_url.is_empty() {
            node.rtmp_url = addresses.rtmp_url(host.as_deref());
        }
        let (http_url, rtmp_url) = (node.http_url.clone(), node.rtmp_url.clone());
        let region = node.region.clone();
        let node = Node::bind(node).await?;
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let webrtc = match webrtc {
            Some(config) => {
                let http = addresses.https.unwrap_or(addresses.http);
                webrtc::Server::bind(config, http, limits.webrtc_connecting, &tasks, &stop).await?
            }
            None => None,
        };
        addresses.webrtc = webrtc.as_ref().map(webrtc::Server::address);
        let rooms = Arc::new(Rooms::new(node.handle(), limits.rooms, limits.linger));
        let admission = Arc::new(Admission::new(node.handle()));
        let live = Live::new(
            node.handle(),
            rooms.clone(),
            limits,
            admission.clone(),
            tasks.clone(),
            stop.clone(),
        );
        let shared = Shared {
            node: node.handle(),
            region,
            session_url: is_known.then(|| http_url.clone()),
            http_url,
            rtmp_url,
            auth,
            webhook,
            limits,
            rooms,
            live: Arc::new(live),
            publications: Arc::new(Publications::new(limits.publishers, limits.transcodes)),
            admission,
            webrtc,
            tasks,
            movable: TaskTracker::new(),
            stop,
        };
        Ok(Edge {
            shared: Arc::new(shared),
            node,
            listeners,
            addresses,
            certificate,
        })
    }

    /// Access to the edge from the same process.
    pub fn handle(&self) -> Handle {
        Handle(self.shared.clone())
    }

    /// The addresses it listens on.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Serves until `shutdown`. Then it admits nobody, hands its users to other edges, ends the
    /// sessions that are left, releases its streams, and stops the node last.
    pub async fn run(self, shutdown: CancellationToken) {
        let Edge {
            shared,
            node,
            listeners,
            certificate,
            ..
        } = self;
        let node_stop = CancellationToken::new();
        let node = tokio::spawn(node.run(node_stop.clone()));
        let tasks = shared.tasks.clone();
        let messages = messages(&shared);
        let router = http::router(shared.clone(), messages::router(messages.clone()));
        for listener in listeners.http {
            tasks.spawn(http::serve(shared.clone(), listener, router.clone()));
        }
        for listener in listeners.rtmp {
            tasks.spawn(rtmp_server::serve(shared.clone(), listener));
        }
        tasks.spawn(webrtc_server::serve(shared.clone()));
        tasks.spawn(sweep(shared.clone(), certificate));
        let (admission, members) = (shared.admission.clone(), messages.clone());
        tokio::select! {
            () = admission.follow_directory() => {}
            () = members.follow_admission() => {}
            () = shutdown.cancelled() => {}
        }
        admission.stop();
        tokio::join!(messages.send_members_away(), hand_over(&shared));
        shared.stop.cancel();
        tasks.close();
        if timeout(SESSION_END, tasks.wait()).await.is_err() {
            tracing::warn!(left = tasks.len(), "some sessions did not end in time");
        }
        node_stop.cancel();
        if let Err(error) = node.await {
            tracing::error!(%error, "the node did not stop well");
        }
    }
}

/// Waits until viewers, and the publishers whose encoders can do that, have gone on to other edges; at most as long
/// as members have. Other publishers lose their connection last, so that they find this edge again soon.
async fn hand_over(shared: &Shared) {
    if !shared.admission.hands_over() {
        return;
    }
    let is_watched = shared.live.viewers() > 0;
    shared.movable.close();
    let gone = async { tokio::join!(shared.live.viewers_gone(), shared.movable.wait()) };
    let time = shared.limits.messages.goaway;
    let _ = timeout(time, gone).await;
    if is_watched {
        sleep(REDIRECTS.min(time)).await;
    }
}

/// The messages of all rooms.
fn messages(shared: &Arc<Shared>) -> Arc<Messages> {
    let auth = shared.clone();
    Arc::new(Messages::new(
        shared.node.clone(),
        shared.rooms.clone(),
        shared.limits.messages,
        Arc::new(move |caller, room| {
            let shared = auth.clone();
            let joins = async move {
                let visit = Visit {
                    verb: Verb::Join,
                    stream: None,
                    protocol: "ws",
                    address: caller.address(),
                };
                shared.admit(caller.token(), &room, visit).await
            };
            joins.boxed()
        }),
        shared.admission.clone(),
        shared.tasks.clone(),
        shared.stop.clone(),
    ))
}

async fn sweep(shared: Arc<Shared>, certificate: Option<Arc<Certificate>>) {
    let mut ticks = interval(SWEEP);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while shared
        .stop
        .run_until_cancelled(ticks.tick())
        .await
        .is_some()
    {
        shared.rooms.sweep(std::time::Instant::now());
        if let Some(certificate) = &certificate {
            let left = certificate.remaining().as_secs_f64();
            gauge!("longspan_public_cert_expiry_seconds").set(left);
        }
    }
}
