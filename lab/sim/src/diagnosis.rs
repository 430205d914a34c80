//! Injects one fault into a lesson, and asks the controller's diagnosis (`longspan room why`) for its cause.
//!
//! Forwarding, FEC, probing, failovers and routing are the product's, and so are [`Stalls`], [`Link::sample`],
//! [`Node::sample`] and the diagnosis.
//! Modelled are the loop that samples a node (`relay/monitor`), the edge's logs (`edge/streams/quality`),
//! the player, and everything outside the backbone: a publisher's uplink only pauses its frames, an overloaded edge is a
//! stopped process, and a viewer's connection only blocks.

use std::{collections::BTreeMap, mem::take, time::Duration};

use longspan_api::{Cause, Diagnosis};
use longspan_core::diagnosis::diagnose;
use longspan_lab::wan::{Loss, Profile};
use longspan_proto::{control::LinkReport, ids::NodeId, time::Time};
use longspan_relay::forward::FailoverCause;
use longspan_telemetry::{
    Body, Failover, Feed, INTERVAL, Link, Node, Player, Row, STALL_MS, Session, Stalls,
};

use crate::{Layout, Rng, Setup, Tables, World};

const REGIONS: usize = 6;
const SETTLE: Duration = Duration::from_secs(12);
/// The interval of frames, and of the simulation's steps.
const STEP: Duration = Duration::from_millis(40);
/// How often nodes sample their links.
const SAMPLE_MS: u64 = 240;
/// The recorded time, in ms. The fault begins in its second quarter.
const LESSON_MS: u64 = 50_000;
/// As in the client library.
const FREEZE_MS: u64 = 1_500;

/// What a trial injected, and what the diagnosis made of it.
pub struct Trial {
    /// The fault, as text.
    pub fault: String,
    /// The part of the culprit's name that the diagnosis must have.
    pub culprit: String,
    /// For the viewer `anna`.
    pub diagnosis: Diagnosis,
}

#[derive(Default)]
struct Sampled {
    sampled_ms: u64,
    recorded_ms: u64,
    load: Node,
    failovers_until: Time,
    links: BTreeMap<NodeId, Link>,
}

struct Lesson {
    world: World,
    stream: usize,
    viewer: usize,
    nodes: Vec<Sampled>,
    /// The waits of the publisher's session, the stream's arrival, the viewer's session and the player.
    stalls: [Stalls; 4],
    /// Whether the viewer receives nothing, and whether the edge notices that.
    is_blocked: Option<bool>,
    frames: u64,
    dropped: usize,
    feed: Feed,
    rows: Vec<(NodeId, Row)>,
}

/// One lesson over random regions with a fault of this kind; with [`Cause::None`] without one.
pub fn trial(seed: u64, cause: &Cause) -> Trial {
    let mut rng = Rng::new(seed);
    let mut lesson = Lesson::new(&mut rng);
    let (began_ms, world) = (lesson.now_ms(), &lesson.world);
    let (origin, edge) = (
        world.streams[lesson.stream].edge,
        world.viewers[lesson.viewer].node,
    );
    lesson.run(LESSON_MS / 4 + rng.below(LESSON_MS / 4));
    let path = lesson.world.viewers[lesson.viewer].seen.path.clone();
    let (for_ms, variant) = (2_000 + rng.below(8_000), rng.below(3));
    // Between two relays, where there is another path.
    let hop = 1 + rng.below(path.len() as u64 - 3) as usize;
    let [from, to] = [hop, hop + 1].map(|at| lesson.world.layout.index(&path[at]));
    let link = lesson.world.link_of(from, to).expect("a link of the path");
    let between = format!("{} → {}", path[hop], path[hop + 1]);
    let (fault, culprit) = match cause {
        Cause::Publisher => {
            lesson.world.streams[lesson.stream].every = Duration::from_millis(for_ms);
            lesson.run(2 * STEP.as_millis() as u64);
            lesson.world.streams[lesson.stream].every = STEP;
            ("the publisher pauses".to_owned(), "teacher".to_owned())
        }
        Cause::Link => {
            let mut profile = Profile::brownout();
            match variant {
                0 => profile.extra_delay = Duration::from_millis(200 + rng.below(400)),
                1 => {
                    profile.loss = Loss::Bernoulli {
                        mean: 0.3 + rng.below(20) as f64 / 100.0,
                    }
                }
                _ => {}
            }
            (0..2).for_each(|side| lesson.world.set_profile(link, side, profile.clone()));
            lesson.run(for_ms + 5_000);
            lesson.world.repair(link);
            (
                format!(
                    "{between} has {:?} and {:?} more",
                    profile.loss, profile.extra_delay
                ),
                between,
            )
        }
        Cause::Failover if variant == 0 => {
            lesson.world.kill(from);
            (format!("{} is killed", path[hop]), path[hop].to_string())
        }
        Cause::Failover => {
            let side = usize::from(lesson.world.layout.links[link].a != from);
            lesson.world.cut(link, (variant == 1).then_some(side));
            lesson.run(for_ms);
            lesson.world.repair(link);
            (format!("{between} is cut"), between)
        }
        Cause::Overload => {
            let node = if variant == 0 { origin } else { edge };
            for _ in 0..1 + rng.below(3) {
                lesson.world.stop(node);
                lesson.run(for_ms / 2);
                lesson.world.resume(node);
                lesson.run(300);
            }
            let name = lesson.world.layout.name(node).to_string();
            (format!("{name} does not run"), name)
        }
        Cause::Viewer => {
            lesson.is_blocked = Some(variant > 0);
            lesson.run(for_ms);
            lesson.is_blocked = None;
            ("the viewer receives nothing".to_owned(), "anna".to_owned())
        }
        _ => ("nothing fails".to_owned(), String::new()),
    };
    lesson.run(
        (began_ms + LESSON_MS)
            .saturating_sub(lesson.now_ms())
            .max(12_000),
    );
    Trial {
        fault: format!("{fault} ({for_ms} ms)"),
        culprit,
        diagnosis: diagnose(&lesson.rows, began_ms..lesson.now_ms(), Some("anna")),
    }
}

