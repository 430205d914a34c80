use bytes::Bytes;
use longspan_media::{
    GroupStart, Grouper, GrouperOutput, Ingest, Ingested, TrackInfo, VideoCodec, black_frame,
    flv::{Demuxer, Reader, tag_type},
};

use super::*;
use crate::muxed::{ring::Cursor, shared_ring::Lease};

const LESSON: &[u8] = include_bytes!("../../../../../lab/sample/sample-lesson.flv");

/// The sample lesson as a viewer's edge receives it.
fn lesson() -> (Arc<Catalog>, Vec<Sample>) {
    let mut reader = Reader::new();
    reader.push(LESSON);
    let (mut demuxer, mut ingest) = (Demuxer::default(), Ingest::new());
    let mut catalog = None;
    let mut grouper = Grouper::new();
    let mut samples = vec![];
    let mut group_start = None;
    while let Some(tag) = reader.next_tag().unwrap() {
        let kind = match tag.tag_type {
            tag_type::VIDEO => Kind::Video,
            tag_type::AUDIO => Kind::Audio,
            _ => continue,
        };
        let packets = demuxer.demux(kind, tag.timestamp, tag.body).unwrap();
        for item in packets
            .into_iter()
            .flat_map(|packet| ingest.push(packet, 7).unwrap())
        {
            let sample = match item {
                Ingested::Catalog(published) => {
                    grouper.set_configs(&published);
                    catalog = Some(Arc::new(published));
                    continue;
                }
                Ingested::Sample(sample) => sample,
                Ingested::Rendition(..) => continue,
            };
            for output in grouper.push(sample, 7).unwrap() {
                match output {
                    GrouperOutput::Group {
                        group,
                        timestamp,
                        origin_time,
                        ..
                    } => {
                        group_start = Some(GroupStart {
                            group,
                            first_index: 0,
                            timestamp,
                            origin_time,
                        });
                    }
                    GrouperOutput::Frame { kind, frame } => samples.push(Sample {
                        group_start: group_start.take(),
                        ..Sample::from_frame(kind, &frame).unwrap()
                    }),
                }
            }
        }
    }
    (catalog.unwrap(), samples)
}

fn read(ring: &SharedRing, cursor: &mut Cursor) -> Vec<Frame> {
    let batches = std::iter::from_fn(|| ring.read(cursor, Time::ZERO).0);
    batches.flat_map(|it| it.frames().to_vec()).collect()
}

/// The file of a new viewer.
fn file(frames: &[Frame]) -> Vec<u8> {
    let mut file = frames[0].header.file_start.to_vec();
    for frame in frames {
        file.extend_from_slice(&frame.bytes);
    }
    file
}

/// A stream with one viewer.
struct Watched {
    muxing: Muxing,
    ring: Arc<SharedRing>,
    cursor: Cursor,
    _lease: Lease,
    /// What the viewer received.
    frames: Vec<Frame>,
}

impl Watched {
    fn new(catalog: &Arc<Catalog>, format: Format) -> Watched {
        let mut muxing = Muxing::new(Limits::default());
        muxing.begin(catalog.clone());
        let ring = muxing.subscribe(Time::ZERO, format);
        Watched {
            cursor: ring.newcomer(),
            _lease: ring.lease(&ring.newcomer()),
            muxing,
            ring,
            frames: vec![],
        }
    }

    fn push(&mut self, sample: &Sample) {
        self.muxing.push(Time::ZERO, sample.clone());
        self.frames.extend(read(&self.ring, &mut self.cursor));
    }

    /// The frames of all samples.
    fn play(catalog: &Arc<Catalog>, samples: &[Sample], format: Format) -> Vec<Frame> {
        let mut watched = Watched::new(catalog, format);
        samples.iter().for_each(|sample| watched.push(sample));
        watched.frames
    }
}

/// The indices of the video key frames.
fn keys(samples: &[Sample]) -> Vec<usize> {
    let keys = (0..samples.len()).filter(|n| samples[*n].is_video_key());
    keys.collect()
}

