//! The frames of one lesson: 2.5 Mbit/s of video, sound and messages.

use std::time::Duration;

use bytes::Bytes;
use longspan_proto::wire::Frame;

use crate::frames::{Shape, Stamp};

/// Its frames are not measured: the nodes learn what the link is like.
pub const WARM_UP: Duration = Duration::from_secs(5);
/// What has not arrived so long after the last frame is lost.
pub const PATIENCE: Duration = Duration::from_secs(10);

pub const VIDEO: usize = 0;
pub const MESSAGES: usize = 2;
/// The tracks of the lesson.
pub const KINDS: [Shape; 3] = [
    Shape {
        size: 8_830,
        ..Shape::video(2_500)
    },
    Shape::uniform("audio", 50, 50, 160),
    Shape::uniform("messages", 20, 256, 200),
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
    let of_kind = |(kind, of): (usize, &'static Shape)| {
        let (fps, group) = (u64::from(of.fps), u64::from(of.group));
        (0..(WARM_UP.as_secs() + seconds) * fps).map(move |n| Planned {
            // Sources do not tick together.
            at: Duration::from_micros(n * 1_000_000 / fps + 3_700 * kind as u64),
            kind,
            group: n / group,
            index: n % group,
            bytes: of.at(n % group).1,
        })
    };
    let mut frames: Vec<Planned> = KINDS.iter().enumerate().flat_map(of_kind).collect();
    frames.sort_by_key(|frame| frame.at);
    frames
}

impl Planned {
    /// The frame, which carries its number and when it was sent.
    pub fn frame(&self, number: usize, sent: Duration) -> Frame {
        let (timestamp, number) = (self.at.as_micros() as u64, number as u64);
        KINDS[self.kind].frame(self.index, timestamp, Stamp { number, sent })
    }
}

impl Arrival {
    /// Of the payload of a [`Planned::frame`].
    pub fn of(payload: Bytes, now: Duration) -> Arrival {
        let stamp = Stamp::read(&payload).expect("a planned frame has one");
        Arrival {
            number: stamp.number as usize,
            took: now - stamp.sent,
        }
    }
}
