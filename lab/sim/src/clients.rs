//! Publishers and viewers, in place of an edge's protocols: a publisher claims its stream and gets a generation; a viewer
//! learns of the stream from the controller, and subscribes again when its subscription ends.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    ids::{Generation, NodeId, Room, RoomName, Stream, Tenant, Track, TrackId},
    time::Time,
    wire::{Flags, Frame, Priority, Start},
};
use longspan_relay::{
    forward::{Input, LocalEvent, LocalKey, Punctuality},
    repair::policy::DEADLINE,
};

use crate::{
    consumer::{Consumer, payload},
    node::Known,
    world::{Event, Tables, World},
};

/// A publisher sends five frames a second, in a group each second.
pub const FRAME_EVERY: Duration = Duration::from_millis(200);
const FRAMES: u64 = 5;
/// The newest groups of a track whose lengths are remembered.
const MAX_GROUPS: usize = 512;
/// A viewer's pause before it subscribes again.
const RESUBSCRIBE_AFTER: Duration = Duration::from_millis(300);
/// Like an edge, a viewer stays with a stream that the controller omits until its frames pause for this long.
const OMITTED_PAUSE: Duration = Duration::from_secs(5);
/// An edge keeps an unused room for a while, so other edges see its stream end before it leaves the registries.
const ROOM_LINGERS: Duration = Duration::from_secs(2);

/// A stream that an edge publishes, with a new generation each time.
#[derive(Clone)]
pub struct PublishedStream {
    /// The publisher's edge.
    pub edge: usize,
    /// The present or the last generation.
    pub generation: Generation,
    /// It is published now.
    pub live: bool,
    /// When it was published.
    pub since: Time,
    /// When its publisher last sent a frame.
    pub(crate) last_sent: Time,
    /// A publisher is there, whether or not it is live.
    pub wanted: bool,
    /// Its edge watches the room for it.
    pub(crate) watching: bool,
    /// A claim is under way.
    pub(crate) claiming: bool,
    /// A track of one frame that is rarely extended, instead of video.
    pub catalog: bool,
    pub(crate) room: RoomName,
    pub(crate) name: Stream,
    pub(crate) identity: String,
    /// Others publish the same stream, and it leaves when one of them replaces it.
    pub(crate) has_rivals: bool,
    /// When its publisher last claimed it, and when it left.
    pub(crate) asked: Time,
    pub(crate) left: Time,
    /// The time between two frames.
    pub(crate) every: Duration,
    /// Frames of a group.
    frames: u64,
    /// The priority and the bytes of a group's first frame and of the others, unless the world's setup decides.
    pub(crate) shape: Option<[(Priority, usize); 2]>,
    /// Viewers know it without a controller.
    is_static: bool,
    /// The next frame: its group, and its index there.
    next: (u64, u64),
}

/// A viewer of one stream, over all its subscriptions.
pub struct Viewer {
    /// Its edge.
    pub node: usize,
    /// The stream it watches.
    pub stream: usize,
    /// The age in ms up to which a frame is of use; 0: any.
    pub budget_ms: u32,
    /// Its present subscription.
    pub key: Option<LocalKey>,
    /// What its newest subscription received.
    pub seen: Consumer,
    /// It left.
    pub has_left: bool,
    /// How often it subscribed again.
    pub resubscribed: u64,
    /// When it came.
    pub since: Time,
    /// How often its path changed.
    pub moves: u64,
    /// When each frame of a stream with a shape was published, and when it arrived.
    pub(crate) arrivals: Vec<[Time; 2]>,
    /// What its edge measures of such a stream.
    pub(crate) punctuality: Punctuality,
}

impl World {
    /// A stream's track in its present generation.
    pub fn track(&self, stream: usize) -> TrackId {
        self.track_of(stream, self.streams[stream].generation)
    }

