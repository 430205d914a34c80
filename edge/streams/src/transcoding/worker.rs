//! Does the controller's transcode jobs. A job that fails ends; the controller decides where and when to try again.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::FutureExt;
use longspan_jobs::{
    Job,
    ffmpeg::{Ffmpeg, Process},
};
use longspan_media::{Catalog, Kind, Profile, Sample};
use longspan_proto::{
    control::{Transcode, job::Task},
    ids::{Generation, NameError, RoomName, TrackId},
};
use longspan_rooms::{Room, origin};
use longspan_transcode::video::Settings;
use metrics::{counter, gauge};
use tokio::{
    sync::watch,
    time::{Instant, interval_at, sleep, timeout},
};

use super::output::Output;
use crate::{
    streams::Streams,
    subscribe::{VideoSubscription, fetch_catalog},
};

/// The subject of the node's warning.
const FFMPEG: &str = "ffmpeg";
const OVERLOADED: &str = "the edge is short of CPU";

/// The pause after a failed test of ffmpeg, and between checks of the edge's health.
const TEST_AGAIN: Duration = Duration::from_secs(10);
const HEALTH_CHECK: Duration = Duration::from_millis(250);
/// How long a job waits for the state of its room and for the catalog.
const START_TIMEOUT: Duration = Duration::from_secs(8);
/// A job ends when the publisher's edge has not subscribed for this long, also without a controller.
const UNUSED: Duration = Duration::from_secs(10);

/// ffmpeg is given up when more video than this waits for it, and has not become less, at several reviews in a row.
/// A busy machine may hold it back for some seconds, and another process would have to catch up even more.
const MAX_TRANSCODE_BACKLOG: Duration = Duration::from_secs(3);
const REVIEW: Duration = Duration::from_secs(2);
const STUCK_REVIEWS: u32 = 4;
/// The same at once for so many bytes.
const MAX_TRANSCODE_INPUT: usize = 64 << 20;

/// The frame rates that the encoder assumes if the publisher reports none.
const CAMERA_RATE: f64 = 30.0;
const SCREEN_RATE: f64 = 15.0;

/// Whether and how this edge transcodes.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// How many renditions at once; 0: none.
    pub jobs: u32,
    /// The operator has not asked for it: it begins once ffmpeg works, and is no reason for a warning until then.
    pub is_optional: bool,
    /// With what.
    pub ffmpeg: Ffmpeg,
}

/// Takes transcode jobs from now on, if the configuration allows any.
pub fn serve(streams: &Arc<Streams>, config: Config) {
    if config.jobs == 0 {
        return;
    }
    counter!("longspan_video_transcode_failures_total").increment(0);
    if !config.is_optional {
        offer(streams, config.jobs);
    }
    let abilities = report_abilities(streams.clone(), config.clone());
    streams
        .tasks
        .spawn(streams.stop.clone().run_until_cancelled_owned(abilities));
    let weak = Arc::downgrade(streams);
    streams.jobs.serve(move |job| {
        let Task::Transcode(task) = job.task()? else {
            return None;
        };
        let (streams, ffmpeg) = (weak.upgrade()?, config.ffmpeg.clone());
        Some(
            Worker {
                streams,
                ffmpeg,
                job,
                task,
            }
            .run()
            .boxed(),
        )
    });
}

fn offer(streams: &Streams, jobs: u32) {
    (streams.jobs).update_abilities(|it| it.transcode_slots = jobs);
    streams.publications.demands.assume_available();
}

async fn report_abilities(streams: Arc<Streams>, config: Config) {
    let refuse = |why: &str| {
        streams
            .jobs
            .update_abilities(|it| it.transcode_refusal = why.into())
    };
    let mut logged = String::new();
    while let Err(why) = config.ffmpeg.test().await {
        let warning = format!("cannot transcode video: {why}");
        if logged != warning {
            tracing::warn!("{warning}");
            logged.clone_from(&warning);
        }
        if !config.is_optional {
            refuse(&why);
            streams.node.set_warning(FFMPEG, Some(warning));
        }
        sleep(TEST_AGAIN).await;
    }
    if config.is_optional {
        offer(&streams, config.jobs);
    }
    streams.converter.ffmpeg.get_or_init(|| config.ffmpeg);
    streams.node.set_warning(FFMPEG, None);
    loop {
        refuse(if streams.is_overloaded() {
            OVERLOADED
        } else {
            ""
        });
        sleep(HEALTH_CHECK).await;
    }
}

/// One job.
struct Worker {
    streams: Arc<Streams>,
    ffmpeg: Ffmpeg,
    job: Job,
    task: Transcode,
}

impl Worker {
    async fn run(self) {
        let result = tokio::select! {
            result = self.transcode() => result,
            () = self.watch_health() => Err(OVERLOADED.to_owned()),
            () = self.streams.stop.cancelled() => Ok(()),
        };
        if let Err(why) = &result {
            counter!("longspan_video_transcode_failures_total").increment(1);
            self.job.set_error(why.clone());
        }
        self.job
            .update(|it| (it.is_done, it.is_failing) = (true, result.is_err()));
    }

    /// Returns when the edge is overloaded. While it drains, the job asks for another edge and continues.
    async fn watch_health(&self) {
        while !self.streams.is_overloaded() {
            self.job
                .update(|it| it.is_failing = !self.streams.rooms.admission.is_open());
            sleep(HEALTH_CHECK).await;
        }
    }