#[test]
fn a_viewer_gets_the_published_samples() {
    let (catalog, samples) = lesson();
    let seen = Watched::play(&catalog, &samples, Format::Flv);
    let first = keys(&samples)[0];
    assert_eq!(seen.len(), samples.len() - first);
    let mut reader = Reader::new();
    reader.push(&file(&seen));
    let mut media = vec![];
    while let Some(tag) = reader.next_tag().unwrap() {
        // Decoder configs have the packet type 0.
        if tag.tag_type != tag_type::SCRIPT && tag.body[1] != 0 {
            media.push((tag.timestamp, tag.body));
        }
    }
    for ((ms, body), published) in media.iter().zip(&samples[first..]) {
        assert_eq!(u64::from(*ms), published.timestamp / 1_000);
        assert!(body.ends_with(&published.data));
    }
    assert_eq!(media.len(), seen.len());
}

#[test]
fn a_format_that_is_requested_later_begins_at_the_newest_key_frame() {
    let (catalog, samples) = lesson();
    let mut muxing = Muxing::new(Limits::default());
    muxing.begin(catalog);
    for sample in &samples {
        muxing.push(Time::ZERO, sample.clone());
    }
    let newest = *keys(&samples).last().unwrap();
    for format in [Format::Flv, Format::Mp4, Format::Rtmp] {
        let ring = muxing.subscribe(Time::ZERO, format);
        let seen = read(&ring, &mut ring.newcomer());
        assert_eq!(seen.len(), samples.len() - newest, "{format:?}");
        assert_eq!(seen[0].timestamp, samples[newest].timestamp);
        assert!(Arc::ptr_eq(&ring, &muxing.subscribe(Time::ZERO, format)));
    }
    muxing.prune();
    assert!(muxing.outputs.is_empty());
}

#[test]
fn viewers_get_a_new_generation_from_its_first_key_frame() {
    let (catalog, samples) = lesson();
    let mut watched = Watched::new(&catalog, Format::Flv);
    samples.iter().for_each(|sample| watched.push(sample));
    let old = std::mem::take(&mut watched.frames);
    // The publisher reconnects with another encoder and a restarted clock.
    let mut next = Catalog::clone(&catalog);
    next.encoder = Some("another".to_owned());
    watched.muxing.begin(Arc::new(next));
    let key = keys(&samples)[0];
    let early = samples.iter().find(|it| it.kind == Kind::Audio);
    watched.push(early.unwrap());
    assert!(watched.frames.is_empty());
    samples[key..]
        .iter()
        .for_each(|sample| watched.push(sample));
    let new = watched.frames;
    assert_eq!(new.len(), samples.len() - key);
    assert!(new[0].timestamp > old.last().unwrap().timestamp);
    assert!(new[0].timestamp - old.last().unwrap().timestamp < 1_000_000);
    // Within the generation the publisher's intervals are unchanged.
    for (pair, own) in new.windows(2).zip(samples[key..].windows(2)) {
        let moved = pair[1].timestamp.wrapping_sub(pair[0].timestamp);
        let published = own[1].timestamp.wrapping_sub(own[0].timestamp);
        assert_eq!(moved, published);
    }
    assert!(!Arc::ptr_eq(&old[0].header, &new[0].header));
    assert!(!new[0].header.update.starts_with(b"FLV"));
}

#[test]
fn viewers_who_are_handed_over_end_before_a_key_frame() {
    let (catalog, samples) = lesson();
    let mut watched = Watched::new(&catalog, Format::Flv);
    let keys = keys(&samples);
    for (n, sample) in samples.iter().enumerate().skip(keys[0]) {
        if n == keys[0] + 2 {
            watched.muxing.end_with_group();
        }
        watched.push(sample);
    }
    assert_eq!(watched.frames.len(), keys[1] - keys[0]);
    assert!(watched.ring.tail().borrow().closed);
}

#[test]
fn a_new_catalog_applies_from_the_next_key_frame_on() {
    let (catalog, samples) = lesson();
    let mut watched = Watched::new(&catalog, Format::Rtmp);
    let keys = keys(&samples);
    let announced = Arc::new(Catalog {
        encoder: Some("another".to_owned()),
        ..Catalog::clone(&catalog)
    });
    for (n, sample) in samples.iter().enumerate().skip(keys[0]) {
        if n == keys[0] + 2 {
            watched.muxing.set_catalog(announced.clone());
        }
        watched.push(sample);
    }
    let (before, after) = watched.frames.split_at(keys[1] - keys[0]);
    assert!(before.iter().all(|it| *it.header.catalog == *catalog));
    assert!(after.iter().all(|it| *it.header.catalog == *announced));
}

