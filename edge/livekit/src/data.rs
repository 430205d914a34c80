//! Checks a client's data packets, and names their sender in them. Pure.

use livekit_protocol::{
    DataPacket, ParticipantInfo,
    data_packet::{Kind, Value},
    participant_info,
};
use longspan_access::grants::Grants;
use longspan_proto::wire::envelope::Class;
use longspan_webrtc::MAX_DATA;
use prost::Message;

use crate::wire::Packet;

/// The packets of one client.
#[derive(Debug, Default)]
pub struct Sender {
    /// The number of its last reliable packet. It repeats later ones after a resume.
    pub last_sequence: u32,
}

/// A packet that is passed on.
pub struct Accepted(pub(crate) Packet);

impl Sender {
    /// `None` for a repeated packet and for statistics. The error is a slug for the metrics: the protocol has no way to
    /// refuse a packet.
    pub fn accept(
        &mut self,
        bytes: &[u8],
        is_reliable: bool,
        sender: &ParticipantInfo,
        grants: &Grants,
    ) -> Result<Option<Accepted>, &'static str> {
        let mut packet = DataPacket::decode(bytes).map_err(|_| "livekit_invalid_message")?;
        if is_reliable && packet.sequence > 0 {
            if packet.sequence <= self.last_sequence {
                return Ok(None);
            }
            self.last_sequence = packet.sequence;
        }
        let topic = match &packet.value {
            Some(Value::Metrics(_)) => return Ok(None),
            Some(Value::User(user)) => Some(user.topic()),
            Some(Value::StreamHeader(header)) => Some(header.topic.as_str()),
            // Receivers ignore these without their header.
            Some(Value::StreamChunk(_) | Value::StreamTrailer(_)) => None,
            Some(Value::ChatMessage(_)) => Some("lk.chat"),
            Some(Value::Transcription(_)) => Some("lk.transcription"),
            Some(Value::RpcRequest(_) | Value::RpcAck(_) | Value::RpcResponse(_)) => Some("lk.rpc"),
            Some(Value::EncryptedPacket(_)) => Some("lk.encrypted"),
            _ => return Err("livekit_unknown_message"),
        };
        let permission = sender.permission.clone().unwrap_or_default();
        if !permission.can_publish_data {
            return Err("forbidden");
        }
        if let Some(topic) = topic.filter(|_| matches!(grants, Grants::These(_) | Grants::Nothing))
        {
            let class = if is_reliable {
                Class::Log
            } else {
                Class::Ephemeral
            };
            grants.check(class, topic, None).map_err(|why| why.slug())?;
        }
        // An agent sends a user's transcript under that user's name.
        let is_for_user = sender.kind() == participant_info::Kind::Agent
            && !["", &sender.identity].contains(&&*packet.participant_identity)
            && matches!(
                packet.value,
                Some(
                    Value::StreamHeader(_)
                        | Value::StreamChunk(_)
                        | Value::StreamTrailer(_)
                        | Value::ChatMessage(_)
                )
            );
        (packet.participant_sid, packet.participant_identity) = match permission.hidden {
            _ if is_for_user => (String::new(), packet.participant_identity),
            true => Default::default(),
            false => (sender.sid.clone(), sender.identity.clone()),
        };
        encode(packet, is_reliable)
            .map(|packet| Some(Accepted(packet)))
            .ok_or("too_long")
    }
}

/// `None` if it is too long.
#[expect(deprecated, reason = "older SDKs read and write these fields")]
pub(crate) fn encode(mut packet: DataPacket, is_reliable: bool) -> Option<Packet> {
    packet.set_kind(if is_reliable {
        Kind::Reliable
    } else {
        Kind::Lossy
    });
    let mut to = packet.destination_identities.clone();
    if let Some(Value::User(user)) = &mut packet.value {
        user.participant_sid.clone_from(&packet.participant_sid);
        user.participant_identity
            .clone_from(&packet.participant_identity);
        to.extend(
            user.destination_identities
                .iter()
                .chain(&user.destination_sids)
                .cloned(),
        );
    }
    to.sort_unstable();
    to.dedup();
    (packet.encoded_len() <= MAX_DATA).then(|| Packet {
        data: packet.encode_to_vec().into(),
        is_reliable,
        to,
    })
}

#[cfg(test)]
mod tests {
    use livekit_protocol::{ParticipantPermission, UserPacket};

    use super::*;

    fn anna(can_publish_data: bool, hidden: bool) -> ParticipantInfo {
        let permission = ParticipantPermission {
            can_publish_data,
            hidden,
            ..Default::default()
        };
        ParticipantInfo {
            identity: "anna".into(),
            permission: Some(permission),
            ..Default::default()
        }
    }

    fn packet(topic: &str, sequence: u32) -> Vec<u8> {
        let user = UserPacket {
            topic: Some(topic.into()),
            ..Default::default()
        };
        let packet = DataPacket {
            participant_identity: "teacher".into(),
            sequence,
            value: Some(Value::User(user)),
            ..Default::default()
        };
        packet.encode_to_vec()
    }

    #[test]
    fn a_packet_names_its_true_sender_and_passes_once() {
        let mut sender = Sender::default();
        let mut from = |sequence, info| {
            let accepted = sender.accept(&packet("presence", sequence), true, &info, &Grants::All);
            accepted
                .unwrap()
                .map(|it| DataPacket::decode(it.0.data).unwrap().participant_identity)
        };
        assert_eq!(from(1, anna(true, false)).as_deref(), Some("anna"));
        assert_eq!(from(1, anna(true, false)), None);
        assert_eq!(from(2, anna(true, true)).as_deref(), Some(""));
    }

    #[test]
    fn only_an_agent_sends_text_for_another() {
        let header = DataPacket {
            participant_identity: "ben".into(),
            value: Some(Value::StreamHeader(Default::default())),
            ..Default::default()
        };
        let from = |bytes: Vec<u8>, kind: participant_info::Kind| {
            let sender = ParticipantInfo {
                kind: kind.into(),
                ..anna(true, false)
            };
            let accepted = Sender::default().accept(&bytes, true, &sender, &Grants::All);
            DataPacket::decode(accepted.unwrap().unwrap().0.data)
                .unwrap()
                .participant_identity
        };
        assert_eq!(
            from(header.encode_to_vec(), participant_info::Kind::Agent),
            "ben"
        );
        assert_eq!(
            from(header.encode_to_vec(), participant_info::Kind::Standard),
            "anna"
        );
        assert_eq!(
            from(packet("vote", 0), participant_info::Kind::Agent),
            "anna"
        );
    }

    #[test]
    fn rights_and_grants_apply_to_topics() {
        let claim = serde_json::json!({"publish": [{"topic": "chat", "class": ["log"]}]});
        let grants = Grants::read(claim, "anna").unwrap();
        let refusal = |bytes: &[u8], is_reliable, may| {
            Sender::default()
                .accept(bytes, is_reliable, &anna(may, false), &grants)
                .err()
        };
        assert_eq!(refusal(&packet("chat", 0), true, true), None);
        assert_eq!(refusal(&packet("chat", 0), true, false), Some("forbidden"));
        assert_eq!(
            refusal(&packet("chat", 0), false, true),
            Some("forbidden_class")
        );
        assert_eq!(
            refusal(&packet("board", 0), true, true),
            Some("forbidden_topic")
        );
        assert_eq!(
            refusal(b"\xfa\x07\x00", true, true),
            Some("livekit_unknown_message")
        );
    }
}
