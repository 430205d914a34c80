//! Sends a stream to a WebRTC client.

use futures_util::future::BoxFuture;
use longspan_media::AudioCodec;
use longspan_rooms::{
    Permit, Protocol,
    metrics::{Meter, rejected},
};
use longspan_streams::{
    Seat,
    subscribe::{Selection, WatchError},
};
use tokio::task::JoinHandle;

use crate::{
    budget::View,
    connection::Connection,
    feed::{RtcFeed, RtcViewer},
    notices::StreamId,
    offer::{Direction, Lines},
    playable::{Unplayable, check_playable},
    player::Player,
    server::{OpenError, Opened, Server},
    worker::Side,
};

/// Watching by WebRTC.
pub const WHEP: Protocol = Protocol {
    bytes: "webrtc",
    ..Protocol::http("whep")
};

/// A viewer who is admitted to a stream, and has no session yet.
pub(crate) struct Admitted {
    permit: Permit,
    seat: Seat,
    meter: Meter,
    /// See [`Selection::decrypts`].
    pub decrypts: bool,
    /// See [`Selection::only_loudest`].
    pub only_loudest: bool,
}

/// What a viewer with these sections reads of a stream.
fn for_lines(stream: Selection, lines: Lines, decrypts: bool, only_loudest: bool) -> Selection {
    Selection {
        audio: Some(AudioCodec::Opus),
        player: lines.player(),
        waits: true,
        decrypts,
        only_loudest,
        ..stream
    }
}

impl Server {
    /// Accepts a viewer's offer. The stream need not be published yet.
    pub fn play(&self, permit: Permit, offer: String) -> BoxFuture<'_, Result<Opened, OpenError>> {
        Box::pin(async move {
            // It has asked for this stream, and may not get the louder ones.
            let admitted = Admitted {
                only_loudest: false,
                ..self.admit_viewer(permit)?
            };
            let (opened, connection, lines) = self
                .open(&admitted.permit.access, offer, Direction::Out)
                .await?;
            let started = self.start_playing(
                admitted,
                &connection,
                0,
                Lines::first(&lines),
                View::default(),
            );
            if let Err(error) = started.await {
                connection.close().await;
                return Err(error);
            }
            Ok(opened)
        })
    }

    pub(crate) fn admit_viewer(&self, permit: Permit) -> Result<Admitted, OpenError> {
        Ok(Admitted {
            seat: self.streams.admit_viewer(&permit)?,
            meter: self.streams.rooms.meter(&permit)?,
            decrypts: false,
            // An agent may transcribe everybody.
            only_loudest: !permit.meet.is_agent,
            permit,
        })
    }

    /// Brings a stream to this edge for a viewer of its audio, who is about to come.
    pub(crate) fn prefetch_audio(&self, stream: Selection, decrypts: bool) {
        let selection = for_lines(
            stream,
            Lines {
                video: None,
                audio: None,
            },
            decrypts,
            true,
        );
        // The viewer reports a failure.
        let _ = self
            .streams
            .feed(&selection, None, self.streams.limits.linger, RtcFeed::new);
    }

    /// Adds the stream to a session, until it ends or the viewer must leave. The task ends with it.
    pub(crate) async fn start_playing(
        &self,
        Admitted {
            permit,
            seat,
            meter,
            decrypts,
            only_loudest,
        }: Admitted,
        connection: &Connection,
        id: StreamId,
        lines: Lines,
        view: View,
    ) -> Result<JoinHandle<()>, OpenError> {
        let (streams, player) = (&self.streams, lines.player());
        let selection = for_lines(
            Selection::permitted(&permit, None)?,
            lines,
            decrypts,
            only_loudest,
        );
        let room = streams
            .rooms
            .get(&selection.room)
            .map_err(WatchError::from)?;
        let feed = streams
            .feed_for(&permit, &selection, streams.limits.linger, RtcFeed::new)
            .await?;
        if let Some(catalog) = streams.catalog(&room, &selection.stream).await {
            feed.selection().check(&catalog)?;
            check_playable(&catalog.for_player(player), player).map_err(|why| match why {
                Unplayable::Offer(why) => OpenError::Offer(why),
                Unplayable::Stream(why) => OpenError::Unplayable(why),
            })?;
        }
        let viewer = RtcViewer::new(feed, seat, view);
        let feed_closed = viewer.feed_closed();
        let side = Side::Viewer(Box::new(Player::new(lines, view)), viewer);
        let stream = connection.attach(id, side, meter).await;
        Ok(self.streams.tasks.spawn(async move {
            tokio::select! {
                denied = permit.ended() => rejected(denied.slug()),
                () = feed_closed => permit.set_end("stream_ended"),
                () = stream.ended() => return,
            }
            stream.close().await;
        }))
    }
}
