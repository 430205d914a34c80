//! Receives a room's streams and messages, and puts them into a spool.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use longspan_clock::unix_ms;
use longspan_media::{
    Catalog, Kind,
    recording::{Cutter, Segment},
};
use longspan_messages::{
    Followed, Follower,
    wire::{Encoding, Event as Message},
};
use longspan_proto::{
    ids::{Generation, Stream, Track},
    version::CURRENT,
    wire::envelope::Class,
};
use longspan_rooms::{
    Room,
    clock::{Clock, sleep_until_some},
};
use longspan_streams::{Streams, subscribe::Event};
use metrics::counter;
use parking_lot::Mutex;
use serde_json::json;
use tokio::{
    sync::watch,
    task::{JoinSet, spawn_blocking},
    time::{Instant, interval, sleep, sleep_until, timeout},
};

use crate::{
    index::{Entry, Messages, published_as, sha256, track_name},
    manifest::PAGE_MS,
    prelude::Prelude,
    spool::Spool,
};

/// Decode times begin this long before the recording, in µs, so that no drift of a publisher's clock makes them
/// negative.
const LEAD: u64 = 3_600_000_000;
/// How often groups are checked for timeouts, and messages are written.
const TICK: Duration = Duration::from_secs(1);
/// Messages are written sooner when they have this many bytes.
const MAX_BUFFERED: usize = 1 << 20;
/// Snapshots are a page apart for each this many of their bytes, up to a number of pages. A full board would otherwise take as
/// much storage as the video.
const SNAPSHOT_BYTES: u64 = 256 << 10;
const SNAPSHOT_PAGES: u64 = 15;

/// How long frames and messages from before the end are waited for.
const LINGER: Duration = Duration::from_millis(600);
/// The same for a stream that is behind: until its publisher's edge would have replaced stalled video.
const LINGER_BEHIND: Duration = Duration::from_secs(6);

/// How long the room's log has at the end to confirm that all messages have come.
const LOG_AWAITED: Duration = Duration::from_secs(2);

/// A stream is reported when it has not arrived for this long. Caches keep 10 s, so another recorder can still get all of it.
const UNRECEIVED: Duration = Duration::from_secs(2);

/// The end of a capture.
#[derive(Debug, Clone, Copy)]
pub struct End {
    /// When it became known.
    pub known: Instant,
    /// The recording's end. None: it continues without this edge.
    pub at_ms: Option<u64>,
}

impl End {
    fn deadline(self, linger: Duration) -> Instant {
        self.known + self.at_ms.map_or(Duration::ZERO, |_| linger)
    }
}

/// What the parts of one recording share.
pub struct Capture {
    pub streams: Arc<Streams>,
    pub room: Arc<Room>,
    pub spool: Arc<Spool>,
    pub started_ms: u64,
    pub end: watch::Sender<Option<End>>,
    /// Why something was last lost, and when.
    pub loss: Mutex<Option<(Instant, String)>>,
    /// The room's streams that are not being stored.
    pub lacks: Mutex<BTreeMap<Stream, Lack>>,
}

/// Why a stream is not being stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lack {
    /// Its subscription has been broken since then.
    CutOff(Instant),
    /// It is encrypted or private.
    Withheld,
}

/// The further audio tracks that the catalogs list now, by the names under which they are stored.
type AudioTracks = watch::Sender<BTreeSet<Stream>>;

/// Messages that are not in the spool yet.
#[derive(Default)]
struct Buffer {
    lines: Vec<u8>,
    times: Option<(u64, u64)>,
    seqs: Option<(u64, u64)>,
}

impl Buffer {
    fn push(&mut self, message: &Message, started_ms: u64) {
        self.lines
            .extend_from_slice(message.encoded(Encoding::Json));
        self.lines.push(b'\n');
        let extended = |range: Option<(u64, u64)>, it: u64| {
            Some(range.map_or((it, it), |(min, max)| (min.min(it), max.max(it))))
        };
        let message = message.message();
        self.times = extended(self.times, message.at);
        // Chat from before the start is not stored, so the numbers of that time have holes.
        if message.seq > 0 && message.at >= started_ms {
            self.seqs = extended(self.seqs, message.seq);
        }
    }
}

impl Capture {
    /// Returns when all is in the spool, after [`Capture::end`] is set. False if the room's log may have further messages.
    pub async fn run(self: &Arc<Self>, follower: Follower) -> bool {
        tokio::join!(self.follow_streams(), self.record_messages(follower)).1
    }

