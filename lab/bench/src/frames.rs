//! The synthetic tracks that benches publish at an edge of their own. Each frame begins with a [`Stamp`].

use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use longspan_clock::unix_micros;
use longspan_proto::{
    ids::{Generation, Room, RoomName, Stream, Tenant, Track, TrackId},
    wire::{Flags, Frame, Priority},
};
use longspan_relay::node::Publisher;

/// The rate and the sizes of a track's frames.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// Tracks other than `video` have the priority of audio.
    pub name: &'static str,
    pub fps: u32,
    /// Frames per group.
    pub group: u32,
    /// Bytes of a group's first frame.
    pub key: u32,
    /// Bytes of each other frame.
    pub size: u32,
}

/// A frame's number, and when it was sent since the run began.
#[derive(Debug, Clone, Copy)]
pub struct Stamp {
    pub number: u64,
    pub sent: Duration,
}

impl Shape {
    /// 30 frames/s with a key frame every 2 s, which has an eighth of its group's bytes (80 KB at 2,500 kbit/s).
    pub const fn video(kbps: u32) -> Shape {
        let bytes = kbps * 250;
        let key = bytes * 16 / 125;
        Shape {
            key,
            ..Shape::uniform("video", 30, 60, (bytes - key) / 59)
        }
    }

    /// All frames have `size` bytes.
    pub const fn uniform(name: &'static str, fps: u32, group: u32, size: u32) -> Shape {
        Shape {
            name,
            fps,
            group,
            key: size,
            size,
        }
    }

    /// The priority and the size of the frame with this index in its group.
    pub fn at(&self, index: u64) -> (Priority, usize) {
        let priority = match (self.name, index) {
            ("video", 0) => Priority::VideoKey,
            ("video", _) => Priority::VideoDelta,
            _ => Priority::Realtime,
        };
        let size = if index == 0 { self.key } else { self.size };
        (priority, size as usize)
    }

    /// The frame with this index in its group. `timestamp` is in µs.
    pub fn frame(&self, index: u64, timestamp: u64, stamp: Stamp) -> Frame {
        let (priority, size) = self.at(index);
        let mut payload = BytesMut::zeroed(size);
        let mut head = &mut payload[..];
        head.put_u64(stamp.number);
        head.put_u64(stamp.sent.as_micros() as u64);
        Frame {
            timestamp,
            flags: Flags {
                key: index == 0,
                ..Flags::default()
            },
            priority,
            payload: payload.freeze(),
        }
    }

    /// Publishes until it is dropped. `sending` is called for each frame, and returns the time for its stamp.
    pub async fn publish(
        self,
        publisher: Publisher,
        mut sending: impl FnMut(Priority) -> Duration,
    ) {
        // After a delay the missing frames are sent at once: the rate is part of the measurement.
        let mut tick = tokio::time::interval(Duration::from_secs(1) / self.fps);
        let (fps, group) = (u64::from(self.fps), u64::from(self.group));
        for number in 0..u64::MAX {
            tick.tick().await;
            let (index, timestamp) = (number % group, number * 1_000_000 / fps);
            let sent = sending(self.at(index).0);
            let frame = self.frame(index, timestamp, Stamp { number, sent });
            send(&publisher, number / group, frame);
        }
    }

    #[cfg(test)]
    pub fn bits_per_s(&self) -> f64 {
        let group = self.key + (self.group - 1) * self.size;
        f64::from(group) * 8.0 * f64::from(self.fps) / f64::from(self.group)
    }
}

impl Stamp {
    pub fn read(mut payload: &[u8]) -> Option<Stamp> {
        Some(Stamp {
            number: payload.try_get_u64().ok()?,
            sent: Duration::from_micros(payload.try_get_u64().ok()?),
        })
    }
}

/// Publishes a frame. A key frame begins its group.
pub fn send(publisher: &Publisher, group: u64, frame: Frame) {
    if frame.flags.key {
        publisher.group(group, frame.timestamp, unix_micros());
    }
    publisher.frame(frame);
}

pub fn track(room: &str, stream: &str, track: &str) -> TrackId {
    TrackId {
        room: RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new(room).expect("a name"),
        },
        stream: Stream::new(stream).expect("a name"),
        track: Track::new(track).expect("a name"),
        generation: Generation(1),
    }
}

/// The `n`th of any number of moments that are spread evenly over the 2 s between two key frames, by the golden ratio.
pub fn offset(n: u64) -> Duration {
    Duration::from_secs(2).mul_f64(((n % 1_000_000) as f64 * 0.618_033_988_75).fract())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn video_has_its_bitrate_and_a_key_frame_every_two_seconds() {
        let video = Shape::video(2_500);
        assert_eq!((video.key, video.group), (80_000, 2 * video.fps));
        let bits_per_s = video.bits_per_s();
        assert!((bits_per_s / 2.5e6 - 1.0).abs() < 0.001, "{bits_per_s}");
    }
}
