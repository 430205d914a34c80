//! Messages on the control stream between neighbours (WIRE.md, "Control stream").

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Error, Reader, Writer};
use crate::ids::{BootId, Generation, NodeId, Position, Region, RoomName, TrackId};

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Role {
    /// Forwards tracks between nodes.
    Relay = 1,
    /// Serves users.
    Edge = 2,
}

/// The first message in each direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The newest version of the wire format that the sender supports.
    pub version: u16,
    /// The oldest version that it supports.
    pub min_version: u16,
    /// Optional features, one bit each; unknown bits are ignored.
    pub features: u64,
    /// The sender's name, which must be in its certificate.
    pub node: NodeId,
    /// The sender's role.
    pub role: Role,
    /// Differs after each restart.
    pub boot: BootId,
    /// The sender's region.
    pub region: Region,
}

impl Hello {
    /// The version to use with `other`: the lower of the two newest. `None` if one side no longer
    /// supports it (WIRE.md, "Versions").
    pub fn agree(&self, other: &Hello) -> Option<u16> {
        let version = self.version.min(other.version);
        (version >= self.min_version && version >= other.min_version).then_some(version)
    }
}

/// Where a subscription starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The newest group, from its first frame.
    Latest,
    /// This position, or the first later one that is still cached.
    At(Position),
}

/// Subscribes to a track.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscribe {
    /// Chosen by the subscriber, never reused on a connection.
    pub id: u64,
    /// The track.
    pub track: TrackId,
    /// The remaining nodes after the receiver, the origin last. Empty if the receiver is the
    /// origin.
    pub path: Vec<NodeId>,
    /// The nodes crossed so far, the first subscriber first, the sender last.
    pub crossed: Vec<NodeId>,
    /// Where to start.
    pub start: Start,
    /// Expected rate in bit/s; 0 if unknown.
    pub rate: u64,
    /// Maximum useful age of a frame in ms; 0 for no limit.
    pub budget_ms: u32,
    /// The room ticket (see [`ticket`](super::ticket)); may be empty if the receiver requires none.
    pub ticket: Bytes,
}

/// Confirms a subscription: the sender receives the track itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ok {
    /// The subscription.
    pub id: u64,
    /// The nodes the track crosses, the origin first, the sender last.
    pub chain: Vec<NodeId>,
    /// The first position that will be sent, if already known.
    pub first: Option<Position>,
}

/// The track reaches the sender over another path. Sent before the first frame that takes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    /// The subscription.
    pub id: u64,
    /// The nodes on the new path, as in [`Ok`].
    pub chain: Vec<NodeId>,
}

/// Why a subscription was refused or ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EndReason {
    /// The origin ended the track.
    Finished = 0,
    /// The receiver does not have the track.
    NotFound = 1,
    /// The path has a loop.
    Loop = 2,
    /// The path has too many hops.
    TooManyHops = 3,
    /// The latency of the whole path would exceed the budget.
    OverBudget = 4,
    /// The link or node is full.
    OverCapacity = 5,
    /// The ticket does not permit it.
    Forbidden = 6,
    /// The next hop is not connected, or disconnected without an alternative.
    Unreachable = 7,
    /// The subscription was not confirmed in time.
    Timeout = 8,
    /// A limit of the receiver was exceeded; the message names it.
    Limit = 9,
    /// A newer generation of the track exists.
    Superseded = 10,
}

/// Refuses or ends a subscription. No further group follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    /// The subscription.
    pub id: u64,
    /// Why.
    pub reason: EndReason,
    /// The number of group streams that were opened for it. The last ones may still be in flight.
    pub streams: u64,
    /// The reason as text for logs; at most [`MAX_REASON`] bytes.
    pub message: String,
}

/// Cancels a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsubscribe {
    /// The subscription.
    pub id: u64,
}

/// Raises the maximum age of frames: the subscriber has a new receiver that accepts older ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Budget {
    /// The subscription.
    pub id: u64,
    /// The new maximum age in ms; 0 for no limit.
    pub budget_ms: u32,
}

/// The sender lost its upstream of the track and is looking for another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stalled {
    /// The subscription.
    pub id: u64,
}

