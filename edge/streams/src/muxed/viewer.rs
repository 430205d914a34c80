//! One viewer of a stream: a cursor into the frames that its feed shares.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use longspan_media::{VideoCodec, hls::AUDIO_ONLY};
use longspan_proto::ids::Track;
use longspan_rooms::{Permit, clock::Clock, sessions};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{
    batch::Batch,
    delivery::{Delivery, Video},
    feed::MuxedFeed,
    format::{Format, Frame, Header},
    shared_ring::{SharedRing, Tail},
};
use crate::{
    metrics::dropped,
    registry::FeedRef,
    streams::Streams,
    subscribe::{Selection, WatchError},
    watch::Seat,
};

/// How much longer than other requests a viewer waits for its room's state. That covers a controller failover, because
/// players of RTMP, FLV and MP4 rarely retry.
const FAILOVER_WAIT: Duration = Duration::from_millis(5_500);

/// One viewer, counted until dropped.
pub struct Viewer {
    clock: Clock,
    /// From `clock` to that of the records, which saves reading both.
    log_offset_ms: u64,
    ring: Arc<SharedRing>,
    delivery: Delivery,
    /// The rendition in its telemetry while it gets video.
    rendition: Option<Track>,
    tail: watch::Receiver<Tail>,
    /// Read from the ring, and not sent completely.
    batch: Option<Arc<Batch>>,
    /// How many of its frames were sent.
    taken: usize,
    /// The last header that [`next_bytes`](Viewer::next_bytes) returned.
    header: Option<Arc<Header>>,
    seat: Seat,
    /// Frames lost by falling behind, since [`take_skipped`](Viewer::take_skipped).
    skipped: u64,
    /// Until the first frame was sent.
    joined: Option<Instant>,
    feed: FeedRef<MuxedFeed>,
}

impl Streams {
    /// Joins the permitted stream, or one of its renditions, and waits for the first frame.
    pub async fn watch(
        self: &Arc<Self>,
        permit: &Permit,
        rendition: Option<Track>,
        format: Format,
        video: Video,
    ) -> Result<Viewer, WatchError> {
        let mut selection = Selection::permitted(permit, rendition)?;
        if format == Format::Mp4WithOpus {
            selection.audio = None;
        }
        let seat = self.admit_viewer(permit)?;
        self.rooms
            .get(&selection.room)?
            .known_for(&selection.stream, FAILOVER_WAIT)
            .await;
        // The state may have arrived after the viewer was authorized.
        if let Some(denied) = permit.ended().now_or_never() {
            return Err(denied.into());
        }
        let published = self.check_published(&selection).await;
        published.inspect_err(|error| permit.set_end(error.slug()))?;
        let (linger, create) = (self.limits.linger, || MuxedFeed::new(self));
        let mut feed = self.feed_for(permit, &selection, linger, create).await?;
        let ring = loop {
            // A feed that has just closed is no longer in the registry.
            match feed.ring(format) {
                Some(ring) => break ring,
                None => feed = self.feed(feed.selection(), permit.user(), linger, create)?,
            }
        };
        let mut viewer = Viewer {
            clock: self.clock,
            log_offset_ms: sessions::now_ms().wrapping_sub(self.clock.now().as_micros() / 1_000),
            delivery: Delivery::new(self.clock.now(), &ring, format, video, self.limits.ring.lag),
            rendition: selection.rendition.clone(),
            tail: ring.tail(),
            ring,
            batch: None,
            taken: 0,
            header: None,
            seat,
            skipped: 0,
            joined: Some(Instant::now()),
            feed,
        };
        viewer.log_rendition();
        match timeout(self.limits.first_frame, viewer.wait()).await {
            Ok(true) => Ok(viewer),
            Ok(false) => Err(viewer
                .feed
                .refusal()
                .unwrap_or_else(|| WatchError::unknown_stream(&selection.room, &selection.stream))),
            Err(_) => Err(WatchError::Silent {
                stream: selection.stream.to_string(),
                seconds: self.limits.first_frame.as_secs(),
            }),
        }
    }
}

impl Viewer {
    /// The next frame; `None` when the stream has ended. The caller sends the frame's header first if the
    /// viewer does not have it.
    pub async fn next(&mut self) -> Option<Frame> {
        self.wait().await;
        self.pop()
    }

