//! Rooms whose tracks may cross some countries only, and which policy binds each group of frames.

use std::{collections::BTreeSet, time::Duration};

use longspan_core::state::{
    key::Key,
    resource::{self, PathPolicy, PolicyClass, Retention, Scope},
};
use longspan_proto::{
    ids::{Generation, RoomName, Stream, TrackId},
    wire::ticket::Terms,
};
use longspan_relay::forward::{Input, RoomTickets};
use longspan_store::{Txn, Write, audit};

use crate::{Rng, World};

/// A policy binds the groups that an origin begins so long after it got the policy. Until then the message that
/// passes it on may be lost and repeated, while frames are not.
const BINDS_AFTER: Duration = Duration::from_secs(2);

impl World {
    /// An operator restricts the media of a stream's room to these countries.
    pub fn keep_within(&mut self, stream: usize, countries: BTreeSet<String>) {
        self.set_residency(stream, countries, Scope::Media);
    }

    /// An operator sets a residency that `choice` decides. It includes the country of the publisher's edge.
    pub(crate) fn confine(&mut self, stream: usize, choice: u64) {
        let mut rng = Rng::new(choice);
        let country = |node: usize| self.layout.nodes[node].country.clone();
        let mut countries: BTreeSet<_> = (0..self.layout.relays).map(country).collect();
        countries.retain(|_| rng.percent(50));
        countries.insert(country(self.streams[stream].edge));
        let scope = match rng.percent(75) {
            true => Scope::All,
            false => Scope::Media,
        };
        self.set_residency(stream, countries, scope);
    }

    /// An operator sets the residency again that a room had so many changes ago.
    pub(crate) fn repeat_residency(&mut self, stream: usize, ago: usize) {
        if let Some(Some(paths)) = self
            .policies(&self.streams[stream].room)
            .iter()
            .nth_back(ago)
            .cloned()
        {
            self.set_residency(stream, paths.class.residency, paths.scope);
        }
    }

    pub(crate) fn set_residency(
        &mut self,
        stream: usize,
        residency: BTreeSet<String>,
        scope: Scope,
    ) {
        let class = PolicyClass {
            residency,
            ..PolicyClass::default()
        };
        let known = self.classes.iter().position(|known| *known == class);
        let at = known.unwrap_or(self.classes.len());
        if known.is_none() {
            self.classes.push(class.clone());
        }
        // 0 is the default class.
        let number = u8::try_from(at + 1).expect("few classes");
        let paths = PathPolicy {
            number,
            class,
            scope,
        };
        let state = &self.streams[stream];
        let room = state.room.clone();
        self.log(format_args!("the policy of {room} is {paths:?}"));
        let is_used = state.wanted || state.generation != Generation(0);
        let policies = self.residencies.policies.entry(room.clone()).or_default();
        if policies.is_empty() && is_used {
            policies.push(None);
        }
        policies.push(Some(paths.clone()));
        let index = policies.len() - 1;
        let policy = resource::Policy {
            version: Generation(policies.len() as u64),
            retention: Retention::default(),
            paths: Some(paths.clone()),
            reason: "data residency".into(),
            owner: "sim".into(),
            since_ms: self.control_time().unix_ms,
            is_orphaned: false,
            is_with_room: false,
            expiry: None,
            is_locked: false,
        };
        let put = |key: Key, value| Write::Put {
            key: key.to_string(),
            value,
            lease: None,
        };
        self.control_plane.audit += 1;
        let writes = vec![
            Write::put(audit::key_of(self.control_plane.audit), String::new()),
            put(Key::Class(number), longspan_store::encode(&paths.class)),
            put(Key::Policy(room.clone()), longspan_store::encode(&policy)),
        ];
        let txn = Txn {
            compares: Vec::new(),
            writes,
        };
        let committed = self.control_plane.engine.commit(&txn);
        let revision = committed.expect("no conditions");
        self.residencies.by_revision.insert((room, revision), index);
        self.store_changed();
    }

    /// A node gets a room's policy, as in `Shared::set_room`.
    pub(crate) fn receive_tickets(&mut self, node: usize, room: &RoomName, tickets: RoomTickets) {
        let known = &mut self.nodes[node].tickets;
        if !tickets.messages.is_empty() && known.get(room).is_none_or(|it| it.0 != tickets) {
            known.insert(room.clone(), (tickets, self.now));
            self.apply_tickets(node, room);
        }
    }

    pub(crate) fn apply_tickets(&mut self, node: usize, room: &RoomName) {
        if let Some((tickets, _)) = self.nodes[node].tickets.get(room).cloned() {
            let room = room.clone();
            self.input(node, Input::Policy { room, tickets });
        }
    }

    /// Notes which policy binds a group that its origin begins.
    pub(crate) fn group_published(&mut self, origin: usize, track: &TrackId, group: u64) {
        if let Some(index) = self.policy_in_effect(origin, track) {
            let bound_by = &mut self.residencies.bound_by;
            bound_by.insert((track.clone(), group), index);
        }
    }

    /// The index of the policy that a node has had for long enough. Only its version is taken from the ticket.
    pub(crate) fn policy_in_effect(&self, node: usize, track: &TrackId) -> Option<usize> {
        let (tickets, since) = self.nodes[node].tickets.get(&track.room)?;
        let version = Terms::read(tickets.of(track)).expect("a ticket").version;
        let binds = version % 2 == 1 && self.now.saturating_since(*since) >= BINDS_AFTER;
        binds.then(|| {
            self.residencies.by_revision[&(track.room.clone(), Generation(version >> 1).counter())]
        })
    }

    fn policies(&self, room: &RoomName) -> &[Option<PathPolicy>] {
        self.residencies.policies.get(room).map_or(&[], |it| it)
    }

    /// A room's present policy, and its index.
    pub(crate) fn policy(&self, room: &RoomName) -> Option<(usize, &PathPolicy)> {
        let (index, last) = self.policies(room).iter().enumerate().next_back()?;
        Some((index, last.as_ref()?))
    }

    /// Whether a room is restricted.
    pub(crate) fn is_restricted(&self, room: &RoomName) -> bool {
        self.policy(room).is_some()
    }

    /// Whether a node may carry a room's media now.
    pub(crate) fn may_carry(&self, node: usize, room: &RoomName) -> bool {
        self.allows(self.policy(room).map(|it| it.1), node, false)
    }

    /// Whether the policy that binds a group of a track, or a later one, lets a node have it. Without a group: whether
    /// any policy of the room has.
    pub(crate) fn may_have(&self, node: usize, track: &TrackId, group: Option<u64>) -> bool {
        let bound_by = &self.residencies.bound_by;
        let first = group.and_then(|group| bound_by.get(&(track.clone(), group)));
        let policies = &self.policies(&track.room)[first.copied().unwrap_or(0)..];
        let is_messages = track.stream == Stream::room();
        let allows = |policy: &Option<PathPolicy>| self.allows(policy.as_ref(), node, is_messages);
        policies.is_empty() || policies.iter().any(allows)
    }

    /// Only the scope `all` binds edges and messages.
    pub(crate) fn allows(
        &self,
        policy: Option<&PathPolicy>,
        node: usize,
        is_messages: bool,
    ) -> bool {
        let is_media_relay = !is_messages && !self.layout.is_edge(node);
        let binding = policy.filter(|it| it.scope == Scope::All || is_media_relay);
        binding.is_none_or(|it| {
            it.class
                .residency
                .contains(&self.layout.nodes[node].country)
        })
    }
}
