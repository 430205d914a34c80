//! Publishes what a browser sends.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use str0m::media::MediaTime;
use tokio::time::timeout;

use super::track_clock::{ClockId, TrackClocks};
use crate::{
    auth::Access,
    clock::{expired, sleep_until_some, wall_micros},
    flv::{Codec, Content, Packet},
    media::{AudioCodec, Kind, VideoCodec, h264::AccessUnit},
    metrics::rejected,
    publish::{Interruption, MediaError, Publication},
    shared::Shared,
    webrtc::{Incoming, Received},
};

/// How long a publisher goes on after another edge has one of the same stream: viewers see this one until the other one's
/// first picture is here. A page that moves ends it itself.
const HANDOVER: Duration = Duration::from_secs(5);

/// Publishes until the session, the publication or the client's token ends. Dropping `incoming` ends the session.
pub(crate) async fn run(
    shared: Arc<Shared>,
    mut publication: Publication,
    mut incoming: Incoming,
    access: Access,
) {
    publication.set_simulcast();
    let mut converter = Converter::new(Instant::now());
    let mut expired = pin!(expired(&access));
    let idle = shared.limits.publisher_idle;
    // Another publisher at another edge has taken the stream, and may not have connected yet.
    let mut leaves_at = None;
    loop {
        tokio::select! {
            frame = timeout(idle, incoming.media.recv()) => match frame {
                Ok(Some(received)) => {
                    if let Err(error) = converter.publish(&mut publication, &received) {
                        rejected("media");
                        tracing::info!(%error, "what a browser publishes is refused");
                        break;
                    }
                }
                Ok(None) => break,
                Err(_) => {
                    rejected("publisher_idle");
                    break;
                }
            },
            () = sleep_until_some(leaves_at) => break,
            interruption = publication.interrupted(), if leaves_at.is_none() => match interruption {
                Interruption::Superseded(_) => {
                    rejected("superseded");
                    if publication.is_replaced_here() {
                        break;
                    }
                    leaves_at = Some(tokio::time::Instant::now() + HANDOVER);
                }
                Interruption::Forgotten => if let Err(refused) = publication.reclaim().await {
                    tracing::warn!(%refused, "stream not published anew");
                    break;
                },
            },
            () = &mut expired => {
                rejected("token_expired");
                break;
            }
            () = shared.stop.cancelled() => break,
        }
    }
    publication.release().await;
}

/// Makes packets of a browser's frames, as they come by RTMP, too: from there on all publishers have one path.
struct Converter {
    started: Instant,
    clocks: TrackClocks,
}

impl Converter {
    fn new(started: Instant) -> Converter {
        Converter {
            started,
            clocks: TrackClocks::default(),
        }
    }

    fn publish(
        &mut self,
        publication: &mut Publication,
        received: &Received,
    ) -> Result<(), MediaError> {
        let Received { kind, place, data } = received;
        let (kind, source) = (*kind, ClockId::new(*kind, place.layer));
        if let Some(report) = &data.last_sender_info {
            let wall = report.ntp_time.duration_since(std::time::UNIX_EPOCH);
            let wall = wall.map_or(0, |wall| wall.as_micros() as u64);
            self.clocks.report(source, wall, micros(report.rtp_time));
        }
        let is_key = data.is_keyframe();
        let arrived = data.network_time.saturating_duration_since(self.started);
        let time = self
            .clocks
            .map(source, micros(data.time), arrived.as_micros() as u64);
        // Packets have ms that wrap, as in RTMP.
        let ms = (time / 1_000) as u32;
        let wall = wall_micros();
        let packet = |track, codec, content| Packet {
            track,
            codec,
            content,
        };
        let media = |data| Content::Media {
            key: kind == Kind::Audio || is_key,
            composition: 0,
            data,
        };
        if kind == Kind::Audio {
            let sound = media(Bytes::copy_from_slice(&data.data));
            return publication.packet(ms, packet(0, Codec::Audio(AudioCodec::Opus), sound), wall);
        }
        let h264 = Codec::Video(VideoCodec::H264);
        let unit = AccessUnit::parse(&data.data);
        let first = place.is_first.then_some(0);
        let own = place.is_smaller.then_some(place.layer + 1);
        for track in first.into_iter().chain(own) {
            // `Publication` ignores one that it has.
            if let Some(config) = &unit.config {
                let config = Content::Config(config.clone());
                publication.packet(ms, packet(track, h264, config), wall)?;
            }
            if !unit.data.is_empty() {
                publication.packet(ms, packet(track, h264, media(unit.data.clone())), wall)?;
            }
        }
        Ok(())
    }
}

fn micros(time: MediaTime) -> u64 {
    (u128::from(time.numer()) * 1_000_000 / u128::from(time.denom())) as u64
}
