//! The rows, as protobuf messages. Fields and kinds may be added; their numbers are never reused.

use longspan_proto::ids::RoomName;
use prost::{Message, Oneof};
use serde::Serialize;

use crate::STALL_MS;

/// What a node observed in a span of time. Counts are those of the span, so rows can be added up.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Row {
    /// The end of the span, in Unix ms of the node's clock.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The length of the span.
    #[prost(uint64, tag = "2")]
    pub span_ms: u64,
    /// Empty if the row concerns no room.
    #[prost(string, tag = "3")]
    pub tenant: String,
    /// Empty if the row concerns no room.
    #[prost(string, tag = "4")]
    pub room: String,
    /// `None`: a kind of a later release.
    #[prost(oneof = "Body", tags = "5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15")]
    #[serde(flatten)]
    pub body: Option<Body>,
}

/// The part of a row that depends on its kind.
#[derive(Clone, PartialEq, Oneof, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Body {
    /// A viewer, or a member of the room's messages.
    #[prost(message, tag = "5")]
    Session(Session),
    /// A publisher.
    #[prost(message, tag = "6")]
    Publisher(Session),
    /// A report of the client library.
    #[prost(message, tag = "7")]
    Player(Player),
    /// A stream's arrival at an edge.
    #[prost(message, tag = "8")]
    Feed(Feed),
    /// A room's users at an edge.
    #[prost(message, tag = "9")]
    Room(Room),
    /// Bytes on the backbone.
    #[prost(message, tag = "10")]
    Traffic(Traffic),
    /// A link's figures.
    #[prost(message, tag = "11")]
    Link(Link),
    /// A change of upstream.
    #[prost(message, tag = "12")]
    Failover(Failover),
    /// The node's load.
    #[prost(message, tag = "13")]
    Node(Node),
    /// Data on the node's disk.
    #[prost(message, tag = "14")]
    Stored(Stored),
    /// Missing rows.
    #[prost(message, tag = "15")]
    Lost(Lost),
}

/// A variant of [`Body`]. Its number is stored in files and sent in queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "as in Body")]
pub enum Kind {
    Session = 0,
    Publisher = 1,
    Player = 2,
    Feed = 3,
    Room = 4,
    Traffic = 5,
    Link = 6,
    Failover = 7,
    Node = 8,
    Stored = 9,
    Lost = 10,
}

impl Row {
    /// A row of the `span_ms` before `at_ms`.
    pub fn new(at_ms: u64, span_ms: u64, room: Option<&RoomName>, body: Body) -> Row {
        Row {
            at_ms,
            span_ms,
            tenant: room.map(|it| it.tenant.to_string()).unwrap_or_default(),
            room: room.map(|it| it.room.to_string()).unwrap_or_default(),
            body: Some(body),
        }
    }

    /// The start of its span.
    pub fn start_ms(&self) -> u64 {
        self.at_ms.saturating_sub(self.span_ms)
    }

    /// `None`: a kind of a later release.
    pub fn kind(&self) -> Option<Kind> {
        Some(match self.body.as_ref()? {
            Body::Session(_) => Kind::Session,
            Body::Publisher(_) => Kind::Publisher,
            Body::Player(_) => Kind::Player,
            Body::Feed(_) => Kind::Feed,
            Body::Room(_) => Kind::Room,
            Body::Traffic(_) => Kind::Traffic,
            Body::Link(_) => Kind::Link,
            Body::Failover(_) => Kind::Failover,
            Body::Node(_) => Kind::Node,
            Body::Stored(_) => Kind::Stored,
            Body::Lost(_) => Kind::Lost,
        })
    }
}

