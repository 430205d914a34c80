//! What the registries have told an edge of one room.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use longspan_proto::{
    control::{
        RegisteredRoom, RegisteredStream, Registration, RoomAction, RoomState, room_action::Change,
    },
    ids::{Generation, NodeId, RoomName},
    time::Time,
};

use crate::{context::Context, overlay::Overlay};

/// How long users wait for a leader that is near, whose answer is exact.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);
/// Without a controller, an edge that no registry lists any more gets this long to register again.
const LINGER: Duration = Duration::from_secs(10);
/// Stream names whose generations are remembered. Then the oldest is forgotten.
const MAX_NAMES: usize = 1_024;
/// The same for recordings that were stopped.
const MAX_STOPPED: usize = 16;

#[derive(Default)]
pub(super) struct Room {
    pub since: Time,
    /// What this edge has registered.
    pub own: Registration,
    /// Where, with the last answer.
    pub registries: BTreeMap<NodeId, Option<Answer>>,
    /// A registry that knows its streams abroad has yet to answer.
    pub awaits_wide: bool,
    /// See [`Overlay::overruled`].
    pub overruled: u64,
    /// The newest settings, and the newest answer about them.
    settings: Option<RoomState>,
    verdict: Option<Verdict>,
    /// The edges, each with the end of its [`LINGER`].
    edges: BTreeMap<String, (Registration, Option<Time>)>,
    /// The actions that registries have listed, by ID.
    actions: BTreeMap<String, RoomAction>,
    /// The recordings whose stops this edge has seen. IDs sort by age.
    stopped: BTreeSet<String>,
    history: BTreeMap<String, History>,
    /// `settings` are in use, and no longer marked as partial.
    is_shown: bool,
    is_complete: bool,
}

pub(super) struct Answer {
    at: Time,
    room: RegisteredRoom,
}

struct Verdict {
    revision: Option<u64>,
    refusal: String,
    /// A relay abroad has refused the room. One at home may hold its settings, even in an older snapshot.
    is_foreign_refusal: bool,
    /// `None`: the relay has a controller.
    valid_until: Option<Time>,
}

/// The highest numbers that a stream is known to have had.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct History {
    /// Also of claims that have not succeeded.
    pub generation: Generation,
    pub published: Generation,
    pub hls_base: u64,
    pub ended: u64,
    /// The [hash](hash_of) of the edge that has registered the highest generation, and that generation.
    pub registered: (u64, u64),
}

fn hash_of(edge: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(edge)
}

impl Room {
    pub fn new(since: Time) -> Room {
        Room {
            since,
            ..Room::default()
        }
    }

    pub fn answered(&mut self, at: Time, registry: &NodeId, room: RegisteredRoom) {
        let Some(answer) = self.registries.get_mut(registry) else {
            return;
        };
        // A registry drops an action when its settings have the result.
        for action in answer
            .iter()
            .filter(|_| room.refusal.is_empty())
            .flat_map(|before| &before.room.actions)
        {
            self.actions.remove(&action.id);
        }
        *answer = Some(Answer { at, room });
    }

    /// Takes the newest settings, once all of the `near` registries have answered.
    pub fn update_settings(&mut self, cx: &Context, near: &[NodeId], wide: &[NodeId]) {
        let now = cx.now.time;
        let is_overdue = self.since + PATIENCE <= now;
        let answers = near
            .iter()
            .filter_map(|registry| self.registries.get(registry)?.as_ref());
        let is_domestic = near.iter().all(|registry| cx.is_domestic(registry));
        let revision = |answer: &Answer| {
            answer
                .room
                .settings
                .as_ref()
                .map(|settings| settings.revision)
        };
        let newest = answers
            .clone()
            .max_by_key(|answer| (revision(answer), answer.room.valid_ms.unwrap_or(u64::MAX)));
        if let Some(answer) = newest.filter(|_| is_overdue || answers.count() == near.len())
            && self.verdict.as_ref().is_none_or(|known| {
                known.revision <= revision(answer) || (known.is_foreign_refusal && is_domestic)
            })
        {
            if answer.room.refusal.is_empty() {
                self.settings.clone_from(&answer.room.settings);
            }
            self.verdict = Some(Verdict {
                revision: revision(answer),
                refusal: answer.room.refusal.clone(),
                is_foreign_refusal: !is_domestic && !answer.room.refusal.is_empty(),
                valid_until: answer
                    .room
                    .valid_ms
                    .map(|ms| answer.at + Duration::from_millis(ms)),
            });
        }
        self.is_shown |=
            self.check(cx, None) == Some(Ok(())) && (is_overdue || self.skips_controller(cx));
        self.awaits_wide = !is_overdue
            && wide
                .iter()
                .any(|wide| self.registries.get(wide).is_none_or(Option::is_none));
        self.is_complete |= self.is_shown && !self.awaits_wide && cx.contact.is_cut_off(now);
    }

