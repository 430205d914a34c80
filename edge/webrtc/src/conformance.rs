//! From an irregular browser's RTP timestamps to those of a viewer's frames.

use std::time::{Duration, Instant};

use longspan_media::{AudioCodec, Content, Kind};
use longspan_tests::irregular::{
    origin::{Sent, publish},
    playback::{Output, Playback},
    source::{Source, sources},
};

use crate::{
    frame::Converter,
    track_clock::{ClockId, TrackClocks},
};

#[test]
fn frames_of_an_irregular_source_have_no_hole_and_stay_in_sync() {
    let started = Instant::now();
    for source in sources(AudioCodec::Opus) {
        let sent = publish(received(source));
        let (mut converter, mut playback, mut numbers) =
            (Converter::default(), Playback::default(), Vec::new());
        for (now, sent) in &sent {
            match sent {
                Sent::Catalog(catalog) => converter.set_catalog(catalog),
                Sent::Track(kind, event) => {
                    let now = started + Duration::from_micros(*now);
                    if let Some(frame) = converter.convert(*kind, event.clone(), now) {
                        playback.push(*kind, frame.time..frame.time, &frame.payloads.concat());
                        numbers.extend((*kind == Kind::Video).then_some(frame.number));
                    }
                }
                Sent::Nothing => {}
            }
        }
        // Otherwise viewers wait for a key frame.
        assert!(numbers.is_sorted_by(|last, next| last + 1 == *next));
        playback.assert_plays(&sent, Output::WebRtc);
    }
}

/// Gives each track a clock with its own start and drift, and a sender report every second, and maps them as WHIP does.
/// The clocks see no bursts: while there is no video, they take a stall of the network for a pause of the microphone.
fn received(mut source: Source) -> Source {
    let (mut clocks, mut reports_due) = (TrackClocks::default(), [0; 2]);
    for (_, packet) in &mut source.packets {
        if let Content::Config(_) = packet.content {
            continue;
        }
        let (kind, captured) = (packet.codec.kind(), packet.timestamp as u64);
        let time = match kind {
            Kind::Video => 900_000_000 + captured,
            Kind::Audio => 7_000_000 + captured + captured / 2_000,
        };
        let id = ClockId::new(kind, 0);
        if captured >= reports_due[kind as usize] {
            reports_due[kind as usize] = captured + 1_000_000;
            clocks.report(id, captured, time);
        }
        packet.timestamp = clocks.map(id, time, captured) as i64;
    }
    source
}
