//! The input and output of one ffmpeg process. The output is not trusted: it only supplies the bytes of at most one frame
//! for each frame of the source, which supplies the times and groups.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use longspan_media::{
    Codec, Content, GroupStart, Kind, MAX_TRANSCODED_PIXELS, Profile, Sample, VideoCodec,
    VideoConfig, VideoTrack, flv,
};

use super::arguments::{Encoder, arguments};

/// The time of the first frame in the input, in ms. Frames of an open GOP are presented before it.
const FIRST_MS: u64 = 60_000;

/// A decoder may hold this many frames until later ones come.
const REORDERED: usize = 8;

/// The largest transcoded frame, in bytes: three times the encoder's largest buffer.
const MAX_TRANSCODED_FRAME: usize = 1_000_000;

/// What to transcode to.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The rendition.
    pub profile: Profile,
    /// The encoder.
    pub encoder: Encoder,
    /// The source's frames per second.
    pub framerate: u32,
    /// The source's codec according to its catalog, which may be ahead of a change.
    pub codec: VideoCodec,
    /// Frames with an earlier timestamp are left out, in µs.
    pub from: u64,
}

/// Why a stream cannot be transcoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PipeError {
    /// The key frame has no valid decoder config.
    #[error("the video has no valid decoder config")]
    Config,
    /// Beyond [`MAX_TRANSCODED_PIXELS`].
    #[error("the video has {0}x{1} pixels; at most 4096x2304 are transcoded")]
    TooLarge(u32, u32),
    /// ffmpeg has written something else than it was asked for.
    #[error("ffmpeg's output is invalid: {0}")]
    Output(String),
}

/// A running ffmpeg. It takes frames with one decoder config.
#[derive(Debug)]
pub struct Pipe {
    record: Bytes,
    config: Arc<dyn VideoConfig>,
    arguments: Vec<String>,
    /// The presentation time at [`FIRST_MS`], in µs.
    origin: u64,
    input: BytesMut,
    /// Frames that have not come out yet, by their time in the input.
    pending: BTreeMap<u64, Pending>,
    newest_ms: u64,
    reader: flv::Reader,
    demuxer: flv::Demuxer,
    output_config: Option<Bytes>,
    /// The group that begins with the next key frame.
    next_group: Option<GroupStart>,
    /// That of the source's last key frame. All frames get it, so groups begin at the source's timestamps.
    composition: i64,
    last_timestamp: Option<u64>,
}

#[derive(Debug)]
struct Pending {
    presentation: u64,
    /// With the frame's composition offset.
    group: Option<(GroupStart, i64)>,
}

impl Pipe {
    /// Begins with a key frame that has its decoder config.
    pub fn new(settings: Settings, key_frame: &Sample) -> Result<Pipe, PipeError> {
        let record = key_frame.config.clone().ok_or(PipeError::Config)?;
        let mut codecs = [settings.codec].into_iter().chain(VideoCodec::ALL);
        let parsed = codecs.find_map(|codec| Some((codec, codec.parse_config(&record).ok()?)));
        let (codec, config) = parsed.ok_or(PipeError::Config)?;
        let (width, height) = config.size();
        if u64::from(width) * u64::from(height) > MAX_TRANSCODED_PIXELS {
            return Err(PipeError::TooLarge(width, height));
        }
        let output = settings.profile.describe(&VideoTrack {
            name: Kind::Video.track(),
            codec: config.codec_string(),
            config: record.clone(),
            width,
            height,
            framerate: None,
            bitrate: None,
            b_frames: false,
        });
        let first_ms = FIRST_MS + settings.from.saturating_sub(key_frame.timestamp) / 1_000;
        let mut pipe = Pipe {
            arguments: arguments(
                codec,
                &output,
                settings.framerate,
                first_ms,
                settings.encoder,
            ),
            record,
            config,
            origin: key_frame.presentation(),
            input: ivf_header(codec, width, height),
            pending: BTreeMap::new(),
            newest_ms: 0,
            reader: flv::Reader::new(),
            demuxer: flv::Demuxer::default(),
            output_config: None,
            next_group: None,
            composition: key_frame.composition,
            last_timestamp: None,
        };
        pipe.write(key_frame);
        Ok(pipe)
    }