/// The room's policy has changed for a track that one of the two nodes gets from the other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// The track.
    pub track: TrackId,
    /// A ticket with the new terms.
    pub ticket: Bytes,
}

/// The state of the direction from the sender of this message to its receiver. Rates are in bit/s.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkStatus {
    /// Its condition.
    pub condition: LinkCondition,
    /// TCP on the same net carries much more, so tracks should use that.
    pub uses_fallback: bool,
    /// Packet loss of the last 60 s, in millionths.
    pub loss_ppm: u32,
    /// The estimated capacity; 0 if no bottleneck was found.
    pub estimate: u64,
    /// The bitrate of tracks that it can carry, by the estimate and the configuration; 0 if there is no narrow limit.
    pub limit: u64,
    /// The bitrate of the tracks that are subscribed over it; 0 without a limit.
    pub demand: u64,
}

/// The condition of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum LinkCondition {
    /// None of the others.
    #[default]
    Ok = 0,
    /// It loses packets at any rate.
    Lossy = 1,
    /// It cannot carry its load, or could not and has not passed a test since.
    Congested = 2,
    /// The same because of a rate limit that drops packets without a queue, or that spares TCP.
    Policed = 3,
}

impl LinkCondition {
    /// For reports and metrics.
    pub fn as_str(self) -> &'static str {
        ["ok", "lossy", "congested", "policed"][self as usize]
    }

    /// Whether new tracks avoid the link.
    pub fn is_overloaded(self) -> bool {
        matches!(self, LinkCondition::Congested | LinkCondition::Policed)
    }
}

/// Frames of a group were dropped deliberately. (A reset stream may have lost its header.)
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDropped {
    /// The subscription.
    pub id: u64,
    /// The group.
    pub group: u64,
    /// The first dropped frame. All later frames of the group are dropped, too.
    pub from_frame: u64,
}

/// A message on the control stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// [`Hello`]
    Hello(Hello),
    /// [`Subscribe`]
    Subscribe(Subscribe),
    /// [`Ok`]
    Ok(Ok),
    /// [`Update`]
    Update(Update),
    /// [`End`]
    End(End),
    /// [`Unsubscribe`]
    Unsubscribe(Unsubscribe),
    /// [`Budget`]
    Budget(Budget),
    /// [`Stalled`]
    Stalled(Stalled),
    /// [`Policy`]
    Policy(Policy),
    /// [`LinkStatus`]
    LinkStatus(LinkStatus),
    /// [`GroupDropped`]
    GroupDropped(GroupDropped),
    /// The sender will close the connection soon. The receiver should use other neighbours.
    GoAway {
        /// Milliseconds until the sender closes.
        deadline_ms: u32,
    },
}

/// The largest control message, type and body: 64 KB (WIRE.md, "Control stream").
pub const MAX_MESSAGE: usize = 64 << 10;
/// Most nodes in a path or chain: two edges, five relays, and reserve for a higher hop limit.
pub const MAX_PATH: usize = 16;
/// Longest reason text, in bytes.
pub const MAX_REASON: usize = 256;
/// Largest ticket, in bytes.
pub const MAX_TICKET: usize = 512;

/// Unknown message types from this one on are ignored (WIRE.md, "Versions").
pub const IGNORABLE: u64 = 0x40;

const HELLO: u64 = 0;
const SUBSCRIBE: u64 = 1;
const OK: u64 = 2;
const UPDATE: u64 = 3;
const END: u64 = 4;
const UNSUBSCRIBE: u64 = 5;
const GROUP_DROPPED: u64 = 6;
const GO_AWAY: u64 = 7;
const BUDGET: u64 = IGNORABLE;
const STALLED: u64 = IGNORABLE + 1;
const LINK_STATUS: u64 = IGNORABLE + 2;
const POLICY: u64 = IGNORABLE + 3;

/// The bit in a hello's features by which a node announces that it accepts lanes (WIRE.md, "Lanes").
pub const FEATURE_LANES: u64 = 1 << 3;
/// The bit by which a dialer marks its connection as a lane.
pub const IS_LANE: u64 = 1 << 4;

