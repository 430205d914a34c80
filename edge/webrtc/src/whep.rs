//! Sends a stream to a WebRTC client.

use longspan_media::AudioCodec;
use longspan_streams::{
    Permit, Protocol,
    metrics::{Meter, rejected},
    subscribe::{Selection, WatchError},
};

use crate::{
    budget::View,
    connection::Connection,
    feed::{RtcFeed, RtcViewer},
    notices::StreamId,
    offer::{Direction, Lines},
    playable::check_playable,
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
    viewer: RtcViewer,
    meter: Meter,
}

impl Server {
    /// Accepts a viewer's offer. The stream need not be published yet.
    pub async fn play(&self, permit: Permit, offer: String) -> Result<Opened, OpenError> {
        let tenant = permit.access.room.tenant.clone();
        let admitted = self.admit_viewer(permit).await?;
        let (opened, connection, lines) = self.open(&tenant, offer, Direction::Out).await?;
        let (lines, view) = (Lines::first(&lines), View::default());
        self.start_playing(admitted, &connection, 0, lines, view)
            .await;
        Ok(opened)
    }

    pub(crate) async fn admit_viewer(&self, permit: Permit) -> Result<Admitted, OpenError> {
        let streams = &self.streams;
        let selection = Selection {
            audio: Some(AudioCodec::Opus),
            waits: true,
            ..permit.select(None)?
        };
        let seat = streams.admit_viewer(&permit)?;
        let room = streams
            .rooms
            .get(&selection.room)
            .map_err(WatchError::from)?;
        let feed = streams.feed(&selection, streams.limits.linger, RtcFeed::new)?;
        if let Some(catalog) = streams.catalog(&room, &selection.stream).await {
            check_playable(&catalog).map_err(OpenError::Unplayable)?;
            selection.check_transcoding(&catalog)?;
        }
        Ok(Admitted {
            viewer: RtcViewer::new(feed, seat),
            meter: streams.meter(&permit)?,
            permit,
        })
    }

    /// Adds the stream to a session, until it ends or the viewer must leave.
    pub(crate) async fn start_playing(
        &self,
        admitted: Admitted,
        connection: &Connection,
        id: StreamId,
        lines: Lines,
        view: View,
    ) {
        let Admitted {
            permit,
            viewer,
            meter,
        } = admitted;
        let feed_closed = viewer.feed_closed();
        let side = Side::Viewer(Box::new(Player::new(lines, view)), viewer);
        let stream = connection.attach(id, side, meter).await;
        self.streams.tasks.spawn(async move {
            tokio::select! {
                denied = permit.ended() => rejected(denied.slug()),
                () = feed_closed => permit.set_end("stream_ended"),
                () = stream.ended() => return,
            }
            stream.close().await;
        });
    }
}