impl Lesson {
    fn new(rng: &mut Rng) -> Lesson {
        let layout = Layout::drawn(REGIONS, &Profile::internet(), rng);
        let mut world = World::new(layout, Setup::new(rng.any(), Tables::Controllers(1)));
        world.run(SETTLE);
        // A path with a link between two relays.
        let (stream, viewer) = loop {
            let [origin, edge] = [(); 2].map(|()| REGIONS + rng.below(REGIONS as u64) as usize);
            let stream = world.add_small_stream(origin, STEP, 25);
            world.publish(stream);
            let viewer = world.view(edge, stream, 4_000);
            world.run(Duration::from_secs(4));
            if world.viewers[viewer].seen.path.len() >= 4 {
                break (stream, viewer);
            }
            world.leave(viewer);
            world.unpublish(stream);
        };
        world.viewers[viewer].seen.longest_flight = Default::default();
        let now_ms = world.now.as_micros() / 1_000;
        let sampled = |node: &crate::node::Node| Sampled {
            sampled_ms: now_ms,
            recorded_ms: now_ms,
            failovers_until: node.clock.local_time(world.now),
            ..Sampled::default()
        };
        Lesson {
            nodes: world.nodes.iter().map(sampled).collect(),
            dropped: world.viewers[viewer].seen.dropped.len(),
            world,
            stream,
            viewer,
            stalls: Default::default(),
            is_blocked: None,
            frames: 0,
            feed: Feed::default(),
            rows: Vec::new(),
        }
    }

    fn now_ms(&self) -> u64 {
        self.world.now.as_micros() / 1_000
    }

    fn run(&mut self, for_ms: u64) {
        for _ in 0..for_ms / STEP.as_millis() as u64 {
            let before = self.world.now;
            self.world.run_until(before + STEP);
            self.observe_users(before);
            for node in 0..self.nodes.len() {
                if self.world.runs(node) && self.now_ms() >= self.nodes[node].sampled_ms + SAMPLE_MS
                {
                    self.sample(node);
                }
            }
        }
    }

    fn observe_users(&mut self, since: Time) {
        let (now_ms, [publisher, feed, session, player]) = (self.now_ms(), &mut self.stalls);
        if self.world.streams[self.stream].last_sent > since {
            publisher.wait(now_ms, STALL_MS);
        }
        let seen = &mut self.world.viewers[self.viewer].seen;
        if std::mem::replace(&mut self.frames, seen.frames) != seen.frames {
            feed.wait(now_ms, STALL_MS);
            self.feed.frames += 1;
            if self.is_blocked.is_none() {
                player.wait(now_ms, FREEZE_MS);
            }
            if self.is_blocked != Some(true) {
                session.wait(now_ms, STALL_MS);
            }
        } else if self.is_blocked != Some(true) {
            session.stop(now_ms);
        }
        let dropped = std::mem::replace(&mut self.dropped, seen.dropped.len());
        self.feed.dropped_groups += seen.dropped.len().saturating_sub(dropped) as u32;
        self.feed.age_ms = self
            .feed
            .age_ms
            .max(take(&mut seen.longest_flight).0.as_millis() as u32);
        if !seen.path.is_empty() {
            self.feed.path = seen.path.iter().map(NodeId::to_string).collect();
        }
    }

    fn sample(&mut self, node: usize) {
        let (now_ms, state) = (self.now_ms(), &mut self.nodes[node]);
        let name = self.world.layout.name(node).clone();
        let span_ms = now_ms - std::mem::replace(&mut state.sampled_ms, now_ms);
        state.load.sample(span_ms - SAMPLE_MS);
        for it in self.world.link_reports(node) {
            let report = LinkReport {
                from: it.from.to_string(),
                net: it.link.net.to_string(),
                up: it.link.up,
                rtt_us: it.link.metrics.rtt_us,
                loss: it.link.metrics.loss,
                ..LinkReport::default()
            };
            state
                .links
                .entry(it.from)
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
        if node == self.world.streams[self.stream].edge {
            return vec![Body::Publisher(session("teacher", publisher))];
        }
        if node != self.world.viewers[self.viewer].node {
            return Vec::new();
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
            Body::Session(session("anna", viewer)),
            Body::Player(Player {
                member: "anna".into(),
                stream: stream(),
                stalled_ms: player.take(now_ms).1,
                ..Player::default()
            }),
        ]
    }
}
