//! A client that plays a stream.

use std::{pin::pin, sync::Arc};

use futures_util::FutureExt;
use longspan_proto::ids::{RoomName, Stream};

use super::{
    connection::{Closed, Connection},
    status_code::{NOT_FOUND, PLAY_FAILED},
};
use crate::{
    auth::Verb,
    clock::expired,
    flv,
    live::{Format, Frame, Header, Viewer, WatchError},
    media::VideoCodec,
    rtmp::{Event, Input, Target},
};

/// About how many bytes are collected for one write.
const WRITE_SIZE: usize = 64 * 1024;

/// What the player received last.
#[derive(Default)]
struct Sent {
    header: Option<Arc<Header>>,
    /// RTMP timestamp of the last frame, in ms.
    timestamp: u32,
}

impl Connection {
    pub(super) async fn play(&mut self, target: Target) -> Result<(), Closed> {
        let (access, stream) = self.authorize(&target, Verb::Watch).await?;
        let viewer = self.watch(&access.room, &stream).await;
        let mut viewer = viewer.map_err(|error| {
            let code = match error {
                WatchError::UnknownStream { .. } => NOT_FOUND,
                _ => PLAY_FAILED,
            };
            self.reject(code, error.slug(), error.to_string())
        })?;
        let _ = self.session.handle(Input::Accept);
        let stop = self.shared.stop.clone();
        let mut sent = Sent::default();
        let mut expired = pin!(expired(&access));
        let mut elsewhere = pin!(self.elsewhere().fuse());
        loop {
            while let Some(event) = self.next_event() {
                if matches!(event, Event::Closed) {
                    return Ok(());
                }
            }
            viewer.sent(self.queued());
            self.flush().await?;
            tokio::select! {
                read = self.read() => if !read? {
                    return Ok(());
                },
                frame = viewer.next() => match frame {
                    Some(frame) => self.queue_frames(frame, &mut viewer, &mut sent)?,
                    None => {
                        let _ = self.session.handle(Input::End);
                    }
                },
                server = &mut elsewhere => self.redirect(server),
                () = &mut expired => return Err(self.reject_expired(PLAY_FAILED)),
                () = stop.cancelled() => {
                    let _ = self.session.handle(Input::End);
                }
            }
        }
    }

    async fn watch(&self, room: &RoomName, stream: &Stream) -> Result<Viewer, WatchError> {
        let shared = &self.shared;
        let viewer = shared.live.watch(room, stream, None, Format::Rtmp).await?;
        viewer.begin(shared.limits.first_picture, stream).await
    }

    /// Queues a frame, and those that are here already, for one write.
    fn queue_frames(
        &mut self,
        first: Frame,
        viewer: &mut Viewer,
        sent: &mut Sent,
    ) -> Result<(), Closed> {
        self.queue_frame(first, sent)?;
        let mut queued = 0;
        while queued < WRITE_SIZE
            && let Some(frame) = viewer.try_next()
        {
            queued += frame.bytes.len();
            self.queue_frame(frame, sent)?;
        }
        Ok(())
    }

    /// Queues a frame, after its metadata and decoder configs if the player does not have them.
    fn queue_frame(&mut self, frame: Frame, sent: &mut Sent) -> Result<(), Closed> {
        let known = sent.header.as_ref();
        if !known.is_some_and(|known| Arc::ptr_eq(known, &frame.header)) {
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
            sent.header = Some(frame.header);
        }
        // Timestamps wrap at 2^32 ms (§5.3.1.3).
        sent.timestamp = (frame.timestamp / 1_000) as u32;
        self.queue(Input::Media {
            kind: frame.kind,
            timestamp: sent.timestamp,
            body: frame.bytes,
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
            "the stream's video is {codec}, and this player does not say that it takes it (no {fourcc:?} in the \
             fourCcList of its connect command); play the stream over HTTP: .flv, .mp4 or HLS"
        );
        Err(self.reject(PLAY_FAILED, "unsupported_codec", message))
    }

    fn queue(&mut self, input: Input) {
        // Only received bytes can be invalid.
        let _ = self.session.handle(input);
    }
}
