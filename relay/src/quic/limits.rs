//! The limits of the transport. None is QUIC's default.

use std::time::Duration;

/// Unidirectional streams (groups) that a neighbour may have open when it has just connected.
pub const UNI_STREAMS_AT_FIRST: u32 = 256;
/// The same for a relay: all tracks of another relay that fails may move to it at once.
pub const UNI_STREAMS_OF_RELAYS: u32 = 16_384;
/// The most that any neighbour may have: four for each track that it may send us. While it waits for another stream
/// it can send no other media.
pub const UNI_STREAMS: u32 = 65_536;
/// Calls that a neighbour may have open at once when it has just connected.
pub const CALLS_AT_FIRST: u32 = 256;
/// Bytes that a neighbour may send before we read them, over all streams.
pub const RECEIVE_WINDOW: u32 = 32 << 20;
/// The same for one stream: two of the largest frames, so that one stalled group or call cannot use up the
/// connection's window.
pub const STREAM_RECEIVE_WINDOW: u32 = 2 << 20;
/// Bytes of incomplete frames over all groups of a neighbour: as much as it may have in flight. A neighbour that
/// exceeds it begins frames without ending them, and is disconnected.
pub const HALF_FRAMES: usize = RECEIVE_WINDOW as usize;
/// Bytes given to QUIC and not acknowledged, at most: twice the product of 200 Mbit/s and 320 ms. A running
/// connection has the congestion window plus [`UNSENT`].
pub const SEND_WINDOW: u64 = 16 << 20;
/// Bytes given to QUIC beyond the congestion window. Their order can no longer be changed, so this is small.
pub const UNSENT: u64 = 64 << 10;
/// Bytes taken from the core that QUIC has not accepted. Above it nothing more is taken; one frame may exceed it.
pub const IN_HAND: usize = 64 << 10;
/// Bytes of datagrams given to QUIC and not sent. Audio waits behind them.
pub const UNSENT_DATAGRAMS: usize = 32 << 10;
/// Bytes of datagrams that wait to be read. Beyond it the oldest are lost, and repaired like others.
pub const UNREAD_DATAGRAMS: usize = 2 << 20;
/// The default capacity of a link, in bit/s.
pub const LINK_CAPACITY: u64 = 200_000_000;
/// The congestion window until the round trip is known, and its minimum on a link that is not paced: a key frame of 80 KB and its audio fit into
/// one flight. The 14,720 B of RFC 6928 are for strangers; these links belong to one operator.
pub const INITIAL_WINDOW: u64 = 128 << 10;
/// Packets that a neighbour acknowledges together, if none is missing and they arrive within [`ACK_DELAY`]: each
/// acknowledgement wakes both ends. With eight, two connections at full rate filled a shared link's queue in two of
/// five simulated runs.
pub const ACKED_TOGETHER: u32 = 4;
/// How long a neighbour may hold back an acknowledgement. QUIC asks for no more than the round trip, or 25 ms. The loss of
/// the last packet before a pause is noticed that much later.
pub const ACK_DELAY: Duration = Duration::from_millis(100);
/// Small packets of placement groups that wait for one neighbour. When full, further ones are dropped and counted;
/// Raft repeats them.
pub const PACKETS: usize = 4_096;
/// The same in bytes: a few round trips of the fastest log over the longest link.
pub const PACKET_BYTES: usize = 8 << 20;
/// Large packets of one neighbour that are read or wait to be handled at once, each in memory. Further ones are not
/// read yet.
pub const LARGE_PACKETS: usize = 1;
/// A large packet is given up when nothing of it arrives for so long.
pub const LARGE_PACKET_STALL: Duration = Duration::from_secs(10);
/// A connection is closed when nothing arrives for so long.
pub const IDLE: Duration = Duration::from_secs(20);
/// The longest time without a packet: a quarter of [`IDLE`].
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// From the first packet to the end of the hellos. A slower peer is refused.
pub const HANDSHAKE: Duration = Duration::from_secs(10);
/// The kernel buffers of the UDP socket, if the system allows them.
pub const SOCKET_BUFFER: usize = 8 << 20;
/// A relay that has not answered by then counts as unreachable: an edge tries the next one as well. The longest round
/// trip on Earth is well below half of it.
pub const DIAL_PATIENCE: Duration = Duration::from_millis(1_500);
/// The first pause before a neighbour is dialed again; doubled each time.
pub const REDIAL_FIRST: Duration = Duration::from_millis(200);
/// The longest such pause.
pub const REDIAL_MAX: Duration = Duration::from_secs(5);
/// The longest such pause while an old connection is held whose link is down: the link may work again at any moment.
pub const REDIAL_BESIDE_MAX: Duration = Duration::from_secs(1);
/// After a connection that lasted so long the pauses start again.
pub const REDIAL_RESET: Duration = Duration::from_secs(10);
/// A relay that is not the one to dial does so when it has had no connection for this long: the other may not reach it.
pub const DIAL_BACK: Duration = Duration::from_secs(3);
/// The next address of a neighbour is dialed after this, beside the earlier ones (RFC 8305 §5).
pub const NEXT_ADDRESS: Duration = Duration::from_millis(250);
/// The first and the longest pause before a link changes its source port again. It grows fourfold.
pub const PORT_CHANGE: (Duration, Duration) = (Duration::from_secs(8), Duration::from_secs(600));
/// A link that was healthy and loses this many packets of a million tries so many other source ports.
pub const BAD_PATH: (u32, u32) = (50_000, 2);
/// TCP is dialed this long after UDP, so that it is not used merely because it connected first.
pub const TCP_DELAY: Duration = Duration::from_millis(500);
/// The pause before a closed TCP port is dialed again while UDP works.
pub const TCP_REDIAL: Duration = Duration::from_secs(30);
/// How long UDP has to work before it replaces TCP again.
pub const UDP_PROOF: Duration = Duration::from_secs(3);
/// A neighbour that does not respond is not warned about for this long. One that has stopped, as after the health
/// check of `longspan join`, remains a neighbour until its lease of 15 s ends.
pub const DIAL_QUIET: Duration = Duration::from_secs(20);
/// How long a connection is kept after the table ceased to name the neighbour: its tracks move first.
pub const UNWANTED: Duration = Duration::from_secs(30);
/// The least size of a datagram on any network: 1,280 B (IPv6's minimum) less IPv6 and UDP headers.
pub const INITIAL_MTU: u16 = 1_232;
/// The wire version of this node (WIRE.md, "Versions").
pub const VERSION: u16 = 1;
/// The oldest wire version it understands.
pub const MIN_VERSION: u16 = 1;

/// Codes of QUIC's CONNECTION_CLOSE (WIRE.md, "Connections").
pub mod close {
    /// An orderly close.
    pub const DONE: u32 = 0;
    /// The peer broke the protocol.
    pub const PROTOCOL: u32 = 1;
    /// No common wire version.
    pub const VERSION: u32 = 2;
    /// The certificate does not name the node of the hello.
    pub const IDENTITY: u32 = 3;
    /// There is another connection between the two nodes.
    pub const DUPLICATE: u32 = 4;
    /// The peer is no neighbour, or a limit is reached.
    pub const REFUSED: u32 = 5;
    /// The path from the closing end drops large packets.
    pub const LARGE_PACKETS: u32 = 7;
}

/// Codes of RESET_STREAM and STOP_SENDING (WIRE.md, "Streams").
pub mod stream {
    /// Not wanted any more.
    pub const UNWANTED: u32 = 0;
    /// Dropped on purpose.
    pub const STALE: u32 = 1;
    /// A stream of an unknown type.
    pub const UNKNOWN: u32 = 3;
    /// A message above its limit, or malformed.
    pub const MALFORMED: u32 = 4;
}
