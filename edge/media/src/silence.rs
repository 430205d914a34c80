//! Silent audio frames, for a stream without audio.

use bytes::Bytes;

use super::{AudioTrack, Catalog, Kind, Sample, aac, converted::RATE, opus};

/// The audio track of a stream that has none. It takes sample rate and channels from the publisher's
/// metadata, so that a microphone that is switched on later needs no new decoder config.
pub(super) fn track(catalog: &Catalog) -> AudioTrack {
    let number = |name: &str| catalog.metadata.get(name).and_then(|value| value.as_f64());
    let stereo = catalog
        .metadata
        .get("stereo")
        .and_then(|value| value.as_bool());
    let rate = number("audiosamplerate").map_or(48_000, |rate| rate as u32);
    let channels = if stereo == Some(false) { 1 } else { 2 };
    let announced = aac::encode_lc_config(rate, channels).map(|config| (config, rate));
    let (config, sample_rate) = announced.unwrap_or_else(|| {
        let config = aac::encode_lc_config(48_000, channels).expect("a standard rate");
        (config, 48_000)
    });
    AudioTrack {
        name: Kind::Audio.track(),
        codec: "mp4a.40.2".to_owned(),
        config,
        sample_rate,
        channels,
        bitrate: None,
    }
}

/// Makes silent samples for one decoder config.
#[derive(Debug, Clone)]
pub struct Silence {
    /// In Hz.
    rate: u32,
    /// Samples of a frame.
    length: u32,
    frame: Bytes,
}

impl Silence {
    /// `None` for kinds of AAC with another frame syntax.
    pub fn new(config: &aac::Config) -> Option<Silence> {
        Some(Silence {
            rate: config.core_rate,
            length: config.frame_samples,
            frame: silent_frame(config)?,
        })
    }

    /// For a catalog's audio track.
    pub(crate) fn of(catalog: &Catalog) -> Option<Silence> {
        match &catalog.audio()?.config {
            config if *config == opus::CONFIG => Some(Silence::opus()),
            config => Silence::new(&aac::Config::parse(config).ok()?),
        }
    }

    /// For Opus.
    pub fn opus() -> Silence {
        Silence {
            rate: RATE,
            length: opus::FRAME_SAMPLES,
            frame: opus::SILENCE,
        }
    }

    /// The duration of a frame in µs.
    pub fn frame_duration(&self) -> u64 {
        u64::from(self.length) * 1_000_000 / u64::from(self.rate)
    }

    /// The frames that best fill a gap in the publisher's audio, in µs.
    pub fn in_gap(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> + use<> {
        let (step, data) = (self.frame_duration(), self.frame.clone());
        (from..to.saturating_sub(step / 2))
            .step_by(step as usize)
            .map(move |timestamp| Sample::audio(timestamp, data.clone()))
    }

    /// The frames that begin from `from` until before `to`, in µs. They begin at multiples of their
    /// length, so that consecutive calls leave no gap.
    pub fn between(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> + use<> {
        let (rate, length) = (u64::from(self.rate), u64::from(self.length));
        let first = (from * rate + 500_000) / 1_000_000;
        let data = self.frame.clone();
        (first.next_multiple_of(length)..)
            .step_by(length as usize)
            .map(move |sample| (sample * 1_000_000 + rate / 2) / rate)
            .take_while(move |timestamp| *timestamp < to)
            .map(move |timestamp| Sample::audio(timestamp, data.clone()))
    }
}

/// A `raw_data_block` (ISO/IEC 14496-3 §4.4.2.1) whose channels have no spectrum.
fn silent_frame(config: &aac::Config) -> Option<Bytes> {
    const SINGLE: u32 = 0;
    const PAIR: u32 = 1;
    const LFE: u32 = 3;
    const END: u32 = 7;
    const PARAMETRIC_STEREO: u8 = 29;
    /// Gain, window and flags of a channel without scale factor bands (§4.4.2.7): all are 0.
    const CHANNEL: u32 = 22;
    // Other object types have another syntax.
    if !matches!(config.object_type, 1..=5 | PARAMETRIC_STEREO) {
        return None;
    }
    let channels = if config.object_type == PARAMETRIC_STEREO {
        1
    } else {
        config.channels
    };
    // §1.6.3.5, Table 1.19.
    let elements: &[u32] = match channels {
        1 => &[SINGLE],
        2 => &[PAIR],
        3 => &[SINGLE, PAIR],
        4 => &[SINGLE, PAIR, SINGLE],
        5 => &[SINGLE, PAIR, PAIR],
        6 => &[SINGLE, PAIR, PAIR, LFE],
        8 => &[SINGLE, PAIR, PAIR, PAIR, LFE],
        _ => return None,
    };
    let mut bits = Vec::new();
    let mut put = |value: u32, count: u32| {
        bits.extend((0..count).rev().map(|bit| value >> bit & 1 == 1));
    };
    for (at, element) in elements.iter().enumerate() {
        let instance = elements[..at].iter().filter(|it| *it == element).count();
        put(*element, 3);
        put(instance as u32, 4);
        if *element == PAIR {
            put(0, 1); // common_window: no
            put(0, CHANNEL);
        }
        put(0, CHANNEL);
    }
    put(END, 3);
    let byte = |bits: &[bool]| {
        let value = bits.iter().fold(0, |byte, bit| byte << 1 | u8::from(*bit));
        value << (8 - bits.len())
    };
    Some(bits.chunks(8).map(byte).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silence(rate: u32, channels: u8) -> Silence {
        let config = aac::encode_lc_config(rate, channels).unwrap();
        Silence::new(&aac::Config::parse(&config).unwrap()).unwrap()
    }

    #[test]
    fn golden() {
        assert_eq!(silence(48_000, 1).frame[..], [0, 0, 0, 0x07]);
        assert_eq!(silence(48_000, 2).frame[..], [0x20, 0, 0, 0, 0, 0, 0x0e]);
    }

    #[test]
    fn consecutive_calls_leave_no_gap() {
        let silence = silence(44_100, 2);
        let cuts = [1_234_567, 1_300_000, 1_300_001, 1_500_000, 2_000_000];
        let parts = cuts.windows(2).map(|cut| silence.between(cut[0], cut[1]));
        let times: Vec<u64> = parts.flatten().map(|it| it.timestamp).collect();
        assert!(times.len() > 32 && times[0] - 1_234_567 < 23_220);
        let steps = times.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(
            steps.into_iter().all(|step| step.abs_diff(23_220) <= 1),
            "{times:?}"
        );
    }

    #[test]
    fn the_track_follows_the_metadata() {
        let mut catalog = Catalog::default();
        assert_eq!(track(&catalog).config[..], [0x11, 0x90]);
        catalog
            .metadata
            .insert("audiosamplerate".into(), 44_100.into());
        catalog.metadata.insert("stereo".into(), false.into());
        let mono = track(&catalog);
        assert_eq!((mono.sample_rate, mono.channels), (44_100, 1));
        assert_eq!(mono.config[..], [0x12, 0x08]);
        catalog.metadata.insert("audiosamplerate".into(), 44.into());
        assert_eq!(track(&catalog).sample_rate, 48_000);
    }
}
