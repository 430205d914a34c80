//! Publishing: media and metadata from the client.

use bytes::{Buf, Bytes};
use longspan_media::{
    Kind,
    flv::amf0::{self, Value},
};
use serde_json::Value as Json;

use super::{Error, Event, Message, Session, State, message_type, reply::STREAM_BEGIN, too_short};

/// The fields of `onMetaData` with the codecs.
const CODECS: [&str; 2] = ["videocodecid", "audiocodecid"];

impl Session {
    /// Tells the publisher that its stream begins.
    pub(super) fn reply_publish_start(&mut self, stream: u32) {
        self.stream_event(STREAM_BEGIN, stream);
        self.send_status(
            stream,
            "status",
            "NetStream.Publish.Start",
            "Publishing has started.",
        );
    }

    /// Takes audio or video. Ignores it unless the client publishes.
    pub(super) fn media(&mut self, kind: Kind, timestamp: u32, body: Bytes) {
        if self.is_publisher() {
            self.event(Event::Media {
                kind,
                timestamp,
                body,
            });
        }
    }

    /// Takes an aggregate message (§7.1.6): FLV tags whose timestamps are relative to the first one's.
    pub(super) fn aggregate(&mut self, message: Message) -> Result<(), Error> {
        const TAG_HEADER: usize = 11;
        const BACK_POINTER: usize = 4;
        let error = too_short(&message);
        let mut left = message.payload;
        let mut first = None;
        while !left.is_empty() {
            if left.len() < TAG_HEADER {
                return Err(error);
            }
            let kind = left.get_u8();
            let len = left.get_uint(3) as usize;
            let low = left.get_uint(3) as u32;
            let timestamp = low | u32::from(left.get_u8()) << 24;
            left.advance(3);
            if left.len() < len {
                return Err(error);
            }
            let body = left.split_to(len);
            left.advance(left.len().min(BACK_POINTER));
            let since = timestamp.wrapping_sub(*first.get_or_insert(timestamp));
            let timestamp = message.timestamp.wrapping_add(since);
            match kind {
                message_type::AUDIO => self.media(Kind::Audio, timestamp, body),
                message_type::VIDEO => self.media(Kind::Video, timestamp, body),
                message_type::DATA => self.data(&body),
                other => self.event(Event::Ignored(Error::MessageType(other))),
            }
        }
        Ok(())
    }

    /// Takes `onMetaData`, with or without `@setDataFrame`. Ignores other data.
    pub(super) fn data(&mut self, payload: &[u8]) {
        let (values, error) = amf0::decode_partly(payload);
        let mut values = values.iter();
        // Some encoders write `onMetadata`.
        let named = |value: &Value| {
            let name = value.as_str();
            name.is_some_and(|name| name.eq_ignore_ascii_case("onMetaData"))
        };
        if self.is_publisher()
            && values.any(named)
            && let Some(Json::Object(metadata)) = values.next().map(Value::to_json)
            // Truncated metadata is useful only if it has both codecs: a missing one means that there is no
            // such track.
            && (error.is_none() || CODECS.iter().all(|codec| metadata.contains_key(*codec)))
        {
            self.event(Event::Metadata(metadata));
        }
        if let Some(error) = error {
            self.event(Event::Ignored(error.into()));
        }
    }

    /// Whether the client publishes. It may send media before its request is accepted.
    fn is_publisher(&self) -> bool {
        matches!(
            self.state,
            State::PublishRequested(_) | State::Publishing(_)
        )
    }
}
