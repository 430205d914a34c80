//! Publishes what a WebRTC client sends.

use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_media::{
    AudioCodec, Codec, Content, Kind, Packet, VideoCodec, VideoSource, h264::AccessUnit, vp8,
};
use longspan_rooms::{Permit, Protocol, clock::sleep_until_some, metrics::rejected};
use longspan_streams::publish::{Admitted, End, MediaError, Options, Publisher};
use str0m::media::MediaTime;
use tokio::{sync::mpsc, task::JoinHandle};

use crate::{
    audio_order::AudioOrder,
    connection::{Connection, Remote},
    notices::StreamId,
    offer::{Direction, Lines},
    peer_terms::Publishing,
    receiver::{MAX_WAITING, Received, Receiver},
    server::{OpenError, Opened, Server},
    track_clock::{ClockId, TrackClocks},
    worker::Side,
};

/// Publishing by WebRTC.
pub const WHIP: Protocol = Protocol {
    bytes: "webrtc",
    ..Protocol::http("whip")
};

/// Covers the time until the next session's first key frame reaches viewers. A page that moves ends its old session itself.
const OVERLAP: Duration = Duration::from_secs(5);

/// In the `User-Agent` of OBS. Other clients may replace their own live sessions, as pages do when they move.
const OBS: &str = "OBS-Studio/";

impl Server {
    /// Accepts a publisher's offer. If the stream is live, the session takes it over with its first frame.
    pub fn publish<'a>(
        &'a self,
        permit: Permit,
        offer: String,
        source: VideoSource,
        user_agent: &'a str,
    ) -> BoxFuture<'a, Result<Opened, OpenError>> {
        Box::pin(async move {
            // An invalid offer must not claim the stream, so it is checked before the claim.
            let (opened, connection, lines) =
                self.open(&permit.access, offer, Direction::In).await?;
            let publishing = Publishing {
                reconnects: user_agent.contains(OBS),
                ..Publishing::of(source)
            };
            let started =
                self.start_publishing(permit, &publishing, &connection, 0, Lines::first(&lines));
            if let Err(error) = started.await {
                connection.close().await;
                return Err(error);
            }
            Ok(opened)
        })
    }

    /// Publishes what a session receives in `lines`. The task returns why the edge has ended it.
    pub(crate) async fn start_publishing(
        &self,
        permit: Permit,
        publishing: &Publishing,
        connection: &Connection,
        id: StreamId,
        lines: Lines,
    ) -> Result<JoinHandle<Option<End>>, OpenError> {
        let options = Options {
            simulcast: true,
            has_voice: true,
            queues: false,
            refuses_b_frames: true,
            reconnects: publishing.reconnects,
            source: publishing.source,
            overlap: OVERLAP,
            is_encrypted: publishing.sections.is_encrypted,
            is_prompt: connection.is_peer()
                && (lines.iter().count() == 1 || publishing.is_video_muted),
        };
        let meter = self.streams.rooms.meter(&permit)?;
        let (admission, started) = (
            self.streams.admit_publisher(permit, options),
            Instant::now(),
        );
        let (frames, media) = mpsc::channel(MAX_WAITING);
        let mut receiver = Receiver::new(lines, frames);
        receiver.set(lines, publishing);
        let attachment = connection.attach(id, Side::Publisher(receiver), meter);
        // A peer is connected and sends already, so its frames wait for the claim.
        let (admitted, session) = if connection.is_peer() {
            let session = attachment.await;
            (admission.await?, session)
        } else {
            (admission.await?, attachment.await)
        };
        Ok(self
            .streams
            .tasks
            .spawn(run(admitted, media, session, started)))
    }
}

/// Serves a session until the client leaves or must leave.
async fn run(
    admitted: Admitted,
    mut media: mpsc::Receiver<Received>,
    session: Remote,
    started: Instant,
) -> Option<End> {
    let claimed = match admitted {
        Admitted::Claimed(publisher) => Ok(Some((*publisher, None))),
        Admitted::Takeover(takeover) => (takeover.complete(media.recv()).await)
            .map(|claimed| claimed.map(|(publisher, first)| (publisher, Some(first)))),
    };
    let end = match claimed {
        Ok(Some((mut publisher, first))) => {
            let end = forward(&mut publisher, first, &mut media, &session, started).await;
            publisher.close().await;
            end.err()
        }
        Ok(None) => None,
        Err(end) => Some(end),
    };
    if let Some(end) = &end {
        rejected(end.slug());
        tracing::info!(reason = %end, "WebRTC publisher disconnected");
    }
    session.close().await;
    end
}