/// One connection of a user to an edge. For HLS, all requests of one viewer for one stream.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Session {
    /// Unique among the sessions of the node's process.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The subject of its token; empty for an anonymous user.
    #[prost(string, tag = "2")]
    pub member: String,
    /// `rtmp`, `flv`, `mp4`, `hls`, `whep`, `whip` or `ws`.
    #[prost(string, tag = "3")]
    pub protocol: String,
    /// Empty for messages.
    #[prost(string, tag = "4")]
    pub stream: String,
    /// The client's network, or its address if the operator configured that.
    #[prost(string, tag = "5")]
    pub address: String,
    /// To the user.
    #[prost(uint64, tag = "6")]
    pub sent_bytes: u64,
    /// From the user.
    #[prost(uint64, tag = "7")]
    pub received_bytes: u64,
    /// A publisher's video frames.
    #[prost(uint32, tag = "8")]
    pub frames: u32,
    /// Frames that a viewer was too slow for.
    #[prost(uint32, tag = "9")]
    pub dropped_frames: u32,
    /// How often a publisher sent nothing, or a viewer's connection accepted nothing, for too long.
    #[prost(uint32, tag = "10")]
    pub stalls: u32,
    /// The length of those stalls within this row's span.
    #[prost(uint32, tag = "11")]
    pub stalled_ms: u32,
    /// The highest age of the stream's frames on arrival at this edge.
    #[prost(uint32, tag = "12")]
    pub age_ms: u32,
    /// Packet loss between user and edge, from 0 to 1, where the protocol reports it.
    #[prost(float, optional, tag = "13")]
    pub loss: Option<f32>,
    /// The round trip between user and edge, where the protocol reports it.
    #[prost(uint32, optional, tag = "14")]
    pub rtt_ms: Option<u32>,
    /// Empty for the main video.
    #[prost(string, tag = "15")]
    pub rendition: String,
    /// The nodes that the stream crosses, the publisher's edge first.
    #[prost(string, repeated, tag = "16")]
    pub path: Vec<String>,
    /// Why it ended; empty while it continues.
    #[prost(string, tag = "17")]
    pub end: String,
    /// How long a publisher's audio had stopped, whether or not its video continued.
    #[prost(uint32, tag = "18")]
    #[serde(skip_serializing_if = "is_zero")]
    pub audio_stalled_ms: u32,
    /// The same for its video, unless that is a screen, which may stand still.
    #[prost(uint32, tag = "19")]
    #[serde(skip_serializing_if = "is_zero")]
    pub video_stalled_ms: u32,
    /// How far an RTMP, FLV or MP4 viewer has fallen behind the stream, at the end of the span.
    #[prost(uint32, tag = "20")]
    #[serde(skip_serializing_if = "is_zero")]
    pub behind_ms: u32,
    /// The role of its token; empty for a stream key or an anonymous user.
    #[prost(string, tag = "21")]
    #[serde(skip_serializing_if = "is_zero")]
    pub role: String,
    /// In its last row: for how long the client had been silent.
    #[prost(uint32, tag = "22")]
    #[serde(skip_serializing_if = "is_zero")]
    pub silent_ms: u32,
    /// How long before the end of the span its first stall began.
    #[prost(uint32, tag = "23")]
    #[serde(skip_serializing_if = "is_zero")]
    pub first_stall_ms: u32,
    /// How long before that end its last stall ended.
    #[prost(uint32, tag = "24")]
    #[serde(skip_serializing_if = "is_zero")]
    pub last_stall_ms: u32,
    /// In the row in which a viewer got its first frame: how long after the session's start that was.
    #[prost(uint32, tag = "25")]
    #[serde(skip_serializing_if = "is_zero")]
    pub first_frame_ms: u32,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

impl Session {
    /// Whether a viewer has fallen further behind than a key frame explains.
    pub fn is_behind(&self) -> bool {
        u64::from(self.behind_ms) > 2 * STALL_MS
    }

    /// Whether its connection did not keep up with the stream.
    pub fn is_slow(&self) -> bool {
        /// WebRTC repairs less packet loss by retransmission.
        const HEAVY_LOSS: f32 = 0.2;
        self.stalled_ms > 0 || self.dropped_frames > 0 || self.loss >= Some(HEAVY_LOSS)
    }
}

/// What the client library reports about playback. The user controls these values.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Player {
    /// The subject of its token.
    #[prost(string, tag = "1")]
    pub member: String,
    /// The stream that it plays.
    #[prost(string, tag = "2")]
    pub stream: String,
    /// How it receives the stream.
    #[prost(string, tag = "3")]
    pub transport: String,
    /// How often the video froze.
    #[prost(uint32, tag = "4")]
    pub stalls: u32,
    /// The length of those freezes.
    #[prost(uint32, tag = "5")]
    pub stalled_ms: u32,
    /// Frames that were shown.
    #[prost(uint32, tag = "6")]
    pub frames: u32,
    /// Frames that the device did not show in time.
    #[prost(uint32, tag = "7")]
    pub dropped_frames: u32,
    /// How often it moved to another edge.
    #[prost(uint32, tag = "8")]
    pub moves: u32,
    /// How long its last report took.
    #[prost(uint32, optional, tag = "9")]
    pub rtt_ms: Option<u32>,
}