    /// The streams that have not arrived for some seconds.
    pub fn unreceived(&self) -> Vec<String> {
        let mut lacks = self.lacks.lock().clone();
        lacks.retain(|_, lack| matches!(lack, Lack::CutOff(at) if at.elapsed() >= UNRECEIVED));
        lacks.into_keys().map(String::from).collect()
    }

    async fn ended(&self) -> End {
        let mut changes = self.end.subscribe();
        loop {
            if let Some(end) = *changes.borrow_and_update() {
                return end;
            }
            let _ = changes.changed().await;
        }
    }

    /// Waits until what was under way at the end has come.
    async fn lingered(&self) -> End {
        let end = self.ended().await;
        sleep_until(end.deadline(LINGER)).await;
        end
    }

    async fn follow_streams(self: &Arc<Self>) {
        let (mut state, mut tasks) = (self.room.state(), JoinSet::new());
        let (mut names, tracks) = (HashMap::new(), AudioTracks::default());
        let mut listed = tracks.subscribe();
        loop {
            let known = state.borrow_and_update().clone();
            let recorded: BTreeSet<Stream> = names.values().cloned().collect();
            let mut published = BTreeSet::new();
            for (stream, origin) in known.iter().flat_map(|it| self.room.streams(it)) {
                published.insert(stream.clone());
                let mut wanted = listed.borrow().clone();
                wanted.retain(|name| published_as(name).0 == stream.as_str());
                wanted.insert(stream.clone());
                for name in wanted.difference(&recorded) {
                    if !self.is_later(&stream, origin.generation) {
                        let (capture, tracks) = (self.clone(), tracks.clone());
                        let task = capture.record_stream(stream.clone(), name.clone(), tracks);
                        names.insert(tasks.spawn(task).id(), name.clone());
                    }
                }
            }
            (self.lacks.lock()).retain(|stream, _| published.contains(stream));
            tokio::select! {
                _ = self.lingered() => break,
                Ok(()) = state.changed() => {}
                Ok(()) = listed.changed() => {}
                Some(done) = tasks.join_next_with_id() => {
                    names.remove(&done.map_or_else(|it| it.id(), |it| it.0));
                }
            }
        }
        while tasks.join_next().await.is_some() {}
    }

    /// Until the recording ends, or nobody has published the stream for a while. `name` is that of the stream, or of one of its
    /// further audio tracks.
    async fn record_stream(self: Arc<Self>, stream: Stream, name: Stream, tracks: AudioTracks) {
        let track = published_as(&name).1.and_then(|it| Track::new(it).ok());
        let reader = (self.streams).subscribe_all(self.room.name(), &stream, track.clone());
        let mut reader = match reader {
            Ok(reader) => reader,
            Err(why) => {
                self.lose(why.to_string());
                return sleep(TICK).await;
            }
        };
        let (clock, mut prelude, mut ticks) =
            (Clock::default(), Prelude::default(), interval(TICK));
        let is_wanted = |prelude: &Prelude, generation, segment: &Segment| {
            segment.at + segment.duration > self.started_ms * 1_000
                || !prelude.has(clock.now(), (generation, segment.group))
        };
        let origin = (self.started_ms * 1_000).saturating_sub(LEAD);
        let mut current: Option<(Generation, Cutter)> = None;
        let ended = self.ended();
        tokio::pin!(ended);
        let mut end: Option<End> = None;
        loop {
            let deadline = end.map(|end| {
                let cutter = current.as_ref().zip(end.at_ms);
                let has_all = cutter.is_some_and(|(it, at_ms)| it.1.has_reached(at_ms * 1_000));
                end.deadline(if has_all { LINGER } else { LINGER_BEHIND })
            });
            let event = tokio::select! {
                known = &mut ended, if end.is_none() => {
                    current.iter_mut().for_each(|(_, cutter)| cutter.keep_received());
                    end = Some(known);
                    None
                }
                () = sleep_until_some(deadline) => break,
                _ = ticks.tick() => None,
                event = reader.next() => match event {
                    None => break,
                    event => event,
                },
            };
            if track.is_none() && event.is_some() {
                self.lacks.lock().remove(&stream);
            } else if track.is_none() && reader.is_cut_off() {
                let since = Lack::CutOff(Instant::now());
                self.lacks.lock().entry(stream.clone()).or_insert(since);
            }
            if let Some(Event::Begin { catalog, .. } | Event::Catalog(catalog)) = &event {
                match &track {
                    None => self.list_tracks(&stream, catalog, &tracks),
                    Some(track) if catalog.lists(track) => {}
                    Some(_) => break,
                }
            }
            match (event, &mut current) {
                (Some(Event::Begin { generation, .. }), _)
                    if self.is_later(&stream, generation) =>
                {
                    break;
                }
                (
                    Some(Event::Begin {
                        generation,
                        catalog,
                    }),
                    _,
                ) => {
                    let before = current.replace((generation, Cutter::new(catalog, origin)));
                    self.finish(&name, before, None, |generation, it| {
                        is_wanted(&prelude, generation, it)
                    })
                    .await;
                }
                (Some(Event::Catalog(catalog)), Some((_, cutter))) => cutter.set_catalog(catalog),
                (Some(Event::Track(kind, event)), Some((generation, cutter))) => {
                    prelude.receive(clock.now(), (*generation, event.group()));
                    cutter.push(clock.now(), kind, event);
                }
                _ => {}
            }
            while end.is_none()
                && let Some((generation, cutter)) = &mut current
                && let Some(segment) = cutter.poll(clock.now())
            {
                if is_wanted(&prelude, *generation, &segment) {
                    self.store(&name, *generation, segment).await;
                }
            }
        }
        self.finish(
            &name,
            current.filter(|(generation, _)| !self.is_later(&stream, *generation)),
            end.and_then(|end| end.at_ms),
            |generation, it| is_wanted(&prelude, generation, it),
        )
        .await;
        if track.is_none() {
            self.list_tracks(&stream, &Catalog::default(), &tracks);
        } else if end.is_none() {
            // The stream's own reader may not know yet that the track has ended.
            drop(reader);
            let _ = timeout(TICK, self.ended()).await;
            return;
        }
        if let Some(refused) = reader.withheld() {
            self.lacks.lock().insert(stream.clone(), Lack::Withheld);
            let mut state = self.room.state();
            let is_over = state.wait_for(|state| {
                let origin = state.as_ref().and_then(|it| self.room.origin(it, &stream));
                origin.is_none_or(|it| it.generation != refused)
            });
            tokio::select! {
                _ = self.lingered() => {}
                _ = is_over => {}
            }
        }
    }