/// Publishes `first` and the frames that follow it. `Ok` if the client has left.
async fn forward(
    publisher: &mut Publisher,
    first: Option<Received>,
    media: &mut mpsc::Receiver<Received>,
    session: &Remote,
    started: Instant,
) -> Result<(), End> {
    let key_frame_requests = publisher.key_frame_requests();
    let mut writer = Writer {
        started,
        clocks: TrackClocks::default(),
        audio: AudioOrder::new(),
    };
    if let Some(first) = first {
        writer.write(publisher, &first)?;
    }
    let mut waiting = Vec::new();
    loop {
        let due = writer.audio.poll_timeout();
        tokio::select! {
            // The layers of a frame come together.
            count = media.recv_many(&mut waiting, MAX_WAITING) => match count {
                0 => return Ok(writer.release_audio(publisher, None)?),
                _ => waiting.drain(..).try_for_each(|received| writer.write(publisher, &received))?,
            },
            () = sleep_until_some(due.map(Into::into)) => writer.release_audio(publisher, due)?,
            () = key_frame_requests.notified() => session.request_key_frame(),
            end = publisher.ended() => return Err(end),
        }
    }
}

/// Writes what a session receives to its publisher.
struct Writer {
    started: Instant,
    clocks: TrackClocks,
    /// Each packet with whether it was muted when it arrived.
    audio: AudioOrder<(Packet, bool)>,
}

impl Writer {
    fn write(&mut self, publisher: &mut Publisher, received: &Received) -> Result<(), MediaError> {
        let Received {
            kind,
            is_muted,
            data,
            ..
        } = received;
        publisher.received(data.data.len());
        let timestamp = timestamp(&mut self.clocks, self.started, received);
        for packet in packets(received, timestamp) {
            if *kind == Kind::Video {
                publisher.set_muted(*kind, *is_muted);
                publisher.write(packet)?;
                continue;
            }
            let (now, number) = (data.network_time, **data.seq_range.start());
            self.audio.push(now, number, (packet.clone(), *is_muted));
            self.release_audio(publisher, Some(now))?;
            publisher.set_muted(*kind, *is_muted);
            publisher.write_voice(packet, data.ext_vals.audio_level)?;
        }
        Ok(())
    }

    /// Writes the audio that need not wait at this time; without one, all of it.
    fn release_audio(
        &mut self,
        publisher: &mut Publisher,
        now: Option<Instant>,
    ) -> Result<(), MediaError> {
        while let Some(now) = now.or(self.audio.poll_timeout())
            && let Some((packet, is_muted)) = self.audio.poll(now)
        {
            publisher.set_muted(Kind::Audio, is_muted);
            publisher.write(packet)?;
        }
        Ok(())
    }
}

/// A frame's time in µs since the session `started`.
fn timestamp(clocks: &mut TrackClocks, started: Instant, received: &Received) -> i64 {
    let Received {
        kind, place, data, ..
    } = received;
    let source = ClockId::new(*kind, place.layer);
    clocks.set_section(source, data.mid);
    if let Some(report) = &data.last_sender_info {
        let wall = report.ntp_time.duration_since(UNIX_EPOCH);
        let wall = wall.map_or(0, |wall| wall.as_micros() as u64);
        clocks.report(source, wall, micros(report.rtp_time));
    }
    let arrived = data.network_time.saturating_duration_since(started);
    clocks.map(source, micros(data.time), arrived.as_micros() as u64) as i64
}

/// A simulcast layer may belong to two tracks: the stream's first one, and its own.
fn packets(received: &Received, timestamp: i64) -> Vec<Packet> {
    let Received {
        kind, place, data, ..
    } = received;
    let packet = |track, codec, content| Packet {
        track,
        timestamp,
        codec,
        content,
    };
    let media = |key, data| Content::Media {
        key,
        composition: 0,
        data,
    };
    if *kind == Kind::Audio {
        let content = media(true, Bytes::copy_from_slice(&data.data));
        return vec![packet(0, Codec::Audio(AudioCodec::Opus), content)];
    }
    let (codec, unit) = match data.params.spec().codec {
        str0m::format::Codec::Vp8 => {
            let config = vp8::config_of(&data.data).map(Bytes::copy_from_slice);
            let data = Bytes::copy_from_slice(&data.data);
            (VideoCodec::Vp8, AccessUnit { config, data })
        }
        _ => (VideoCodec::H264, AccessUnit::parse(&data.data)),
    };
    let frame = (!unit.data.is_empty()).then(|| media(data.is_keyframe(), unit.data));
    let contents = [unit.config.map(Content::Config), frame];
    let first = place.is_first.then_some(0);
    let own = place.is_smaller.then_some(place.layer + 1);
    let mut packets = Vec::new();
    for track in first.into_iter().chain(own) {
        let contents = contents.iter().flatten().cloned();
        packets.extend(contents.map(|it| packet(track, Codec::Video(codec), it)));
    }
    packets
}

fn micros(time: MediaTime) -> u64 {
    (u128::from(time.numer()) * 1_000_000 / u128::from(time.denom())) as u64
}
