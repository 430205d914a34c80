//! Makes one connection's messages of a feed's frames. Pure.

use std::sync::Arc;

use longspan_media::{Kind, flv};
use longspan_streams::muxed::{Frame, Header};

use crate::client::Client;

/// What a connection has been sent.
#[derive(Default)]
pub struct Sequencer {
    header: Option<Arc<Header>>,
    timestamps: Timestamps,
}

impl Sequencer {
    /// Sends a frame, after the metadata and decoder configs if the destination does not have them.
    pub fn send(&mut self, frame: Frame, client: &mut Client) {
        let timestamp = self.timestamps.next(frame.kind, frame.timestamp);
        if !self
            .header
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(it, &frame.header))
        {
            let catalog = &frame.header.catalog;
            client.send_metadata(timestamp, &flv::metadata(catalog));
            for (kind, body) in flv::config_bodies(catalog) {
                client.send_media(kind, self.timestamps.next(kind, frame.timestamp), body);
            }
            self.header = Some(frame.header);
        }
        client.send_media(frame.kind, timestamp, frame.bytes);
    }
}

/// Starts at 0, and never decreases within a track. The feed's timeline continues across publishers, but a new
/// publisher's audio may begin before its first video frame.
#[derive(Default)]
struct Timestamps {
    first: Option<u64>,
    video: u64,
    audio: u64,
}

impl Timestamps {
    /// From µs to ms, which wrap at 2^32 (§5.3.1.3).
    fn next(&mut self, kind: Kind, timestamp: u64) -> u32 {
        let elapsed = timestamp.saturating_sub(*self.first.get_or_insert(timestamp));
        let last = match kind {
            Kind::Video => &mut self.video,
            Kind::Audio => &mut self.audio,
        };
        *last = elapsed.max(*last);
        (*last / 1_000) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_start_at_zero_and_do_not_decrease_within_a_track() {
        let mut timestamps = Timestamps::default();
        for (kind, ms, expected) in [
            (Kind::Video, 9_000, 0),
            (Kind::Audio, 8_990, 0),
            (Kind::Audio, 9_050, 50),
            (Kind::Video, 9_040, 40),
            (Kind::Audio, 9_030, 50),
        ] {
            assert_eq!(timestamps.next(kind, ms * 1_000), expected);
        }
    }
}
