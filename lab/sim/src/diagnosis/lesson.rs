//! A lesson of one teacher and one viewer, and the rows that its nodes write.
//!
//! Forwarding, FEC, probing, failovers and routing are the product's, and so are the measurement of late frames,
//! [`Stalls`], [`Link::sample`] and [`Node::sample`].
//! Modelled are the loop that samples a node (`relay/monitor`), the edge's logs (`edge/streams/quality`),
//! the player, and everything outside the backbone: a publisher's uplink only pauses its frames, and a viewer's
//! connection only blocks or lags.

use std::{collections::BTreeMap, mem::take, time::Duration};

use longspan_proto::{ids::NodeId, time::Time, wire::Priority};
use longspan_relay::{forward::FailoverCause, repair::policy::DEADLINE};
use longspan_telemetry::{
    Body, Failover, Feed, INTERVAL, Link, Node, Player, Row, STALL_MS, STILL_STALL_MS, Session,
    Stalls,
};

use crate::{Rng, World};

/// The tracks, with the priority and the bytes of a group's first frame and of the others.
pub(super) const AUDIO: usize = 0;
pub(super) const VIDEO: usize = 1;
const SHAPES: [[(Priority, usize); 2]; 2] = [
    [(Priority::Realtime, 240); 2],
    [(Priority::VideoKey, 12_000), (Priority::VideoDelta, 3_000)],
];
const SETTLE: Duration = Duration::from_secs(12);
/// The interval of frames, and of the simulation's steps.
const STEP: Duration = Duration::from_millis(40);
/// How often nodes sample their links.
const SAMPLE_MS: u64 = 240;
/// As in the client library.
const FREEZE_MS: u64 = 1_500;

/// The viewer's connection to its edge.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Connection {
    Works,
    /// It accepts nothing.
    Blocked,
    /// It delivers nothing, but the edge does not notice.
    BlockedBehindBuffers,
    /// It carries this percentage of the stream's bitrate.
    Slow(u64),
}

#[derive(Default)]
struct Sampled {
    sampled_ms: u64,
    recorded_ms: u64,
    load: Node,
    failovers_until: Time,
    links: BTreeMap<NodeId, Link>,
}

pub(super) struct Lesson {
    pub world: World,
    pub connection: Connection,
    pub rows: Vec<(NodeId, Row)>,
    /// For each track.
    streams: [usize; 2],
    viewers: [usize; 2],
    track_stalls: [Stalls; 2],
    nodes: Vec<Sampled>,
    /// The waits of the publisher's session, the stream's arrival, the viewer's session and the player.
    stalls: [Stalls; 4],
    behind_ms: u64,
    frames: u64,
    dropped: usize,
    feed: Feed,
}

impl Lesson {
    /// Between two random edges whose path has a link between two relays.
    pub fn new(mut world: World, rng: &mut Rng) -> Lesson {
        world.run(SETTLE);
        let sites = world.layout.relays;
        let (streams, viewers) = loop {
            let [origin, edge] = [(); 2].map(|()| sites + rng.below(sites as u64) as usize);
            let streams = SHAPES.map(|shape| {
                let stream = world.add_small_stream(origin, STEP, 25);
                world.streams[stream].shape = Some(shape);
                world.publish(stream);
                stream
            });
            let viewers = streams.map(|stream| world.view(edge, stream, 4_000));
            world.run(Duration::from_secs(4));
            if world.viewers[viewers[VIDEO]].seen.path.len() >= 4 {
                break (streams, viewers);
            }
            viewers.into_iter().for_each(|viewer| world.leave(viewer));
            streams
                .into_iter()
                .for_each(|stream| world.unpublish(stream));
        };
        for viewer in viewers {
            world.viewers[viewer].seen.longest_flight = Default::default();
            world.viewers[viewer].punctuality.take(world.now);
        }
        let now_ms = world.now.as_micros() / 1_000;
        let sampled = |node: &crate::node::Node| Sampled {
            sampled_ms: now_ms,
            recorded_ms: now_ms,
            failovers_until: node.clock.local_time(world.now),
            ..Sampled::default()
        };
        Lesson {
            nodes: world.nodes.iter().map(sampled).collect(),
            dropped: world.viewers[viewers[VIDEO]].seen.dropped.len(),
            world,
            connection: Connection::Works,
            rows: Vec::new(),
            streams,
            viewers,
            track_stalls: Default::default(),
            stalls: Default::default(),
            behind_ms: 0,
            frames: 0,
            feed: Feed::default(),
        }
    }

