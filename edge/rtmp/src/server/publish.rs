//! A client that publishes a stream.

use std::pin::pin;

use bytes::Bytes;
use futures_util::FutureExt;
use longspan_access::auth::Denied;
use longspan_media::{Kind, VideoSource, flv::Demuxer};
use longspan_rooms::{Action, Protocol, metrics::rejected};
use longspan_streams::publish::{End, MediaError, Options, Publisher, Refused};
use tokio::task::yield_now;

use super::{
    closed::Closed,
    connection::{Connection, RTMP},
    missing_config::MissingConfigDetector,
    status_code::{BAD_NAME, DENIED, REJECTED},
};
use crate::{Event, Input, Target};

const RTMP_PUBLISH: Protocol = Protocol {
    sessions: "rtmp_publish",
    ..RTMP
};

/// What can wait in the buffers of a connection's two ends.
const WAITING_BYTES: usize = 16 << 20;

impl Connection {
    pub(super) async fn publish(&mut self, target: Target) -> Result<(), Closed> {
        let key = target.stream_key();
        let named = match key {
            Some(_) => target.names().ok(),
            None => Some(self.names(&target, BAD_NAME)?),
        };
        let source = target
            .query("content")
            .map(|name| name.parse::<VideoSource>());
        let source = source
            .transpose()
            .map_err(|error| self.reject(BAD_NAME, "invalid_query", error))?;
        let options = Options {
            source: source.unwrap_or_default(),
            queues: true,
            reconnects: true,
            ..Options::default()
        };
        let secret = key.or_else(|| target.token());
        let permit = self
            .authorize(secret, RTMP_PUBLISH, Action::Publish(named))
            .await;
        let permit = permit.map_err(|denied| {
            // Encoders do not retry after `DENIED`.
            let code = match denied {
                Denied::KeyUnchecked(_)
                | Denied::KeysUnavailable
                | Denied::SettingsUnavailable(_)
                | Denied::TooManyRooms(_) => REJECTED,
                _ => DENIED,
            };
            self.reject(code, denied.slug(), denied)
        })?;
        let publisher = self.streams.publish(permit, options).await;
        let mut publisher =
            publisher.map_err(|refused| self.reject_publisher(End::Refused(refused)))?;
        tracing::info!(peer = %self.peer, client = %target.client,
            generation = %publisher.generation(), "RTMP publisher");
        let _ = self.session.handle(Input::Accept);
        let result = self.publish_media(&mut publisher).await;
        publisher.close().await;
        result
    }

    /// Publishes the client's media until the client leaves or must leave.
    async fn publish_media(&mut self, publisher: &mut Publisher) -> Result<(), Closed> {
        let mut elsewhere = pin!(self.elsewhere().fuse());
        let mut demuxer = Demuxer::default();
        let mut missing_config = MissingConfigDetector::default();
        // Set once the room has ended: how many more bytes are read. Frames from before the end may wait, as after a pause.
        let mut rest: Option<usize> = None;
        loop {
            while let Some(event) = self.next_event() {
                match event {
                    Event::Closed => return Ok(()),
                    Event::Metadata(metadata) => publisher.metadata(metadata),
                    Event::Media {
                        kind,
                        timestamp,
                        body,
                    } => {
                        if missing_config.is_overdue(kind, timestamp, &body) {
                            rejected("no_decoder_config");
                            tracing::warn!(peer = %self.peer, %kind, "the publisher sends no decoder \
                                config: nobody can decode this track");
                        }
                        let written = write(publisher, &mut demuxer, kind, timestamp, body);
                        written.map_err(|error| self.reject_publisher(error.into()))?;
                    }
                    Event::Publish(_) | Event::Play(_) | Event::Ignored(_) => {}
                }
            }
            if let Some(rest) = &mut rest {
                yield_now().await;
                match self.read().now_or_never() {
                    Some(Ok(bytes)) if (1..*rest).contains(&bytes) => *rest -= bytes,
                    _ => return Err(self.reject_publisher(End::Denied(Denied::RoomEnded))),
                }
                continue;
            }
            self.flush().await?;
            tokio::select! {
                read = self.read() => match read? {
                    0 => return Ok(()),
                    bytes => publisher.received(bytes),
                },
                end = publisher.ended() => match end {
                    End::Denied(Denied::RoomEnded) => rest = Some(WAITING_BYTES),
                    end => return Err(self.reject_publisher(end)),
                },
                server = &mut elsewhere => self.redirect(server),
            }
        }
    }

    fn reject_publisher(&mut self, end: End) -> Closed {
        let code = match end {
            End::Superseded { .. } | End::Refused(Refused::Held(_) | Refused::Reserved(_)) => {
                BAD_NAME
            }
            End::Denied(_) | End::Revoked(_) => DENIED,
            End::Refused(_) | End::Idle(_) | End::Media(_) | End::Stopping => REJECTED,
        };
        self.reject(code, end.slug(), end)
    }
}

fn write(
    publisher: &mut Publisher,
    demuxer: &mut Demuxer,
    kind: Kind,
    timestamp: u32,
    body: Bytes,
) -> Result<(), MediaError> {
    let mut packets = demuxer.demux(kind, timestamp, body)?.into_iter();
    packets.try_for_each(|packet| publisher.write(packet))
}
