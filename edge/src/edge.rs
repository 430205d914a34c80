//! The edge: its node, its protocols, and the order in which they start and stop.

use std::{future::ready, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use longspan_access::{
    auth::{self, Auth},
    saved_keys::SavedKeys,
    webhook::{self, Webhook},
};
use longspan_messages::Messages;
use longspan_recording::{Recorder, Replays};
use longspan_relay::node::{self, Node};
use longspan_rooms::{Rooms, metrics::rejected};
use longspan_streams::Streams;
use longspan_task::essential;
use longspan_tls::Certificate;
use longspan_webrtc::{IceServers, turn::Turn};
use metrics::{Unit, describe_gauge, gauge};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    bind_error::BindError,
    config::{Config, Limits},
    http,
    listener::{Accepted, Limit, TLS_REQUIRED},
    listeners::{Addresses, Listeners},
    shared::Shared,
};

/// How often the time until the certificate expires is measured.
const CERTIFICATE_CHECK: Duration = Duration::from_secs(1);

/// How often an edge that stops looks whether its room actions are recorded.
const ACTIONS_CHECK: Duration = Duration::from_millis(100);

/// How long sessions may take to end, and publishers to release their streams, before the node is stopped.
const SESSION_END: Duration = Duration::from_secs(2);

/// Access to a running edge from the same process.
#[derive(Clone)]
pub struct Handle(Arc<Streams>);

impl Handle {
    /// The embedded node.
    pub fn node(&self) -> &node::Handle {
        &self.0.node
    }

    /// The edge's streams.
    pub fn streams(&self) -> &Arc<Streams> {
        &self.0
    }

    /// Keeps users, load balancers and jobs away from an edge that runs only to check its configuration.
    pub async fn stay_out_of_service(&self) {
        self.0.jobs.set_leaving();
        self.0.rooms.admission.announce_stop().await;
    }

    /// Replaces who may connect from now on. An error changes nothing.
    pub fn change_auth(
        &self,
        auth: &auth::Config,
        webhook: Option<webhook::Config>,
    ) -> Result<(), BindError> {
        Auth::new(auth)?;
        self.0.rooms.webhook.change(webhook)?;
        Ok(self.0.rooms.change_auth(auth)?)
    }
}

/// An edge whose addresses are bound.
pub struct Edge {
    shared: Arc<Shared>,
    node: Node,
    listeners: Listeners,
    addresses: Addresses,
    limits: Limits,
    /// The certificate that users see.
    certificate: Option<Arc<Certificate>>,
}