impl Message {
    /// Appends the length, the type and the body.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut body = BytesMut::with_capacity(64);
        self.encode_body(&mut body);
        out.varint(body.len() as u64);
        out.put_slice(&body);
    }

    fn encode_body(&self, out: &mut BytesMut) {
        match self {
            Message::Hello(m) => {
                out.varint(HELLO);
                out.put_u16(m.version);
                out.put_u16(m.min_version);
                out.put_u64(m.features);
                out.prefixed(m.node.as_bytes());
                out.put_u8(m.role as u8);
                out.put_u64(m.boot.0);
                out.prefixed(m.region.as_bytes());
            }
            Message::Subscribe(m) => {
                out.varint(SUBSCRIBE);
                out.varint(m.id);
                put_track(out, &m.track);
                out.names(&m.path);
                out.names(&m.crossed);
                match m.start {
                    Start::Latest => out.put_u8(0),
                    Start::At(position) => {
                        out.put_u8(1);
                        put_position(out, position);
                    }
                }
                out.varint(m.rate);
                out.varint(m.budget_ms.into());
                out.prefixed(&m.ticket);
            }
            Message::Ok(m) => {
                out.varint(OK);
                out.varint(m.id);
                out.names(&m.chain);
                out.option(m.first, put_position);
            }
            Message::Update(m) => {
                out.varint(UPDATE);
                out.varint(m.id);
                out.names(&m.chain);
            }
            Message::End(m) => {
                out.varint(END);
                out.varint(m.id);
                out.put_u8(m.reason as u8);
                out.varint(m.streams);
                out.text_up_to(&m.message, MAX_REASON);
            }
            Message::Unsubscribe(m) => {
                out.varint(UNSUBSCRIBE);
                out.varint(m.id);
            }
            Message::Budget(m) => {
                out.varint(BUDGET);
                out.varint(m.id);
                out.varint(m.budget_ms.into());
            }
            Message::Stalled(m) => {
                out.varint(STALLED);
                out.varint(m.id);
            }
            Message::Policy(m) => {
                out.varint(POLICY);
                put_track(out, &m.track);
                out.prefixed(&m.ticket);
            }
            Message::LinkStatus(m) => {
                out.varint(LINK_STATUS);
                out.put_u8(m.condition as u8);
                out.put_u8(m.uses_fallback.into());
                for value in [m.loss_ppm.into(), m.estimate, m.limit, m.demand] {
                    out.varint(value);
                }
            }
            Message::GroupDropped(m) => {
                out.varint(GROUP_DROPPED);
                out.varint(m.id);
                out.varint(m.group);
                out.varint(m.from_frame);
            }
            Message::GoAway { deadline_ms } => {
                out.varint(GO_AWAY);
                out.varint((*deadline_ms).into());
            }
        }
    }

    /// Reads a type and a body, without the length. `None` for an unknown type that is to be
    /// ignored.
    pub fn decode(message: Bytes) -> Result<Option<Message>, Error> {
        let mut r = Reader::new(message);
        Ok(Some(match r.varint("message type")? {
            HELLO => Message::Hello(Hello {
                version: u16::from_be_bytes(r.array("version")?),
                min_version: u16::from_be_bytes(r.array("min_version")?),
                features: u64::from_be_bytes(r.array("features")?),
                node: r.name("node")?,
                role: match r.u8("role")? {
                    1 => Role::Relay,
                    2 => Role::Edge,
                    value => return Err(Error::unknown("role", value)),
                },
                boot: BootId(u64::from_be_bytes(r.array("boot")?)),
                region: r.name("region")?,
            }),
            SUBSCRIBE => Message::Subscribe(Subscribe {
                id: r.varint("subscription")?,
                track: get_track(&mut r)?,
                path: r.names("path", MAX_PATH)?,
                crossed: r.names("crossed", MAX_PATH)?,
                start: match r.u8("start")? {
                    0 => Start::Latest,
                    1 => Start::At(get_position(&mut r)?),
                    value => return Err(Error::unknown("start", value)),
                },
                rate: r.varint("rate")?,
                budget_ms: r.varint_up_to("budget_ms", u32::MAX.into())? as u32,
                ticket: r.bytes("ticket", MAX_TICKET)?,
            }),
            OK => Message::Ok(Ok {
                id: r.varint("subscription")?,
                chain: r.names("chain", MAX_PATH)?,
                first: r.option("first", get_position)?,
            }),
            UPDATE => Message::Update(Update {
                id: r.varint("subscription")?,
                chain: r.names("chain", MAX_PATH)?,
            }),
            END => Message::End(End {
                id: r.varint("subscription")?,
                reason: EndReason::from_code(r.u8("reason")?)?,
                streams: r.varint("streams")?,
                message: r.text("reason text", MAX_REASON)?,
            }),
            UNSUBSCRIBE => Message::Unsubscribe(Unsubscribe {
                id: r.varint("subscription")?,
            }),
            GROUP_DROPPED => Message::GroupDropped(GroupDropped {
                id: r.varint("subscription")?,
                group: r.varint("group")?,
                from_frame: r.varint("frame")?,
            }),
            GO_AWAY => Message::GoAway {
                deadline_ms: r.varint_up_to("deadline", u32::MAX.into())? as u32,
            },
            BUDGET => Message::Budget(Budget {
                id: r.varint("subscription")?,
                budget_ms: r.varint_up_to("budget_ms", u32::MAX.into())? as u32,
            }),
            POLICY => Message::Policy(Policy {
                track: get_track(&mut r)?,
                ticket: r.bytes("ticket", MAX_TICKET)?,
            }),
            STALLED => Message::Stalled(Stalled {
                id: r.varint("subscription")?,
            }),
            LINK_STATUS => Message::LinkStatus(LinkStatus {
                condition: match r.u8("link condition")? {
                    1 => LinkCondition::Lossy,
                    2 => LinkCondition::Congested,
                    3 => LinkCondition::Policed,
                    _ => LinkCondition::Ok,
                },
                uses_fallback: r.u8("link flags")? & 1 != 0,
                loss_ppm: r.varint_up_to("loss", 1_000_000)? as u32,
                estimate: r.varint("estimate")?,
                limit: r.varint("limit")?,
                demand: r.varint("demand")?,
            }),
            value if value >= IGNORABLE => return Ok(None),
            value => return Err(Error::unknown("message type", value)),
        }))
    }
}