/// Only the samples of one kind, and the catalog without the other.
fn only(kind: Kind) -> (Arc<Catalog>, Vec<Sample>) {
    let (catalog, mut samples) = lesson();
    let mut catalog = Catalog::clone(&catalog);
    catalog.tracks.retain(|track| track.kind() == kind);
    samples.retain(|it| it.kind == kind);
    (Arc::new(catalog), samples)
}

/// The timestamps of a kind, in µs, and the longest interval between them.
fn times(frames: &[Frame], kind: Kind) -> (Vec<u64>, u64) {
    let times: Vec<u64> = frames
        .iter()
        .filter(|frame| frame.kind == kind)
        .map(|frame| frame.timestamp)
        .collect();
    let step = times
        .windows(2)
        .map(|pair| pair[1].saturating_sub(pair[0]))
        .max();
    (times, step.unwrap_or(0))
}

#[test]
fn video_without_audio_gets_silence() {
    let (catalog, samples) = only(Kind::Video);
    let mut watched = Watched::new(&catalog, Format::Mp4);
    samples.iter().for_each(|sample| watched.push(sample));
    let seen = watched.frames;
    let (video, _) = times(&seen, Kind::Video);
    let (silence, step) = times(&seen, Kind::Audio);
    assert!(step <= 21_334, "{step}");
    assert!(silence[0].abs_diff(video[0]) <= 21_334);
    let end = video.last().unwrap();
    assert!(end - silence.last().unwrap() <= 21_334);
    assert!(seen[0].header.catalog.has(Kind::Audio));
    assert!(!watched.muxing.published.as_ref().unwrap().has(Kind::Audio));
}

#[test]
fn audio_without_video_gets_black_frames() {
    let (catalog, samples) = only(Kind::Audio);
    let seen = Watched::play(&catalog, &samples, Format::Flv);
    let (video, step) = times(&seen, Kind::Video);
    assert!(video.len() > 1 && step < 125_000, "{video:?}");
    assert!(video.is_sorted_by(|one, next| one < next));
    assert_eq!(times(&seen, Kind::Audio).0.len(), samples.len());
    assert_eq!(seen[0].kind, Kind::Video);
}

#[test]
fn players_come_back_for_another_codec() {
    let (catalog, samples) = lesson();
    let mut watched = Watched::new(&catalog, Format::Mp4);
    samples.iter().for_each(|sample| watched.push(sample));
    let frame = black_frame(VideoCodec::Hevc, 0);
    let mut next = Catalog::clone(&catalog);
    if let Some(TrackInfo::Video(video)) = next.tracks.first_mut() {
        video.codec = "hvc1".to_owned();
    }
    next.set_config(Kind::Video, frame.config.as_ref().unwrap());
    watched.muxing.begin(Arc::new(next));
    assert!(!watched.ring.tail().borrow().closed);
    watched.push(&frame);
    assert!(watched.ring.tail().borrow().closed);
    let ring = watched.muxing.subscribe(Time::ZERO, Format::Mp4);
    let begun = read(&ring, &mut ring.newcomer());
    assert_eq!(begun.len(), 1);
    assert_eq!(begun[0].header.catalog.video_codec(), VideoCodec::Hevc);
}

/// The frames of a stream to which the other track is added in the middle, and when.
fn with_added_track(first: Kind) -> (Vec<Frame>, u64) {
    let (both, samples) = lesson();
    let (alone, _) = only(first);
    let mut watched = Watched::new(&alone, Format::Mp4);
    let middle = samples[samples.len() / 2].timestamp;
    for sample in &samples {
        let is_added = sample.timestamp >= middle;
        if is_added {
            watched.muxing.set_catalog(both.clone());
        }
        if is_added || sample.kind == first {
            watched.push(sample);
        }
    }
    (watched.frames, middle)
}

#[test]
fn audio_is_added_without_a_gap_and_with_at_most_one_new_header() {
    let (seen, middle) = with_added_track(Kind::Video);
    let (audio, step) = times(&seen, Kind::Audio);
    assert!(step < 2 * 23_220, "{step}");
    assert!(audio.is_sorted() && *audio.last().unwrap() > middle);
    assert!(header_changes(&seen) <= 1);
}

