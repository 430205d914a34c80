//! The chat messages and transcriptions in a client's public data packets, and a chat message as such packets. Pure.

use std::{
    collections::{HashMap, VecDeque},
    io::Read,
};

use flate2::read::DeflateDecoder;
use livekit_protocol::{
    DataPacket,
    data_packet::Value,
    data_stream::{Chunk, CompressionType, Header, Trailer, header::ContentHeader},
};
use longspan_media::captions::is_language;
use longspan_proto::wire::envelope::MAX_BODY;

const CHAT: &str = "lk.chat";
const TRANSCRIPTION: &str = "lk.transcription";
/// Of older components. Newer ones repeat their messages there, with a mark.
const OLD_CHAT: &str = "lk-chat-topic";

/// Text streams that are read at once. A further one replaces the oldest.
const MAX_OPEN: usize = 16;

/// Pairs of speaker and language. Beyond it all are forgotten.
const MAX_VOICES: usize = 256;

/// What a client has written.
#[derive(Debug, PartialEq, Eq)]
pub enum Text {
    /// A chat message.
    Chat(String),
    /// A part of a transcript.
    Caption(Caption),
}

/// See [`Text::Caption`].
#[derive(Debug, PartialEq, Eq)]
pub struct Caption {
    pub(crate) speaker: String,
    pub(crate) language: String,
    pub(crate) text: String,
    pub(crate) is_final: bool,
}

/// Reads the packets of one client.
#[derive(Debug, Default)]
pub struct Texts {
    /// Each with its sender and its content so far.
    open: VecDeque<(Header, String, Vec<u8>)>,
    /// Whether a speaker's transcript in a language is taken from streams. Agents send it in both forms.
    voices: HashMap<(String, String), bool>,
}

impl Texts {
    /// What a packet completes.
    pub fn read(&mut self, packet: DataPacket) -> Vec<Text> {
        let sender = packet.participant_identity;
        Vec::from_iter(match packet.value {
            Some(Value::ChatMessage(it)) if !it.deleted && it.edit_timestamp.is_none() => {
                Some(Text::Chat(it.message))
            }
            Some(Value::User(user)) if user.topic() == OLD_CHAT => {
                let json: serde_json::Value =
                    serde_json::from_slice(&user.payload).unwrap_or_default();
                let is_repeated = json["ignoreLegacy"] == true || json["ignore"] == true;
                json["message"]
                    .as_str()
                    .filter(|_| !is_repeated)
                    .map(|text| Text::Chat(text.to_owned()))
            }
            Some(Value::Transcription(it)) => {
                let captions = it.segments.into_iter().map(|segment| Caption {
                    speaker: it.transcribed_participant_identity.clone(),
                    language: segment.language,
                    text: segment.text,
                    is_final: segment.r#final,
                });
                return captions.filter_map(|it| self.caption(it, false)).collect();
            }
            Some(Value::StreamHeader(header)) => self.begin(header, sender),
            Some(Value::StreamChunk(chunk)) => {
                self.open.retain_mut(|(header, _, content)| {
                    if header.stream_id == chunk.stream_id {
                        content.extend(&chunk.content);
                    }
                    content.len() <= MAX_BODY
                });
                None
            }
            Some(Value::StreamTrailer(trailer)) => self.end(trailer),
            _ => None,
        })
    }

    fn begin(&mut self, mut header: Header, sender: String) -> Option<Text> {
        let is_text = matches!(header.content_header, Some(ContentHeader::TextHeader(_)));
        if !is_text || ![CHAT, TRANSCRIPTION].contains(&&*header.topic) {
            return None;
        } else if let Some(content) = header.inline_content.take() {
            return self.text(&header, sender, content);
        }
        self.open.truncate(MAX_OPEN - 1);
        self.open.push_front((header, sender, Vec::new()));
        None
    }

    fn end(&mut self, trailer: Trailer) -> Option<Text> {
        let at = self
            .open
            .iter()
            .position(|it| it.0.stream_id == trailer.stream_id)?;
        let (mut header, sender, content) =
            self.open.remove(at).filter(|_| trailer.reason.is_empty())?;
        header.attributes.extend(trailer.attributes);
        self.text(&header, sender, content)
    }

