//! The forwarding core: pure. Feed it [`Input`]s with the time; then drain [`Output`]s with
//! `poll_output`, take what may be sent to each peer with `poll_transmit` whenever that peer's
//! connection has room, and call `handle_timeout` at `poll_timeout`.
//!
//! The core holds no payload per receiver: each receiver is a cursor into the group cache of its
//! track, so a slow one delays nobody else.
//!
//! `poll_transmit` may produce outputs (a dropped group is announced on the control stream), so
//! outputs are drained after it as well.
//!
//! * [`Forwarder`]: the core.
//! * [`Config`]: its limits.
//! * [`Stats`]: what it counts.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    ids::{Net, NodeId, RoomName, TrackId},
    wire::{EndReason, Frame, GroupHeader, Message, Priority, Role, Start, fragment::GroupId},
};
use longspan_topology::{link, routes::Routes};
use rustc_hash::FxBuildHasher;

mod admission;
mod backfill;
mod batching;
mod branches;
mod cache;
mod candidates;
mod config;
mod connections;
mod core;
mod downstream;
mod failover;
mod feed;
mod gate;
mod lanes;
mod link_events;
mod load;
mod load_shedding;
mod local;
mod migration;
mod overload;
mod path_reversal;
mod peer;
mod policy;
mod punctuality;
mod receiver;
mod search;
mod selection;
mod slab;
mod stalled;
mod stats;
mod subscriptions;
mod tally;
#[cfg(test)]
mod tests;
mod track;
mod transmit;
mod upstreams;

pub use config::{CacheConfig, Config, Limits};
pub use core::Forwarder;
pub use failover::Failover;
pub use gate::{Gate, Headroom};
pub use longspan_autonomy::rooms::RoomTickets;
pub use punctuality::{Playtime, Punctuality};
pub use stats::{GroupView, Rejected, Stats, TrackView};
pub use tally::Sent;
pub use transmit::urgency;

/// A map by numbers that this process assigns: peers cannot choose them to cause collisions, so a fast hash will do.
type Numbered<K, V> = HashMap<K, V, FxBuildHasher>;

/// A connected neighbour, numbered by the driver; a number is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerKey(pub u64);

/// A group's stream with a peer. Incoming ones are numbered by the driver, outgoing ones by the
/// core; a number is never reused for a peer and direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamKey(pub u64);

/// A subscription of this node's own (an edge's viewer hub), numbered by the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LocalKey(pub u64);

/// An event for the core.
#[derive(Debug, Clone)]
pub enum Input {
    /// A connection to a neighbour is ready (hellos exchanged and checked).
    PeerUp {
        /// The driver's number for it.
        peer: PeerKey,
        /// The neighbour.
        node: NodeId,
        /// Its role.
        role: Role,
        /// The net of the connection. A neighbour may have several connections.
        net: Net,
        /// See [`Input::Standby`].
        is_standby: bool,
    },
    /// A lane is ready: a further connection of a busy link, which carries a share of its tracks.
    LaneUp {
        /// The driver's number for it.
        peer: PeerKey,
        /// The link's first connection.
        primary: PeerKey,
    },
    /// Whether the net's other transport replaces a connection. Tracks leave a standby, and none is requested over it.
    Standby {
        /// The connection.
        peer: PeerKey,
        /// Whether it is replaced.
        is_standby: bool,
    },
    /// How many more streams the CPU allows.
    Headroom(Headroom),
    /// The connection is gone.
    PeerDown {
        /// The connection.
        peer: PeerKey,
    },
    /// A message arrived on the control stream.
    Control {
        /// The sender.
        peer: PeerKey,
        /// Any message but a hello.
        message: Message,
    },
    /// A group's stream was opened by the peer.
    GroupOpened {
        /// The peer.
        peer: PeerKey,
        /// The driver's number for the stream.
        stream: StreamKey,
        /// Its header.
        header: GroupHeader,
    },
    /// A whole frame arrived.
    Frame {
        /// The peer.
        peer: PeerKey,
        /// On which stream.
        stream: StreamKey,
        /// The frame.
        frame: Frame,
        /// The frame's age now, in µs: its age at the sender plus the one-way delay.
        age_us: u64,
    },
    /// The peer finished the stream: the group is complete.
    GroupFinished {
        /// The peer.
        peer: PeerKey,
        /// The stream.
        stream: StreamKey,
    },
    /// The peer reset the stream, or it broke: the group stays incomplete.
    GroupReset {
        /// The peer.
        peer: PeerKey,
        /// The stream.
        stream: StreamKey,
    },
    /// A new route table.
    Routes(Arc<Routes>),
    /// A room's policy, for the tracks of it that this node has now.
    Policy {
        /// The room.
        room: RoomName,
        /// This node's tickets.
        tickets: RoomTickets,
    },
    /// The measured round trip to a peer; bounds how long an answer is waited for.
    Rtt {
        /// The peer.
        peer: PeerKey,
        /// The round trip.
        rtt: Duration,
    },
    /// The state of the link to a peer changed; the connection stays. New tracks avoid a suspected
    /// link. Its tracks are requested from other neighbours, and move to the first that delivers,
    /// unless the link recovers before. A link that is down is not used at all.
    Link {
        /// The peer.
        peer: PeerKey,
        /// What changed.
        event: link::Event,
    },
    /// The link from a peer has come to cost more than the route table knows. Its tracks move where
    /// another path of the table is better now.
    Cost {
        /// The peer.
        peer: PeerKey,
        /// The difference in µs; 0: none.
        extra_us: u64,
    },

