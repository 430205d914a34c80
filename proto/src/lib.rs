//! Types and formats that all crates share, without I/O.
//!
//! * [`ids`]: identifiers of nodes, rooms, tracks and positions; [`room_title`]: rooms that any text names.
//! * [`join_token`]: with which a machine joins a backbone.
//! * [`stream_key`]: with which an encoder publishes; [`user_token`]: the times in a user's token.
//! * [`wire`]: the binary format between nodes; `proto/WIRE.md` is normative.
//! * [`allow_list`]: where nodes may connect for tenants; [`destination`]: where a stream is restreamed to.
//! * [`backoff`]: pauses between retries.
//! * [`directory`]: versions of the directory, and the changes between them.
//! * [`patch`]: a large message as its difference from the one before.
//! * [`version`]: the backbone version; [`release_0_9`]: what the previous release must be sent.
//! * [`hash`]: hashes that are the same in every version.
//! * [`pace`]: the intervals and timeouts that the leader sets for nodes.
//! * [`share`]: a tenant's share of a limit.
//! * [`snapshot`]: the keys of what relays know without a controller.
//! * [`erasure`]: what an erasure covers; [`own_stream`]: the streams that are named for a participant.
//! * [`text`]: decoding of text files that people write.
//! * [`time`]: clock values, which pure cores take as arguments.
//! * [`control`]: the gRPC services between nodes and controllers, from `proto/*.proto`.
//!
//! Nothing here opens a socket or reads a clock.

pub mod allow_list;
pub mod backoff;
pub mod deck;
pub mod destination;
pub mod directory;
pub mod erasure;
pub mod hash;
pub mod ids;
pub mod join_token;
pub mod livekit;
pub mod own_stream;
pub mod pace;
pub mod patch;
pub mod release_0_9;
pub mod room_title;
pub mod safeguards;
pub mod share;
pub mod snapshot;
pub mod stream_key;
pub mod text;
pub mod time;
pub mod user_token;
pub mod version;
pub mod wire;

/// gRPC metadata key of the leading controller's URL. Other controllers send it with UNAVAILABLE.
pub const LEADER_METADATA: &str = "longspan-leader";

/// gRPC metadata key of the time in ms after which a node shall ask again, on the same connection. A leader sends it
/// with UNAVAILABLE while it admits other nodes.
pub const RETRY_METADATA: &str = "longspan-retry-ms";

/// The gRPC services between nodes and controllers (generated from `proto/*.proto`).
#[allow(
    missing_docs,
    clippy::all,
    clippy::allow_attributes_without_reason,
    unused_qualifications,
    reason = "generated code; its documentation is in the .proto files"
)]
pub mod control {
    tonic::include_proto!("longspan.control.v1");

    // prost derives `Eq` for no message with repeated messages.
    impl Eq for EventReport {}
    impl Eq for JournalChange {}

    /// Without the secrets.
    impl std::fmt::Debug for Restream {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "Restream({})", self.id)
        }
    }
}
