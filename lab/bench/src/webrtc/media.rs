//! A stream as a teacher's browser sends it, in RTP packets: H.264 video and Opus sound, without pictures in it.

use std::{sync::Arc, time::Duration};

use longspan_clock::unix_micros;
use str0m::media::MediaKind;
use tokio::time::{MissedTickBehavior, interval};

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

/// Headers of NAL units (RFC 6184 §5.3).
const KEY_FRAME: u8 = 0x65;
const OTHER_FRAME: u8 = 0x41;
const SEVERAL_UNITS: u8 = 0x78;
const FRAGMENT: u8 = 28;
const TYPE: u8 = 0x1f;

/// Payload of a packet in bytes. The edge makes packets of about this size, too, so that all servers send as many.
const MAX_PAYLOAD: usize = 1_130;

/// Sound of 64 kbit/s in packets of 20 ms.
const SOUND_INTERVAL: Duration = Duration::from_millis(20);
const SOUND_UNITS: u32 = 960;
const SOUND_SIZE: usize = 160;

/// Bytes of a frame's send time, with seven bits in each: none of them is zero, so that no start code comes about.
const STAMP: usize = 8;

/// An RTP packet without its header.
#[derive(Debug, Clone)]
pub(super) struct Packet {
    pub(super) kind: MediaKind,
    pub(super) number: u64,
    /// In units of 1/90,000 or 1/48,000 s.
    pub(super) time: u32,
    /// The last one of its frame.
    pub(super) marker: bool,
    pub(super) payload: Arc<[u8]>,
}

/// Calls `send` with each packet when it is due. Does not end.
pub(super) async fn run(sizes: Shape, mut send: impl FnMut(Packet)) {
    let every = |period| {
        let mut tick = interval(period);
        // After a delay the missing packets are sent at once: the rate is part of the measurement.
        tick.set_missed_tick_behavior(MissedTickBehavior::Burst);
        tick
    };
    let mut pictures = every(Duration::from_secs(1) / sizes.fps);
    let mut sounds = every(SOUND_INTERVAL);
    let mut numbers = [0u64; 2];
    let mut next_number = |kind: MediaKind| {
        numbers[kind as usize] += 1;
        numbers[kind as usize]
    };
    let (mut frame, mut sound) = (0u32, 0u32);
    loop {
        tokio::select! {
            _ = pictures.tick() => {
                let key = frame.is_multiple_of(sizes.group);
                let size = if key { sizes.key } else { sizes.size };
                let payloads = packets(key, size as usize);
                let last = payloads.len() - 1;
                let time = (u64::from(frame) * 90_000 / u64::from(sizes.fps)) as u32;
                for (at, payload) in payloads.into_iter().enumerate() {
                    send(Packet {
                        kind: MediaKind::Video,
                        number: next_number(MediaKind::Video),
                        time,
                        marker: at == last,
                        payload: payload.into(),
                    });
                }
                frame += 1;
            }
            _ = sounds.tick() => {
                send(Packet {
                    kind: MediaKind::Audio,
                    number: next_number(MediaKind::Audio),
                    time: sound.wrapping_mul(SOUND_UNITS),
                    marker: false,
                    // One frame of 20 ms (RFC 6716 §3.1).
                    payload: [0xfc; SOUND_SIZE].into(),
                });
                sound += 1;
            }
        }
    }
}

/// A frame of `size` bytes with the present time in it (RFC 6184 §5.6 to 5.8).
fn packets(key: bool, size: usize) -> Vec<Vec<u8>> {
    let header = if key { KEY_FRAME } else { OTHER_FRAME };
    let now = unix_micros();
    let mut body: Vec<u8> = (0..STAMP)
        .map(|at| (now >> (7 * at)) as u8 | 0x80)
        .collect();
    body.resize(size.max(STAMP), 0xa5);
    let mut packets = Vec::new();
    if key {
        let mut sets = vec![SEVERAL_UNITS];
        for set in [&SPS[..], &PPS] {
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
            let packets = packets(key, size);
            assert_eq!(packets.len(), count);
            assert!(packets.iter().all(|packet| packet.len() <= MAX_PAYLOAD));
            let times: Vec<u64> = packets.iter().filter_map(|it| sent_at(it)).collect();
            assert!(matches!(times[..], [time] if (before..=unix_micros()).contains(&time)));
        }
    }
}