    fn text(&mut self, header: &Header, speaker: String, mut content: Vec<u8>) -> Option<Text> {
        if header.compression() == CompressionType::DeflateRaw {
            let compressed = std::mem::take(&mut content);
            DeflateDecoder::new(&compressed[..])
                .take(MAX_BODY as u64 + 1)
                .read_to_end(&mut content)
                .ok()?;
        }
        let text = String::from_utf8(content)
            .ok()
            .filter(|it| (1..=MAX_BODY).contains(&it.len()))?;
        if header.topic == CHAT {
            return Some(Text::Chat(text));
        }
        let get = |name: &str| header.attributes.get(name).cloned().unwrap_or_default();
        let (language, is_final) = (get("language"), get("lk.transcription_final") != "false");
        self.caption(
            Caption {
                speaker,
                language,
                text,
                is_final,
            },
            true,
        )
    }

    fn caption(&mut self, mut caption: Caption, is_stream: bool) -> Option<Text> {
        if !is_language(&caption.language) {
            // "Undetermined" (BCP 47).
            caption.language = "und".to_owned();
        }
        if self.voices.len() >= MAX_VOICES {
            self.voices.clear();
        }
        caption.speaker.truncate(
            caption
                .speaker
                .floor_char_boundary(longspan_access::auth::MAX_IDENTITY),
        );
        let form = self
            .voices
            .entry((caption.speaker.clone(), caption.language.clone()))
            .or_insert(is_stream);
        (*form == is_stream).then_some(Text::Caption(caption))
    }
}

/// Whether a packet is a chat message, or begins one. Receivers ignore a stream without its header.
pub(crate) fn is_chat(packet: &DataPacket) -> bool {
    match &packet.value {
        Some(Value::ChatMessage(_)) => true,
        Some(Value::User(user)) => [CHAT, OLD_CHAT].contains(&user.topic()),
        Some(Value::StreamHeader(header)) => header.topic == CHAT,
        _ => false,
    }
}

/// A chat message as SDKs send it.
pub(crate) fn chat_packets(id: &str, sender: &str, at_ms: u64, text: &str) -> [DataPacket; 3] {
    let header = Header {
        stream_id: id.to_owned(),
        timestamp: at_ms as i64,
        topic: CHAT.to_owned(),
        mime_type: "text/plain".to_owned(),
        total_length: Some(text.len() as u64),
        content_header: Some(ContentHeader::TextHeader(Default::default())),
        ..Header::default()
    };
    let chunk = Chunk {
        stream_id: id.to_owned(),
        content: text.into(),
        ..Chunk::default()
    };
    let trailer = Trailer {
        stream_id: id.to_owned(),
        ..Trailer::default()
    };
    [
        Value::StreamHeader(header),
        Value::StreamChunk(chunk),
        Value::StreamTrailer(trailer),
    ]
    .map(|value| DataPacket {
        participant_identity: sender.to_owned(),
        value: Some(value),
        ..DataPacket::default()
    })
}

#[cfg(test)]
mod tests {
    use livekit_protocol::{Transcription, TranscriptionSegment};

    use super::*;

    fn read(texts: &mut Texts, topic: &str, text: &str) -> Vec<Text> {
        let mut packets = chat_packets("1", "anna", 0, text);
        if let Some(Value::StreamHeader(header)) = &mut packets[0].value {
            header.topic = topic.into();
        }
        packets.into_iter().flat_map(|it| texts.read(it)).collect()
    }

    #[test]
    fn only_whole_chat_messages_within_the_limit_are_read() {
        let texts = &mut Texts::default();
        assert_eq!(read(texts, CHAT, "你好"), [Text::Chat("你好".into())]);
        assert_eq!(read(texts, "notes", "secret"), []);
        assert_eq!(read(texts, CHAT, &"x".repeat(MAX_BODY + 1)), []);
        assert!(texts.open.is_empty());
    }

    #[test]
    fn a_transcript_in_both_forms_is_read_once_and_its_translation_too() {
        let texts = &mut Texts::default();
        assert_eq!(read(texts, TRANSCRIPTION, "hello").len(), 1);
        let segment = |language: &str| TranscriptionSegment {
            language: language.into(),
            ..Default::default()
        };
        let packet = DataPacket {
            value: Some(Value::Transcription(Transcription {
                transcribed_participant_identity: "anna".into(),
                segments: vec![segment(""), segment("zh"), segment("../x")],
                ..Default::default()
            })),
            ..Default::default()
        };
        assert!(matches!(&texts.read(packet)[..], [Text::Caption(it)] if it.language == "zh"));
    }
}
