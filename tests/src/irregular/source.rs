//! Generates what a publisher sends. Each frame's data ends with the time of its capture.

use std::ops::Range;

use bytes::Bytes;
use longspan_media::{AudioCodec, Codec, Content, Packet, VideoCodec, VideoSource};

/// The step of the clocks.
pub const TICK: u64 = 10_000;
/// With DTX, libopus sends one of so many packets.
const DTX_PACKETS: u64 = 21;
/// Seeds in which a joining edge gets its first audio late (225, 804), and with a frame that arrives just after its replacement.
const RARE: [u64; 7] = [188, 225, 440, 463, 573, 763, 804];
/// Precedes the time in a frame's data.
const MARK: &[u8] = b"captured";
/// H.264 at 1920x1080 and at 640x360.
pub const VIDEO_CONFIGS: [&[u8]; 2] = [
    b"\x01\x42\xc0\x28\xff\xe1\0\x1a\x67\x42\xc0\x28\xd9\0\x78\x02\x27\xe5\xc0\x44\0\0\x03\0\x04\0\0\x03\0\xc8\x3c\x60\xc9\x20\
      \x01\0\x05\x68\xcb\x83\xcb\x20",
    b"\x01\x64\0\x1e\xff\xe1\0\x1a\x67\x64\0\x1e\xac\xd9\x40\xa0\x2f\xf9\x70\x11\0\0\x03\0\x01\0\0\x03\0\x32\x0f\x16\x2d\x96\
      \x01\0\x06\x68\xeb\xe3\xcb\x22\xc0",
];
/// AAC-LC at 48 kHz in stereo.
const AAC_CONFIG: &[u8] = &[0x11, 0x90];

/// A publisher: a browser if its audio is Opus, and otherwise an RTMP encoder.
pub struct Source {
    /// What it was generated from.
    pub seed: u64,
    /// Its kind of video.
    pub video: VideoSource,
    /// Its audio codec.
    pub audio: AudioCodec,
    /// With the times at which they reach the edge.
    pub packets: Vec<(u64, Packet)>,
}

/// When the frame that ends `data` was captured. `None` for silence and black frames.
pub fn capture_time(data: &[u8]) -> Option<u64> {
    let (rest, digits) = data.split_last_chunk::<9>()?;
    let digits = str::from_utf8(digits)
        .ok()
        .filter(|_| rest.ends_with(MARK))?;
    digits.parse().ok()
}

impl Source {
    /// One that has sent no frame yet.
    pub fn empty(video: VideoSource, audio: AudioCodec) -> Source {
        let mut source = Source {
            seed: 0,
            video,
            audio,
            packets: Vec::new(),
        };
        if audio == AudioCodec::Aac {
            source.send(
                0,
                0,
                Codec::Audio(audio),
                Content::Config(AAC_CONFIG.into()),
            );
        }
        source
    }

    fn new(seed: u64, audio: AudioCodec) -> Source {
        let mut random = Random(seed);
        let mut source = Source::empty(
            random.pick([VideoSource::Camera, VideoSource::Screen]),
            audio,
        );
        source.seed = seed;
        let audio_frame = match audio {
            AudioCodec::Opus => 20_000,
            AudioCodec::Aac => 21_333,
        };
        source.send_video(0, 0, Some(VIDEO_CONFIGS[0]));
        source.send_audio(0, 0);
        let (mut now, mut next_video, mut next_audio) = (0, 40_000, audio_frame);
        let (mut last_key, mut config, mut audio_frames) = (0, VIDEO_CONFIGS[0], 0);
        let mut video_arrival = 0u64;
        // The edge's clock drifts against the publisher's.
        let edge_rate = random.within(9_990..10_011);
        for _ in 0..random.within(1..7) {
            let phase = Phase::new(&mut random);
            let end = now + phase.duration;
            while now < end {
                now += TICK;
                let arrival =
                    now.next_multiple_of(phase.burst).min(end.max(now)) * edge_rate / 10_000;
                let [skips_video, skips_audio] = phase
                    .skipped
                    .map(|skipped| now % 1_000_000 + skipped >= 1_000_000);
                if next_audio <= now {
                    audio_frames += 1;
                    let is_dtx = audio == AudioCodec::Opus
                        && phase.is_quiet
                        && audio_frames % DTX_PACKETS > 0;
                    if phase.has_audio && !skips_audio && !is_dtx {
                        source.send_audio(arrival, next_audio);
                    }
                    next_audio += audio_frame * phase.audio_rate / 10_000;
                }
                if phase.frame_rate == 0 || skips_video {
                    next_video = next_video.max(now);
                } else if next_video <= now {
                    let is_key =
                        config != phase.config || next_video >= last_key + phase.key_frame_interval;
                    if is_key {
                        (last_key, config) = (next_video, phase.config);
                    }
                    video_arrival = video_arrival.max(arrival + phase.video_delay);
                    source.send_video(video_arrival, next_video, is_key.then_some(config));
                    let percent = random.within(100 - phase.jitter..101 + phase.jitter);
                    next_video += 10_000 * percent / phase.frame_rate;
                }
            }
        }
        source.packets.sort_by_key(|(arrival, _)| *arrival);
        source
    }

