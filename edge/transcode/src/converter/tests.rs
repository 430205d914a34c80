use longspan_media::converted::aac_track;
use opus::{Application, Channels, Encoder as OpusEncoder};
use proptest::prelude::*;
use rusty_aac::{AacEncoder, AacEncoderConfig, audio_specific_config_bytes};

use super::*;

/// Where the audio of the tests begins, in µs.
const START: u64 = 5_000_000;

/// A tone that begins after `silence` seconds and continues until `end`, on all channels.
fn tone(hertz: f64, silence: f64, end: f64, rate: u32, channels: usize) -> Vec<f32> {
    let rate = f64::from(rate);
    let sample = |n: usize| {
        let time = n as f64 / rate;
        let loud = f64::from(u8::from(time >= silence));
        (0.5 * loud * (time * hertz * std::f64::consts::TAU).sin()) as f32
    };
    let frames = 0..(end * rate) as usize;
    frames
        .flat_map(|n| std::iter::repeat_n(sample(n), channels))
        .collect()
}

fn sample(timestamp: u64, data: impl Into<Bytes>) -> Sample {
    Sample::audio(timestamp, data.into())
}

/// As an encoder publishes it. What the first packet decodes to is from before the audio.
fn aac(audio: &[f32], rate: u32, channels: u16) -> Vec<Sample> {
    aac_with(AacEncoderConfig::default(), audio, rate, channels)
}

fn aac_with(config: AacEncoderConfig, audio: &[f32], rate: u32, channels: u16) -> Vec<Sample> {
    let mut encoder = AacEncoder::new(config);
    encoder.push_pcm(audio, channels, rate).unwrap();
    encoder.finish();
    let packets = std::iter::from_fn(|| encoder.next_packet().ok());
    let packets = packets.enumerate().map(|(n, packet)| {
        let end = frames_to_micros(n as u64 * 1_024, rate);
        sample(START + end - frames_to_micros(1_024, rate), packet.data)
    });
    let mut samples: Vec<Sample> = packets.collect();
    samples[0].config = Some(audio_specific_config_bytes(rate, channels).into());
    samples
}

/// As a browser publishes it, in packets of 20 ms.
fn opus(audio: &[f32]) -> Vec<Sample> {
    let mut encoder = OpusEncoder::new(48_000, Channels::Stereo, Application::Voip).unwrap();
    let delay = frames_to_micros(encoder.get_lookahead().unwrap() as u64, RATE);
    let packets = audio
        .as_chunks::<{ 960 * 2 }>()
        .0
        .iter()
        .enumerate()
        .map(|(n, frame)| {
            let packet = encoder.encode_vec_float(frame, 1_500).unwrap();
            sample(START + n as u64 * 20_000 - delay, packet)
        });
    packets.collect()
}

fn convert(to: AudioCodec, samples: &[Sample]) -> Vec<Sample> {
    let mut converter = Converter::new(to);
    samples.iter().for_each(|sample| converter.push(sample));
    converter.finish();
    std::iter::from_fn(|| converter.poll()).collect()
}

/// The left channel as a player hears it, and the timestamp of its begin.
fn play(codec: AudioCodec, samples: &[Sample]) -> (u64, Vec<f32>) {
    let mut decoder = match codec {
        AudioCodec::Aac => Decoder::aac(&aac_track().config),
        AudioCodec::Opus => Decoder::opus(),
    };
    let pcm = samples.iter().flat_map(|s| decoder.decode(&s.data).samples);
    (samples[0].timestamp, pcm.step_by(2).collect())
}

/// When the tone begins, in ms after the start of the audio.
fn onset((begin, audio): &(u64, Vec<f32>)) -> i64 {
    let at = audio.iter().position(|sample| sample.abs() > 0.15).unwrap();
    (begin + frames_to_micros(at as u64, RATE)) as i64 / 1_000 - START as i64 / 1_000
}

/// The pitch of a second of audio in Hz, by how often it crosses zero.
fn pitch(audio: &[f32]) -> usize {
    let crosses = |pair: &&[f32]| pair[0] < 0.0 && pair[1] >= 0.0;
    audio.windows(2).filter(crosses).count()
}

fn assert_regular(to: AudioCodec, samples: &[Sample]) {
    let step = match to {
        AudioCodec::Aac => 21_333,
        AudioCodec::Opus => 20_000,
    };
    for pair in samples.windows(2) {
        let apart = pair[1].timestamp - pair[0].timestamp;
        assert!(
            apart.abs_diff(step) <= 1,
            "{apart} µs at {}",
            pair[1].timestamp
        );
    }
}

