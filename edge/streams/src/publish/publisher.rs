//! The lifecycle of a publisher, for all protocols.

use std::{collections::BTreeSet, pin::Pin, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_access::{
    auth::{Denied, Verb},
    stream_key,
};
use longspan_clock::unix_micros;
use longspan_media::{Content, Ingest, Ingested, Kind, Packet, Sample, VideoSource};
use longspan_proto::{ids::Generation, own_stream::stream_of};
use longspan_rooms::{OnAir, Permit, RightsWatch, clock::sleep_until_some, metrics::Session};
use longspan_task::silence;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, Sleep, sleep},
};

use super::{
    claim::Claim,
    error::{End, MediaError, Refused},
    rivals::{Encoder, LastReceived, Rivals},
};
use crate::{metrics::dropped, streams::Streams};

/// What differs between publishers.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Its video tracks after the first are simulcast layers.
    pub simulcast: bool,
    /// It sends its queue after a stall, and takes no requests for key frames.
    pub queues: bool,
    /// Its protocol has only one time for a frame.
    pub refuses_b_frames: bool,
    /// It is an encoder that reconnects even after it was replaced.
    pub reconnects: bool,
    /// Its frames are end-to-end encrypted.
    pub is_encrypted: bool,
    /// It also [writes each Opus packet as that arrives](Publisher::write_voice).
    pub has_voice: bool,
    /// Its first samples wait for no other track.
    pub is_prompt: bool,
    /// What its video shows.
    pub source: VideoSource,
    /// How long it continues after a publisher at another edge has taken over. Viewers see this one until the other
    /// one's first key frame arrives.
    pub overlap: Duration,
}

/// Publishes a stream until it is dropped.
///
/// A protocol reports [received](Publisher::received) bytes, [writes](Publisher::write) packets, and waits for
/// [`ended`](Publisher::ended) whenever it waits for its client.
pub struct Publisher {
    claim: Claim,
    ingest: Ingest,
    rights: RightsWatch,
    /// The only identities that may watch it; none: everybody may.
    audience: Option<watch::Receiver<Vec<String>>>,
    source: VideoSource,
    /// By [`Kind`].
    muted: [bool; 2],
    has_voice: bool,
    /// Its audio is heard however many others are louder.
    is_always_heard: bool,
    /// Video tracks that were forbidden and have had no key frame since.
    blanked: BTreeSet<u8>,
    overlap: Duration,
    /// Once it is superseded: when it ends, and why.
    leaving: Option<(Instant, Generation)>,
    /// Expiry, revocation, or the edge's shutdown.
    withdrawn: BoxFuture<'static, End>,
    idle_limit: Duration,
    rivals: Arc<Rivals>,
    encoder: Option<Encoder>,
    last_received: LastReceived,
    /// Lags behind `last_received`, so that a packet need not reset a timer.
    idle: Pin<Box<Sleep>>,
    /// `idle` is the [last part](silence::last_part) of the wait for what follows the bytes of this time.
    silent_since: Option<Instant>,
    session: Session,
    on_air: OnAir,
}

impl Streams {
    /// Claims the permitted stream. Replaces a publisher of the same identity, at any edge, unless that has just
    /// replaced this encoder.
    pub fn publish(
        self: &Arc<Self>,
        permit: Permit,
        options: Options,
    ) -> BoxFuture<'_, Result<Publisher, Refused>> {
        Box::pin(async move {
            let (stream, protocol) = (permit.stream(Verb::Publish)?, permit.protocol);
            let rights = rights(&permit, options.source)?;
            self.rooms.admission.admit_publisher(protocol)?;
            self.admit_unless_saturated(&permit)?;
            let room = self.rooms.get(&permit.access.room)?;
            let identity = permit.access.identity.clone();
            let encoder = options
                .reconnects
                .then(|| self.rivals.encoder(&permit, stream));
            let claim = async {
                if let Some(encoder) = &encoder {
                    (self
                        .rivals
                        .admit(encoder, &self.node, &room, stream, &identity))
                    .await?;
                }
                Claim::new(self.clone(), &room, stream.clone(), permit.access.clone()).await
            };
            let claim = claim.await.inspect_err(|refused| {
                tracing::info!(%refused, protocol = protocol.sessions, "publisher rejected");
            })?;
            tracing::info!(room = %room.name(), %stream, generation = %claim.current.generation,
                protocol = protocol.sessions, "publishing");
            let mut ingest = Ingest::new();
            ingest.set_video_source(options.source);
            if options.simulcast {
                ingest.set_simulcast();
            }
            if options.is_encrypted {
                ingest.set_encrypted();
            }
            if options.is_prompt {
                ingest.set_prompt();
            }
            if options.queues {
                ingest.set_queueing();
            }
            if options.refuses_b_frames {
                ingest.refuse_b_frames();
            }
            Ok(Publisher {
                on_air: OnAir::new(self.rooms.clone(), room.clone(), stream.clone(), &permit),
                claim,
                ingest,
                rights: rights.with_mute(self.rooms.mutes.follow(&permit)),
                audience: permit.meet.audience.clone(),
                source: options.source,
                muted: [false; 2],
                has_voice: options.has_voice,
                // Clients would fail to decrypt the silence that replaces a voice. A private one must displace no other.
                is_always_heard: options.is_encrypted
                    || permit.meet.audience.is_some()
                    || options.source == VideoSource::Screen
                    || permit.access.is_admin
                    || self.limits.voices == 0,
                blanked: BTreeSet::new(),
                overlap: options.overlap,
                leaving: None,
                rivals: self.rivals.clone(),
                encoder,
                last_received: self.rivals.started(room.name(), stream),
                session: self.rooms.session(&permit, room),
                withdrawn: withdrawn(self.clone(), permit).boxed(),
                idle_limit: self.limits.publisher_idle,
                idle: Box::pin(sleep(Duration::ZERO)),
                silent_since: None,
            })
        })
    }
}

