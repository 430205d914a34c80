//! A stream as a browser sends it, in RTP packets: H.264 video and Opus audio that cannot be decoded.

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_micros;
use str0m::media::{MediaKind, Rid};
use tokio::time::{Interval, interval};

use crate::frames::Shape;

/// Payload types.
pub(super) const VIDEO: u8 = 96;
pub(super) const OPUS: u8 = 111;

/// Parameter sets of x264: 1920 × 1080, baseline profile.
const SPS: [u8; 26] = [
    0x67, 0x42, 0xc0, 0x28, 0xd9, 0x00, 0x78, 0x02, 0x27, 0xe5, 0xc0, 0x44, 0x00, 0x00, 0x03, 0x00,
    0x04, 0x00, 0x00, 0x03, 0x00, 0xc8, 0x3c, 0x60, 0xc9, 0x20,
];
const PPS: [u8; 5] = [0x68, 0xcb, 0x83, 0xcb, 0x20];

/// The simulcast layers of `longspan-client` for a camera of 720p: name, bitrate in kbit/s, and sequence parameter set.
pub(super) const LAYERS: [(&str, u32, &[u8]); 3] = [
    ("l", 150, b"\x67\x42\xc0\x1f\xd9\x01\x41\x9f\x9f\x01\x10\x00\x00\x03\x00\x10\x00\x00\x03\x03\x20\xf1\x83\x24\x80"),
    ("m", 520, b"\x67\x42\xc0\x1f\xd9\x00\xa0\x2f\xf9\x70\x11\x00\x00\x03\x00\x01\x00\x00\x03\x00\x32\x0f\x18\x32\x48"),
    ("h", 1_800, b"\x67\x42\xc0\x1f\xd9\x00\x50\x05\xbb\x01\x10\x00\x00\x03\x00\x10\x00\x00\x03\x03\x20\xf1\x83\x24\x80"),
];

/// Headers of NAL units (RFC 6184 §5.3).
const KEY_FRAME: u8 = 0x65;
const OTHER_FRAME: u8 = 0x41;
const SEVERAL_UNITS: u8 = 0x78;
const FRAGMENT: u8 = 28;
const TYPE: u8 = 0x1f;

/// Payload of a packet in bytes. The edge makes packets of about this size, too, so that all servers send as many.
const MAX_PAYLOAD: usize = 1_130;

const AUDIO_INTERVAL: Duration = Duration::from_millis(20);
const AUDIO_UNITS: u32 = 960;

/// Bytes of a frame's send time, with seven bits in each: none of them is zero, so that no start code comes about.
const STAMP: usize = 8;

/// An RTP packet without its header.
#[derive(Debug, Clone)]
pub(super) struct Packet {
    pub(super) kind: MediaKind,
    /// Its simulcast layer.
    pub(super) layer: Option<Rid>,
    /// Of audio, in dBov (RFC 6464).
    pub(super) level: Option<i8>,
    pub(super) number: u64,
    /// In units of 1/90,000 or 1/48,000 s.
    pub(super) time: u32,
    /// The last one of its frame.
    pub(super) marker: bool,
    pub(super) payload: Arc<[u8]>,
}

/// What a microphone sends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Voice {
    bytes: usize,
    /// One of so many packets is sent.
    every: u32,
    level: i8,
}

impl Voice {
    /// 64 kbit/s.
    const LESSON: Voice = Voice::new(160, 1, -20);
    /// 32 kbit/s, as browsers send it.
    pub(super) const SPEECH: Voice = Voice::new(80, 1, -20);
    /// A room's noise, which is too loud for discontinuous transmission.
    pub(super) const NOISE: Voice = Voice::new(60, 1, -55);
    /// Discontinuous transmission: a packet every 400 ms (RFC 7587 §3.1.3).
    pub(super) const SILENCE: Voice = Voice::new(20, 20, -90);

    const fn new(bytes: usize, every: u32, level: i8) -> Voice {
        Voice {
            bytes,
            every,
            level,
        }
    }
}

/// One encoding of the video.
struct Layer {
    name: Option<Rid>,
    sps: &'static [u8],
    shape: Shape,
    needs_key_frame: bool,
    packets: u64,
}

/// A camera and a microphone. After a delay the missing packets come at once: the rate is part of the measurement.
pub(super) struct Source {
    layers: Vec<Layer>,
    voice: Voice,
    /// The clocks of video and audio, and how often each has ticked.
    video: (Interval, u32),
    audio: (Interval, u32),
    audio_packets: u64,
}

impl Source {
    /// One video of this shape, and continuous audio.
    pub(super) fn lesson(shape: Shape) -> Source {
        Source::new([(None, &SPS[..], shape)], shape.fps, Voice::LESSON)
    }

    /// A participant of a meeting. Its camera sends simulcast, with key frames only on request.
    pub(super) fn participant(has_camera: bool, voice: Voice) -> Source {
        let layers = LAYERS.iter().filter(|_| has_camera);
        let layers = layers.map(|(name, kbps, sps)| {
            let shape = Shape {
                group: u32::MAX,
                ..Shape::video(*kbps)
            };
            (Some(Rid::from(*name)), *sps, shape)
        });
        Source::new(layers, Shape::video(1).fps, voice)
    }