    /// ffmpeg's arguments.
    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }

    /// Whether it takes this frame. One with another decoder config needs another process.
    pub fn accepts(&self, frame: &Sample) -> bool {
        (frame.config.as_ref()).is_none_or(|config| *config == self.record)
    }

    /// Appends the source's next frame to the [input](Pipe::input).
    pub fn write(&mut self, frame: &Sample) {
        let presentation = frame.presentation();
        let since = presentation
            .saturating_add(FIRST_MS * 1_000)
            .saturating_sub(self.origin);
        let mut ms = since / 1_000;
        if frame.key || !self.config.b_frames() {
            ms = ms.max(self.newest_ms + 1);
        }
        while self.pending.contains_key(&ms) {
            ms += 1;
        }
        self.newest_ms = self.newest_ms.max(ms);
        let group = frame.group_start.map(|start| (start, frame.composition));
        self.pending.insert(
            ms,
            Pending {
                presentation,
                group,
            },
        );
        // A malformed frame stays pending like one that ffmpeg cannot decode.
        if let Some(data) = self.config.bitstream(frame.key, &frame.data) {
            self.input.put_u32_le(data.len() as u32);
            self.input.put_u64_le(ms);
            self.input.put_slice(&data);
        }
    }

    /// What has to be written to ffmpeg. The caller removes what it has written.
    pub fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// How much of the video waits for ffmpeg; zero if a decoder may hold all of it.
    pub fn backlog(&self) -> Duration {
        let oldest = self.pending.keys().nth(REORDERED);
        Duration::from_millis(oldest.map_or(0, |oldest| self.newest_ms - oldest))
    }

    /// Takes bytes of ffmpeg's output.
    pub fn read(&mut self, bytes: &[u8]) {
        self.reader.push(bytes);
    }

    /// The next transcoded frame. The first one, and each that begins a group, has its decoder config.
    pub fn poll(&mut self) -> Result<Option<Sample>, PipeError> {
        while let Some(tag) = self.reader.next_tag().map_err(invalid)? {
            if tag.tag_type != flv::tag_type::VIDEO {
                continue;
            }
            let packets = self.demuxer.demux(Kind::Video, tag.timestamp, tag.body);
            let Some(packet) = packets.map_err(invalid)?.pop() else {
                continue;
            };
            if packet.codec != Codec::Video(VideoCodec::H264) {
                return Err(invalid("it is not H.264"));
            }
            match packet.content {
                // ffmpeg repeats it.
                Content::Config(config) if self.output_config.is_none() && !config.is_empty() => {
                    VideoCodec::H264.parse_config(&config).map_err(invalid)?;
                    self.output_config = Some(config);
                }
                Content::Config(_) => {}
                Content::Media { key, data, .. } => {
                    let ms = u64::try_from(packet.timestamp / 1_000).unwrap_or(0);
                    return self.sample(ms, key, data).map(Some);
                }
            }
        }
        Ok(None)
    }

    fn sample(&mut self, ms: u64, key: bool, data: Bytes) -> Result<Sample, PipeError> {
        let is_first = self.last_timestamp.is_none();
        if self.output_config.is_none() || (is_first && !key) {
            return Err(invalid("it does not begin with a key frame"));
        }
        if data.len() > MAX_TRANSCODED_FRAME {
            return Err(invalid("a frame is too large"));
        }
        // The earlier ones were left out, or could not be decoded.
        let mut presentation = None;
        while let Some(entry) = self.pending.first_entry()
            && (*entry.key() <= ms || presentation.is_none())
        {
            let frame = entry.remove();
            presentation = Some(frame.presentation);
            if let Some((group, composition)) = frame.group {
                (self.next_group, self.composition) = (Some(group), composition);
            }
        }
        let presentation =
            presentation.ok_or_else(|| invalid("it has more frames than the source"))?;
        let earliest = self.last_timestamp.map_or(0, |last| last.saturating_add(1));
        let timestamp = presentation
            .saturating_sub_signed(self.composition)
            .max(earliest);
        self.last_timestamp = Some(timestamp);
        let group_start = self.next_group.take_if(|_| key);
        Ok(Sample {
            kind: Kind::Video,
            timestamp,
            composition: self.composition,
            key,
            discardable: false,
            repeated: false,
            config: (self.output_config.clone()).filter(|_| is_first || group_start.is_some()),
            group_start,
            data,
        })
    }
}

fn invalid(why: impl ToString) -> PipeError {
    PipeError::Output(why.to_string())
}

