//! Sends a stream to a WebRTC client.

use longspan_media::{AudioCodec, Catalog};
use longspan_streams::{
    Permit, Protocol,
    metrics::rejected,
    subscribe::{Selection, WatchError},
};

use crate::{
    feed::{RtcFeed, RtcViewer},
    offer::Direction,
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
            check_playable(&catalog)?;
            selection.check_transcoding(&catalog)?;
        }
        let feed_closed = feed.closed();
        let side =
            |video, audio| Side::Viewer(Player::new(RtcViewer::new(feed, seat), video, audio));
        let (opened, session) = self.open(&permit, offer, Direction::Out, side).await?;
        streams.tasks.spawn(async move {
            tokio::select! {
                () = permit.expired() => rejected("token_expired"),
                () = feed_closed => {}
                () = session.ended() => return,
            }
            session.close().await;
        });
        Ok(opened)
    }
}

fn check_playable(catalog: &Catalog) -> Result<(), OpenError> {
    match catalog.video() {
        Some(video) if !video.codec.starts_with("avc1") => Err(OpenError::Unplayable(format!(
            "the stream's video is {}, but WebRTC playback supports only H.264; watch it over HLS or MP4",
            video.codec
        ))),
        Some(video) if video.b_frames => Err(OpenError::Unplayable(
            "the stream has B-frames, which WebRTC cannot play: set B-frames (bframes, bf) to 0 in the encoder, \
             or its tune to zerolatency, or watch over HLS or MP4"
                .to_owned(),
        )),
        _ => match catalog.audio().filter(|_| catalog.opus.is_none()) {
            Some(audio) => Err(OpenError::Unplayable(format!(
                "the stream's audio is {}, which cannot be transcoded for WebRTC; watch it over HLS or MP4",
                audio.codec
            ))),
            None => Ok(()),
        },
    }
}