#[test]
fn opus_follows_the_bitrate_of_the_source() {
    let noise = (0..48_000 * 2 * 4).map(|n: u64| (n * n % 7_919) as f32 / 20_000.0 - 0.2);
    let noise: Vec<f32> = noise.collect();
    for (bitrate_bps, expected) in [(32_000, 16_000..32_000), (192_000, 80_000..110_000)] {
        let config = AacEncoderConfig {
            bitrate_bps,
            ..AacEncoderConfig::default()
        };
        let converted = convert(AudioCodec::Opus, &aac_with(config, &noise, 48_000, 2));
        let bits: usize = converted.iter().map(|sample| sample.data.len() * 8).sum();
        assert!(expected.contains(&(bits / 4)), "{}", bits / 4);
    }
}

#[test]
fn a_burst_does_not_raise_the_bitrate_of_opus() {
    let noise =
        Vec::from_iter((0..48_000 * 2 * 6).map(|n: u64| (n * n % 7_919) as f32 / 20_000.0 - 0.2));
    let [mut source, burst] = [32_000, 128_000].map(|bitrate_bps| {
        let config = AacEncoderConfig {
            bitrate_bps,
            ..AacEncoderConfig::default()
        };
        aac_with(config, &noise, 48_000, 2)
    });
    source[100..120].clone_from_slice(&burst[100..120]);
    let converted = convert(AudioCodec::Opus, &source);
    let last_second: usize = converted
        .iter()
        .rev()
        .take(50)
        .map(|sample| sample.data.len() * 8)
        .sum();
    assert!(last_second < 40_000, "{last_second}");
}

#[test]
fn a_tone_keeps_its_pitch_its_loudness_and_its_time() {
    let sources = [
        (
            AudioCodec::Opus,
            aac(&tone(440.0, 0.5, 2.0, 48_000, 2), 48_000, 2),
        ),
        (
            AudioCodec::Opus,
            aac(&tone(440.0, 0.5, 2.0, 44_100, 1), 44_100, 1),
        ),
        (
            AudioCodec::Opus,
            aac(&tone(440.0, 0.5, 2.0, 22_050, 2), 22_050, 2),
        ),
        (
            AudioCodec::Opus,
            aac(&tone(440.0, 0.5, 2.0, 48_000, 6), 48_000, 6),
        ),
        (AudioCodec::Aac, opus(&tone(440.0, 0.5, 2.0, 48_000, 2))),
    ];
    for (n, (to, source)) in sources.into_iter().enumerate() {
        let converted = convert(to, &source);
        assert_regular(to, &converted);
        let played = play(to, &converted);
        let begins = onset(&played);
        assert!((495..=505).contains(&begins), "{n}: after {begins} ms");
        let second = &played.1[38_400..86_400];
        assert!(
            (439..=441).contains(&pitch(second)),
            "{n}: {}",
            pitch(second)
        );
        let energy = second.iter().map(|sample| sample * sample).sum::<f32>() / 48_000.0;
        assert!((0.11..0.14).contains(&energy), "{n}: {energy}");
        let end = converted.last().unwrap().timestamp as i64 - START as i64;
        assert!((1_960_000..2_050_000).contains(&end), "{n}: ends at {end}");
    }
}

#[test]
fn silence_stays_silence() {
    let silence = vec![0.0; 2 * 48_000];
    for (to, source) in [
        (AudioCodec::Opus, aac(&silence, 48_000, 2)),
        (AudioCodec::Aac, opus(&silence)),
    ] {
        let (_, played) = play(to, &convert(to, &source));
        assert!(played.len() > 46_000 && played.iter().all(|s| s.abs() < 1e-4));
    }
}

#[test]
fn lost_packets_are_replaced_and_later_audio_keeps_its_time() {
    for lost in [1, 3, 20] {
        for (to, mut source) in [
            (
                AudioCodec::Opus,
                aac(&tone(440.0, 1.0, 2.0, 44_100, 2), 44_100, 2),
            ),
            (AudioCodec::Aac, opus(&tone(440.0, 1.0, 2.0, 48_000, 2))),
        ] {
            source.drain(10..10 + lost);
            let converted = convert(to, &source);
            assert_regular(to, &converted);
            let begins = onset(&play(to, &converted));
            assert!((985..=1_015).contains(&begins), "{lost} lost: {begins} ms");
        }
    }
}