    fn list_tracks(&self, stream: &Stream, catalog: &Catalog, tracks: &AudioTracks) {
        // The previous release would show each as a stream (`release_0_9`).
        let is_readable = self.streams.node.backbone_version() >= CURRENT;
        let renditions = catalog.renditions.iter().map(|rendition| &rendition.track);
        let audio = renditions.filter(|track| is_readable && track.kind() == Kind::Audio);
        tracks.send_modify(|names| {
            names.retain(|name| published_as(name).0 != stream.as_str());
            names.extend(audio.filter_map(|track| track_name(stream, track.name())));
        });
    }

    /// Whether a stream began after the recording's end, as that of the next class does.
    fn is_later(&self, stream: &Stream, generation: Generation) -> bool {
        let (state, end) = (self.room.state().borrow().clone(), *self.end.borrow());
        let mut claims = state.iter().flat_map(|it| &it.streams);
        let claim = claims.find(|it| it.stream == stream.as_str() && it.generation == generation.0);
        (claim.zip(end.and_then(|it| it.at_ms)))
            .is_some_and(|(claim, at_ms)| claim.claimed_ms > at_ms)
    }

    async fn finish(
        &self,
        stream: &Stream,
        cutter: Option<(Generation, Cutter)>,
        until_ms: Option<u64>,
        is_wanted: impl Fn(Generation, &Segment) -> bool,
    ) {
        if let Some((generation, cutter)) = cutter {
            for segment in cutter.finish(until_ms.map(|it| it * 1_000)) {
                if is_wanted(generation, &segment) {
                    self.store(stream, generation, segment).await;
                }
            }
        }
    }

    async fn store(&self, stream: &Stream, generation: Generation, segment: Segment) {
        let entry = Entry::segment(self.streams.node.id(), stream, generation, &segment);
        self.push(entry, segment.data).await;
    }