    /// The measured load of the link to a peer. A link at its capacity takes no further video.
    Load {
        /// The peer.
        peer: PeerKey,
        /// What is sent to the peer, in bit/s.
        sent_bps: u64,
        /// What the link carries, in bit/s.
        capacity_bps: u64,
    },

    /// This node publishes a track from now on.
    Publish {
        /// The track.
        track: TrackId,
    },
    /// This node's own track begins a group; the one before is complete.
    PublishGroup {
        /// The track.
        track: TrackId,
        /// The group's number; greater than the one before.
        group: u64,
        /// Media time of its first frame in µs.
        timestamp: u64,
        /// Wall clock in µs since the Unix epoch.
        origin_time: u64,
    },
    /// The next frame of the group that was begun last.
    PublishFrame {
        /// The track.
        track: TrackId,
        /// The frame.
        frame: Frame,
    },
    /// This node's own track ends.
    Unpublish {
        /// The track.
        track: TrackId,
    },

    /// A consumer inside this node wants a track.
    Subscribe {
        /// The driver's number for it.
        local: LocalKey,
        /// The track.
        track: TrackId,
        /// Where the track enters the backbone (this node itself, an edge or a relay).
        origin: NodeId,
        /// Where to start.
        start: Start,
        /// The age in ms from which a frame is worthless; 0: none.
        budget_ms: u32,
        /// The stream's ticket from the controller: which paths the track may take.
        ticket: Bytes,
    },
    /// The consumer unsubscribes.
    Unsubscribe {
        /// The consumer.
        local: LocalKey,
    },
}

/// A request to the driver.
#[derive(Debug, Clone)]
pub enum Output {
    /// Send this on the control stream.
    Control {
        /// The receiver.
        peer: PeerKey,
        /// The message.
        message: Message,
    },
    /// `poll_transmit` has something for this peer. Not repeated until that is drained.
    Ready {
        /// The peer.
        peer: PeerKey,
    },
    /// Send QUIC STOP_SENDING: the rest of this incoming stream is not wanted.
    Stop {
        /// The peer.
        peer: PeerKey,
        /// The incoming stream.
        stream: StreamKey,
    },
    /// The peer violated the protocol: close the connection with this reason.
    Disconnect {
        /// The peer.
        peer: PeerKey,
        /// The violation.
        reason: String,
    },
    /// A track whose upstream was failing has another one now.
    Healed {
        /// Why the upstream was failing.
        failover_cause: FailoverCause,
        /// From the first suspicion to the first frame, or to the confirmation if nothing is sent on the track.
        took: Duration,
    },
    /// A track that this node publishes has its first subscriber, or has lost its last one.
    Demand {
        /// The track.
        track: TrackId,
        /// Whether there are subscribers.
        subscribed: bool,
    },
    /// An event for a consumer inside this node, in order.
    Local {
        /// The consumer.
        local: LocalKey,
        /// The event.
        event: LocalEvent,
    },
}