#[test]
fn video_is_added_at_its_first_key_frame() {
    let (seen, middle) = with_added_track(Kind::Audio);
    let (audio, step) = times(&seen, Kind::Audio);
    assert!(audio.is_sorted() && step < 2 * 23_220, "{step}");
    let later_video = seen
        .iter()
        .filter(|it| it.kind == Kind::Video && it.timestamp >= middle);
    assert!(later_video.count() > 10);
    assert_eq!(header_changes(&seen), 1);
}

/// The number of header changes. All must be at video frames.
fn header_changes(seen: &[Frame]) -> usize {
    let changed = |pair: &&[Frame]| !Arc::ptr_eq(&pair[0].header, &pair[1].header);
    let changes: Vec<&[Frame]> = seen.windows(2).filter(changed).collect();
    assert!(changes.iter().all(|pair| pair[1].kind == Kind::Video));
    changes.len()
}

#[test]
fn another_audio_config_waits_for_a_key_frame() {
    let (catalog, samples) = lesson();
    let mut watched = Watched::new(&catalog, Format::Mp4);
    // AAC LC, 44.1 kHz, stereo (ISO/IEC 14496-3 §1.6.2.1).
    let stereo = Bytes::from_static(&[0x12, 0x10]);
    assert_eq!(catalog.audio().unwrap().channels, 1);
    let start = keys(&samples)[0];
    let mut sent = false;
    for (n, mut sample) in samples.into_iter().enumerate().skip(start) {
        if sample.kind == Kind::Audio && n > start + 20 {
            let first = !std::mem::replace(&mut sent, true) || sample.config.is_some();
            sample.config = first.then(|| stereo.clone());
        }
        watched.push(&sample);
    }
    let seen = watched.frames;
    let channels = |frame: &Frame| frame.header.catalog.audio().unwrap().channels;
    assert_eq!((channels(&seen[0]), channels(seen.last().unwrap())), (1, 2));
    assert_eq!(header_changes(&seen), 1);
    let (_, step) = times(&seen, Kind::Audio);
    assert!(step <= 500_000, "{step}");
}

#[test]
fn an_announced_track_that_never_comes_is_filled() {
    for kind in Kind::ALL {
        let (both, _) = lesson();
        let (_, samples) = only(kind);
        let seen = Watched::play(&both, &samples, Format::Mp4);
        for kind in Kind::ALL {
            let (times, step) = times(&seen, kind);
            assert!(times.len() > 2 && step < 3_000_000, "{kind}: {times:?}");
        }
    }
}

#[test]
fn late_audio_is_not_replaced() {
    let (catalog, samples) = lesson();
    let mut watched = Watched::new(&catalog, Format::Flv);
    let first = keys(&samples)[0];
    // A lost packet delays a second of audio, while video continues.
    let from = samples[first].timestamp + 500_000;
    let is_late =
        |it: &Sample| it.kind == Kind::Audio && (from..from + 1_000_000).contains(&it.timestamp);
    let mut held = vec![];
    for sample in &samples[first..] {
        if is_late(sample) {
            held.push(sample);
            continue;
        }
        if sample.timestamp >= from + 1_000_000 {
            held.drain(..).for_each(|late| watched.push(late));
        }
        watched.push(sample);
    }
    assert_eq!(watched.frames.len(), samples.len() - first);
}

#[test]
fn viewers_read_the_rest_after_closing() {
    let (catalog, samples) = lesson();
    let Watched {
        mut muxing, ring, ..
    } = Watched::new(&catalog, Format::Flv);
    let tail = ring.tail();
    muxing.push(Time::ZERO, samples[keys(&samples)[0]].clone());
    muxing.wake();
    assert!(tail.has_changed().unwrap());
    assert!(!tail.borrow().closed);
    muxing.close();
    assert!(tail.borrow().closed);
    assert_eq!(read(&ring, &mut ring.newcomer()).len(), 1);
}

