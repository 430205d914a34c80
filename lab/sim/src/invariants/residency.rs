//! [`Invariant::NoForbiddenCountry`] for tracks, calls and logs.

use longspan_core::state::resource::Scope;
use longspan_relay::forward::TrackView;

use super::{Invariant, broken};
use crate::World;

impl World {
    /// A node carries a track only if some policy has allowed that, and has no group that was bound to exclude it.
    pub(super) fn check_countries(&self, node: usize, track: &TrackView) {
        let (name, id) = (self.layout.name(node), &track.track);
        holds!(
            Invariant::NoForbiddenCountry,
            track.chain.is_empty() || self.may_have(node, id, None),
            "{name} carries {id}, which may not cross its country"
        );
        for held in &track.held {
            holds!(
                Invariant::NoForbiddenCountry,
                self.may_have(node, id, Some(held.group)),
                "{name} has group {} of {id}, which may not cross its country",
                held.group
            );
        }
    }

    /// Where a room's present policy is in effect, its log's replicas and the paths of calls obey it.
    pub(super) fn check_logs(&self) {
        for room in self.streams.iter().map(|stream| &stream.room) {
            let Some(((index, policy), (track, leader))) =
                self.policy(room).zip(self.log_track(room))
            else {
                continue;
            };
            let is_bound = |node: &usize| self.policy_in_effect(*node, track) == Some(index);
            for node in (0..self.nodes.len()).filter(is_bound) {
                let mut nodes = self.replicas(room);
                if self.layout.is_edge(node) {
                    nodes.extend(self.call_nodes(node, room, *leader));
                }
                nodes.retain(|node| !self.allows(Some(policy), *node, true));
                holds!(
                    Invariant::NoForbiddenCountry,
                    nodes.is_empty(),
                    "{} stores or passes on messages of {room}",
                    self.layout.name(nodes[0])
                );
            }
        }
    }

    /// Long after everything was repaired, each scope `all` is in effect for messages.
    pub(crate) fn check_logs_moved(&self) {
        for room in self.streams.iter().map(|stream| &stream.room) {
            let Some((index, _)) = self.policy(room).filter(|it| it.1.scope == Scope::All) else {
                continue;
            };
            let log = self.log_track(room);
            holds!(
                Invariant::NoForbiddenCountry,
                log.is_some_and(
                    |(track, leader)| self.policy_in_effect(*leader, track) == Some(index)
                ),
                "the log of {room} is still not confined: {log:?}"
            );
        }
    }
}