    async fn record_messages(&self, mut follower: Follower) -> bool {
        let (mut buffer, mut ticks) = (Buffer::default(), interval(TICK));
        let (mut snapshot_due_ms, mut snapshot_seq) = (0, 0);
        let ended = self.lingered();
        tokio::pin!(ended);
        self.mark(unix_ms()).await;
        loop {
            tokio::select! {
                biased;
                end = &mut ended => {
                    self.flush(&mut buffer).await;
                    let Some(at_ms) = end.at_ms else { return true };
                    return self.complete_messages(follower, at_ms, snapshot_seq, LOG_AWAITED).await;
                }
                _ = ticks.tick() => self.flush(&mut buffer).await,
                followed = follower.next() => {
                    let mut needs_snapshot = matches!(followed, Followed::Reset);
                    if let Followed::Messages(messages) = followed {
                        for message in messages.iter().filter(|it| self.is_needed(it, snapshot_seq)) {
                            buffer.push(message, self.started_ms);
                            needs_snapshot |= message.message().at >= snapshot_due_ms;
                        }
                    }
                    if needs_snapshot || buffer.lines.len() >= MAX_BUFFERED {
                        self.flush(&mut buffer).await;
                    }
                    if needs_snapshot {
                        (snapshot_due_ms, snapshot_seq) = self.snapshot(&follower).await;
                    }
                }
            }
        }
    }

    /// A change of state that was under way at the start is older than the recording, and newer than its first snapshot.
    fn is_needed(&self, message: &Message, snapshot_seq: u64) -> bool {
        let it = message.message();
        it.at >= self.started_ms || (it.class == Class::State && it.seq > snapshot_seq)
    }

    /// Stores the messages that are left, and marks that there are no others. Returns false if the log does not answer in time.
    /// `snapshot_seq`: the newest message that a stored snapshot has.
    pub async fn complete_messages(
        &self,
        mut follower: Follower,
        ended_ms: u64,
        mut snapshot_seq: u64,
        patience: Duration,
    ) -> bool {
        if timeout(patience, follower.catch_up()).await.is_err() {
            return false;
        }
        let (mut buffer, mut is_reset) = (Buffer::default(), false);
        while let Some(followed) = follower.next().now_or_never() {
            let Followed::Messages(messages) = followed else {
                (is_reset, snapshot_seq) = (true, u64::MAX);
                continue;
            };
            for message in messages.iter().filter(|it| it.message().at <= ended_ms) {
                if self.is_needed(message, snapshot_seq) {
                    buffer.push(message, self.started_ms);
                }
            }
            if buffer.lines.len() >= MAX_BUFFERED {
                self.flush(&mut buffer).await;
            }
        }
        self.flush(&mut buffer).await;
        // A later state may be that of the next class.
        if is_reset && follower.snapshot().at <= ended_ms {
            self.snapshot(&follower).await;
        }
        self.mark(ended_ms).await;
        true
    }

    async fn mark(&self, at_ms: u64) {
        let mark = Messages::mark(self.streams.node.id(), at_ms);
        self.push(Entry::Messages(mark), Bytes::new()).await;
    }

    /// Returns when the next one is due, and the number of its newest message.
    async fn snapshot(&self, follower: &Follower) -> (u64, u64) {
        let mut room = follower.snapshot();
        room.history.retain(|it| it.at >= self.started_ms);
        let (at, seq) = (room.at, room.seq);
        let write = move || {
            let line = json!({"t": "state", "at": at, "seq": room.seq, "state": room.state, "history": room.history});
            format!("{line}\n").into_bytes()
        };
        let Ok(lines) = spawn_blocking(write).await else {
            return (0, 0);
        };
        let pages = (lines.len() as u64)
            .div_ceil(SNAPSHOT_BYTES)
            .min(SNAPSHOT_PAGES);
        let buffer = Buffer {
            lines,
            times: Some((at, at)),
            seqs: None,
        };
        self.store_messages(buffer, true).await;
        let due_ms = at.max(self.started_ms).max(unix_ms()) + pages * PAGE_MS;
        (due_ms, seq)
    }

    async fn flush(&self, buffer: &mut Buffer) {
        self.store_messages(std::mem::take(buffer), false).await;
    }

    async fn store_messages(&self, buffer: Buffer, is_state: bool) {
        let Some((from_ms, to_ms)) = buffer.times else {
            return;
        };
        let (edge, hash) = (self.streams.node.id(), sha256(&buffer.lines));
        let entry = Entry::Messages(Messages {
            from_ms,
            to_ms,
            seqs: buffer.seqs,
            is_state,
            path: format!("copies/{edge}/messages/{from_ms}-{}.jsonl", &hash[..8]),
            bytes: buffer.lines.len() as u64,
            ..Messages::default()
        });
        self.push(entry, buffer.lines.into()).await;
    }

    async fn push(&self, entry: Entry, object: Bytes) {
        if let Err(why) = self.spool.push(entry, object).await {
            counter!("longspan_recording_errors_total", "operation" => "spool").increment(1);
            self.lose(format!("cannot write to the spool: {why}"));
        }
    }

    fn lose(&self, why: String) {
        *self.loss.lock() = Some((Instant::now(), why));
    }
}