    /// A key frame has a `config`.
    pub fn send_video(&mut self, arrival: u64, time: u64, config: Option<&'static [u8]>) {
        let codec = Codec::Video(VideoCodec::H264);
        if let Some(config) = config {
            self.send(arrival, time, codec, Content::Config(config.into()));
        }
        // The length and the header of a slice.
        let header = [0, 0, 0, 18, config.map_or(0x41, |_| 0x65)];
        self.send(arrival, time, codec, frame(config.is_some(), &header, time));
    }

    /// Adds an audio frame.
    pub fn send_audio(&mut self, arrival: u64, time: u64) {
        // In Opus: one frame of 20 ms.
        self.send(
            arrival,
            time,
            Codec::Audio(self.audio),
            frame(true, &[0xf8], time),
        );
    }

    fn send(&mut self, arrival: u64, time: u64, codec: Codec, content: Content) {
        let timestamp = match self.audio {
            AudioCodec::Opus => time,
            // RTMP counts ms.
            AudioCodec::Aac => time / 1_000 * 1_000,
        };
        let packet = Packet {
            track: 0,
            timestamp: timestamp as i64,
            codec,
            content,
        };
        self.packets.push((arrival, packet));
    }
}

fn frame(key: bool, header: &[u8], time: u64) -> Content {
    Content::Media {
        key,
        composition: 0,
        data: Bytes::from([header, MARK, format!("{time:09}").as_bytes()].concat()),
    }
}

/// What the publisher does for some time.
struct Phase {
    duration: u64,
    /// 0: the camera is off, or the screen is still.
    frame_rate: u64,
    /// The intervals between video frames vary by up to so many percent.
    jitter: u64,
    key_frame_interval: u64,
    /// Another one changes the resolution.
    config: &'static [u8],
    has_audio: bool,
    /// Nobody speaks, so Opus uses DTX.
    is_quiet: bool,
    /// The audio's timestamps advance by this for 10,000 µs of its samples.
    audio_rate: u64,
    /// So much video and audio is left out in each second.
    skipped: [u64; 2],
    /// The network delivers at these intervals.
    burst: u64,
    /// The video takes this much longer than the audio.
    video_delay: u64,
}

impl Phase {
    fn new(random: &mut Random) -> Phase {
        let longest_burst = random.pick([500_000, 500_000, 2_000_000, 7_000_000]);
        Phase {
            duration: random.within(500_000..12_000_000),
            frame_rate: random.pick([0, 0, 1, 2, 3, 5, 7, 12, 15, 24, 25, 30, 60]),
            jitter: random.either(0, 10..91),
            key_frame_interval: random.within(300_000..12_000_000),
            config: random.pick(VIDEO_CONFIGS),
            has_audio: random.within(0..5) > 0,
            is_quiet: random.within(0..3) == 0,
            audio_rate: random.either(10_000, 9_930..10_080),
            skipped: [(); 2].map(|()| random.either(0, 20_000..450_000)),
            burst: random.either(TICK, TICK..longest_burst),
            video_delay: random.either(0, 0..500_000),
        }
    }
}

/// SplitMix64. The crates that include this file have no generator in common.
struct Random(u64);

impl Random {
    fn within(&mut self, range: Range<u64>) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        range.start + (mixed ^ (mixed >> 31)) % (range.end - range.start)
    }

    fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.within(0..N as u64) as usize]
    }

    fn either(&mut self, regular: u64, irregular: Range<u64>) -> u64 {
        let irregular = self.within(irregular);
        self.pick([regular, irregular])
    }
}

/// The sources of the seeds `0..64` and `RARE`, or of `LONGSPAN_TEST_SOURCES`. The last seed that is printed is the one that failed.
pub fn sources(audio: AudioCodec) -> impl Iterator<Item = Source> {
    let seeds = match std::env::var("LONGSPAN_TEST_SOURCES") {
        Ok(seeds) => {
            let (first, end) = seeds.split_once("..").unwrap_or(("0", &seeds));
            Vec::from_iter(first.parse().unwrap()..end.parse().unwrap())
        }
        Err(_) => Vec::from_iter((0..64).chain(RARE)),
    };
    seeds.into_iter().map(move |seed| {
        println!("seed {seed}, {audio:?}");
        Source::new(seed, audio)
    })
}