/// How a stream arrived at a viewers' edge from the backbone.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Feed {
    /// The stream.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// The nodes that it crosses, the publisher's edge first.
    #[prost(string, repeated, tag = "2")]
    pub path: Vec<String>,
    /// Audio and video frames that arrived.
    #[prost(uint32, tag = "3")]
    pub frames: u32,
    /// Groups of pictures that arrived incomplete.
    #[prost(uint32, tag = "4")]
    pub dropped_groups: u32,
    /// How often nothing arrived for too long.
    #[prost(uint32, tag = "5")]
    pub stalls: u32,
    /// The length of those stalls within this row's span.
    #[prost(uint32, tag = "6")]
    pub stalled_ms: u32,
    /// The highest age of a live frame: the time since it entered the backbone.
    #[prost(uint32, tag = "7")]
    pub age_ms: u32,
    /// Its sessions at this edge.
    #[prost(uint32, tag = "8")]
    pub viewers: u32,
    /// Those of them that were [slow](Session::is_slow) or [behind](Session::is_behind).
    #[prost(uint32, tag = "9")]
    pub slow_viewers: u32,
    /// The playing time of the audio that arrived within the room's deadline.
    #[prost(uint32, tag = "10")]
    #[serde(skip_serializing_if = "is_zero")]
    pub audio_on_time_ms: u32,
    /// That of the audio that arrived later.
    #[prost(uint32, tag = "11")]
    #[serde(skip_serializing_if = "is_zero")]
    pub audio_late_ms: u32,
    /// That of the audio that was dropped, refused or unreachable.
    #[prost(uint32, tag = "12")]
    #[serde(skip_serializing_if = "is_zero")]
    pub audio_lost_ms: u32,
    /// The same for video.
    #[prost(uint32, tag = "13")]
    #[serde(skip_serializing_if = "is_zero")]
    pub video_on_time_ms: u32,
    /// The same for video.
    #[prost(uint32, tag = "14")]
    #[serde(skip_serializing_if = "is_zero")]
    pub video_late_ms: u32,
    /// The same for video.
    #[prost(uint32, tag = "15")]
    #[serde(skip_serializing_if = "is_zero")]
    pub video_lost_ms: u32,
    /// How long before the end of the span its first stall began.
    #[prost(uint32, tag = "16")]
    #[serde(skip_serializing_if = "is_zero")]
    pub first_stall_ms: u32,
    /// How long before that end its last stall ended.
    #[prost(uint32, tag = "17")]
    #[serde(skip_serializing_if = "is_zero")]
    pub last_stall_ms: u32,
}

impl Feed {
    /// Of audio and of video: on time, late and lost.
    pub fn playtimes(&self) -> [[u32; 3]; 2] {
        [
            [
                self.audio_on_time_ms,
                self.audio_late_ms,
                self.audio_lost_ms,
            ],
            [
                self.video_on_time_ms,
                self.video_late_ms,
                self.video_lost_ms,
            ],
        ]
    }

    /// Adds the playing time of one track: on time, late and lost. Of several of one kind the highest figures count.
    pub fn add_playtime(&mut self, is_video: bool, times: [std::time::Duration; 3]) {
        let fields = match is_video {
            false => [
                &mut self.audio_on_time_ms,
                &mut self.audio_late_ms,
                &mut self.audio_lost_ms,
            ],
            true => [
                &mut self.video_on_time_ms,
                &mut self.video_late_ms,
                &mut self.video_lost_ms,
            ],
        };
        for (ms, time) in fields.into_iter().zip(times) {
            *ms = (*ms).max(time.as_millis() as u32);
        }
    }
}

/// The users of a room at an edge, summed.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Room {
    /// The time that its participants were connected. Several sessions of one identity count once.
    #[prost(uint64, tag = "1")]
    pub participant_ms: u64,
    /// To users.
    #[prost(uint64, tag = "2")]
    pub sent_bytes: u64,
    /// From users.
    #[prost(uint64, tag = "3")]
    pub received_bytes: u64,
    /// The time for which the edge transcoded its video, summed over renditions.
    #[prost(uint64, tag = "4")]
    #[serde(skip_serializing_if = "is_zero")]
    pub transcoded_ms: u64,
}