/// What a publisher may send from its source. RTMP cannot name one, so the name of a screen share counts too.
pub(super) fn rights(permit: &Permit, source: VideoSource) -> Result<RightsWatch, Denied> {
    let (stream, access) = (permit.stream(Verb::Publish)?.as_str(), &permit.access);
    let is_named_screen =
        stream.rsplit('-').next() == Some("screen") && stream != stream_of(&access.identity);
    let (allowed, name) = match source == VideoSource::Screen || is_named_screen {
        true => (access.sources.screen, "a screen share"),
        false => (access.sources.devices, "a camera or microphone"),
    };
    let mut rights = permit.rights_for(allowed);
    let current = rights.get();
    match allowed.audio || allowed.video || current.audio || current.video {
        true => Ok(rights),
        false => Err(Denied::Forbidden(format!(
            "video.canPublishSources does not allow {name}"
        ))),
    }
}

async fn audience_changed(
    audience: Option<&mut watch::Receiver<Vec<String>>>,
) -> Option<Vec<String>> {
    let audience = audience?;
    audience.changed().await.ok()?;
    Some(audience.borrow_and_update().clone())
}

async fn withdrawn(streams: Arc<Streams>, permit: Permit) -> End {
    let revoked = async {
        let key = permit.key.as_ref()?;
        Some(stream_key::revoked(&streams.node, key, streams.limits.stream_key_check).await)
    };
    tokio::select! {
        denied = permit.ended() => End::Denied(denied),
        Some(why) = revoked => End::Revoked(why),
        () = streams.stop.cancelled() => End::Stopping,
        () = streams.rooms.admission.wait_until_revoked() => End::Stopping,
    }
}

impl Publisher {
    /// The current generation.
    pub fn generation(&self) -> Generation {
        self.claim.current.generation
    }

    /// Notified when a viewer, at any edge, needs a key frame.
    pub fn key_frame_requests(&self) -> Arc<Notify> {
        self.claim.current.registration.key_frame_requests()
    }

    /// Counts bytes from the client. A publisher that sends none is idle, unless it shows a screen. So the protocol
    /// must notice a dead connection itself.
    pub fn received(&mut self, bytes: usize) {
        *self.last_received.lock() = Instant::now();
        self.session.received(bytes);
    }

    /// Sets the encoder's description of the stream, as in FLV's `onMetaData`.
    pub fn metadata(&mut self, metadata: serde_json::Map<String, serde_json::Value>) {
        self.ingest.metadata(metadata);
    }

    /// Drops its audio or video, as a moderator can.
    pub fn set_muted(&mut self, kind: Kind, is_muted: bool) {
        self.muted[kind as usize] = is_muted;
    }

    /// Sends an Opus packet to WebRTC listeners, in any order. All others get it from [`write`](Publisher::write), in order.
    /// Its level is in dBov; audio without one is always heard.
    pub fn write_voice(&mut self, packet: Packet, level: Option<i8>) -> Result<(), MediaError> {
        let time = self.ingest.audio_time(packet.timestamp);
        let time = time.filter(|_| self.is_allowed(&packet));
        let (Some(time), Content::Media { data, .. }) = (time, packet.content) else {
            return Ok(());
        };
        let level = level.filter(|_| !self.is_always_heard);
        (self.claim.current).publish_voice(Sample::audio(time, data), level, unix_micros())
    }

    /// Publishes a packet. After an error the client must be disconnected.
    pub fn write(&mut self, packet: Packet) -> Result<(), MediaError> {
        if matches!(packet.content, Content::Media { .. }) {
            let (kind, timestamp) = (packet.codec.kind(), packet.timestamp.unsigned_abs());
            (self.session.log()).published(kind, packet.track == 0, timestamp, self.source);
        }
        let written = self.write_allowed(packet);
        written.inspect_err(|_| self.session.log().set_end("media"))
    }