/// Why a track left its upstream before a new route table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailoverCause {
    /// Nothing arrives from the neighbour.
    Silence,
    /// Nothing from this node arrives at the neighbour.
    OneWay,
    /// The connection is gone.
    Closed,
    /// The link became worse than another path.
    Degraded,
    /// The neighbour announced that it will close (GOAWAY).
    Leaving,
    /// A node on the track's path has lost the track.
    Upstream,
}

impl FailoverCause {
    /// For logs and metrics (`longspan_failovers_total{cause}`).
    pub fn as_str(self) -> &'static str {
        match self {
            FailoverCause::Silence => "silence",
            FailoverCause::OneWay => "one_way",
            FailoverCause::Closed => "closed",
            FailoverCause::Degraded => "degraded",
            FailoverCause::Leaving => "leaving",
            FailoverCause::Upstream => "upstream",
        }
    }
}

impl From<link::Cause> for FailoverCause {
    fn from(cause: link::Cause) -> FailoverCause {
        match cause {
            link::Cause::Silence => FailoverCause::Silence,
            link::Cause::OneWay => FailoverCause::OneWay,
        }
    }
}

/// An event for a local consumer. Frames of one group come in order; a newer group may begin before
/// an older one is complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalEvent {
    /// The subscription is confirmed, or its path changed. The origin first, this node last.
    Path(Vec<NodeId>),
    /// A group begins (`first_frame` above 0 after a resume).
    Group(GroupHeader),
    /// The next frame of a group.
    Frame {
        /// The group.
        group: u64,
        /// The frame's number in it.
        index: u64,
        /// The frame.
        frame: Frame,
        /// How long ago it entered the backbone, in µs.
        age_us: u64,
    },
    /// The group is complete.
    GroupEnd {
        /// The group.
        group: u64,
    },
    /// The group's frames from this one on will not come.
    GroupDropped {
        /// The group.
        group: u64,
        /// The first missing frame.
        from_frame: u64,
    },
    /// Nothing more will come.
    End {
        /// Why.
        reason: EndReason,
        /// The same as text.
        message: String,
    },
}

/// What a frame needs to travel without its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivery {
    /// Its group on the receiver's connection.
    pub id: GroupId,
    /// Its number in the group.
    pub frame: u64,
    /// The age from which the receiver has no use for it.
    pub budget: Option<Duration>,
    /// The age up to which it is on time for its room; zero where the room does not say.
    pub deadline: Duration,
    /// Its track may cross some countries only.
    pub is_confined: bool,
}

/// The next thing to put on a peer's connection.
#[derive(Debug, Clone)]
pub enum Transmit {
    /// Open a unidirectional stream and write the header.
    Open {
        /// The core's number for the stream.
        stream: StreamKey,
        /// The header.
        header: GroupHeader,
        /// The priority of its first frame.
        class: Priority,
        /// That frame's place and terms.
        delivery: Delivery,
    },
    /// Write a frame.
    Frame {
        /// The stream.
        stream: StreamKey,
        /// The frame; its payload is shared, not copied.
        frame: Frame,
        /// Its age now, in µs.
        age_us: u64,
        /// Its place and terms.
        delivery: Delivery,
    },
    /// Finish the stream.
    Finish {
        /// The stream.
        stream: StreamKey,
    },
    /// Reset the stream: what was not sent yet is not wanted.
    Reset {
        /// The stream.
        stream: StreamKey,
    },
}

impl Transmit {
    /// Whether it begins a group of audio or messages.
    pub fn opens_audio(&self) -> bool {
        matches!(self, Transmit::Open { class, .. } if *class == Priority::Realtime)
    }
}