    async fn transcode(&self) -> Result<(), String> {
        let id = self
            .track()
            .map_err(|why| format!("the job is invalid: {why}"))?;
        let profile = Profile::from_name(&self.task.rendition).ok_or("the rendition is unknown")?;
        let room = self
            .streams
            .rooms
            .get(&id.room)
            .map_err(|why| why.to_string())?;
        let mut output = Output::new(self.streams.node.publish(id.clone()));
        let subscribed = output.track.subscribed();
        let work = async {
            let subscribed = timeout(START_TIMEOUT, self.subscribe(&room, &id)).await;
            let (mut source, catalog) = subscribed
                .ok()
                .flatten()
                .ok_or("the stream does not reach this edge")?;
            let settings = self.settings(&catalog, profile);
            let mut usage = Usage::new(&room, profile);
            let mut next = source.next().await;
            while let Some(frame) = next {
                next = match frame.config {
                    Some(_) => {
                        let process = self.ffmpeg.start(settings, &frame)?;
                        drive(process, &mut source, &mut output, &mut usage).await?
                    }
                    None => source.next().await,
                };
            }
            Ok(())
        };
        tokio::select! {
            result = work => result,
            () = unused(subscribed) => Ok(()),
        }
    }

    /// The track for the result.
    fn track(&self) -> Result<TrackId, NameError> {
        Ok(TrackId {
            room: RoomName {
                tenant: self.task.tenant.parse()?,
                room: self.task.room.parse()?,
            },
            stream: self.task.stream.parse()?,
            track: self.task.track.parse()?,
            generation: Generation(self.task.generation),
        })
    }

    async fn subscribe(&self, room: &Room, id: &TrackId) -> Option<(VideoSubscription, Catalog)> {
        let (mut state, mut named, node) = (room.state(), None, &self.streams.node);
        let is_named = state.wait_for(|state| {
            named = state.as_ref().and_then(|state| origin(state, &id.stream));
            named
                .as_ref()
                .is_some_and(|it| it.generation == id.generation)
        });
        is_named.await.ok()?;
        let source = TrackId {
            track: Kind::Video.track(),
            ..id.clone()
        };
        let named = named?;
        let video = VideoSubscription::new(node, source, &named, self.task.from_group);
        Some((
            video,
            fetch_catalog(node, &id.room, &id.stream, &named).await?,
        ))
    }

    fn settings(&self, catalog: &Catalog, profile: Profile) -> Settings {
        let video = catalog.video();
        let usual = match catalog.is_screen {
            true => SCREEN_RATE,
            false => CAMERA_RATE,
        };
        Settings {
            profile,
            encoder: self.ffmpeg.encoder,
            framerate: video
                .and_then(|it| it.framerate)
                .unwrap_or(usual)
                .clamp(1.0, 120.0)
                .round() as u32,
            codec: catalog.video_codec(),
            from: self.task.from_timestamp,
        }
    }
}

/// Runs a process until the source ends, or has a frame that needs another process. Returns that frame.
async fn drive(
    mut process: Process,
    source: &mut VideoSubscription,
    output: &mut Output,
    usage: &mut Usage<'_>,
) -> Result<Option<Sample>, String> {
    let mut reviews = interval_at(Instant::now() + REVIEW, REVIEW);
    reviews.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut following, mut backlog, mut stuck) = (None, Duration::ZERO, 0);
    loop {
        tokio::select! {
            frame = source.next(), if following.is_none() => match frame {
                Some(frame) if process.pipe.accepts(&frame) => process.pipe.write(&frame),
                other => {
                    following = Some(other);
                    process.close();
                }
            },
            transcoded = process.next() => match (transcoded?, following.as_mut()) {
                (Some(frame), _) => output.publish(frame),
                (None, Some(following)) => return Ok(following.take()),
                (None, None) => return Err(process.exit_reason().await),
            },
            _ = reviews.tick() => {
                usage.count();
                let before = std::mem::replace(&mut backlog, process.pipe.backlog());
                let is_stuck = backlog >= before && (backlog > MAX_TRANSCODE_BACKLOG || following.is_some());
                stuck = if is_stuck { stuck + 1 } else { 0 };
                if stuck >= STUCK_REVIEWS || process.pipe.input().len() > MAX_TRANSCODE_INPUT {
                    return Err(process.explain("ffmpeg hangs, is too slow, or cannot decode the video"));
                }
            }
        }
    }
}

/// Waits until nobody has subscribed for [`UNUSED`].
async fn unused(mut subscribed: watch::Receiver<bool>) {
    while timeout(UNUSED, subscribed.wait_for(|it| *it))
        .await
        .is_ok_and(|it| it.is_ok())
    {
        let _ = subscribed.wait_for(|it| !it).await;
    }
}

/// Counts a job in its room's usage and in the metrics, until dropped.
struct Usage<'a> {
    room: &'a Room,
    running: metrics::Gauge,
    counted: Instant,
}

impl<'a> Usage<'a> {
    fn new(room: &'a Room, profile: Profile) -> Usage<'a> {
        let running = gauge!("longspan_video_transcodes", "rendition" => profile.name());
        running.increment(1);
        Usage {
            room,
            running,
            counted: Instant::now(),
        }
    }

    fn count(&mut self) {
        let ms = self.counted.elapsed().as_millis() as u64;
        self.counted += Duration::from_millis(ms);
        self.room.transcoded_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Drop for Usage<'_> {
    fn drop(&mut self) {
        self.count();
        self.running.decrement(1);
    }
}