    fn write_allowed(&mut self, packet: Packet) -> Result<(), MediaError> {
        if !self.is_allowed(&packet) {
            dropped("muted", 1);
            return Ok(());
        }
        let wall = unix_micros();
        let ingested = self.ingest.push(packet, wall)?;
        if self.ingest.take_skipped() {
            self.claim.current.extent.lock().skip(wall / 1_000);
        }
        self.publish(ingested, true, wall)
    }

    /// Whether this packet is neither muted nor forbidden. Viewers get silence and black in place of others.
    fn is_allowed(&mut self, packet: &Packet) -> bool {
        let Content::Media { key, .. } = packet.content else {
            // Viewers would hold the audio back for video that is announced. A client that mutes repeats its config.
            return !self.muted[packet.codec.kind() as usize];
        };
        let (rights, kind) = (self.rights.get(), packet.codec.kind());
        let is_muted = self.muted[kind as usize];
        if kind == Kind::Audio {
            return rights.audio && !is_muted;
        }
        if !rights.video || is_muted {
            self.blanked.insert(packet.track);
            // A screen's last image would be repeated.
            self.ingest.set_video_source(VideoSource::Camera);
        } else if self.blanked.contains(&packet.track) {
            if key {
                self.blanked.remove(&packet.track);
                self.ingest.set_video_source(self.source);
            } else {
                self.key_frame_requests().notify_one();
            }
        }
        !self.blanked.contains(&packet.track)
    }

    fn publish(
        &mut self,
        ingested: Vec<Ingested>,
        is_own: bool,
        wall: u64,
    ) -> Result<(), MediaError> {
        let current = &mut self.claim.current;
        for ingested in ingested {
            match ingested {
                Ingested::Catalog(mut catalog) => {
                    catalog.audience = self.audience.as_ref().map(|it| it.borrow().clone());
                    catalog.has_voice = self.has_voice && catalog.opus.is_some();
                    self.on_air.set_catalog(&catalog);
                    current.set_catalog(catalog, wall)?
                }
                Ingested::Sample(sample) => current.publish(sample, is_own, wall)?,
                Ingested::Rendition(name, sample) => {
                    current.publish_rendition(&name, sample, wall)?
                }
            }
        }
        Ok(())
    }

    /// Waits until the client must be disconnected. Meanwhile keeps the claim, and replaces video that has
    /// stopped. Cancel-safe; must not be called again after it has returned.
    pub async fn ended(&mut self) -> End {
        let end = self.wait_for_end().await;
        self.session.log().set_end(end.slug());
        if let (End::Superseded { .. }, Some(encoder)) = (&end, self.encoder.take()) {
            let last_received = *self.last_received.lock();
            self.rivals.replaced(encoder, last_received, Instant::now());
        }
        end
    }

    async fn wait_for_end(&mut self) -> End {
        loop {
            let repeat_in = self
                .ingest
                .repeat_at()
                .map(|at| at.saturating_sub(unix_micros()));
            let repeat_at = repeat_in.map(|micros| Instant::now() + Duration::from_micros(micros));
            let own = self.generation();
            tokio::select! {
                end = &mut self.withdrawn => return end,
                end = self.claim.keep(), if self.leaving.is_none() => match end {
                    End::Superseded { newer, .. } if !self.claim.current.registration.is_superseded() => {
                        self.leaving = Some((Instant::now() + self.overlap, newer));
                    }
                    end => return end,
                },
                () = sleep_until_some(self.leaving.map(|(at, _)| at)) => {
                    let newer = self.leaving.map_or(own, |(_, newer)| newer);
                    return End::Superseded { own, newer };
                }
                () = &mut self.idle, if !self.ingest.shows_screen() => {
                    let received = *self.last_received.lock();
                    if self.silent_since == Some(received) {
                        return End::Idle(self.idle_limit);
                    }
                    let (now, last) = (Instant::now(), silence::last_part(self.idle_limit));
                    let due = received + self.idle_limit - last;
                    self.silent_since = (due <= now).then_some(received);
                    self.idle.as_mut().reset(if due <= now { now + last } else { due });
                }
                () = sleep_until_some(repeat_at) => self.repeat_video(),
                Some(audience) = audience_changed(self.audience.as_mut()) => {
                    if let Err(error) = self.claim.current.set_audience(audience, unix_micros()) {
                        return End::Media(error.into());
                    }
                }
            }
        }
    }

    fn repeat_video(&mut self) {
        let wall = unix_micros();
        let ingested = self.ingest.repeat_video(wall);
        if let Err(error) = self.publish(ingested, false, wall) {
            tracing::warn!(%error, "could not replace video that has stopped");
        }
    }

    /// Like dropping it, but waits until the stream is free for other identities.
    pub async fn close(mut self) {
        if let Some(released) = self.claim.release() {
            let _ = released.await;
        }
    }
}