    /// Takes the edges, streams and actions of all answers.
    pub fn update_edges(&mut self, cx: &Context, sent: Option<&RoomState>) {
        let (now, is_steady) = (cx.now.time, cx.contact.is_steady(cx.now.time));
        let answers = Vec::from_iter(
            self.registries
                .values()
                .flatten()
                .map(|answer| &answer.room),
        );
        let has_answers = !answers.is_empty();
        if is_steady && has_answers {
            self.actions.clear();
        }
        let actions = answers.iter().flat_map(|answer| &answer.actions);
        self.actions
            .extend(actions.map(|action| (action.id.clone(), action.clone())));

        let mut edges = BTreeMap::from([(cx.me.to_string(), (self.own.clone(), None))]);
        for other in answers
            .iter()
            .flat_map(|answer| &answer.registrations)
            .filter(|other| other.edge != *cx.me)
        {
            let (known, _) = edges.entry(other.edge.clone()).or_default();
            known.attached.clone_from(&other.attached);
            known.streams.extend_from_slice(&other.streams);
        }
        for (edge, (before, until)) in std::mem::take(&mut self.edges) {
            let until = until.unwrap_or(now + LINGER);
            let is_domestic = edge.parse().is_ok_and(|edge| cx.is_domestic(&edge));
            // An edge abroad changes its registries when a border opens, while the controller still lists an older stream.
            let is_unlisted = |it: &RegisteredStream| {
                let mut listed = sent.iter().flat_map(|sent| &sent.streams);
                let is_newer =
                    listed.any(|old| old.stream == it.stream && old.generation < it.generation);
                !it.is_settled || (is_newer && !is_domestic)
            };
            let remaining = match edges.get(&edge) {
                Some((present, _)) => &present.streams[..],
                // Nobody else knows yet of a stream that the controller does not list.
                None if now < until && (!is_steady || before.streams.iter().any(is_unlisted)) => {
                    edges.insert(edge, (before, Some(until)));
                    continue;
                }
                None if has_answers && is_domestic => &[],
                None => continue,
            };
            let remains = |it: &RegisteredStream| {
                remaining
                    .iter()
                    .any(|other| (&other.stream, other.generation) == (&it.stream, it.generation))
            };
            for stream in before
                .streams
                .iter()
                .filter(|it| it.is_settled && !remains(it))
            {
                self.note(
                    &stream.stream,
                    stream.generation,
                    stream.hls_base,
                    stream.generation,
                );
            }
        }
        for (edge, (registration, until)) in &edges {
            for stream in &registration.streams {
                let replaced = if stream.is_settled {
                    stream.generation.saturating_sub(1)
                } else {
                    0
                };
                let history =
                    self.note(&stream.stream, stream.generation, stream.hls_base, replaced);
                if stream.is_settled && history.registered.1 < stream.generation {
                    history.registered = (hash_of(edge), stream.generation);
                }
                // Its edge was only out of reach.
                if until.is_none() && history.ended == stream.generation {
                    history.ended = replaced;
                }
            }
        }
        for stream in sent.iter().flat_map(|sent| &sent.streams) {
            self.note(&stream.stream, stream.generation, stream.hls_base, 0);
        }
        self.edges = edges;
    }

    /// Whether new admissions may rest on what is known. `None`: nothing is known yet.
    pub fn check(&self, cx: &Context, sent: Option<&RoomState>) -> Option<Result<(), String>> {
        // The snapshot lacks what was restricted since the loss. A room that the leader has sent lacks nothing.
        if cx.contact.is_store_doubtful && (sent.is_none() || !cx.contact.is_absent(cx.now.time)) {
            return Some(Err("the store has lost changes".into()));
        }
        if let Err(why) = cx.knowledge().check() {
            return Some(Err(why));
        }
        let newer = self
            .verdict
            .as_ref()
            .filter(|verdict| sent.is_none_or(|sent| verdict.revision > Some(sent.revision)));
        match newer {
            Some(verdict) if !verdict.refusal.is_empty() => Some(Err(verdict.refusal.clone())),
            _ if sent.is_some() => Some(Ok(())),
            Some(verdict)
                if verdict
                    .valid_until
                    .is_some_and(|until| until <= cx.now.time) =>
            {
                Some(Err(
                    "the relays' snapshot is older than controller.snapshot_max_age".into(),
                ))
            }
            known => known.map(|_| Ok(())),
        }
    }

    /// Whether users start without waiting for the controller.
    pub fn skips_controller(&self, cx: &Context) -> bool {
        let is_current = self
            .verdict
            .as_ref()
            .is_some_and(|verdict| verdict.valid_until.is_none());
        let is_enough = self
            .settings
            .as_ref()
            .is_some_and(|settings| !settings.is_partial);
        cx.contact.is_absent(cx.now.time) || (cx.contact.is_distant() && is_current && is_enough)
    }

