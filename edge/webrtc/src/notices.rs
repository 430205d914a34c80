//! Tells a client what happens to its streams, on a data channel that it opens for this. Pure.

use std::collections::BTreeMap;

use str0m::{Rtc, channel::ChannelId};

/// Identifies a stream within its session. The client chooses it.
pub(super) type StreamId = u32;

/// The channel's label.
const LABEL: &str = "longspan";

/// How many streams' notices wait for the channel. Those of the oldest streams are lost beyond it.
// limit: streams whose notices wait for a WebRTC data channel | connection | Those of the oldest streams are lost
const MAX_WAITING: usize = 64;

/// The new state of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    /// Its video is sent again.
    Playing,
    /// Its video is not sent.
    Paused,
    /// Its video is a screen that has not changed, so no frame is sent.
    Still,
    /// It has left the session.
    Ended,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Notices {
    channel: Option<ChannelId>,
    /// The newest of each stream.
    waiting: BTreeMap<StreamId, Notice>,
}

impl Notices {
    pub(crate) fn open(&mut self, rtc: &mut Rtc, channel: ChannelId, label: &str) {
        if label == LABEL {
            self.channel = Some(channel);
            self.flush(rtc);
        }
    }

    pub(crate) fn send(&mut self, rtc: &mut Rtc, stream: StreamId, notice: Notice) {
        self.waiting.insert(stream, notice);
        if self.waiting.len() > MAX_WAITING {
            self.waiting.pop_first();
        }
        self.flush(rtc);
    }

    fn flush(&mut self, rtc: &mut Rtc) {
        let Some(mut channel) = self.channel.and_then(|channel| rtc.channel(channel)) else {
            return;
        };
        self.waiting.retain(|id, notice| {
            let state = match notice {
                Notice::Playing => "playing",
                Notice::Paused => "paused",
                Notice::Still => "still",
                Notice::Ended => "ended",
            };
            let message = format!(r#"{{"id":{id},"state":"{state}"}}"#);
            !channel.write(false, message.as_bytes()).unwrap_or(false)
        });
    }
}
