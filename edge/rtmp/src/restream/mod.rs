//! Does the controller's restream jobs. Each is one more viewer of the stream's RTMP feed, so it has no queue of its
//! own, and skips to the newest key frame when its destination is slow.
//!
//! * `dial`: opens the connection. `connection`: drives a [`Client`](crate::client::Client) on it.
//! * `sequencer`: makes a connection's messages of the feed's frames. `dubbing`: adds another stream's audio.

mod connection;
mod dial;
mod dubbing;
mod sequencer;

use std::{
    ops::RangeInclusive,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{FutureExt, Stream, StreamExt, stream};
use longspan_access::auth::Verb;
use longspan_jobs::Job;
use longspan_proto::{
    allow_list::AllowList,
    backoff::Backoff,
    control::{Restream, RestreamStatus, job::Task},
    destination::Destination,
    ids::{NameError, RoomName},
};
use longspan_rooms::{Permit, Protocol};
use longspan_streams::{
    Streams,
    muxed::{Format, Frame, Video, Viewer},
    subscribe::WatchError,
};
use metrics::{counter, describe_counter};
use tokio::time::{Instant, sleep, timeout};

use self::{
    connection::{Connection, LIVE_AFTER},
    dubbing::Dubbing,
    sequencer::Sequencer,
};

const RESTREAM: Protocol = Protocol {
    name: "restream",
    sessions: "restream",
    bytes: "restream",
    url: |edge| &edge.rtmp_url,
};

/// The pauses between attempts.
const RETRY: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(15);
/// The pause while the stream has no publisher, and between checks of the edge's health.
const INTERVAL: Duration = Duration::from_millis(250);
/// The pauses start again from the shortest after a connection that has lasted this long.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// How long the end of the stream may take to send.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new connection waits for the stream that has its audio.
const VOICE_WAIT: Duration = Duration::from_secs(1);
/// About how many bytes are collected for one write.
const WRITE_SIZE: usize = 64 * 1024;

/// Takes restream jobs from now on.
pub fn serve_restreams(streams: &Arc<Streams>) {
    describe_counter!(
        "longspan_restream_failures_total",
        "Connections to restream destinations that could not be made or were lost"
    );
    counter!("longspan_restream_failures_total").increment(0);
    let weak = Arc::downgrade(streams);
    streams.jobs.serve(move |job| {
        task(&job)?;
        let streams = Weak::upgrade(&weak)?;
        Some(Push { streams, job }.run().boxed())
    });
}

fn task(job: &Job) -> Option<Restream> {
    match job.task()? {
        Task::Restream(task) => Some(task),
        _ => None,
    }
}

/// Why an attempt has ended.
enum End {
    /// The stream has ended, or has not begun.
    NoStream,
    /// This edge cannot read the stream, but another one may.
    Edge(String),
    /// The destination cannot be reached, or does not take the stream.
    Destination(String),
}

/// One job.
struct Push {
    streams: Arc<Streams>,
    job: Job,
}

impl Push {
    async fn run(self) {
        let mut backoff = Backoff::default();
        let attempts = async {
            while let Some(task) = task(&self.job) {
                let end = self.attempt(&task, &mut backoff).await;
                self.report(|it| it.is_live = false);
                let mut pause = INTERVAL;
                match end {
                    End::NoStream => self.job.update(|it| it.is_failing = false),
                    End::Edge(why) => {
                        self.job.set_error(why);
                        self.job.update(|it| it.is_failing = true);
                        pause = backoff.next(RETRY, rand::random());
                    }
                    End::Destination(why) => {
                        counter!("longspan_restream_failures_total").increment(1);
                        self.job.set_error(why);
                        pause = backoff.next(RETRY, rand::random());
                    }
                }
                // The job may have moved. Servers that prefer the newest publisher then drop one edge for the other.
                if !self.streams.node.has_controller() {
                    pause = *RETRY.end();
                }
                sleep(pause).await;
            }
        };
        tokio::select! {
            _ = self.streams.stop.run_until_cancelled(attempts) => {}
            Some(()) = self.class_ended() => self.report(|it| it.is_live = false),
        }
    }

    /// None if the job outlasts its class. The controller withdraws it too, unless that is out of reach.
    async fn class_ended(&self) -> Option<()> {
        let task = task(&self.job).filter(|task| task.class_ms > 0)?;
        let name = RoomName {
            tenant: task.tenant.parse().ok()?,
            room: task.room.parse().ok()?,
        };
        let room = self.streams.rooms.get(&name).ok()?;
        let mut states = room.state();
        let ended = states.wait_for(|state| {
            let control = state.as_ref().and_then(|state| state.control.as_ref());
            control.is_some_and(|control| control.ended_ms > task.class_ms)
        });
        ended.await.ok().map(drop)
    }

    /// Connects only when there is a frame to send: servers drop a publisher that is silent.
    async fn attempt(&self, task: &Restream, backoff: &mut Backoff) -> End {
        let ((permit, voice), destination, allowed) = match parse(task) {
            Ok(parsed) => parsed,
            Err(why) => return End::Edge(format!("the job is invalid: {why}")),
        };
        if let Err(why) = self.streams.node.ready() {
            return End::Edge(why);
        }
        let viewer = match self
            .streams
            .watch(&permit, None, Format::Rtmp, Video::Always)
            .await
        {
            Ok(viewer) => viewer,
            Err(WatchError::UnknownStream { .. }) => return End::NoStream,
            Err(why) => return End::Edge(why.to_string()),
        };
        self.job.update(|it| it.is_failing = false);
        let connection = match Connection::open(&destination, &allowed, &self.streams.limits).await
        {
            Ok(connection) => connection,
            Err(why) => return End::Destination(why),
        };
        tracing::info!(restream = task.id, %destination, address = %connection.address, "restreaming");
        self.report(|it| it.connections += 1);
        let (since, address) = (Instant::now(), connection.address);
        let is_forbidden = |task: &Task| {
            let Task::Restream(task) = task else {
                return true;
            };
            !AllowList::parse(&task.allow)
                .is_ok_and(|it| it.allows(&destination.host, address.ip()))
        };
        let end = tokio::select! {
            result = self.push(connection, viewer, voice) => result.map_or_else(End::Destination, |()| End::NoStream),
            () = self.job.wait_for(is_forbidden) => {
                End::Destination(format!("{} is no longer allowed by controller.outbound_allow", destination.host))
            }
            never = self.report_health() => never,
        };
        if since.elapsed() >= STABLE_AFTER {
            backoff.reset();
        }
        end
    }

    /// The frames of a stream, whenever it is published.
    fn frames_of(&self, permit: Option<Permit>) -> impl Stream<Item = Frame> {
        stream::unfold(
            (permit, None::<Viewer>),
            move |(permit, mut viewer)| async move {
                loop {
                    match &mut viewer {
                        Some(current) => match current.next().await {
                            Some(frame) => return Some((frame, (permit, viewer))),
                            None => viewer = None,
                        },
                        None => {
                            viewer = self
                                .streams
                                .watch(permit.as_ref()?, None, Format::Rtmp, Video::Always)
                                .await
                                .ok();
                            if viewer.is_none() {
                                sleep(INTERVAL).await;
                            }
                        }
                    }
                }
            },
        )
    }

    /// Sends the stream until it ends, with the audio of `voice` while that is published.
    async fn push(
        &self,
        mut connection: Connection,
        mut viewer: Viewer,
        voice: Option<Permit>,
    ) -> Result<(), String> {
        let (mut sequencer, mut dubbing) = (
            Sequencer::default(),
            voice.as_ref().map(|_| Dubbing::default()),
        );
        let mut voice = self.frames_of(voice).boxed().fuse();
        // Some destinations take only the first format of the audio.
        if let (Ok(Some(first)), Some(dubbing)) =
            (timeout(VOICE_WAIT, voice.next()).await, &mut dubbing)
        {
            let cached = std::iter::from_fn(|| voice.next().now_or_never().flatten());
            [first]
                .into_iter()
                .chain(cached)
                .for_each(|frame| drop(dubbing.other(frame)));
        }
        let mut live = pin!(sleep(LIVE_AFTER).fuse());
        loop {
            let is_idle = connection.is_flushed();
            tokio::select! {
                sent = connection.transfer() => {
                    let sent = sent?;
                    viewer.sent(sent);
                    self.report(|it| {
                        it.sent_bytes += sent as u64;
                        it.skipped_frames += viewer.take_skipped();
                    });
                }
                frame = viewer.next(), if is_idle => {
                    let Some(frame) = frame else { break };
                    let client = &mut connection.client;
                    let mut next = Some(frame);
                    while let Some(frame) = next {
                        let frame = match &mut dubbing {
                            Some(dubbing) => dubbing.own(frame),
                            None => Some(frame),
                        };
                        frame.into_iter().for_each(|frame| sequencer.send(frame, client));
                        next = (client.output().len() < WRITE_SIZE).then(|| viewer.try_next()).flatten();
                    }
                }
                Some(frame) = voice.next(), if is_idle => {
                    if let Some(frame) = dubbing.as_mut().and_then(|dubbing| dubbing.other(frame)) {
                        sequencer.send(frame, &mut connection.client);
                    }
                }
                () = &mut live => {
                    self.report(|it| it.is_live = true);
                    self.job.set_error(String::new());
                }
            }
        }
        let _ = timeout(CLOSE_TIMEOUT, connection.close()).await;
        Ok(())
    }

    /// Asks for another edge while this one drains or has no relay. The push continues until it is withdrawn.
    async fn report_health(&self) -> End {
        loop {
            let is_healthy =
                self.streams.rooms.admission.is_open() && self.streams.node.ready().is_ok();
            self.job.update(|it| it.is_failing = !is_healthy);
            sleep(INTERVAL).await;
        }
    }

    fn report(&self, change: impl FnOnce(&mut RestreamStatus)) {
        self.job
            .update(|it| change(it.restream.get_or_insert_default()));
    }
}

/// For the stream, and for the one whose audio it prefers.
type Permits = (Permit, Option<Permit>);

fn parse(task: &Restream) -> Result<(Permits, Destination, AllowList), String> {
    let permit = |stream: &str| {
        let room = RoomName {
            tenant: task.tenant.parse()?,
            room: task.room.parse()?,
        };
        let (stream, identity) = (stream.parse()?, format!("restream:{}", task.id));
        Ok::<_, NameError>(Permit::internal(
            RESTREAM,
            Verb::Watch,
            room,
            stream,
            &identity,
        ))
    };
    let permit = |stream| permit(stream).map_err(|why| why.to_string());
    let voice = (!task.audio.is_empty()).then(|| permit(&task.audio));
    Ok((
        (permit(&task.stream)?, voice.transpose()?),
        Destination::parse(&task.url, Some(&task.key)).map_err(|why| why.to_string())?,
        AllowList::parse(&task.allow)?,
    ))
}