#[test]
fn opus_in_mp4_has_no_gap_where_packets_are_missing() {
    let (catalog, samples) = lesson();
    let catalog = Catalog {
        opus: Some(longspan_media::OpusTrack { published: true }),
        ..(*catalog).clone()
    };
    let key_frame = Sample {
        timestamp: 0,
        ..samples[keys(&samples)[0]].clone()
    };
    let packets = [0, 20_000, 100_000].map(|at| Sample::audio(at, Bytes::from_static(&[0xfc, 1])));
    let samples: Vec<Sample> = [key_frame].into_iter().chain(packets).collect();
    let catalog = Arc::new(opus::without_transcoding(&catalog));
    let seen = Watched::play(&catalog, &samples, Format::Mp4WithOpus);
    assert!(seen[0].header.file_start.windows(4).any(|it| it == b"dOps"));
    let runs = seen[1..]
        .iter()
        .flat_map(|it| longspan_media::fmp4::runs(&it.bytes).unwrap());
    let mut times = Vec::new();
    for mut run in runs {
        for sample in run.samples {
            times.push(run.time / 28_224);
            run.time += u64::from(sample.duration);
        }
    }
    assert_eq!(times, [0, 20, 40, 60, 80, 100]);
}

#[test]
fn a_static_screen_without_audio_plays_between_its_frames() {
    let (catalog, samples) = lesson();
    let catalog = Arc::new(Catalog {
        tracks: vec![TrackInfo::Video(catalog.video().unwrap().clone())],
        is_screen: true,
        ..Catalog::default()
    });
    let key_frame = Sample {
        timestamp: 0,
        ..samples[keys(&samples)[0]].clone()
    };
    let mut watched = Watched::new(&catalog, Format::Mp4);
    watched.push(&key_frame);
    let duration = (STOPPED_AFTER as u32).to_be_bytes();
    assert!(
        watched.frames[0].bytes[..200]
            .windows(4)
            .any(|it| it == duration)
    );
    for (now, until) in [(900_000, 900_000), (5_000_000, STOPPED_AFTER)] {
        watched.muxing.fill(Time::from_micros(now));
        let silence = read(&watched.ring, &mut watched.cursor);
        assert!(until - silence.last().unwrap().timestamp < 22_000);
    }
}

#[test]
fn a_catalog_that_is_ahead_of_black_frames_does_not_change_their_decoder_config() {
    let (camera, samples) = lesson();
    let black = black_frame(VideoCodec::H264, 0);
    // The camera is on again, and its catalog has overtaken the video.
    let mut watched = Watched::new(&camera, Format::Flv);
    watched.push(&black);
    watched.push(&Sample {
        timestamp: 40_000,
        config: None,
        ..black.clone()
    });
    watched.push(&Sample {
        timestamp: 80_000,
        ..samples[keys(&samples)[0]].clone()
    });
    let video = watched
        .frames
        .iter()
        .filter(|frame| frame.kind == Kind::Video);
    let black = black.config.as_ref().unwrap();
    let is_black = |frame: &&Frame| frame.header.catalog.video().unwrap().config == *black;
    let (black, others): (Vec<_>, Vec<_>) = video.partition(is_black);
    assert!(black.iter().any(|frame| frame.timestamp == 40_000));
    assert_eq!((others.len(), others[0].timestamp), (1, 80_000));
    assert_eq!(others[0].header.catalog.video(), camera.video());
}

#[test]
fn a_key_frame_just_before_another_decoder_config_is_repeated_with_its_parameter_sets() {
    let (catalog, samples) = lesson();
    let config = VideoCodec::H264.parse_config(&catalog.video().unwrap().config);
    let sets = config.unwrap().parameter_sets().clone();
    let has_sets = |frame: &&Frame| frame.bytes.windows(sets.len()).any(|it| sets == it);
    for (count, copies) in [(1, 2), (2, 2), (3, 0)] {
        let mut watched = Watched::new(&catalog, Format::Flv);
        let video = samples[keys(&samples)[1]..].iter();
        let video = video.filter(|it| it.kind == Kind::Video).take(count);
        video.for_each(|frame| watched.push(frame));
        watched._lease = watched.ring.lease(&watched.cursor);
        let (seen, last) = (watched.frames.len(), watched.muxing.gap_filler.last_video());
        watched.push(&black_frame(VideoCodec::H264, last.unwrap() + 40_000));
        let added = watched.frames[seen..].iter();
        assert_eq!(added.filter(has_sets).count(), copies, "{count} frames");
    }
}
