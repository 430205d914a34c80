//! A client that plays a stream.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use futures_util::FutureExt;
use longspan_media::{Profile, VideoCodec, flv};
use longspan_rooms::{Action, Permit};
use longspan_streams::{
    muxed::{Batch, Format, Frame, Header, Video, Viewer},
    rare,
    subscribe::{Selection, WatchError},
};

use super::{
    closed::Closed,
    connection::{Connection, RTMP},
    status_code::{NOT_FOUND, PLAY_FAILED},
};
use crate::{Event, Input, Session, Target};

/// What the player received last.
#[derive(Default)]
struct Sent {
    header: Option<Arc<Header>>,
    /// RTMP timestamp of the last frame, in ms.
    timestamp: u32,
}

impl Sent {
    fn has(&self, header: &Arc<Header>) -> bool {
        self.header
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, header))
    }
}

impl Connection {
    pub(super) async fn play(&mut self, target: Target) -> Result<(), Closed> {
        let (room, stream) = self.names(&target, NOT_FOUND)?;
        let permit =
            Box::pin(self.authorize(target.token(), RTMP, Action::Watch(room, stream))).await;
        let permit = permit.map_err(|denied| self.reject(PLAY_FAILED, denied.slug(), denied))?;
        let viewer = Box::pin(self.watch(&permit)).await;
        let mut viewer = viewer.map_err(|error| {
            let code = match error {
                WatchError::UnknownStream { .. } => NOT_FOUND,
                _ => PLAY_FAILED,
            };
            self.reject(code, error.slug(), error)
        })?;
        let _ = self.session.handle(Input::Accept);
        let mut stop = pin!(rare(self.streams.stop.clone().cancelled_owned()).fuse());
        let mut sent = Sent::default();
        let mut ended = pin!(rare(permit.ended()));
        let mut elsewhere = pin!(rare(self.elsewhere()).fuse());
        loop {
            while let Some(event) = self.next_event() {
                if matches!(event, Event::Closed) {
                    return Ok(());
                }
            }
            if self.queued() > 0 {
                viewer.sent(self.queued());
                self.flush().await?;
            }
            tokio::select! {
                read = self.read() => if read? == 0 {
                    return Ok(());
                },
                batch = viewer.next_batch() => match batch {
                    Some(batch) => self.send_batch(&batch, &viewer, &mut sent).await?,
                    None if self.streams.has_dismissed_viewers() => return Err(self.dismiss()),
                    None => {
                        let _ = self.session.handle(Input::End);
                    }
                },
                server = &mut elsewhere => self.redirect(server),
                denied = &mut ended => return Err(self.reject(PLAY_FAILED, denied.slug(), denied)),
                () = &mut stop => return Err(self.dismiss()),
            }
        }
    }

    /// The stream continues elsewhere, so the player must not hear that it has ended.
    fn dismiss(&mut self) -> Closed {
        let why = "this edge is draining or stopping; play the stream again";
        self.reject(PLAY_FAILED, "going_away", why)
    }

    /// A player that does not announce the stream's codec gets the compatible rendition, if there is one.
    async fn watch(&mut self, permit: &Permit) -> Result<Viewer, WatchError> {
        let streams = self.streams.clone();
        let watch = |rendition| streams.watch(permit, rendition, Format::Rtmp, Video::Adaptive);
        let (viewer, compatible) = (watch(None).await?, Some(Profile::Compatible.track()));
        if viewer
            .video_codec()
            .is_none_or(|codec| self.session.plays(codec))
            || streams
                .check_published(&Selection::permitted(permit, compatible.clone())?)
                .await
                .is_err()
        {
            return Ok(viewer);
        }
        drop(viewer);
        watch(compatible).await
    }

    /// Sends the chunks that all players share, or queues this player's own. Nothing may be queued before.
    async fn send_batch(
        &mut self,
        batch: &Batch,
        viewer: &Viewer,
        sent: &mut Sent,
    ) -> Result<(), Closed> {
        let frames = batch.frames();
        if sent.has(batch.header())
            && self.session.takes_shared_chunks()
            && let Some(chunks) = batch.encoded(shared_chunks)
        {
            sent.timestamp = frames.last().map_or(sent.timestamp, timestamp);
            viewer.sent(chunks.len());
            return self.write(chunks).await;
        }
        frames
            .iter()
            .try_for_each(|frame| self.queue_frame(frame, sent))
    }

    /// Queues a frame, after its metadata and decoder configs if the player does not have them.
    fn queue_frame(&mut self, frame: &Frame, sent: &mut Sent) -> Result<(), Closed> {
        if !sent.has(&frame.header) {
            let catalog = &frame.header.catalog;
            self.check_codec(catalog.video_codec())?;
            self.queue(Input::Metadata(flv::metadata(catalog)));
            for (kind, body) in flv::config_bodies(catalog) {
                self.queue(Input::Media {
                    kind,
                    timestamp: sent.timestamp,
                    body,
                });
            }
            sent.header = Some(frame.header.clone());
        }
        sent.timestamp = timestamp(frame);
        self.queue(Input::Media {
            kind: frame.kind,
            timestamp: sent.timestamp,
            body: frame.bytes.clone(),
        });
        Ok(())
    }

    /// Rejects a player that has not said that it can play the stream's video. Those of before Enhanced RTMP would
    /// show nothing, and not say why.
    fn check_codec(&mut self, codec: VideoCodec) -> Result<(), Closed> {
        if self.session.plays(codec) {
            return Ok(());
        }
        let fourcc = codec.fourcc().escape_ascii().to_string();
        let message = format!(
            "the stream's video is {codec}, and this player does not announce support for it (no {fourcc:?} in the \
             fourCcList of its connect command); play the stream over HTTP: .flv, .mp4 or HLS"
        );
        Err(self.reject(PLAY_FAILED, "unsupported_codec", message))
    }

    fn queue(&mut self, input: Input) {
        // Only received bytes can be invalid.
        let _ = self.session.handle(input);
    }
}

fn shared_chunks(frames: &[Frame]) -> Bytes {
    Session::shared_chunks(
        frames
            .iter()
            .map(|it| (it.kind, timestamp(it), it.bytes.clone())),
    )
}

/// In ms; wraps at 2^32 (§5.3.1.3).
fn timestamp(frame: &Frame) -> u32 {
    (frame.timestamp / 1_000) as u32
}
