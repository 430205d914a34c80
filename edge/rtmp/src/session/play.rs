//! Playing: what a player receives, and its commands for it.

use bytes::{Bytes, BytesMut};
use longspan_media::{
    Kind,
    flv::{
        self,
        amf0::{self, Value},
    },
};

use super::{
    CHUNK_SIZE, Message, Session, State, chunk_stream, message_type,
    reply::{STREAM_BEGIN, STREAM_EOF},
};
use crate::chunk;

/// The message stream of nearly all players: the first one that they create.
const USUAL_STREAM: u32 = 1;

/// The state of a player.
#[derive(Debug)]
pub(super) struct Playing {
    /// The message stream.
    pub(super) stream: u32,
    /// It asked to flush earlier playlists (§7.2.2.1), and expects a confirmation.
    pub(super) reset: bool,
    paused: bool,
    audio: bool,
    video: bool,
    /// Video was skipped: it continues at a key frame.
    need_key: bool,
}

impl Playing {
    pub(super) fn new(stream: u32, reset: bool) -> Playing {
        Playing {
            stream,
            reset,
            paused: false,
            audio: true,
            video: true,
            need_key: false,
        }
    }

    /// Whether to send this tag. Decoder configs are always sent.
    fn receives(&mut self, kind: Kind, body: &[u8]) -> bool {
        if flv::is_config(kind, body) {
            return true;
        }
        match kind {
            Kind::Audio => self.audio && !self.paused,
            Kind::Video if self.paused || !self.video => {
                self.need_key = true;
                false
            }
            Kind::Video => {
                self.need_key &= !flv::is_key(body);
                !self.need_key
            }
        }
    }
}

impl Session {
    /// Whether this player gets each frame as [`Session::shared_chunks`] has it, so that the driver may send those
    /// in place of [`Input::Media`](super::Input::Media).
    pub fn takes_shared_chunks(&self) -> bool {
        let State::Playing(playing) = &self.state else {
            return false;
        };
        let takes_all = playing.audio && playing.video && !playing.paused && !playing.need_key;
        takes_all && playing.stream == USUAL_STREAM && self.chunk_size == CHUNK_SIZE as usize
    }

    /// The chunks of tag bodies with these timestamps, once for many players.
    pub fn shared_chunks(media: impl Iterator<Item = (Kind, u32, Bytes)>) -> Bytes {
        let mut chunks = BytesMut::new();
        for (kind, timestamp, body) in media {
            let message = media_message(USUAL_STREAM, kind, timestamp, body);
            chunk::write(&message, CHUNK_SIZE as usize, |part| {
                chunks.extend_from_slice(&part)
            });
        }
        chunks.freeze()
    }

    /// Tells the player that its stream begins.
    pub(super) fn reply_play_start(&mut self, playing: &Playing) {
        let stream = playing.stream;
        self.stream_event(STREAM_BEGIN, stream);
        if playing.reset {
            self.send_status(
                stream,
                "status",
                "NetStream.Play.Reset",
                "Playing and resetting.",
            );
        }
        self.send_status(
            stream,
            "status",
            "NetStream.Play.Start",
            "Playing has started.",
        );
        let access = Value::string("|RtmpSampleAccess");
        self.send_data(
            stream,
            &[access, Value::Boolean(true), Value::Boolean(true)],
        );
    }

    pub(super) fn play_metadata(&mut self, metadata: &serde_json::Map<String, serde_json::Value>) {
        if let State::Playing(playing) = &self.state {
            let members = Value::EcmaArray(amf0::members_from_json(metadata));
            self.send_data(playing.stream, &[Value::string("onMetaData"), members]);
        }
    }

    pub(super) fn play_media(&mut self, kind: Kind, timestamp: u32, body: Bytes) {
        let State::Playing(playing) = &mut self.state else {
            return;
        };
        if !playing.receives(kind, &body) {
            return;
        }
        let message = media_message(playing.stream, kind, timestamp, body);
        self.send(&message);
    }

    pub(super) fn play_end(&mut self) {
        if let State::Playing(playing) = &self.state {
            let stream = playing.stream;
            self.stream_event(STREAM_EOF, stream);
            self.send_status(
                stream,
                "status",
                "NetStream.Play.UnpublishNotify",
                "The stream has ended.",
            );
        }
        self.close();
    }

    pub(super) fn pause(&mut self, pause: bool) {
        if let State::Playing(playing) = &mut self.state {
            playing.paused = pause;
            let stream = playing.stream;
            let (code, description) = if pause {
                (
                    "NetStream.Pause.Notify",
                    "Paused; the live stream continues.",
                )
            } else {
                ("NetStream.Unpause.Notify", "Resuming at the live position.")
            };
            self.send_status(stream, "status", code, description);
        }
    }

    pub(super) fn receive_audio(&mut self, receive: bool) {
        if let State::Playing(playing) = &mut self.state {
            playing.audio = receive;
        }
    }

    pub(super) fn receive_video(&mut self, receive: bool) {
        if let State::Playing(playing) = &mut self.state {
            playing.video = receive;
        }
    }
}

fn media_message(stream: u32, kind: Kind, timestamp: u32, payload: Bytes) -> Message {
    let (chunk_stream, kind) = match kind {
        Kind::Audio => (chunk_stream::AUDIO, message_type::AUDIO),
        Kind::Video => (chunk_stream::VIDEO, message_type::VIDEO),
    };
    Message {
        chunk_stream,
        timestamp,
        kind,
        stream,
        payload,
    }
}