    /// The nodes that the video crosses.
    pub fn path(&self) -> Vec<usize> {
        let path = &self.world.viewers[self.viewers[VIDEO]].seen.path;
        path.iter()
            .map(|node| self.world.layout.index(node))
            .collect()
    }

    /// The publisher sends nothing on these tracks.
    pub fn pause(&mut self, tracks: &[usize], for_ms: u64) {
        for every in [Duration::from_millis(for_ms), STEP] {
            for track in tracks {
                self.world.streams[self.streams[*track]].every = every;
            }
            self.run(2 * STEP.as_millis() as u64);
        }
    }

    /// Whether a frame since this time has missed the deadline, or the next one was not published within that.
    pub fn has_late_frames(&self, since_ms: u64) -> bool {
        self.viewers.iter().any(|viewer| {
            let arrivals = self.world.viewers[*viewer].arrivals.windows(2);
            let mut since = arrivals.filter(|pair| pair[0][0].as_micros() >= 1_000 * since_ms);
            since.any(|pair| {
                // The rest of a group can arrive after the start of the next one.
                let due = pair[1][0].min(pair[0][0] + STEP);
                pair[1][1] > due + DEADLINE
            })
        })
    }

    pub fn now_ms(&self) -> u64 {
        self.world.now.as_micros() / 1_000
    }

    pub fn run(&mut self, for_ms: u64) {
        for _ in 0..for_ms / STEP.as_millis() as u64 {
            let before = self.world.now;
            self.world.run_until(before + STEP);
            self.observe_users(before);
            for node in 0..self.nodes.len() {
                if !self.world.alive(node) {
                    let now_ms = self.now_ms();
                    (self.nodes[node].sampled_ms, self.nodes[node].recorded_ms) = (now_ms, now_ms);
                } else if self.world.runs(node)
                    && self.now_ms() >= self.nodes[node].sampled_ms + SAMPLE_MS
                {
                    self.sample(node);
                }
            }
        }
    }

    fn observe_users(&mut self, since: Time) {
        let (now_ms, [publisher, feed, session, player]) = (self.now_ms(), &mut self.stalls);
        let mut frames = 0;
        for track in [AUDIO, VIDEO] {
            if self.world.streams[self.streams[track]].last_sent > since {
                publisher.wait(now_ms, STALL_MS);
                self.track_stalls[track].wait(now_ms, STILL_STALL_MS);
            }
            let seen = &mut self.world.viewers[self.viewers[track]].seen;
            frames += seen.frames;
            let age_ms = take(&mut seen.longest_flight).0.as_millis() as u32;
            self.feed.age_ms = self.feed.age_ms.max(age_ms);
        }
        let step_ms = STEP.as_millis() as u64;
        self.behind_ms = match self.connection {
            Connection::Slow(percent) => self.behind_ms + step_ms * (100 - percent) / 100,
            _ => self.behind_ms.saturating_sub(step_ms),
        };
        let is_accepted = self.connection != Connection::Blocked;
        if std::mem::replace(&mut self.frames, frames) != frames {
            feed.wait(now_ms, STALL_MS);
            self.feed.frames += 1;
            if matches!(self.connection, Connection::Works | Connection::Slow(_)) {
                player.wait(now_ms, FREEZE_MS);
            }
            if is_accepted {
                session.wait(now_ms, STALL_MS);
            }
        } else if is_accepted {
            session.stop(now_ms);
        }
        let seen = &self.world.viewers[self.viewers[VIDEO]].seen;
        let dropped = std::mem::replace(&mut self.dropped, seen.dropped.len());
        self.feed.dropped_groups += seen.dropped.len().saturating_sub(dropped) as u32;
        if !seen.path.is_empty() {
            self.feed.path = seen.path.iter().map(NodeId::to_string).collect();
        }
    }