/// IVF is the simplest of ffmpeg's formats that has timestamps and takes all four codecs.
fn ivf_header(codec: VideoCodec, width: u32, height: u32) -> BytesMut {
    let mut header = BytesMut::from(&b"DKIF\0\0\x20\0"[..]);
    header.put_slice(match codec {
        VideoCodec::H264 => b"H264",
        VideoCodec::Hevc => b"HEVC",
        VideoCodec::Av1 => b"AV01",
        VideoCodec::Vp8 => b"VP80",
    });
    header.put_u16_le(width as u16);
    header.put_u16_le(height as u16);
    // The time base is 1/1000, and the number of frames unknown.
    for field in [1_000, 1, 0, 0] {
        header.put_u32_le(field);
    }
    header
}

#[cfg(test)]
mod tests {
    use longspan_media::{Catalog, black_frame, with_both_tracks};

    use super::*;

    const SETTINGS: Settings = Settings {
        profile: Profile::Low,
        encoder: Encoder::X264,
        framerate: 25,
        codec: VideoCodec::H264,
        from: 0,
    };

    /// Group `n` begins at `n` seconds.
    fn frame(ms: u64) -> Sample {
        let (key, timestamp) = (ms.is_multiple_of(1_000), ms * 1_000);
        Sample {
            key,
            composition: 80_000,
            group_start: key.then_some(GroupStart {
                group: ms / 1_000,
                first_index: 0,
                timestamp,
                origin_time: 7,
            }),
            ..black_frame(VideoCodec::H264, timestamp)
        }
    }

    /// For the source from 5 s until 6.04 s, after the beginning of ffmpeg's output.
    fn pipe(settings: Settings) -> Pipe {
        let mut pipe = Pipe::new(settings, &frame(5_000)).unwrap();
        (5_040..=6_040)
            .step_by(40)
            .for_each(|ms| pipe.write(&frame(ms)));
        pipe.read(&flv::header(&with_both_tracks(&Catalog::default())));
        pipe
    }

    /// The timestamp and group of what ffmpeg outputs for the source's frame at `ms`.
    fn output(pipe: &mut Pipe, ms: u64, key: bool) -> Result<(u64, Option<u64>), PipeError> {
        let black = black_frame(VideoCodec::H264, (FIRST_MS + ms - 5_000) * 1_000);
        pipe.read(&flv::sample_tag(VideoCodec::H264, &Sample { key, ..black }));
        let sample = pipe.poll()?.unwrap();
        assert_eq!(sample.composition, 80_000);
        assert_eq!(sample.config.is_some(), sample.group_start.is_some());
        Ok((
            sample.timestamp / 1_000,
            sample.group_start.map(|it| it.group),
        ))
    }

    #[test]
    fn frames_get_the_times_and_groups_of_the_source() {
        let mut pipe = pipe(SETTINGS);
        assert_eq!(pipe.backlog(), Duration::from_millis(720));
        assert_eq!(output(&mut pipe, 5_000, true), Ok((5_000, Some(5))));
        // Those in between could not be decoded.
        assert_eq!(output(&mut pipe, 5_960, false), Ok((5_960, None)));
        assert_eq!(pipe.backlog(), Duration::ZERO);
        assert_eq!(output(&mut pipe, 6_000, true), Ok((6_000, Some(6))));
        // ffmpeg cannot move time back, or add frames.
        assert_eq!(output(&mut pipe, 5_000, false), Ok((6_040, None)));
        assert!(output(&mut pipe, 6_080, false).is_err());
    }

    #[test]
    fn it_continues_within_a_group() {
        let from = 5_400_000;
        let mut pipe = pipe(Settings { from, ..SETTINGS });
        let filter = "select=gte(pts\\,60400),scale=320:180:";
        assert!(pipe.arguments().iter().any(|it| it.starts_with(filter)));
        assert_eq!(output(&mut pipe, 5_400, true), Ok((5_400, Some(5))));
    }

    #[test]
    fn what_cannot_be_transcoded_is_named() {
        let with_config = |config: &'static [u8]| {
            let config = Some(Bytes::from_static(config));
            Pipe::new(SETTINGS, &Sample { config, ..frame(0) }).unwrap_err()
        };
        assert_eq!(with_config(&[1, 2]), PipeError::Config);
        let huge = with_config(&[0x9d, 0x01, 0x2a, 0x00, 0x20, 0x00, 0x10]);
        assert_eq!(huge, PipeError::TooLarge(8_192, 4_096));
        assert!(output(&mut pipe(SETTINGS), 5_000, false).is_err());
    }
}
