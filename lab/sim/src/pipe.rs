//! One direction of a connection, with QUIC's behaviour as far as forwarding notices it.
//!
//! * Items of a lane (the control stream, or the stream of a group) arrive in order; lanes overtake one another. An
//!   item larger than a packet takes several packets, and arrives with the last of them.
//! * A lost packet delays its lane. It is sent again after three later packets were acknowledged, or after one and
//!   9/8 of a round trip (RFC 9002 §6.1). If there are no later ones it is sent again after 9/8 of a round trip and
//!   the delay of acknowledgements, doubled after each loss like a probe timeout (§6.2.1).
//! * There is no congestion window. The sender sees the queue in front of the link's bottleneck, and asks its core
//!   for more only while it is short.
//! * Packets in flight of a stream that was reset are ignored by the receiver.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    fmt,
    time::Duration,
};

use longspan_lab::wan::{Direction, Verdict};
use longspan_proto::{
    time::Time,
    wire::{Frame, GroupHeader, Message, Priority, Stamp},
};
use longspan_relay::{forward::StreamKey, quic::limits::ACK_DELAY, repair::Measured};

/// The largest payload of a packet.
pub const PACKET: usize = 1_200;
/// Bytes of a group's header, of its end, or of a control message.
pub const SMALL: usize = 40;
/// Bytes that IP, UDP and QUIC add to a packet.
pub const OVERHEAD: usize = 60;
/// A core is asked for more while the bottleneck's queue is shorter than this.
pub const UNSENT: Duration = Duration::from_millis(5);
/// How long a receiver may delay its acknowledgements on a short link (RFC 9000 §18.2).
const MIN_ACK_DELAY: Duration = Duration::from_millis(25);
/// A packet is lost when this many later ones have arrived (RFC 9002 §6.1.1).
const OVERTAKEN: u32 = 3;
/// The retransmission timeout is doubled at most this often.
const MOST_DOUBLINGS: u32 = 6;

/// A stream of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// The stream of control messages.
    Control,
    /// The stream of one group.
    Group(StreamKey),
}

/// What a stream carries.
#[derive(Debug)]
pub enum Item {
    /// A control message.
    Control(Message),
    /// With the priority of its first frame.
    Open(GroupHeader, Priority),
    /// The next frame of the group.
    Frame(Frame, Stamp),
    /// The group is complete.
    Finish,
    /// The stream ends, and its group goes on in fragments.
    Continued,
    /// The group is abandoned.
    Reset,
}

/// An item in flight.
#[derive(Debug)]
pub struct Carried {
    pub lane: Lane,
    pub n: u32,
    pub item: Item,
    /// Bytes that must be sent again.
    pub lost: usize,
    /// When its packets were last sent.
    pub sent: Time,
    /// When the last of its packets arrives that are not lost.
    pub latest: Time,
    pub losses: u32,
    /// How many later packets have been acknowledged since.
    pub passed: u32,
}

#[derive(Debug, Default)]
struct Order {
    sent: u32,
    arrived: u32,
    taken: u32,
    early: BTreeMap<u32, Item>,
    /// The sender has reset the stream: its packets in flight are ignored.
    reset: bool,
}

/// The items of one direction.
#[derive(Debug, Default)]
pub struct Pipe {
    /// Lanes with items in flight.
    lanes: BTreeMap<Lane, Order>,
    pub pulling: bool,
    /// Streams that are open at the receiver, with the number of the next frame in their headers.
    pub open: BTreeMap<StreamKey, GroupHeader>,
    /// Streams that are open at the sender, with their subscriptions.
    pub sent: HashMap<StreamKey, u64>,
    /// Items that wait to be sent again, in order of their losses.
    lost: BTreeMap<u32, Box<Carried>>,
    losses: u32,
    counters: Measured,
    /// When the sender learns of each lost packet.
    unnoticed: VecDeque<Time>,
}

