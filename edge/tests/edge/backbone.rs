//! A single edge with a fake controller.

use std::time::Duration;

use longspan_edge::{Addresses, Config, Edge, Handle, Limits, Tls, WebRtc, auth, webhook};
use longspan_proto::wire::Role;
use longspan_relay::node;
use longspan_tests::{controller::Controller, eventually, nodes::Ca};
use tokio_util::sync::CancellationToken;

/// An edge ends a connection that it must end within this time, and so not by one of its longer timeouts.
pub const CLOSE_DEADLINE: Duration = Duration::from_secs(30);

/// A running edge that stops when it is dropped.
pub struct Backbone {
    pub edge: Handle,
    pub addresses: Addresses,
    pub controller: Controller,
    shutdown: CancellationToken,
}

impl Backbone {
    /// An edge that requires no tokens.
    pub async fn open() -> Backbone {
        Backbone::with(true, Limits::default()).await
    }

    /// An edge that is open or accepts tokens signed with [`SECRET`](super::client::SECRET).
    pub async fn with(open: bool, limits: Limits) -> Backbone {
        Backbone::start(open, None, None, limits).await
    }

    /// An open edge with TLS, too.
    pub async fn secure(tls: Tls, limits: Limits) -> Backbone {
        Backbone::start(true, Some(tls), None, limits).await
    }

    /// An edge that accepts tokens and asks an application.
    pub async fn asking(webhook: webhook::Config) -> Backbone {
        Backbone::start(false, None, Some(webhook), Limits::default()).await
    }

    async fn start(
        open: bool,
        tls: Option<Tls>,
        webhook: Option<webhook::Config>,
        limits: Limits,
    ) -> Backbone {
        Backbone::on(node_config(), |config| {
            (config.auth.open, config.tls) = (open, tls);
            (config.webhook, config.limits) = (webhook, limits);
        })
        .await
    }

    /// An edge on this node that requires tokens, unless `change` says otherwise.
    pub async fn on(mut node: node::Config, change: impl FnOnce(&mut Config)) -> Backbone {
        let controller = Controller::automatic();
        node.controllers = vec![format!("http://{}", controller.address)];
        let any = ([127, 0, 0, 1], 0).into();
        let mut config = Config {
            node,
            http: any,
            rtmp: any,
            tls: None,
            webrtc: Some(WebRtc {
                listen: ([127, 0, 0, 1], 0).into(),
                required: true,
                addresses: longspan_edge::WebRtcAddresses::WithInterfaces(Vec::new()),
            }),
            external_ice: Default::default(),
            auth: auth_config(false),
            webhook: None,
            steering: Default::default(),
            balancer: Default::default(),
            recording: Default::default(),
            transcoding: Default::default(),
            limits: Limits::default(),
        };
        change(&mut config);
        let edge = Edge::bind(config).await.unwrap();
        let (handle, addresses) = (edge.handle(), edge.addresses());
        let shutdown = CancellationToken::new();
        tokio::spawn(edge.run(shutdown.clone()));
        let backbone = Backbone {
            edge: handle,
            addresses,
            controller,
            shutdown,
        };
        eventually("the directory", async || backbone.knows_itself()).await;
        backbone
    }

    /// Asks another application from now on.
    pub fn change_webhook(&self, webhook: webhook::Config) {
        let changed = self.edge.change_auth(&auth_config(false), Some(webhook));
        changed.unwrap();
    }

    fn knows_itself(&self) -> bool {
        let directory = self.edge.node().directory();
        directory.borrow().get(self.edge.node().id()).is_some()
    }

    pub fn http(&self, path: &str) -> String {
        format!("http://{}{path}", self.addresses.http)
    }

    pub fn rtmp(&self, key: &str) -> String {
        format!("rtmp://{}/live/{key}", self.addresses.rtmp)
    }

    /// Tells the edge to stop.
    pub fn stop(&self) {
        self.shutdown.cancel();
    }

    /// Stops the controller.
    pub fn stop_controller(&self) {
        self.controller.stop();
    }
}

impl Drop for Backbone {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

pub fn node_config() -> node::Config {
    Ca::default().config("here-edge-1", Role::Edge)
}

pub fn auth_config(open: bool) -> auth::Config {
    auth::Config {
        open,
        jwt_keys: [("school".to_owned(), super::client::SECRET.to_owned())].into(),
        streams_end: true,
        ..auth::Config::default()
    }
}