impl Edge {
    /// Binds the addresses; nothing is served yet.
    pub fn bind(config: Config) -> BoxFuture<'static, Result<Edge, BindError>> {
        Box::pin(async move {
            describe_gauge!(
                "longspan_public_cert_expiry_seconds",
                Unit::Seconds,
                "Time until the edge's public TLS certificate expires"
            );
            let Config {
                mut node,
                http,
                rtmp,
                tls,
                webrtc,
                external_ice,
                auth,
                webhook,
                steering,
                balancer,
                recording,
                transcoding,
                limits,
            } = config;
            let webhook = Webhook::new(webhook)?;
            let saved_keys = node.data_dir.as_ref().map(|dir| SavedKeys::new(dir, &auth));
            let auth = Auth::new(&auth)?;
            let (listeners, mut addresses) = Listeners::bind(
                (http, &node.http_url),
                (rtmp, &node.rtmp_url),
                tls.as_ref(),
                &balancer,
            )?;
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
            let events_dir = node.data_dir.as_ref().map(|dir| dir.join("events"));
            let ephemeral_marker = node.data_dir.as_ref().map(|dir| dir.join("ephemeral"));
            let node = Node::bind(node).await?;
            let config = longspan_rooms::Config {
                auth,
                saved_keys,
                webhook,
                steering,
                limit: limits.streams.rooms,
                linger: limits.streams.linger,
            };
            let rooms = Arc::new(Rooms::new(node.handle(), config));
            let streams = Arc::new(Streams::new(rooms.clone(), limits.streams));
            let http = addresses.https.unwrap_or(addresses.http);
            let webrtc = bind_webrtc(&streams, webrtc, http, limits.webrtc_connecting)?;
            addresses.webrtc = webrtc.as_ref().map(|server| server.address());
            let turn = webrtc
                .clone()
                .filter(|_| addresses.https.is_some() && is_known)
                .and_then(|server| Turn::new(server, &http_url, limits.turn));
            let external = external_ice;
            let ice = Arc::new(IceServers { turn, external });
            let messages = Messages::new(rooms.clone(), limits.messages, events_dir);
            let livekit = longspan_livekit::Service::new(
                streams.clone(),
                webrtc.clone(),
                ice.clone(),
                messages.clone(),
            );
            // Before the recorder, which answers for all jobs that are left.
            longspan_rtmp::serve_restreams(&streams);
            let ffmpeg = transcoding.ffmpeg.clone();
            longspan_streams::transcoding::serve(&streams, transcoding);
            let recorder = Recorder::new(streams.clone(), messages.clone(), &recording, ffmpeg);
            if let Some(marker) = ephemeral_marker {
                streams.jobs.restore(marker, recorder.has_spools());
            }
            let shared = Arc::new(Shared {
                decks: recorder.decks(),
                captions: Default::default(),
                replays: Replays::new(streams.node.clone(), recorder.clone()),
                recorder,
                swarms: crate::swarms::Swarms::new(streams.node.pools()),
                messages,
                rooms,
                streams,
                webrtc,
                ice,
                livekit,
                check_budget: Default::default(),
                probe_budget: Default::default(),
                balancer,
                region,
                session_url: is_known.then(|| http_url.clone()),
                http_url,
                rtmp_url,
            });
            Ok(Edge {
                shared,
                node,
                listeners,
                addresses,
                limits,
                certificate,
            })
        })
    }

    /// Access to the edge from the same process.
    pub fn handle(&self) -> Handle {
        Handle(self.shared.streams.clone())
    }

    /// The addresses it listens on.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Serves until `shutdown`. Then it admits nobody, hands its users over to other edges, ends the remaining
    /// sessions, releases its streams, and stops the node last.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Edge {
                shared,
                node,
                listeners,
                limits,
                certificate,
                ..
            } = self;
            let Shared {
                rooms,
                streams,
                messages,
                webrtc,
                ..
            } = &*shared;
            let tasks = &streams.tasks;
            let node_stop = CancellationToken::new();
            let node = tokio::spawn(essential("node", node.run(node_stop.clone())));
            tasks.spawn(essential("rooms", rooms.clone().run()));
            tasks.spawn(essential("surveys", rooms.clone().serve_surveys()));
            tasks.spawn(essential("streams", streams.clone().run()));
            let answers = essential("queries", streams.clone().answer_controller());
            let answers = tokio::spawn(node_stop.clone().run_until_cancelled_owned(answers));
            tasks.spawn(essential("LiveKit calls", shared.livekit.clone().run()));
            let router = http::router(shared.clone());
            let health_only = http::health_only(shared.clone());
            let pools = streams.node.pools();
            let http_limit = Limit {
                connections: pools.add("HTTP connections", limits.http_connections),
                rejected_as: "too_many_http_connections",
            };
            let rtmp_limit = Limit {
                connections: pools.add("RTMP connections", limits.rtmp_connections),
                rejected_as: "too_many_rtmp_connections",
            };
            for listener in listeners.http {
                let (shared, router) = (shared.clone(), router.clone());
                let health_only = health_only.clone();
                let serve = move |accepted: Accepted| {
                    let router = if accepted.needs_tls {
                        &health_only
                    } else {
                        &router
                    };
                    http::serve(shared.clone(), accepted, router.clone())
                };
                tasks.spawn(essential(
                    "listener",
                    listener.serve(streams.clone(), http_limit.clone(), serve),
                ));
            }
            for listener in listeners.rtmp {
                let shared = streams.clone();
                let serve = move |accepted| serve_rtmp(shared.clone(), accepted);
                tasks.spawn(essential(
                    "listener",
                    listener.serve(streams.clone(), rtmp_limit.clone(), serve),
                ));
            }
            if let Some(webrtc) = webrtc {
                tasks.spawn(essential("WebRTC socket", webrtc.clone().run()));
            }
            let stopping = async {
                shutdown.cancelled().await;
                tokio::join!(
                    rooms.admission.announce_stop(),
                    streams.jobs.announce_stop()
                );
            };
            tokio::select! {
                () = messages.follow_admission() => {}
                () = rooms.report_load(&shared.http_url, limits.messages.members, || streams.load()) => {}
                () = shared.replays.run() => {}
                () = shared.report_budgets() => {}
                () = report_expiry(certificate) => {}
                () = stopping => {}
            }
            rooms.admission.stop();
            tokio::join!(
                messages.send_members_away(),
                streams.hand_over(limits.messages.goaway)
            );
            let witnessed = streams.witnessed();
            streams.stop.cancel();
            tasks.close();
            if timeout(SESSION_END, tasks.wait()).await.is_err() {
                tracing::warn!(left = tasks.len(), "some sessions did not end in time");
            }
            let jobs = &streams.jobs;
            jobs.report_last(
                "joins and leaves",
                Box::pin(ready(messages.has_reported_events())),
            );
            jobs.report_last(
                "room actions",
                Box::pin(actions_recorded(streams.node.clone())),
            );
            let is_witnessed = witnessed.await;
            jobs.report_last(
                "the ends of recorded streams",
                Box::pin(ready(is_witnessed)),
            );
            jobs.send_last_reports(streams.node.has_controller()).await;
            if jobs.has_handed_over() {
                streams.node.report_handed_over().await;
            }
            node_stop.cancel();
            drop(answers.await);
            if let Err(error) = node.await {
                tracing::error!(%error, "the node did not stop cleanly");
            }
        })
    }
}