impl EndReason {
    /// The reason for a code on the wire.
    pub fn from_code(code: u8) -> Result<EndReason, Error> {
        use EndReason::*;
        let all = [
            Finished,
            NotFound,
            Loop,
            TooManyHops,
            OverBudget,
            OverCapacity,
            Forbidden,
            Unreachable,
            Timeout,
            Limit,
            Superseded,
        ];
        all.get(usize::from(code))
            .copied()
            .ok_or(Error::unknown("end reason", code))
    }
}

pub(super) fn put_room(out: &mut BytesMut, room: &RoomName) {
    out.prefixed(room.tenant.as_bytes());
    out.prefixed(room.room.as_bytes());
}

pub(super) fn get_room(r: &mut Reader) -> Result<RoomName, Error> {
    Ok(RoomName {
        tenant: r.name("tenant")?,
        room: r.name("room")?,
    })
}

fn put_track(out: &mut BytesMut, track: &TrackId) {
    put_room(out, &track.room);
    out.prefixed(track.stream.as_bytes());
    out.prefixed(track.track.as_bytes());
    out.put_u64(track.generation.0);
}

fn get_track(r: &mut Reader) -> Result<TrackId, Error> {
    Ok(TrackId {
        room: get_room(r)?,
        stream: r.name("stream")?,
        track: r.name("track")?,
        generation: Generation(u64::from_be_bytes(r.array("generation")?)),
    })
}

fn put_position(out: &mut BytesMut, position: Position) {
    out.varint(position.group);
    out.varint(position.frame);
}

fn get_position(r: &mut Reader) -> Result<Position, Error> {
    Ok(Position {
        group: r.varint("group")?,
        frame: r.varint("frame")?,
    })
}

#[cfg(test)]
mod tests;
