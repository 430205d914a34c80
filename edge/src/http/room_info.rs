//! The JSON of rooms and edges.

use futures_util::future::join_all;
use longspan_media::{Rendition, TrackInfo};
use longspan_proto::{
    control::RoomState,
    ids::{NodeId, Stream},
};
use longspan_relay::node::NodeInfo;
use longspan_rooms::{Origin, Room};
use longspan_streams::registry::Watched;
use serde::Serialize;
use utoipa::ToSchema;

use crate::shared::Shared;

/// A room as one edge sees it.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
pub(super) struct RoomInfo {
    /// Room name.
    room: String,
    /// The room's tenant.
    tenant: String,
    /// ID of the responding edge.
    edge: String,
    /// Its region.
    region: String,
    /// The streams that are published, at any edge.
    streams: Vec<StreamInfo>,
    /// Viewers at this edge, without HLS viewers.
    viewers: u32,
    /// Members of the room's messages at this edge.
    members: u32,
    /// The metadata with which the room was created; empty without any.
    metadata: String,
    /// The booked class that is running or comes next; null without one.
    #[schema(required)]
    class: Option<ClassInfo>,
    /// The next booked class waits for this one to end.
    next_class_is_due: bool,
    /// The ID of the recording in progress; null while the room is not recorded.
    #[schema(required)]
    recording: Option<String>,
    /// There is a recording in progress, but no edge is known to record it now, or one of the room's streams.
    recording_interrupted: bool,
    /// Whether users who join now get HLS from the room's CDN.
    cdn: bool,
    /// Whether viewers may share HLS segments.
    p2p: bool,
    /// Whether an audience that joins now should use WebRTC. False if this edge has none, or no CPU time for it.
    prefers_webrtc: bool,
}

/// A booked class.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
struct ClassInfo {
    /// Its ID.
    id: String,
    /// Its title; empty without one.
    title: String,
    /// Its booked start, Unix ms.
    starts_ms: u64,
    /// Its booked end, Unix ms; null if it has no duration.
    #[schema(required)]
    ends_ms: Option<u64>,
}

/// A published stream.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
struct StreamInfo {
    /// Stream name.
    stream: String,
    /// ID of the publisher's edge.
    origin: String,
    /// Increases each time the stream is published.
    generation: String,
    /// The HLS media sequence number at which this generation starts.
    hls_base: u64,
    /// The first video and audio tracks. Empty until they are known.
    tracks: Vec<TrackInfo>,
    /// Further tracks that viewers can select.
    renditions: Vec<Rendition>,
    /// Why a transcoded rendition that would suit the stream is not among them; null if none is missing.
    #[schema(required)]
    transcoding_error: Option<String>,
    /// Viewers at this edge, without HLS viewers.
    viewers: usize,
    /// The nodes from the publisher's edge to this one; null while nobody watches here.
    #[schema(required)]
    path: Option<Vec<Hop>>,
    /// Where to play it at this edge.
    urls: Urls,
}

/// A node on a path.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
struct Hop {
    /// Node ID.
    node: String,
    /// Its region, if known.
    #[schema(required)]
    region: Option<String>,
}

/// Playback URLs, without a token.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
struct Urls {
    /// HTTP-FLV.
    flv: String,
    /// Live fragmented MP4.
    mp4: String,
    /// HLS media playlist.
    hls: String,
    /// RTMP.
    rtmp: String,
}

/// An edge that admits users.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct EdgeInfo {
    /// Node ID.
    id: String,
    /// Its region.
    region: String,
    /// ISO 3166-1 alpha-2 code; empty if not configured.
    country: String,
    /// City; empty if not configured.
    city: String,
    /// Latitude in degrees north.
    lat: f64,
    /// Longitude in degrees east.
    lon: f64,
    /// Base URL of its HTTP routes.
    http: String,
    /// Base URL of its RTMP server.
    rtmp: String,
    /// It is the edge that has responded, at whatever URL.
    pub(super) current: bool,
    /// It is in the user's own network, such as a school's. Clients prefer it if it responds.
    pub(super) local: bool,
}