/// Its state, for a failure's message.
impl fmt::Display for Pipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let underway = |order: &&Order| order.taken < order.sent;
        let lanes = self.lanes.values().filter(underway).count();
        let (open, waiting) = (self.open.len(), self.lost.len());
        write!(
            f,
            "{open} streams open, {lanes} with something on its way, {waiting} lost items wait, {} lost ever",
            self.losses
        )
    }
}

impl Pipe {
    /// Counts a packet that is sent over this link.
    pub fn count(&mut self, now: Time, bytes: usize, verdict: Verdict, link: &[Direction; 2]) {
        self.counters.packets += 1;
        self.counters.bytes += bytes as u64;
        if let Verdict::Drop(_) = verdict {
            self.unnoticed
                .push_back(now + link[0].one_way() + link[1].one_way());
        }
    }

    /// Packets, bytes and losses as the sender knows them.
    pub fn counted(&mut self, now: Time) -> Measured {
        while self.unnoticed.pop_front_if(|at| *at <= now).is_some() {
            self.counters.lost += 1;
        }
        self.counters
    }

    /// Numbers an item in its lane.
    pub fn number(&mut self, lane: Lane) -> u32 {
        let order = self.lanes.entry(lane).or_default();
        order.sent += 1;
        order.sent - 1
    }

    /// The sender has reset a stream.
    pub fn forget(&mut self, stream: StreamKey) {
        self.lanes.entry(Lane::Group(stream)).or_default().reset = true;
    }

    /// Part of an item was lost. Returns the number under which it waits.
    pub fn lose(&mut self, carried: Box<Carried>) -> u32 {
        self.losses += 1;
        self.lost.insert(self.losses, carried);
        self.losses
    }

    /// Whether an item waits to be sent again.
    pub fn lacks(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Takes the item that waits under this number, if it still does.
    pub fn again(&mut self, number: u32) -> Option<Box<Carried>> {
        self.lost.remove(&number)
    }

    /// A packet sent at this time is acknowledged. Returns the numbers of the items that are lost before it, each
    /// with the time from which that is certain.
    pub fn passed(&mut self, now: Time, sent: Time, rtt: Duration) -> Vec<(u32, Time)> {
        let before = self.lost.iter_mut().filter(|(_, lost)| lost.sent < sent);
        let known = before.map(|(number, lost)| {
            lost.passed += 1;
            let at = match lost.passed >= OVERTAKEN {
                true => now,
                false => lost.sent + rtt * 9 / 8,
            };
            (*number, at)
        });
        known.collect()
    }

    /// An item arrived. Returns it if it is the next one of its lane; [`next`](Pipe::next) gives those that waited
    /// for it.
    pub fn arrived(&mut self, lane: Lane, n: u32, item: Item) -> Option<Item> {
        let order = self.lanes.get_mut(&lane)?;
        order.arrived += 1;
        if order.reset {
            if order.arrived == order.sent {
                self.lanes.remove(&lane);
            }
            // The reset itself is not delayed by the packets in flight.
            return matches!(item, Item::Reset).then_some(item);
        }
        if n != order.taken {
            order.early.insert(n, item);
            return None;
        }
        order.taken += 1;
        if matches!(item, Item::Finish | Item::Continued) {
            self.lanes.remove(&lane);
        }
        Some(item)
    }

    /// The next item of a lane, if it has arrived.
    pub fn next(&mut self, lane: Lane) -> Option<Item> {
        let order = self.lanes.get_mut(&lane)?;
        let item = order.early.remove(&order.taken)?;
        order.taken += 1;
        if matches!(item, Item::Finish | Item::Continued) {
            self.lanes.remove(&lane);
        }
        Some(item)
    }
}

/// The retransmission timeout.
pub fn resend_after(rtt: Duration, losses: u32) -> Duration {
    (rtt * 9 / 8 + rtt.clamp(MIN_ACK_DELAY, ACK_DELAY)) * (1 << losses.min(MOST_DOUBLINGS))
}