    /// The next frame if it is here already.
    pub fn try_next(&mut self) -> Option<Frame> {
        self.read();
        self.pop()
    }

    /// In place of [`next`](Viewer::next): the next frames, as other viewers get them. Cancel-safe.
    pub async fn next_batch(&mut self) -> Option<Arc<Batch>> {
        self.wait().await;
        self.take_batch()
    }

    /// The next bytes of an endless file: a header or frames. `None` when the stream has ended.
    pub async fn next_bytes(&mut self) -> Option<Bytes> {
        self.wait().await;
        let batch = self.batch.as_ref()?;
        let next = batch.header();
        match &self.header {
            Some(header) if Arc::ptr_eq(header, next) => {
                match batch.encoded(concatenate).cloned() {
                    Some(bytes) if self.taken == 0 => self.take_batch().map(|_| bytes),
                    _ => self.pop().map(|frame| frame.bytes),
                }
            }
            known => {
                let bytes = match known {
                    None => next.file_start.clone(),
                    Some(_) => next.update.clone(),
                };
                self.header = Some(next.clone());
                Some(bytes)
            }
        }
    }

    /// The codec of the video in the frames that are here.
    pub fn video_codec(&self) -> Option<VideoCodec> {
        Some(self.batch.as_ref()?.header().catalog.video_codec())
    }

    /// Counts bytes that were sent.
    pub fn sent(&self, bytes: usize) {
        self.seat.session.sent(bytes);
    }

    /// How many frames it has lost by falling behind, since the last call.
    pub fn take_skipped(&mut self) -> u64 {
        std::mem::take(&mut self.skipped)
    }

    fn pop(&mut self) -> Option<Frame> {
        let frames = self.batch.as_ref()?.frames();
        let frame = frames[self.taken].clone();
        self.taken += 1;
        if self.taken == frames.len() {
            self.take_batch();
        }
        self.count_first_frame();
        Some(frame)
    }

    fn take_batch(&mut self) -> Option<Arc<Batch>> {
        let batch = self.batch.take()?;
        self.taken = 0;
        self.count_first_frame();
        Some(batch)
    }

    fn count_first_frame(&mut self) {
        if let Some(joined) = self.joined.take() {
            self.seat.session.first_frame(joined.elapsed());
        }
    }

    /// Waits for a frame. Returns `false` if the stream has ended.
    async fn wait(&mut self) -> bool {
        loop {
            let closed = self.tail.borrow_and_update().closed;
            self.read();
            if self.batch.is_some() {
                return true;
            }
            if closed || self.tail.changed().await.is_err() {
                self.seat.session.log().set_end("stream_ended");
                return false;
            }
        }
    }

    fn log_rendition(&self) {
        let rendition = match self.delivery.has_video() {
            true => self.rendition.as_ref().map_or("", Track::as_str),
            false => AUDIO_ONLY,
        };
        self.seat.session.log().set_rendition(rendition);
    }

    fn read(&mut self) {
        if self.batch.is_none() {
            let now = self.clock.now();
            let skipped;
            let had_video = self.delivery.has_video();
            (self.batch, skipped) = self.delivery.read(now, &self.ring);
            if had_video != self.delivery.has_video() {
                self.log_rendition();
                if had_video {
                    self.seat.session.video_paused();
                }
            }
            if skipped > 0 {
                dropped("viewer_lag", skipped);
                self.seat.session.log().dropped(skipped);
            }
            self.skipped += skipped;
            let now_ms = (now.as_micros() / 1_000).wrapping_add(self.log_offset_ms);
            let log = self.seat.session.log();
            log.progress(now_ms, self.batch.is_some());
            log.set_behind(self.delivery.behind());
        }
    }
}

fn concatenate(frames: &[Frame]) -> Bytes {
    if let [frame] = frames {
        return frame.bytes.clone();
    }
    let mut bytes = BytesMut::with_capacity(frames.iter().map(|it| it.bytes.len()).sum());
    frames
        .iter()
        .for_each(|it| bytes.extend_from_slice(&it.bytes));
    bytes.freeze()
}