#[test]
fn after_a_jump_the_audio_begins_anew() {
    for jump in [10_000_000, -3_000_000] {
        let mut source = opus(&tone(440.0, 0.0, 2.0, 48_000, 2));
        for sample in &mut source[50..] {
            sample.timestamp = sample.timestamp.wrapping_add_signed(jump);
        }
        let converted = convert(AudioCodec::Aac, &source);
        let steps = converted
            .windows(2)
            .map(|pair| pair[1].timestamp as i64 - pair[0].timestamp as i64);
        let jumps: Vec<i64> = steps
            .filter(|step| *step != 21_333 && *step != 21_334)
            .collect();
        assert_eq!(jumps.len(), 1, "{jumps:?}");
        assert!((jumps[0] - jump).abs() < 50_000, "{jumps:?}");
    }
}

#[test]
fn the_audio_follows_a_clock_that_is_wrong() {
    // A thousandth too fast: ten times worse than bad hardware.
    let packet = opus(&tone(440.0, 0.0, 0.1, 48_000, 2)).remove(2).data;
    let source: Vec<Sample> = (0..1_500)
        .map(|n| sample(START + n * 20_020, packet.clone()))
        .collect();
    let converted = convert(AudioCodec::Aac, &source);
    assert_regular(AudioCodec::Aac, &converted);
    let (end, expected) = (converted.last().unwrap().timestamp, START + 1_500 * 20_020);
    assert!(
        expected.abs_diff(end) < 30_000,
        "{end} instead of {expected}"
    );
}

#[test]
fn the_decoder_config_may_change() {
    let mut source = aac(&tone(440.0, 0.0, 1.0, 44_100, 2), 44_100, 2);
    let mut next = aac(&tone(880.0, 0.0, 1.0, 32_000, 1), 32_000, 1);
    for sample in &mut next {
        sample.timestamp += 1_000_000;
    }
    source.truncate(43);
    source.append(&mut next);
    let converted = convert(AudioCodec::Opus, &source);
    let (_, played) = play(AudioCodec::Opus, &converted);
    assert!((217..=223).contains(&pitch(&played[9_600..33_600])));
    assert!((434..=446).contains(&pitch(&played[62_400..86_400])));
}

#[test]
fn packets_of_aac_fit_together() {
    // Attacks, for which the encoder changes its windows.
    let loud = |n: usize| if n / 2 % 14_000 < 4_000 { 1.0 } else { 0.001 };
    let tone = tone(700.0, 0.0, 3.0, RATE, 2).into_iter().enumerate();
    let audio: Vec<f32> = tone.map(|(n, sample)| sample * loud(n)).collect();
    let mut encoder = Encoder::new(AudioCodec::Aac);
    let frames = audio.as_chunks::<2_048>().0.iter();
    let packets: Vec<Bytes> = frames.flat_map(|frame| encoder.encode(frame)).collect();
    // `window_sequence` of a channel pair (ISO/IEC 14496-3 §4.4.2.1, Tables 4.4 and 4.6).
    let windows: Vec<u8> = packets.iter().map(|packet| packet[1] >> 5 & 3).collect();
    assert!(windows.contains(&2), "{windows:?}");
    for pair in windows.windows(2) {
        let fits = matches!(pair, [0 | 3, 0 | 1] | [1 | 2, 2] | [2, 3]);
        assert!(fits, "{pair:?} in {windows:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn garbage_never_panics(
        aac: bool,
        config in proptest::collection::vec(any::<u8>(), 0..8),
        packets in proptest::collection::vec((0u64..90_000, proptest::collection::vec(any::<u8>(), 0..300)), 0..40),
    ) {
        let to = if aac { AudioCodec::Opus } else { AudioCodec::Aac };
        let mut source = Vec::new();
        let mut timestamp = 0;
        for (step, packet) in packets {
            timestamp += step;
            source.push(sample(timestamp, packet));
        }
        if let Some(first) = source.first_mut() {
            first.config = Some(if config.len() < 4 { vec![0x11, 0x90] } else { config }.into());
        }
        let converted = convert(to, &source);
        prop_assert!(converted.iter().all(|sample| sample.timestamp <= timestamp + 250_000));
    }
}
