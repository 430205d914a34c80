//! The frames of one lesson: 2.5 Mbit/s of video, sound and messages.

use std::time::Duration;

use bytes::{Buf, Bytes};
use longspan_proto::wire::{Flags, Frame, Priority};

/// Its frames are not measured: the nodes learn what the link is like.
pub const WARM_UP: Duration = Duration::from_secs(5);
/// What has not arrived so long after the last frame is lost.
pub const PATIENCE: Duration = Duration::from_secs(10);
const KEY_BYTES: usize = 80_000;

/// A track of the lesson.
pub struct Kind {
    pub name: &'static str,
    per_second: u64,
    per_group: u64,
    bytes: usize,
}

pub const VIDEO: usize = 0;
pub const AUDIO: usize = 1;
pub const MESSAGES: usize = 2;
pub const KINDS: [Kind; 3] = [
    Kind {
        name: "video",
        per_second: 30,
        per_group: 60,
        bytes: 8_830,
    },
    Kind {
        name: "audio",
        per_second: 50,
        per_group: 50,
        bytes: 160,
    },
    Kind {
        name: "messages",
        per_second: 20,
        per_group: 256,
        bytes: 200,
    },
];

/// A frame to send.
#[derive(Debug, Clone, Copy)]
pub struct Planned {
    /// Since the lesson began.
    pub at: Duration,
    /// Index of [`KINDS`].
    pub kind: usize,
    pub group: u64,
    /// Its number in the group.
    pub index: u64,
    pub bytes: usize,
}

/// A frame that has arrived.
#[derive(Debug, Clone, Copy)]
pub struct Arrival {
    /// Its place in the plan.
    pub number: usize,
    pub took: Duration,
}

/// What one run saw.
#[derive(Debug, Default)]
pub struct Run {
    /// In the order of arrival.
    pub arrivals: Vec<Arrival>,
    /// UDP payload that the sending relay sent towards the other one after the warm-up.
    pub sent_bytes: u64,
    /// The part of it for audio and messages; only in virtual time.
    pub small_bytes: u64,
    /// Of the relays in that time.
    pub cpu_us: Option<u64>,
}

/// All frames of the warm-up and so many seconds, in the order of their times.
pub fn plan(seconds: u64) -> Vec<Planned> {
    let of_kind = |(kind, of): (usize, &'static Kind)| {
        (0..(WARM_UP.as_secs() + seconds) * of.per_second).map(move |n| Planned {
            // Sources do not tick together.
            at: Duration::from_micros(n * 1_000_000 / of.per_second + 3_700 * kind as u64),
            kind,
            group: n / of.per_group,
            index: n % of.per_group,
            bytes: if kind == VIDEO && n % of.per_group == 0 {
                KEY_BYTES
            } else {
                of.bytes
            },
        })
    };
    let mut frames: Vec<Planned> = KINDS.iter().enumerate().flat_map(of_kind).collect();
    frames.sort_by_key(|frame| frame.at);
    frames
}

impl Planned {
    /// The frame, which carries its number and when it was sent.
    pub fn frame(&self, number: usize, sent: Duration) -> Frame {
        let mut payload = vec![0; self.bytes];
        payload[..8].copy_from_slice(&(sent.as_micros() as u64).to_be_bytes());
        payload[8..16].copy_from_slice(&(number as u64).to_be_bytes());
        Frame {
            timestamp: self.at.as_micros() as u64,
            flags: Flags {
                key: self.index == 0,
                ..Flags::default()
            },
            priority: match (self.kind, self.index) {
                (VIDEO, 0) => Priority::VideoKey,
                (VIDEO, _) => Priority::VideoDelta,
                _ => Priority::Realtime,
            },
            payload: payload.into(),
        }
    }
}

impl Arrival {
    /// Of the payload of a [`Planned::frame`].
    pub fn of(mut payload: Bytes, now: Duration) -> Arrival {
        let took = now - Duration::from_micros(payload.get_u64());
        Arrival {
            number: payload.get_u64() as usize,
            took,
        }
    }
}