async fn actions_recorded(node: node::Handle) -> bool {
    while node.autonomy().unrecorded_actions > 0 {
        sleep(ACTIONS_CHECK).await;
    }
    true
}

async fn serve_rtmp(streams: Arc<Streams>, mut accepted: Accepted) {
    let Some(peer) = Box::pin(accepted.client(&streams)).await else {
        return;
    };
    // Closed before the handshake, so that the client never sends its token or stream key.
    if accepted.needs_tls {
        // A TCP health check sends nothing, and is no refusal.
        if accepted.first_byte(streams.limits.setup).await.is_some() {
            rejected(TLS_REQUIRED);
            tracing::info!(%peer, "RTMP without TLS refused; use RTMPS, or set rtmp.allow_plain");
        }
        return;
    }
    // A still screen sends nothing, and encoders answer no RTMP ping meanwhile. Other clients reach one of these limits first.
    let limit = streams.limits.publisher_idle + streams.limits.stall;
    if let Err(error) = accepted.set_keepalive(limit) {
        tracing::warn!(%peer, %error, "cannot enable TCP keepalive");
    }
    if let Some((socket, slot)) = Box::pin(accepted.open()).await {
        longspan_rtmp::serve(streams, socket, peer, slot).await;
    }
}

/// `None` if WebRTC is off, or its port is optional and not free.
fn bind_webrtc(
    streams: &Arc<Streams>,
    config: Option<longspan_webrtc::Config>,
    http: SocketAddr,
    max_connecting: usize,
) -> Result<Option<Arc<longspan_webrtc::Server>>, BindError> {
    let Some(config) = config else {
        return Ok(None);
    };
    let address = config.listen;
    match longspan_webrtc::Server::bind(streams.clone(), &config, http, max_connecting) {
        Ok(server) => Ok(Some(Arc::new(server))),
        Err(source) if config.required => Err(BindError::WebRtc { address, source }),
        Err(error) => {
            tracing::warn!(%address, %error, "WebRTC is off: its UDP port is not free; set webrtc.listen");
            Ok(None)
        }
    }
}

/// Never returns.
async fn report_expiry(certificate: Option<Arc<Certificate>>) {
    let Some(certificate) = certificate else {
        return std::future::pending().await;
    };
    loop {
        gauge!("longspan_public_cert_expiry_seconds").set(certificate.remaining());
        sleep(CERTIFICATE_CHECK).await;
    }
}