impl RoomInfo {
    pub(super) async fn new(shared: &Shared, room: &Room, state: &RoomState) -> RoomInfo {
        let streams = room.streams(state).into_iter();
        let streams = streams.map(|(stream, origin)| StreamInfo::new(shared, room, stream, origin));
        let streams = join_all(streams).await;
        let classes = state.control.as_ref().map_or(&[][..], |it| &it.schedule);
        let booked = classes.first().filter(|it| !it.id.is_empty());
        RoomInfo {
            room: room.name().room.to_string(),
            tenant: room.name().tenant.to_string(),
            edge: shared.streams.node.id().to_string(),
            region: shared.region.to_string(),
            streams,
            viewers: room.viewers(),
            members: room.members(),
            metadata: room.metadata(),
            class: booked.map(|it| ClassInfo {
                id: it.id.clone(),
                title: it.title.clone(),
                starts_ms: it.starts_ms,
                ends_ms: Some(it.ends_ms).filter(|ms| *ms > 0),
            }),
            next_class_is_due: longspan_room::schedule::is_next_due(
                classes,
                longspan_clock::unix_ms(),
            ),
            cdn: shared.rooms.sends_to_cdn(room),
            recording: (state.control.as_ref().map(|it| it.recording.clone()))
                .filter(|it| !it.is_empty()),
            recording_interrupted: (state.control.as_ref())
                .is_some_and(|control| control.is_recording_interrupted),
            p2p: super::p2p::is_enabled(state),
            prefers_webrtc: shared.webrtc.is_some() && shared.streams.affords_webrtc(),
        }
    }
}

impl StreamInfo {
    /// If nobody watches the stream here, its tracks are requested from the publisher's edge.
    async fn new(shared: &Shared, room: &Room, stream: Stream, origin: Origin) -> StreamInfo {
        let Watched { viewers, status } = shared.streams.watched(room.name(), &stream);
        let catalog = match status.catalog {
            Some(catalog) => Some(catalog),
            None => shared.streams.catalog(room, &stream).await,
        };
        let catalog = catalog.as_deref();
        let directory = shared.streams.node.directory().borrow().clone();
        let hop = |node: &NodeId| Hop {
            region: directory.get(node).map(|info| info.region.to_string()),
            node: node.to_string(),
        };
        let name = format!("{}/{stream}", room.name().room);
        let (http, rtmp) = (&shared.http_url, &shared.rtmp_url);
        StreamInfo {
            stream: stream.to_string(),
            origin: origin.node.to_string(),
            generation: origin.generation.to_string(),
            hls_base: catalog.map_or(origin.hls_base, |catalog| catalog.hls_base),
            tracks: catalog.map(|it| it.tracks.clone()).unwrap_or_default(),
            renditions: catalog.map(|it| it.renditions.clone()).unwrap_or_default(),
            transcoding_error: catalog.and_then(|it| it.transcoding_error.clone()),
            viewers,
            path: status.path.map(|path| path.iter().map(hop).collect()),
            urls: Urls {
                flv: format!("{http}/live/{name}.flv"),
                mp4: format!("{http}/live/{name}.mp4"),
                hls: format!("{http}/hls/{name}/index.m3u8"),
                rtmp: format!("{rtmp}/live/{name}"),
            },
        }
    }
}

impl From<&NodeInfo> for EdgeInfo {
    fn from(node: &NodeInfo) -> EdgeInfo {
        EdgeInfo {
            id: node.id.to_string(),
            region: node.region.to_string(),
            country: node.country.clone(),
            city: node.city.clone(),
            lat: node.lat,
            lon: node.lon,
            http: node.http_url.clone(),
            rtmp: node.rtmp_url.clone(),
            current: false,
            local: false,
        }
    }
}
