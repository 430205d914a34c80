//! A client that plays a stream.

use std::{pin::pin, sync::Arc};

use futures_util::FutureExt;
use longspan_media::{VideoCodec, flv};
use longspan_streams::{
    Action,
    muxed::{Format, Frame, Header, Viewer},
    subscribe::WatchError,
};

use super::{
    closed::Closed,
    connection::{Connection, RTMP},
    status_code::{NOT_FOUND, PLAY_FAILED},
};
use crate::{Event, Input, Target};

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
        let (room, stream) = self.names(&target, NOT_FOUND)?;
        let permit = self
            .authorize(target.token(), RTMP, Action::Watch(room, stream))
            .await;
        let permit = permit.map_err(|denied| self.reject(PLAY_FAILED, denied.slug(), denied))?;
        let viewer = self.streams.watch(&permit, None, Format::Rtmp).await;
        let mut viewer = viewer.map_err(|error| {
            let code = match error {
                WatchError::UnknownStream { .. } => NOT_FOUND,
                _ => PLAY_FAILED,
            };
            self.reject(code, error.slug(), error)
        })?;
        let _ = self.session.handle(Input::Accept);
        let stop = self.streams.stop.clone();
        let mut sent = Sent::default();
        let mut ended = pin!(permit.ended());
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
                read = self.read() => if read? == 0 {
                    return Ok(());
                },
                frame = viewer.next() => match frame {
                    Some(frame) => self.queue_frames(frame, &mut viewer, &mut sent)?,
                    None => {
                        let _ = self.session.handle(Input::End);
                    }
                },
                server = &mut elsewhere => self.redirect(server),
                denied = &mut ended => return Err(self.reject(PLAY_FAILED, denied.slug(), denied)),
                () = stop.cancelled() => {
                    let _ = self.session.handle(Input::End);
                }
            }
        }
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
