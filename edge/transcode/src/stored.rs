//! Converts a recording's Opus to AAC, one segment at a time and in any order.
//!
//! AAC frames begin at multiples of their length on the stream's timeline, and each depends only on the audio next to it. So
//! segments that were converted apart join without a seam.

use std::ops::Range;

use longspan_media::{AudioCodec, Sample};

use super::{CHANNELS, RATE, decoder::Decoder, encoder::Encoder, frames_to_micros};

/// Samples of an AAC frame.
const FRAME: u64 = 1_024;
/// A segment leaves this many of its last frames to the next one, because the encoder needs the audio after them.
const DEFERRED: u64 = 3;
/// Frames that the encoder gets before the first one that is kept.
const LEAD_IN: u64 = 3;
/// How much earlier audio is decoded, in µs: those frames, and the 80 ms in which a decoder converges (RFC 7845 §4.6).
const PRE_ROLL: u64 = 300_000;
/// The longest segment, in µs. Only wrong timestamps make one longer, and its end is left out.
const LONGEST: u64 = 120_000_000;

/// The AAC for the Opus packets of `time`, in µs, and where it ends. `earlier`: the packets that end where these begin, if any.
pub fn aac_of_opus(earlier: &[Sample], packets: &[Sample], time: Range<u64>) -> (Vec<Sample>, u64) {
    let position =
        |micros: u64| ((u128::from(micros) * u128::from(RATE) + 500_000) / 1_000_000) as u64;
    let frame = |micros| position(micros).div_ceil(FRAME);
    let deferred = if earlier.is_empty() { 0 } else { DEFERRED };
    let first = frame(time.start).saturating_sub(deferred);
    let end = frame(time.end.min(time.start + LONGEST));
    let end = end.saturating_sub(DEFERRED).max(first);
    let origin = first.saturating_sub(LEAD_IN);

    let length = FRAME as usize * CHANNELS;
    let mut pcm = vec![0.0; (end + DEFERRED - origin) as usize * length];
    let mut decoder = Decoder::opus();
    let recent = (earlier.iter()).filter(|packet| packet.timestamp + PRE_ROLL >= time.start);
    for packet in recent.chain(packets) {
        let decoded = decoder.decode(&packet.data).samples;
        let (at, zero) = (position(packet.timestamp), origin * FRAME);
        let source = (decoded.iter()).skip(zero.saturating_sub(at) as usize * CHANNELS);
        let target = (pcm.iter_mut()).skip(at.saturating_sub(zero) as usize * CHANNELS);
        target.zip(source).for_each(|(to, from)| *to = *from);
    }

    let (mut encoder, silence) = (Encoder::new(AudioCodec::Aac), vec![0.0; length]);
    // A decoder returns each frame of the input for the packet after it.
    let skipped = (first - origin) as usize + encoder.delay() / encoder.frame();
    let input = pcm.chunks(length).chain(std::iter::repeat(&silence[..]));
    let encoded = input.flat_map(|frame| encoder.encode(frame)).skip(skipped);
    let micros = |frame| frames_to_micros(frame * FRAME, RATE);
    let samples = (first..end).zip(encoded);
    let samples = samples.map(|(frame, data)| Sample::audio(micros(frame), data));
    (samples.collect(), micros(end))
}

#[cfg(test)]
mod tests {
    use longspan_media::converted::aac_track;

    use super::*;

    #[test]
    fn segments_that_are_converted_apart_join_without_a_seam_and_keep_their_time() {
        const START: u64 = 3_600_000_000;
        let tone = |at: usize| 0.5 * (at as f32 * 0.05).sin();
        let mut encoder = Encoder::new(AudioCodec::Opus);
        let packet = |number: usize| {
            let frame = (0..960).flat_map(|at| [tone(number * 960 + at); CHANNELS]);
            let data = encoder.encode(&Vec::from_iter(frame)).remove(0);
            Sample::audio(START + number as u64 * 20_000, data)
        };
        let packets = Vec::from_iter((0..51).map(packet));
        let mut decoder = Decoder::opus();
        let expected = packets
            .iter()
            .flat_map(|it| decoder.decode(&it.data).samples);
        let expected = Vec::from_iter(expected);

        let (mut earlier, mut aac, mut end) = (&[][..], Vec::new(), START);
        for segment in packets.chunks(17) {
            let time = segment[0].timestamp..segment[16].timestamp + 20_000;
            let (samples, own_end) = aac_of_opus(earlier, segment, time);
            assert_eq!(samples[0].timestamp, end);
            aac.extend(samples);
            (earlier, end) = (segment, own_end);
        }
        assert_eq!(aac.len(), 45);
        let decode = |aac: &[Sample]| {
            let mut decoder = Decoder::aac(&aac_track().config);
            Vec::from_iter(aac.iter().flat_map(|it| decoder.decode(&it.data).samples))
        };
        let played = decode(&aac);
        let largest_difference = |other: &[f32]| {
            let differences = played.iter().zip(other).map(|(a, b)| (a - b).abs());
            // The first frame lacks its overlap.
            differences.skip(1_024 * CHANNELS).fold(0.0, f32::max)
        };
        let (whole, _) = aac_of_opus(&[], &packets, START..START + 51 * 20_000);
        assert!(largest_difference(&decode(&whole)) < 0.01);
        // The encoder's noise is 0.06. A shift by four samples would be 0.1.
        assert!(largest_difference(&expected) < 0.1);
    }
}
