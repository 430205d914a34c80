//! Two recorders, their disks and their store fail at random, from a seed. The published frames are the oracle: each is
//! either stored or in a gap, and never both.

use std::{fs, path::Path, sync::Arc};

use bytes::Bytes;
use longspan_media::{
    Catalog, GroupStart, Kind, Sample, TrackEvent, VideoCodec, black_frame, recording::Cutter,
    with_both_tracks,
};
use longspan_proto::{
    control::{Publication, StoredRecording},
    ids::{Generation, Stream},
    time::Time,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tempfile::TempDir;

use crate::{
    archive::Archive,
    finish::finish,
    index::Entry,
    spool::{Spool, Spools},
    tests::{STARTED_MS, archive},
    upload::Uploader,
};

const FRAME_MS: u64 = 200;
/// Caches keep so much of a stream.
const CACHED_MS: u64 = 10_000;
const EDGES: [&str; 2] = ["a", "b"];

/// One generation. Times are Unix ms.
struct Published {
    stream: Stream,
    generation: u64,
    start_ms: u64,
    frames: u64,
    group_frames: u64,
}

impl Published {
    fn at_ms(&self, frame: u64) -> u64 {
        self.start_ms + frame * FRAME_MS
    }

    fn data(&self, frame: u64) -> String {
        format!("<{} {} {frame}>", self.stream, self.generation)
    }

    fn events(&self, frame: u64) -> Vec<TrackEvent> {
        let (group, index) = (frame / self.group_frames, frame % self.group_frames);
        let timestamp = frame * FRAME_MS * 1_000;
        let start = (index == 0).then_some(TrackEvent::Group(GroupStart {
            group,
            first_index: 0,
            timestamp,
            origin_time: self.at_ms(frame) * 1_000,
        }));
        let sample = Sample {
            key: index == 0,
            data: Bytes::from(self.data(frame)),
            ..black_frame(VideoCodec::H264, timestamp)
        };
        let is_last = index + 1 == self.group_frames || frame + 1 == self.frames;
        let sample = TrackEvent::Sample {
            group,
            index,
            sample,
        };
        let end = is_last.then_some(TrackEvent::End { group });
        start.into_iter().chain([sample]).chain(end).collect()
    }

    /// As the controller knows it when the recording has ended.
    fn publication(&self, ended_ms: u64) -> Publication {
        let last = (self.frames - 1).min(ended_ms.saturating_sub(self.start_ms) / FRAME_MS);
        let is_cut = last + 1 < self.frames;
        Publication {
            stream: self.stream.to_string(),
            generation: self.generation,
            start_ms: self.start_ms,
            end_ms: if is_cut { ended_ms } else { self.at_ms(last) },
            is_exact: true,
            groups: last / self.group_frames + 1,
            frames: (last % self.group_frames + 1) as u32,
            is_cut,
            ..Publication::default()
        }
    }
}

/// A recorder that runs.
struct Run {
    spool: Arc<Spool>,
    uploader: Uploader,
    /// For each generation, with its next frame.
    cutters: Vec<Option<(Cutter, u64)>>,
}

struct Lesson {
    recording: StoredRecording,
    published: Vec<Published>,
    folder: TempDir,
}

impl Lesson {
    fn new(random: &mut StdRng) -> Lesson {
        let (ended_ms, mut published) =
            (STARTED_MS + random.random_range(20_000..60_000), Vec::new());
        for stream in ["teacher", "anna"] {
            let mut start_ms = STARTED_MS + random.random_range(0..10_000);
            for generation in 1..=3 {
                let own = Published {
                    stream: stream.parse().unwrap(),
                    generation,
                    start_ms,
                    frames: random.random_range(1..200),
                    group_frames: *[5, 10, 40, 170].choose(random).unwrap(),
                };
                start_ms = own.at_ms(own.frames) + random.random_range(500..5_000);
                published.extend(Some(own).filter(|own| own.start_ms < ended_ms));
            }
        }
        Lesson {
            recording: StoredRecording {
                id: "rec-1".into(),
                tenant: "school".into(),
                room: "math".into(),
                started_ms: STARTED_MS,
                ended_ms,
                recorders: EDGES.map(str::to_owned).into(),
                is_packed: true,
                finished: 1,
                published: published
                    .iter()
                    .map(|it| it.publication(ended_ms))
                    .collect(),
                ..StoredRecording::default()
            },
            published,
            folder: TempDir::new().unwrap(),
        }
    }

    fn archive(&self) -> Archive {
        archive(&self.folder.path().join("store"), self.recording.clone())
    }

    fn start(&self, edge: &str) -> Run {
        let spools = Spools::open(self.folder.path().join(edge), 1 << 30).unwrap();
        let spool = spools.spool("rec-1");
        Run {
            uploader: Uploader::new(spool.clone(), edge),
            spool,
            cutters: self.published.iter().map(|_| None).collect(),
        }
    }

    /// Gives a recorder the frames up to now, and returns the segments that it has cut.
    fn receive(&self, run: &mut Run, edge: &str, now_ms: u64, is_end: bool) -> Vec<(Entry, Bytes)> {
        let (now, mut entries) = (Time::from_micros(now_ms * 1_000), Vec::new());
        for (own, slot) in self.published.iter().zip(&mut run.cutters) {
            if slot.is_none() && (own.start_ms..=own.at_ms(own.frames)).contains(&now_ms) {
                let mut catalog = with_both_tracks(&Catalog::default());
                catalog.tracks.retain(|track| track.kind() == Kind::Video);
                let cached = (now_ms - CACHED_MS).saturating_sub(own.start_ms) / FRAME_MS;
                *slot = Some((
                    Cutter::new(catalog.into(), 0),
                    cached - cached % own.group_frames,
                ));
            }
            let Some((cutter, next)) = slot else { continue };
            while *next < own.frames && own.at_ms(*next) <= now_ms {
                (own.events(*next).into_iter())
                    .for_each(|event| cutter.push(now, Kind::Video, event));
                *next += 1;
            }
            let segments = match is_end {
                true => Vec::from_iter(
                    slot.take()
                        .unwrap()
                        .0
                        .finish(Some(self.recording.ended_ms * 1_000)),
                ),
                false => Vec::from_iter(std::iter::from_fn(|| cutter.poll(now))),
            };
            let entry =
                |cut: &_| Entry::segment(edge, &own.stream, Generation(own.generation), cut);
            entries.extend(segments.into_iter().map(|cut| (entry(&cut), cut.data)));
        }
        entries
    }

    /// Finishes it, and returns how many frames are missing.
    async fn check(&self, is_repeated: bool, seed: u64) -> usize {
        let archive = self.archive();
        let (_, duplicates) = finish(&archive, is_repeated).await.unwrap();
        archive.storage.delete(duplicates).await.unwrap();

        let (replay, mut stored) = (self.archive(), Vec::new());
        replay.load_merged().await.unwrap();
        let playable = {
            let index = replay.index.read();
            Vec::from_iter(
                index
                    .streams
                    .keys()
                    .flat_map(|name| index.playable(name))
                    .cloned(),
            )
        };
        for copy in playable {
            stored.extend(replay.read_checked(&copy).await.unwrap());
        }
        let (stored, mut missing) = (String::from_utf8_lossy(&stored), 0);
        let gaps = if replay.index.read().is_empty() {
            archive.manifest()
        } else {
            replay.manifest()
        }
        .gaps;
        for own in &self.published {
            for frame in (0..own.frames).filter(|n| own.at_ms(*n) < self.recording.ended_ms) {
                let mut own_gaps = gaps
                    .iter()
                    .filter(|gap| gap.stream.as_ref() == Some(&own.stream));
                let is_in_gap =
                    own_gaps.any(|gap| (gap.start_ms..gap.end_ms).contains(&own.at_ms(frame)));
                let (data, at_ms) = (own.data(frame), own.at_ms(frame));
                assert_ne!(
                    stored.contains(&data),
                    is_in_gap,
                    "seed {seed}: {data} at {at_ms} in {gaps:?}"
                );
                missing += usize::from(is_in_gap);
            }
        }
        missing
    }
}

/// Deletes or truncates one of the files below a folder.
fn damage(folder: &Path, random: &mut StdRng) {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut entries = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
    entries.sort();
    match entries.choose(random) {
        Some(inner) if inner.is_dir() => damage(inner, random),
        Some(file) if random.random() => fs::remove_file(file).unwrap(),
        Some(file) => {
            let bytes = fs::read(file).unwrap();
            fs::write(file, &bytes[..random.random_range(0..=bytes.len())]).unwrap();
        }
        None => {}
    }
}

/// Returns how many frames are missing in the end.
async fn run(seed: u64) -> usize {
    let random = &mut StdRng::seed_from_u64(seed);
    let lesson = Lesson::new(random);
    let (storage, ended_ms) = (lesson.archive().storage, lesson.recording.ended_ms);
    let [marker, hidden] =
        ["longspan-store-id", "hidden"].map(|name| lesson.folder.path().join("store").join(name));
    let mut runs = EDGES.map(|edge| Some(lesson.start(edge)));
    // One seed in four has no fault.
    let (rate, mut full_until_ms) = ((seed % 4) as f64 * 0.004, [0, 0]);
    for now_ms in (STARTED_MS..ended_ms + 600).step_by(100) {
        // Faults are more likely in the last second.
        let rate = if now_ms + 1_000 > ended_ms {
            rate * 5.0
        } else {
            rate
        };
        let (is_end, is_lingering) = (now_ms + 100 >= ended_ms + 600, now_ms >= ended_ms);
        if random.random_bool(rate) && fs::rename(&marker, &hidden).is_err() {
            fs::rename(&hidden, &marker).unwrap();
        }
        for ((edge, slot), full_until_ms) in EDGES.iter().zip(&mut runs).zip(&mut full_until_ms) {
            match random.random_bool(rate).then(|| random.random_range(0..3)) {
                None => {}
                Some(_) if slot.is_none() => *slot = Some(lesson.start(edge)),
                Some(0) => *full_until_ms = now_ms + random.random_range(0..15_000),
                Some(1) => *slot = None,
                Some(_) => {
                    *slot = None;
                    let _ = fs::remove_dir_all(lesson.folder.path().join(edge));
                }
            }
            let Some(run) = slot.as_mut().filter(|_| is_end || !is_lingering) else {
                continue;
            };
            for (entry, data) in lesson.receive(run, edge, now_ms, is_end) {
                if now_ms >= *full_until_ms {
                    run.spool.push(entry, data).await.unwrap();
                }
            }
            if random.random_bool(0.02) {
                let _ = run.uploader.upload(&storage, true).await;
            }
        }
    }
    let _ = fs::rename(&hidden, &marker);
    for run in runs.iter_mut().flatten() {
        while run.uploader.upload(&storage, true).await.unwrap() {}
    }
    if rate > 0.0 && random.random() {
        damage(&lesson.folder.path().join("store/school"), random);
    }
    let missing = lesson.check(false, seed).await;
    assert!(rate > 0.0 || missing == 0, "seed {seed}");

    // The others return with what their spools have.
    for (edge, _) in EDGES.iter().zip(&runs).filter(|(_, run)| run.is_none()) {
        let mut run = lesson.start(edge);
        while run.uploader.upload(&storage, true).await.unwrap() {}
    }
    let still_missing = lesson.check(true, seed).await;
    assert!(still_missing <= missing, "seed {seed}");
    still_missing
}

/// `LONGSPAN_TEST_SEEDS` sets their number.
#[tokio::test]
async fn each_published_frame_is_either_stored_or_in_a_gap() {
    let seeds = std::env::var("LONGSPAN_TEST_SEEDS").map_or(40, |it| it.parse().unwrap());
    let mut with_gaps = 0;
    for seed in 0..seeds {
        with_gaps += u64::from(run(seed).await > 0);
    }
    eprintln!("{with_gaps} of {seeds} recordings have gaps");
    assert!(with_gaps > seeds / 4);
}
