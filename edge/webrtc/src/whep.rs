//! Sends a stream to a WebRTC client.

use longspan_media::AudioCodec;
use longspan_streams::{
    Permit, Protocol,
    metrics::rejected,
    subscribe::{Selection, WatchError},
};

use crate::{
    feed::{RtcFeed, RtcViewer},
    offer::Direction,
    playable::check_playable,
    player::Player,
    server::{OpenError, Opened, Server},
    session::Side,
};

/// Watching by WebRTC.
pub const WHEP: Protocol = Protocol {
    bytes: "webrtc",
    ..Protocol::http("whep")
};

impl Server {
    /// Accepts a viewer's offer. The stream need not be published yet.
    pub async fn play(&self, permit: Permit, offer: String) -> Result<Opened, OpenError> {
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
        let feed_closed = feed.closed();
        let side = |video, audio| {
            Side::Viewer(Player::new(RtcViewer::new(feed, seat), video, audio).into())
        };
        let (opened, session) = self.open(&permit, offer, Direction::Out, side).await?;
        streams.tasks.spawn(async move {
            tokio::select! {
                denied = permit.ended() => rejected(denied.slug()),
                () = feed_closed => permit.set_end("stream_ended"),
                () = session.ended() => return,
            }
            session.close().await;
        });
        Ok(opened)
    }
}