    pub fn edges(&self) -> impl Iterator<Item = (&String, &Registration)> {
        self.edges
            .iter()
            .map(|(edge, (registration, _))| (edge, registration))
    }

    /// The registered streams, each with its edge.
    pub fn streams(&self) -> impl Iterator<Item = (&String, &RegisteredStream)> {
        self.edges
            .iter()
            .flat_map(move |(edge, (registration, until))| {
                let is_live = move |it: &&RegisteredStream| {
                    until.is_none() || self.history(&it.stream).ended < it.generation
                };
                registration
                    .streams
                    .iter()
                    .filter(is_live)
                    .map(move |stream| (edge, stream))
            })
    }

    /// Whether a registry lists this claim.
    pub fn is_accepted(&self, claim: &RegisteredStream) -> bool {
        let all = self
            .registries
            .values()
            .flatten()
            .flat_map(|answer| &answer.room.registrations);
        all.flat_map(|it| &it.streams)
            .any(|it| (&it.stream, it.generation) == (&claim.stream, claim.generation))
    }

    pub fn history(&self, stream: &str) -> History {
        self.history.get(stream).copied().unwrap_or_default()
    }

    /// Later claims of the stream get a higher generation.
    pub fn reserve(&mut self, stream: &str, generation: Generation) -> &mut History {
        if self.history.len() >= MAX_NAMES && !self.history.contains_key(stream) {
            let oldest = self.history.values().map(|it| it.generation).min();
            self.history.retain(|_, it| Some(it.generation) != oldest);
        }
        let history = self.history.entry(stream.to_owned()).or_default();
        history.generation = history.generation.max(generation);
        history
    }

    /// A stream has had these numbers, and has ended up to the generation `ended`.
    fn note(&mut self, stream: &str, generation: u64, hls_base: u64, ended: u64) -> &mut History {
        let history = self.reserve(stream, Generation(generation));
        history.published = history.published.max(Generation(generation));
        history.hls_base = history.hls_base.max(hls_base);
        history.ended = history.ended.max(ended);
        history
    }

    /// The times at which the room changes by itself.
    pub fn deadlines(&self) -> impl Iterator<Item = Time> {
        self.edges
            .values()
            .filter_map(|(_, until)| *until)
            .chain([self.since + PATIENCE])
    }

    /// The oldest first. Each node drops a recorded action in its own time, so the start of a recording can outlast its
    /// stop. It is then left out.
    fn actions(&mut self, cx: &Context, name: &RoomName) -> Vec<RoomAction> {
        let own = cx
            .actions
            .of(name)
            .filter(|action| !self.actions.contains_key(&action.id));
        let mut actions = Vec::from_iter(self.actions.values().chain(own).cloned());
        let stops = BTreeSet::from_iter(actions.iter().filter_map(|it| match &it.change {
            Some(Change::StopRecording(id)) => Some(id.clone()),
            _ => None,
        }));
        actions.retain(|it| match &it.change {
            Some(Change::StartRecording(id)) => stops.contains(id) || !self.stopped.contains(id),
            _ => true,
        });
        self.stopped.extend(stops);
        while self.stopped.len() > MAX_STOPPED {
            self.stopped.pop_first();
        }
        actions.sort_by(|a, b| (a.at_ms, &a.id).cmp(&(b.at_ms, &b.id)));
        actions
    }

    pub fn overlay(&mut self, cx: &Context, name: &RoomName, sent: Option<&RoomState>) -> Overlay {
        let actions = self.actions(cx, name);
        let is_outdated = !cx.contact.is_steady(cx.now.time);
        let mut streams = Vec::from_iter(
            self.streams()
                .map(|(edge, stream)| (edge.clone(), stream.clone())),
        );
        streams.sort_by_key(|(_, stream)| stream.generation);
        let listed = sent.iter().flat_map(|sent| &sent.streams).filter(|it| {
            let known = self.history(&it.stream);
            let (edge, generation) = known.registered;
            let is_replaced = edge == hash_of(&it.origin) && generation > it.generation;
            // A stream abroad may have outlasted a later one at another edge, without learning of it.
            let is_over = || {
                !cx.contact.is_confirmed
                    || known.ended < known.published.0
                    || known.ended == it.generation
                    || it.origin.parse().is_ok_and(|edge| cx.is_domestic(&edge))
            };
            is_replaced || (is_outdated && is_over())
        });
        Overlay {
            settings: self
                .settings
                .as_ref()
                .filter(|_| {
                    if sent.is_some() {
                        is_outdated
                    } else {
                        self.is_shown
                    }
                })
                .cloned(),
            is_partial: !self.is_complete,
            streams,
            proposed: Default::default(),
            undecided: Default::default(),
            ended: listed
                .map(|it| (it.stream.clone(), self.history(&it.stream).ended))
                .collect(),
            edges: self.edges.keys().cloned().collect(),
            actions,
            overruled: self.overruled,
        }
    }
}