    fn sample(&mut self, node: usize) {
        let (now_ms, state) = (self.now_ms(), &mut self.nodes[node]);
        let name = self.world.layout.name(node).clone();
        let span_ms = now_ms - std::mem::replace(&mut state.sampled_ms, now_ms);
        state.load.sample(span_ms - SAMPLE_MS, 0);
        for mut report in self.world.link_reports(node) {
            report.state = if report.overloaded { "congested" } else { "ok" }.into();
            state
                .links
                .entry(report.from.parse().expect("a name"))
                .or_default()
                .sample(&report, span_ms);
        }
        let failovers = self.world.nodes[node]
            .core
            .iter()
            .flat_map(|it| it.failovers());
        let until = state.failovers_until;
        for it in failovers.filter(|it| it.taken_at > until) {
            state.failovers_until = it.taken_at;
            let took_ms = it.taken_at.saturating_since(it.since).as_millis() as u64;
            let body = Body::Failover(Failover {
                stream: "camera".into(),
                cause: it.failover_cause.map_or("", FailoverCause::as_str).into(),
                to: it.to.to_string(),
                took_ms: took_ms as u32,
            });
            self.rows
                .push((name.clone(), Row::new(now_ms, took_ms, None, body)));
        }
        let interval_ms = INTERVAL.as_millis() as u64;
        if now_ms / interval_ms != state.recorded_ms / interval_ms {
            let span_ms = now_ms - std::mem::replace(&mut state.recorded_ms, now_ms);
            let mut bodies = vec![Body::Node(take(&mut state.load))];
            bodies.extend(
                take(&mut state.links)
                    .into_values()
                    .map(|it| Body::Link(it.finish(span_ms))),
            );
            bodies.extend(self.users(node));
            let row = |body| (name.clone(), Row::new(now_ms, span_ms, None, body));
            self.rows.extend(bodies.into_iter().map(row));
        }
    }

    /// The rows of the users at a node.
    fn users(&mut self, node: usize) -> Vec<Body> {
        let (now_ms, [publisher, feed, viewer, player]) = (self.now_ms(), &mut self.stalls);
        let stream = || "camera".to_owned();
        let session = |member: &str, stalls: &mut Stalls| Session {
            member: member.into(),
            stream: stream(),
            stalled_ms: stalls.take(now_ms).1,
            ..Session::default()
        };
        if node == self.world.streams[self.streams[VIDEO]].edge {
            return vec![Body::Publisher(Session {
                audio_stalled_ms: self.track_stalls[AUDIO].take(now_ms).1,
                video_stalled_ms: self.track_stalls[VIDEO].take(now_ms).1,
                ..session("teacher", publisher)
            })];
        }
        if node != self.world.viewers[self.viewers[VIDEO]].node {
            return Vec::new();
        }
        for track in [AUDIO, VIDEO] {
            let time = (self.world.viewers[self.viewers[track]].punctuality).take(self.world.now);
            (self.feed).add_playtime(track == VIDEO, [time.on_time, time.late, time.lost]);
        }
        let path = self.feed.path.clone();
        let counts = std::mem::replace(
            &mut self.feed,
            Feed {
                path,
                ..Feed::default()
            },
        );
        vec![
            Body::Feed(Feed {
                stream: stream(),
                stalled_ms: feed.take(now_ms).1,
                ..counts
            }),
            Body::Session(Session {
                behind_ms: self.behind_ms as u32,
                ..session("anna", viewer)
            }),
            Body::Player(Player {
                member: "anna".into(),
                stream: stream(),
                stalled_ms: player.take(now_ms).1,
                ..Player::default()
            }),
        ]
    }
}