/// What this node sent to a neighbour on one net. With a room: that room's frames. Without: everything else (headers,
/// control, its own calls, retransmissions, padding), so that all add up to the UDP payload of the link's connections.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Traffic {
    /// The neighbour.
    #[prost(string, tag = "1")]
    pub to: String,
    /// The net.
    #[prost(string, tag = "2")]
    pub net: String,
    /// Without FEC.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Parity and duplicates. A link's are divided among its rooms by their bytes.
    #[prost(uint64, tag = "4")]
    pub fec_bytes: u64,
    /// The part of `bytes` that was the room's messages, including the calls that this node passed on.
    #[prost(uint64, tag = "5")]
    pub message_bytes: u64,
    /// Without a room: all UDP datagrams of the link's connections.
    #[prost(uint64, tag = "6")]
    pub packets: u64,
}

/// The link from a neighbour to this node on one net.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Link {
    /// The neighbour.
    #[prost(string, tag = "1")]
    pub from: String,
    /// The net.
    #[prost(string, tag = "2")]
    pub net: String,
    /// How long it was down.
    #[prost(uint32, tag = "3")]
    pub down_ms: u32,
    /// The highest smoothed round trip.
    #[prost(float, tag = "4")]
    pub rtt_ms: f32,
    /// The highest jitter.
    #[prost(float, tag = "5")]
    pub jitter_ms: f32,
    /// Packet loss in the last 60 s, from 0 to 1.
    #[prost(float, tag = "6")]
    pub loss: f32,
    /// The mean bitrate.
    #[prost(uint64, tag = "7")]
    pub bps: u64,
    /// The sender's estimate; 0: it found no bottleneck.
    #[prost(uint64, tag = "8")]
    pub capacity_bps: u64,
    /// `ok`, or the last other state: `lossy`, `congested`, `policed` or `small_mtu`.
    #[prost(string, tag = "9")]
    pub state: String,
    /// `udp` or `tcp`.
    #[prost(string, tag = "10")]
    pub transport: String,
}

/// A stream's track changed its upstream at this node.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Failover {
    /// The stream.
    #[prost(string, tag = "1")]
    pub stream: String,
    /// As in `longspan_failovers_total`; empty: the route table had a better path.
    #[prost(string, tag = "2")]
    pub cause: String,
    /// The new upstream.
    #[prost(string, tag = "3")]
    pub to: String,
    /// From the first suspicion until the track arrived again.
    #[prost(uint32, tag = "4")]
    pub took_ms: u32,
}

/// The node itself. It has one for each interval in which it ran, so a missing one means missing rows.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Node {
    /// Differs for each process.
    #[prost(fixed64, tag = "1")]
    pub boot: u64,
    /// ISO 3166-1 alpha-2, or empty.
    #[prost(string, tag = "2")]
    pub country: String,
    /// The process's share of all cores.
    #[prost(uint32, tag = "3")]
    pub cpu_percent: u32,
    /// The longest time that a task had to wait for a thread.
    #[prost(uint32, tag = "4")]
    pub lag_ms: u32,
    /// The sum of such waits that were stalls.
    #[prost(uint32, tag = "5")]
    pub stalled_ms: u32,
    /// The part of them in which the process hardly ran.
    #[prost(uint32, tag = "6")]
    #[serde(skip_serializing_if = "is_zero")]
    pub stopped_ms: u32,
}

impl Node {
    /// Adds a task's wait for a thread, and the CPU time that the process has used meanwhile.
    pub fn sample(&mut self, lag_ms: u64, cpu_ms: u64) {
        self.lag_ms = self.lag_ms.max(lag_ms as u32);
        if lag_ms > STALL_MS {
            self.stalled_ms = self.stalled_ms.saturating_add(lag_ms as u32);
            if 4 * cpu_ms < lag_ms {
                self.stopped_ms = self.stopped_ms.saturating_add(lag_ms as u32);
            }
        }
    }
}

/// The node keeps data of the room on its disk.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Stored {
    /// `messages` or `recording`.
    #[prost(string, tag = "1")]
    pub what: String,
    /// The size, where it is known.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

/// Rows within this one's span could not be written.
#[derive(Clone, PartialEq, Message, Serialize)]
pub struct Lost {
    /// How many.
    #[prost(uint64, tag = "1")]
    pub records: u64,
}
