//! The messages of the call `meeting` between two edges (WIRE.md, "Meetings"), in Protocol Buffers.

use std::collections::BTreeMap;

use bytes::Bytes;
use livekit_protocol::{
    MuteRoomTrackRequest, ParticipantInfo, SpeakerInfo, SubscriptionPermission,
    UpdateParticipantRequest, UpdateSubscriptionsRequest,
};
use prost::{Message, Oneof};

/// The caller's first message.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Opening {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub request: Option<Request>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Request {
    /// Answered with [`Update`]s until the call ends.
    #[prost(message, tag = "1")]
    Follow(Follow),
    /// Answered with one [`Reply`]. Then the call carries the client's signalling in both directions.
    #[prost(message, tag = "2")]
    Signal(Signal),
    /// Answered with a [`Reply`] for the participant of this identity, or for each if it is empty.
    #[prost(string, tag = "3")]
    List(String),
    /// Answered with a [`Reply`] if the participant is at the callee.
    #[prost(message, tag = "4")]
    Mute(MuteRoomTrackRequest),
    /// The same.
    #[prost(message, tag = "5")]
    Change(UpdateParticipantRequest),
    /// The call ends when the packet is queued for the callee's participants.
    #[prost(message, tag = "6")]
    Send(Packet),
    /// As `Mute`. Only with the feature `livekit_apps`.
    #[prost(message, tag = "7")]
    Subscribe(UpdateSubscriptionsRequest),
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Follow {
    /// Those of the last update; 0 without one.
    #[prost(fixed64, tag = "1")]
    pub epoch: u64,
    #[prost(uint64, tag = "2")]
    pub seq: u64,
    /// With another epoch than the callee's, packets begin with those of so many ms ago.
    #[prost(uint64, tag = "3")]
    pub within_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Signal {
    #[prost(string, tag = "1")]
    pub query: String,
    #[prost(string, optional, tag = "2")]
    pub bearer: Option<String>,
    /// The client's.
    #[prost(string, tag = "3")]
    pub address: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reply {
    #[prost(message, optional, tag = "1")]
    pub record: Option<Record>,
    /// Empty after a success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// What has changed at the callee. The first of a call has everything.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Update {
    /// Identifies the callee's sequence of packets.
    #[prost(fixed64, tag = "1")]
    pub epoch: u64,
    /// The position in it after this update.
    #[prost(uint64, tag = "2")]
    pub seq: u64,
    #[prost(message, repeated, tag = "3")]
    pub records: Vec<Record>,
    #[prost(message, repeated, tag = "4")]
    pub packets: Vec<Packet>,
    /// Applies after the packets.
    #[prost(message, optional, tag = "5")]
    pub present: Option<Present>,
    #[prost(message, optional, tag = "6")]
    pub status: Option<Status>,
    /// Reliable packets are no longer held. The call ends.
    #[prost(bool, tag = "7")]
    pub has_gap: bool,
}

/// The IDs of all participants at the callee.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Present {
    #[prost(string, repeated, tag = "1")]
    pub sids: Vec<String>,
    /// The `DisconnectReason` of those who have just left. Only with the feature `livekit_apps`.
    #[prost(btree_map = "string, int32", tag = "2")]
    pub reasons: BTreeMap<String, i32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Status {
    /// Those who speak at the callee.
    #[prost(message, repeated, tag = "1")]
    pub speakers: Vec<SpeakerInfo>,
    /// The height in pixels at which it needs each stream that it reads.
    #[prost(btree_map = "string, uint32", tag = "2")]
    pub heights: BTreeMap<String, u32>,
}

/// A participant. Each of its tracks names a stream of the room in `stream`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(message, required, tag = "1")]
    pub info: ParticipantInfo,
    /// Who may subscribe to its tracks; absent: everybody.
    #[prost(message, optional, tag = "2")]
    pub audience: Option<SubscriptionPermission>,
    /// A `ConnectionQuality`, while it publishes, and once it has been lost.
    #[prost(int32, optional, tag = "3")]
    pub quality: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Packet {
    /// A `DataPacket`, as clients get it.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(bool, tag = "2")]
    pub is_reliable: bool,
    /// Identities and IDs of participants; none: everybody but the sender.
    #[prost(string, repeated, tag = "3")]
    pub to: Vec<String>,
}

impl Packet {
    pub fn is_for(&self, info: &ParticipantInfo) -> bool {
        self.to.is_empty()
            || self
                .to
                .iter()
                .any(|to| *to == info.identity || *to == info.sid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opening_and_an_update_have_these_bytes() {
        let follow = Follow {
            epoch: 1,
            seq: 2,
            within_ms: 3,
        };
        let opening = Opening {
            request: Some(Request::Follow(follow)),
        };
        assert_eq!(
            opening.encode_to_vec(),
            b"\x0a\x0d\x09\x01\0\0\0\0\0\0\0\x10\x02\x18\x03"
        );
        let packet = Packet {
            data: "d".into(),
            is_reliable: true,
            to: vec!["a".into()],
        };
        let update = Update {
            seq: 2,
            packets: vec![packet],
            present: Some(Present::default()),
            ..Update::default()
        };
        assert_eq!(
            update.encode_to_vec(),
            b"\x10\x02\x22\x08\x0a\x01d\x10\x01\x1a\x01a\x2a\0"
        );
    }
}
