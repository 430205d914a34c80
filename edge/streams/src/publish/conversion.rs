//! Makes the audio track that a publisher does not send, of the one that it sends.

use std::{iter, pin::pin, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt;
use longspan_media::{AudioCodec, GroupStart, Kind, Reassembler, Sample, converted::aac_track};
use longspan_proto::{
    ids::{Position, TrackId},
    wire::Start,
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Handle, Publisher},
};
use longspan_transcode::{Converter, Groups};
use metrics::{Gauge, gauge};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

use super::slots::Applicant;

/// How long a track is converted after its last subscriber has left. Viewers come back, and players open connections
/// one after the other.
const LINGER: Duration = Duration::from_secs(5);

/// How many waiting packets are converted at once: half a second. On a busy machine the change to another thread and
/// back takes longer than one packet lasts.
const BATCH: usize = 25;

/// Converts one generation's audio while somebody subscribes to the result.
pub(super) struct Conversion {
    pub(super) node: Handle,
    /// What the publisher sends.
    pub(super) source: TrackId,
    pub(super) to: AudioCodec,
    pub(super) target: Target,
    pub(super) applicant: Applicant,
    /// Cancelled when the source has ended.
    pub(super) ended: CancellationToken,
}

/// Why a conversion stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stopped {
    /// Nobody subscribes any more.
    Unused,
    /// The source has ended.
    Ended,
}

impl Conversion {
    /// Runs until the source has ended.
    pub(super) async fn run(mut self) {
        let mut subscribed = self.target.track.subscribed();
        loop {
            let slot = async {
                let _ = subscribed.wait_for(|subscribed| *subscribed).await;
                tokio::select! {
                    slot = self.applicant.acquire() => Some(slot),
                    _ = subscribed.wait_for(|subscribed| !subscribed) => None,
                }
            };
            let slot = tokio::select! {
                slot = slot => slot,
                () = self.ended.cancelled() => return,
            };
            if slot.is_some() && self.convert().await == Stopped::Ended {
                return;
            }
        }
    }

    async fn convert(&mut self) -> Stopped {
        let _running = Running::new(self.to);
        let start = match self.to {
            // Browsers start at the newest group.
            AudioCodec::Opus => Start::Latest,
            // HLS players start some seconds ago: they get all that is cached.
            AudioCodec::Aac => Start::At(Position {
                group: self.target.last.map_or(0, |(group, _)| group),
                frame: 0,
            }),
        };
        let (source, origin) = (self.source.clone(), self.node.id().clone());
        let mut source = self.node.subscribe(source, origin, start, Duration::ZERO);
        let mut unused = pin!(unused(self.target.track.subscribed()));
        let mut converter = Converter::new(self.to);
        let mut groups = Groups::default();
        let mut reassembler = Reassembler::new(Kind::Audio);
        loop {
            let event = tokio::select! {
                event = source.next() => event,
                () = &mut unused => return Stopped::Unused,
            };
            let waiting = iter::from_fn(|| source.next().now_or_never());
            let (mut samples, mut has_ended) = (Vec::new(), false);
            for event in iter::once(event).chain(waiting).take(BATCH) {
                match event {
                    Some(LocalEvent::Group(header)) => groups.begin(GroupStart {
                        group: header.group,
                        first_index: 0,
                        timestamp: header.timestamp,
                        origin_time: header.origin_time,
                    }),
                    Some(LocalEvent::Frame {
                        group,
                        index,
                        frame,
                        ..
                    }) => {
                        if let Ok(Some((_, sample))) = reassembler.push(group, index, frame) {
                            samples.push(sample);
                        }
                    }
                    Some(LocalEvent::End { .. }) | None => {
                        has_ended = true;
                        break;
                    }
                    Some(_) => {}
                }
            }
            let work = move |converter: &mut Converter| {
                for sample in &samples {
                    converter.push(sample);
                }
                if has_ended {
                    converter.finish();
                }
            };
            converter = apart(converter, work).await;
            self.target.publish(&mut converter, &mut groups);
            if has_ended {
                return Stopped::Ended;
            }
        }
    }
}

/// Runs some ms of work apart from the threads of the runtime, which have others to serve. If the converter panics,
/// another one continues with the next samples.
async fn apart(
    mut converter: Converter,
    work: impl FnOnce(&mut Converter) + Send + 'static,
) -> Converter {
    let to = converter.to();
    let done = spawn_blocking(move || {
        work(&mut converter);
        converter
    });
    done.await.unwrap_or_else(|_| Converter::new(to))
}

/// Waits until nobody has subscribed for [`LINGER`].
async fn unused(mut subscribed: watch::Receiver<bool>) {
    loop {
        if subscribed.wait_for(|subscribed| !subscribed).await.is_err() {
            return;
        }
        tokio::select! {
            () = sleep(LINGER) => return,
            _ = subscribed.wait_for(|subscribed| *subscribed) => {}
        }
    }
}

/// The track of converted audio.
pub(super) struct Target {
    track: Publisher,
    /// The decoder config of its samples.
    config: Option<Bytes>,
    /// Group and timestamp of its newest sample.
    last: Option<(u64, u64)>,
}

impl Target {
    pub(super) fn new(track: Publisher, codec: AudioCodec) -> Target {
        Target {
            track,
            config: (codec == AudioCodec::Aac).then(|| aac_track().config),
            last: None,
        }
    }

    /// Publishes what is converted.
    fn publish(&mut self, converter: &mut Converter, groups: &mut Groups) {
        while let Some(sample) = converter.poll() {
            if let Some(group) = groups.group_of(sample.timestamp) {
                self.publish_sample(sample, group);
            }
        }
    }

    fn publish_sample(&mut self, mut sample: Sample, group: GroupStart) {
        let position = (group.group, sample.timestamp);
        if self.last.is_some_and(|last| position <= last) {
            // An earlier conversion published it.
            return;
        }
        if self.last.is_none_or(|(last, _)| last < group.group) {
            self.track
                .group(group.group, sample.timestamp, group.origin_time);
            sample.config = self.config.clone();
        }
        self.last = Some(position);
        match sample.to_frame() {
            Ok(frame) => self.track.frame(frame),
            Err(error) => tracing::error!(%error, "could not publish transcoded audio"),
        }
    }
}

/// A conversion in the metrics, until dropped.
struct Running(Gauge);

impl Running {
    fn new(to: AudioCodec) -> Running {
        let (from, to) = match to {
            AudioCodec::Opus => ("aac", "opus"),
            AudioCodec::Aac => ("opus", "aac"),
        };
        let running = gauge!("longspan_transcodes", "from" => from, "to" => to);
        running.increment(1);
        Running(running)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