    fn track_of(&self, stream: usize, generation: Generation) -> TrackId {
        let kind = match self.streams[stream].catalog {
            true => "catalog",
            false => "video",
        };
        TrackId {
            room: self.streams[stream].room.clone(),
            stream: self.streams[stream].name.clone(),
            track: Track::new(kind).expect("a name"),
            generation,
        }
    }

    /// Adds a stream at an edge, in a room of its own: video, or a catalog of one frame.
    pub fn add_stream(&mut self, edge: usize, catalog: bool) -> usize {
        let room = RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new(&format!("room-{}", self.streams.len())).expect("a name"),
        };
        self.streams.push(PublishedStream {
            edge,
            generation: Generation(0),
            live: false,
            since: self.now,
            last_sent: self.now,
            wanted: false,
            watching: false,
            claiming: false,
            catalog,
            room,
            name: Stream::new(&format!("s{}", self.streams.len())).expect("a name"),
            identity: format!("teacher-{}", self.streams.len()),
            has_rivals: false,
            asked: Time::ZERO,
            left: Time::ZERO,
            every: FRAME_EVERY,
            frames: FRAMES,
            shape: None,
            is_static: self.setup.tables == Tables::Static,
            next: (0, 0),
        });
        self.streams.len() - 1
    }

    /// Adds a stream without a controller: a frame `every` so often, `frames` in a group.
    pub fn add_small_stream(&mut self, edge: usize, every: Duration, frames: u64) -> usize {
        let stream = self.add_stream(edge, false);
        let state = &mut self.streams[stream];
        state.every = every;
        state.frames = frames;
        state.is_static = true;
        stream
    }

    /// Adds a publisher of a stream that is not published itself.
    pub(crate) fn add_publisher(&mut self, stream: usize, edge: usize, identity: String) -> usize {
        self.streams.push(PublishedStream {
            edge,
            identity,
            has_rivals: true,
            ..self.streams[stream].clone()
        });
        self.streams.len() - 1
    }

    /// Sets the frames a second, which are a group.
    pub(crate) fn set_frame_rate(&mut self, stream: usize, frames: u64) {
        self.streams[stream].every = Duration::from_secs(1) / frames as u32;
        self.streams[stream].frames = frames;
    }

    /// The publisher of a stream arrives.
    pub fn publish(&mut self, stream: usize) {
        self.streams[stream].wanted = true;
        let node = self.streams[stream].edge;
        if self.streams[stream].live || !self.alive(node) {
            return;
        }
        match self.streams[stream].is_static {
            true => {
                let next = self.streams[stream].generation.counter() + 1;
                self.go_live(stream, Generation::new(0, next));
            }
            false => {
                if !std::mem::replace(&mut self.streams[stream].watching, true) {
                    self.change_viewers(node, stream, 1);
                }
                self.claim(stream);
            }
        }
    }

    /// The stream got its generation and is published.
    pub(crate) fn go_live(&mut self, stream: usize, generation: Generation) {
        let edge = self.streams[stream].edge;
        if self.is_autonomous(edge) {
            self.check_chosen(stream, generation);
            self.autonomous_starts += u64::from(!self.nodes[edge].control.welcomed);
        }
        let state = &mut self.streams[stream];
        state.generation = generation;
        state.live = true;
        state.since = self.now;
        state.next = (0, 0);
        let node = state.edge;
        let track = self.track(stream);
        self.log(format_args!("publish {track}"));
        self.published.insert(track.clone(), BTreeMap::new());
        let room = track.room.clone();
        self.input(node, Input::Publish { track });
        self.apply_tickets(node, &room);
        self.after(Duration::ZERO, Event::Produce(stream as u32, generation.0));
        if self.streams[stream].is_static {
            for viewer in 0..self.viewers.len() {
                if self.viewers[viewer].stream == stream && !self.viewers[viewer].has_left {
                    self.resubscribe(viewer);
                }
            }
        }
    }

    /// The publisher of a stream leaves.
    pub fn unpublish(&mut self, stream: usize) {
        if std::mem::take(&mut self.streams[stream].wanted) {
            self.streams[stream].left = self.now;
        }
        self.cancel_claim(stream);
        let node = self.streams[stream].edge;
        if std::mem::take(&mut self.streams[stream].live) {
            let track = self.track(stream);
            self.log(format_args!("unpublish {track}"));
            self.input(node, Input::Unpublish { track });
            if !self.streams[stream].is_static {
                self.release(stream);
            }
        }
        if std::mem::take(&mut self.streams[stream].watching) {
            match self.is_autonomous(node) {
                true => self.after(ROOM_LINGERS, Event::Unwatch(stream as u32)),
                false => self.change_viewers(node, stream, -1),
            }
        }
    }

    /// Appends a frame to a catalog's only group.
    pub fn extend_catalog(&mut self, stream: usize) {
        let PublishedStream { live, catalog, .. } = self.streams[stream];
        if !live || !catalog || !self.runs(self.streams[stream].edge) {
            return;
        }
        let track = self.track(stream);
        let len = self
            .published
            .entry(track.clone())
            .or_default()
            .entry(0)
            .or_default();
        let index = std::mem::replace(len, *len + 1);
        let frame = Frame {
            timestamp: 0,
            flags: Flags::default(),
            priority: Priority::State,
            payload: payload(&track, 0, index, self.setup.frame_size),
        };
        self.streams[stream].last_sent = self.now;
        let node = self.streams[stream].edge;
        self.input(node, Input::PublishFrame { track, frame });
    }

    pub(crate) fn produce(&mut self, stream: usize, of: u64) {
        let PublishedStream {
            edge,
            generation,
            live,
            catalog,
            next: (group, index),
            ..
        } = self.streams[stream];
        if !live || generation.0 != of || catalog && group > 0 {
            return;
        }
        let track = self.track(stream);
        if index == 0 {
            let published = self.published.entry(track.clone()).or_default();
            published.insert(group, 0);
            if published.len() > MAX_GROUPS {
                published.pop_first();
            }
            self.group_published(edge, &track, group);
            let input = Input::PublishGroup {
                track: track.clone(),
                group,
                timestamp: self.now.as_micros(),
                origin_time: self.now.as_micros(),
            };
            self.input(edge, input);
        }
        let priority = match (catalog, stream % 3, index) {
            (true, ..) => Priority::State,
            (_, 0, _) => Priority::Realtime,
            (_, _, 0) => Priority::VideoKey,
            _ => Priority::VideoDelta,
        };
        let (priority, size) = match self.streams[stream].shape {
            Some(shape) => shape[usize::from(index > 0)],
            None => (priority, self.setup.frame_size),
        };
        let frame = Frame {
            timestamp: self.now.as_micros(),
            flags: Flags {
                key: index == 0,
                ..Flags::default()
            },
            priority,
            payload: payload(&track, group, index, size),
        };
        *self
            .published
            .entry(track.clone())
            .or_default()
            .entry(group)
            .or_default() += 1;
        self.streams[stream].last_sent = self.now;
        self.input(edge, Input::PublishFrame { track, frame });
        self.streams[stream].next = match index + 1 < self.streams[stream].frames && !catalog {
            true => (group, index + 1),
            false => (group + 1, 0),
        };
        let every = self.streams[stream].every;
        self.after(every, Event::Produce(stream as u32, of));
    }

    /// Adds a viewer at a node.
    pub fn view(&mut self, node: usize, stream: usize, budget_ms: u32) -> usize {
        let origin = self.streams[stream].edge;
        let name = |n: usize| self.layout.name(n).clone();
        let seen = Consumer::new(self.track(stream), name(node), name(origin));
        self.viewers.push(Viewer {
            node,
            stream,
            budget_ms,
            key: None,
            seen,
            has_left: false,
            resubscribed: 0,
            since: self.now,
            moves: 0,
            arrivals: Vec::new(),
            punctuality: Punctuality::new(DEADLINE),
        });
        let viewer = self.viewers.len() - 1;
        match self.streams[stream].is_static {
            true => self.subscribe(viewer, Start::Latest, origin),
            false => {
                self.change_viewers(node, stream, 1);
                self.resubscribe(viewer);
            }
        }
        viewer
    }

    fn subscribe(&mut self, viewer: usize, start: Start, origin: usize) {
        self.next_local += 1;
        let local = LocalKey(self.next_local);
        let Viewer {
            node,
            stream,
            budget_ms,
            ..
        } = self.viewers[viewer];
        let generation = self
            .known_source(node, stream)
            .map_or(Generation(0), |(_, g)| g);
        let track = self.track_of(stream, generation);
        self.published.entry(track.clone()).or_default();
        let name = |n: usize| self.layout.name(n).clone();
        let origin = name(origin);
        let mut seen = Consumer::new(track.clone(), name(node), origin.clone());
        let before = &self.viewers[viewer].seen;
        if before.track == track {
            seen.last_frame = before.last_frame;
        }
        self.viewers[viewer].seen = seen;
        self.viewers[viewer].key = Some(local);
        self.viewer_of.insert(local, viewer);
        let input = Input::Subscribe {
            local,
            track,
            origin,
            start,
            budget_ms,
            ticket: self.ticket(node, stream),
        };
        self.input(node, input);
    }

    /// Whether a node knows a stream's present generation.
    pub(crate) fn knows(&self, node: usize, stream: usize) -> bool {
        let known_source = self.known_source(node, stream);
        known_source.is_some_and(|(_, generation)| generation == self.streams[stream].generation)
    }

    /// Since when, at the latest, a node knows a stream's present generation.
    pub(crate) fn knows_since(&self, node: usize, stream: usize) -> Time {
        let state = &self.streams[stream];
        let known_source = (state.room.clone(), state.generation);
        let since = self.nodes[node].known_since.get(&known_source);
        since.copied().unwrap_or(state.since)
    }

    /// A stream's edge and generation as a node knows them.
    pub(crate) fn known_source(&self, node: usize, stream: usize) -> Option<(NodeId, Generation)> {
        let state = &self.streams[stream];
        match state.is_static {
            true => Some((self.layout.name(state.edge).clone(), state.generation)),
            false => {
                let known = self.known_stream(node, stream)?;
                Some((known.origin.clone(), known.generation))
            }
        }
    }

    fn known_stream(&self, node: usize, stream: usize) -> Option<&Known> {
        let known = self.nodes[node].known.get(&self.streams[stream].room)?;
        known
            .iter()
            .find(|known| *known.stream == *self.streams[stream].name)
    }

    /// The ticket for a subscription to the stream.
    fn ticket(&self, node: usize, stream: usize) -> Bytes {
        let known = self.known_stream(node, stream);
        known.map(|known| known.ticket.clone()).unwrap_or_default()
    }

    /// Subscribes again if the viewer's subscription ended or its stream has a new generation.
    pub(crate) fn resubscribe(&mut self, viewer: usize) {
        let Viewer {
            node,
            stream,
            has_left,
            key,
            ..
        } = self.viewers[viewer];
        if has_left || !self.alive(node) {
            return;
        }
        let is_static = self.streams[stream].is_static;
        let known_source = self
            .known_source(node, stream)
            .filter(|_| !is_static || self.streams[stream].live);
        let Some((origin, generation)) = known_source else {
            if let (Some(local), false) = (key, is_static) {
                // The controller says that the publisher is gone.
                let last_frame = self.viewers[viewer].seen.last_frame;
                if last_frame.is_some_and(|at| self.now < at + OMITTED_PAUSE) {
                    return self.after(OMITTED_PAUSE, Event::Resubscribe(viewer as u32));
                }
                self.viewers[viewer].key = None;
                self.viewer_of.remove(&local);
                self.input(node, Input::Unsubscribe { local });
            }
            return;
        };
        let same = self.viewers[viewer].seen.track.generation == generation;
        if let Some(local) = key {
            if same {
                return;
            }
            self.viewers[viewer].key = None;
            self.viewer_of.remove(&local);
            self.input(node, Input::Unsubscribe { local });
        }
        let start = match same {
            true => self.viewers[viewer].seen.resume(),
            false => Start::Latest,
        };
        self.viewers[viewer].resubscribed += 1;
        self.subscribe(viewer, start, self.layout.index(&origin));
    }

    pub(crate) fn viewer_receives(&mut self, local: LocalKey, event: LocalEvent) {
        let Some(at) = self.viewer_of.get(&local).copied() else {
            return self.member_receives(local, &event);
        };
        if matches!(event, LocalEvent::Frame { .. }) {
            self.user_receives(at);
        }
        let viewer = &mut self.viewers[at];
        if let LocalEvent::Path(path) = &event {
            viewer.moves += u64::from(!viewer.seen.path.is_empty() && viewer.seen.path != *path);
            self.checker.path(path);
        }
        if self.streams[viewer.stream].shape.is_some() {
            viewer.punctuality.handle(self.now, &event);
            if let LocalEvent::Frame { frame, .. } = &event {
                (viewer.arrivals).push([Time::from_micros(frame.timestamp), self.now]);
            }
        }
        let published = self.published.get(&viewer.seen.track);
        let len = |group| published.and_then(|t| t.get(&group)).copied().unwrap_or(0);
        viewer.seen.event(self.now, event, len);
        if viewer.seen.ended.is_some() {
            viewer.key = None;
            self.viewer_of.remove(&local);
            if !viewer.has_left {
                self.after(RESUBSCRIBE_AFTER, Event::Resubscribe(at as u32));
            }
        }
    }

    /// Removes a viewer.
    pub fn leave(&mut self, viewer: usize) {
        if std::mem::replace(&mut self.viewers[viewer].has_left, true) {
            return;
        }
        let (node, stream) = (self.viewers[viewer].node, self.viewers[viewer].stream);
        if let Some(local) = self.viewers[viewer].key.take() {
            self.viewer_of.remove(&local);
            self.input(node, Input::Unsubscribe { local });
        }
        if !self.streams[stream].is_static {
            self.change_viewers(node, stream, -1);
        }
    }

    /// After a restart of an edge its publishers and viewers connect again.
    pub(crate) fn reconnect_users(&mut self, node: usize) {
        for viewer in 0..self.viewers.len() {
            if self.viewers[viewer].node == node && !self.viewers[viewer].has_left {
                // The new process knows nothing of what was received before.
                let track = self.track_of(self.viewers[viewer].stream, Generation(0));
                let (node, origin) = {
                    let seen = &self.viewers[viewer].seen;
                    (seen.node.clone(), seen.origin.clone())
                };
                self.viewers[viewer].seen = Consumer::new(track, node, origin);
                self.viewers[viewer].since = self.now;
                self.after(RESUBSCRIBE_AFTER, Event::Resubscribe(viewer as u32));
            }
        }
        for stream in 0..self.streams.len() {
            if self.streams[stream].edge == node && self.streams[stream].wanted {
                self.publish(stream);
            }
        }
    }

    /// How many frames a viewer did not get, from its first group to the one before its last.
    pub fn missing(&self, viewer: usize) -> u64 {
        self.missing_before(viewer, self.viewers[viewer].seen.newest())
    }

    /// The same up to the group before `last`.
    pub(crate) fn missing_before(&self, viewer: usize, last: u64) -> u64 {
        let seen = &self.viewers[viewer].seen;
        let published = self.published.get(&seen.track);
        seen.missing(last, |group| {
            published.and_then(|t| t.get(&group)).copied().unwrap_or(0)
        })
    }
}