    fn new(
        layers: impl IntoIterator<Item = (Option<Rid>, &'static [u8], Shape)>,
        fps: u32,
        voice: Voice,
    ) -> Source {
        let layers = layers.into_iter().map(|(name, sps, shape)| Layer {
            name,
            sps,
            shape,
            needs_key_frame: false,
            packets: 0,
        });
        Source {
            layers: layers.collect(),
            voice,
            video: (interval(Duration::from_secs(1) / fps), 0),
            audio: (interval(AUDIO_INTERVAL), 0),
            audio_packets: 0,
        }
    }

    /// Skips what was due until now.
    pub(super) fn start(&mut self) {
        self.video.0.reset();
        self.audio.0.reset();
    }

    /// Makes a layer's next frame a key frame.
    pub(super) fn request_key_frame(&mut self, name: Option<Rid>) {
        let layers = self.layers.iter_mut().filter(|layer| layer.name == name);
        layers.for_each(|layer| layer.needs_key_frame = true);
    }

    /// The packets that are due next. Cancel-safe.
    pub(super) async fn next(&mut self) -> Vec<Packet> {
        tokio::select! {
            _ = self.video.0.tick(), if !self.layers.is_empty() => self.frames(),
            _ = self.audio.0.tick() => Vec::from_iter(self.audio_packet()),
        }
    }

    fn frames(&mut self) -> Vec<Packet> {
        let (frame, mut all) = (self.video.1, Vec::new());
        self.video.1 += 1;
        for layer in &mut self.layers {
            let shape = layer.shape;
            let key =
                std::mem::take(&mut layer.needs_key_frame) || frame.is_multiple_of(shape.group);
            let size = if key { shape.key } else { shape.size };
            let payloads = packets(key.then_some(layer.sps), size as usize);
            let last = layer.packets + payloads.len() as u64;
            for payload in payloads {
                layer.packets += 1;
                all.push(Packet {
                    kind: MediaKind::Video,
                    layer: layer.name,
                    level: None,
                    number: layer.packets,
                    time: (u64::from(frame) * 90_000 / u64::from(shape.fps)) as u32,
                    marker: layer.packets == last,
                    payload: payload.into(),
                });
            }
        }
        all
    }

    fn audio_packet(&mut self) -> Option<Packet> {
        let (tick, voice) = (self.audio.1, self.voice);
        self.audio.1 += 1;
        tick.is_multiple_of(voice.every).then(|| {
            self.audio_packets += 1;
            Packet {
                kind: MediaKind::Audio,
                layer: None,
                level: Some(voice.level),
                number: self.audio_packets,
                time: tick.wrapping_mul(AUDIO_UNITS),
                marker: false,
                // One frame of 20 ms (RFC 6716 §3.1).
                payload: vec![0xfc; voice.bytes].into(),
            }
        })
    }
}

/// A frame of `size` bytes with the present time in it (RFC 6184 §5.6 to 5.8). With `sps` it is a key frame.
fn packets(sps: Option<&[u8]>, size: usize) -> Vec<Vec<u8>> {
    let header = if sps.is_some() {
        KEY_FRAME
    } else {
        OTHER_FRAME
    };
    let now = unix_micros();
    let mut body: Vec<u8> = (0..STAMP)
        .map(|at| (now >> (7 * at)) as u8 | 0x80)
        .collect();
    body.resize(size.max(STAMP), 0xa5);
    let mut packets = Vec::new();
    if let Some(sps) = sps {
        let mut sets = vec![SEVERAL_UNITS];
        for set in [sps, &PPS] {
            sets.extend((set.len() as u16).to_be_bytes());
            sets.extend(set);
        }
        packets.push(sets);
    }
    if body.len() < MAX_PAYLOAD {
        body.insert(0, header);
        packets.push(body);
        return packets;
    }
    let mut pieces = body.chunks(MAX_PAYLOAD - 2).peekable();
    let mut start = 0x80;
    while let Some(piece) = pieces.next() {
        let end = if pieces.peek().is_none() { 0x40 } else { 0 };
        let mut packet = vec![header & !TYPE | FRAGMENT, start | end | header & TYPE];
        packet.extend(piece);
        packets.push(packet);
        start = 0;
    }
    packets
}

/// The time in a frame's first packet, in µs since the Unix epoch.
pub(super) fn sent_at(payload: &[u8]) -> Option<u64> {
    let (header, rest) = payload.split_first()?;
    let body = match header & TYPE {
        FRAGMENT if rest.first()? & 0x80 != 0 => &rest[1..],
        kind if kind == KEY_FRAME & TYPE || kind == OTHER_FRAME & TYPE => rest,
        _ => return None,
    };
    let stamp = (0..).zip(body.get(..STAMP)?);
    Some(stamp.fold(0, |time, (at, byte)| {
        time | u64::from(byte & 0x7f) << (7 * at)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_packet_of_a_frame_has_its_time() {
        let before = unix_micros();
        for (key, size, count) in [(false, 100, 1), (false, 3_000, 3), (true, 3_000, 4)] {
            let packets = packets(key.then_some(&SPS), size);
            assert_eq!(packets.len(), count);
            assert!(packets.iter().all(|packet| packet.len() <= MAX_PAYLOAD));
            let times: Vec<u64> = packets.iter().filter_map(|it| sent_at(it)).collect();
            assert!(matches!(times[..], [time] if (before..=unix_micros()).contains(&time)));
        }
    }
}
