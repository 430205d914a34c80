//! What the parts of an edge share.

use std::{net::IpAddr, sync::Arc};

use longspan_proto::ids::{Region, Room, Stream};
use longspan_relay::node::Handle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    auth::{Access, Auth, Denied, Verb},
    clock::wall_seconds,
    config::Limits,
    drain::Admission,
    live::Live,
    publish::{Publication, Publications, Refused},
    rooms::Rooms,
    webhook::{Question, Webhook},
    webrtc,
};

/// Made once for each edge.
pub(crate) struct Shared {
    pub(crate) node: Handle,
    pub(crate) region: Region,
    pub(crate) http_url: String,
    /// The same where the operator or a certificate names it, so that it is right for everybody.
    pub(crate) session_url: Option<String>,
    pub(crate) rtmp_url: String,
    pub(crate) auth: Auth,
    pub(crate) webhook: Webhook,
    pub(crate) limits: Limits,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) live: Arc<Live>,
    pub(crate) publications: Arc<Publications>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) webrtc: Option<webrtc::Server>,
    pub(crate) tasks: TaskTracker,
    /// RTMP clients that go on at another edge when they are asked to.
    pub(crate) movable: TaskTracker,
    /// Cancelled when the edge stops.
    pub(crate) stop: CancellationToken,
}

/// What somebody wants to do in a room.
#[derive(Clone, Copy)]
pub(crate) struct Visit<'a> {
    pub(crate) verb: Verb,
    /// For those who publish or watch one.
    pub(crate) stream: Option<&'a Stream>,
    pub(crate) protocol: &'static str,
    pub(crate) address: IpAddr,
}

impl Shared {
    /// Checks a token, and asks the application.
    pub(crate) async fn admit(
        &self,
        token: Option<&str>,
        room: &Room,
        visit: Visit<'_>,
    ) -> Result<Access, Denied> {
        let mut access = self.auth.admit(token, room, visit.verb, wall_seconds())?;
        if visit.verb != Verb::Join && !self.auth.streams_end() {
            access.expires = None;
        }
        self.ask_application(&access, visit).await?;
        Ok(access)
    }

    /// Whether the application allows what the token does.
    pub(crate) async fn ask_application(
        &self,
        access: &Access,
        visit: Visit<'_>,
    ) -> Result<(), Denied> {
        let question = || Question {
            action: match (visit.verb, visit.stream) {
                (Verb::Publish, _) => "publish",
                (Verb::Watch, Some(_)) => "play",
                (Verb::Watch, None) | (Verb::Join, _) => "join",
            },
            tenant: access.room.tenant.to_string(),
            room: access.room.room.to_string(),
            stream: visit.stream.map(Stream::to_string),
            identity: access.identity.clone(),
            protocol: visit.protocol,
            address: visit.address,
        };
        self.webhook.ask(question).await
    }

    /// Claims a stream for a publisher.
    pub(crate) async fn claim(
        &self,
        access: &Access,
        stream: Stream,
        protocol: &'static str,
    ) -> Result<Publication, Refused> {
        self.admission.admit_rtmp()?;
        let room = self.rooms.get(&access.room)?;
        let (node, identity) = (&self.node, &access.identity);
        let claimed =
            Publication::claim(node, &self.publications, room, stream, identity, protocol).await;
        claimed.inspect_err(|refused| tracing::info!(%refused, protocol, "publisher refused"))
    }
}
