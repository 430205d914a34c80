//! LiveKit's protocol: a client's query, its SDP and its data packets.

use livekit_protocol::{DataPacket, ParticipantInfo, ParticipantPermission};
use longspan_access::grants::Grants;
use longspan_livekit::{data::Sender, join::Join, sdp, texts::Texts};
use longspan_proto::{ids::Room, room_title::title_of};
use prost::Message;

pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = Join::parse(&text);
    if let Ok(room) = Room::titled(&text) {
        assert_eq!(title_of(&room), text);
    }

    let sections = sdp::sections(&text);
    let narrowed = sdp::receiving_only_in(&text, |_| false);
    assert_eq!(narrowed.len(), text.len());
    let labelled = sdp::label(&narrowed, |_| Some(("PA_1", "TR_1")));
    assert_eq!(sdp::sections(&labelled).len(), sections.len());
    longspan_webrtc::prefer_codec(&text, |_| "VP8");

    let sender = ParticipantInfo {
        permission: Some(ParticipantPermission {
            can_publish_data: true,
            ..ParticipantPermission::default()
        }),
        ..ParticipantInfo::default()
    };
    let _ = Sender::default().accept(data, true, &sender, &Grants::All);
    let (mut texts, mut rest) = (Texts::default(), data);
    while let Ok(packet) = DataPacket::decode_length_delimited(&mut rest) {
        texts.read(packet);
    }
}
