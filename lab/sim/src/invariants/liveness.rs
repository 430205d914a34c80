//! What must keep running, judged by the network alone: a node that has been made to forget its class is no excuse.

use std::{collections::BTreeMap, time::Duration};

use longspan_api::GroupState;
use longspan_core::state::query;
use longspan_platform::recordings::recording::Phase;
use longspan_proto::time::Time;

use super::{Invariant, broken, fed::MAX_GAP};
use crate::{Action, World, recordings::Recordings};

/// After the last fault all viewers get frames within this.
const FLOWS_WITHIN: Duration = Duration::from_secs(8);
/// See [`Invariant::Redundant`].
pub const REDUNDANT_WITHIN: Duration = Duration::from_secs(60);
/// A class on a working path pauses for less than this. It counts as running when it has run for as long.
const LONGEST_PAUSE: Duration = Duration::from_secs(3);
/// All nodes have rejoined a new leader within this.
const LOSS_NOTICED_WITHIN: Duration = Duration::from_secs(12);

#[derive(Default)]
pub struct Liveness {
    /// The faults that have begun and not ended.
    faults: usize,
    /// When the store was replaced, until that is accepted.
    store_lost: Option<Time>,
    /// By viewer.
    flows: BTreeMap<usize, Flow>,
    recordings: Recordings,
}

#[derive(Default)]
struct Flow {
    path: Vec<usize>,
    last_frame: Time,
    /// When the path was last broken or forbidden.
    broken: Time,
    /// When one of its nodes was last stopped. The class resumes by itself, without a controller.
    paused: Time,
}

impl Liveness {
    pub fn fault_changed(&mut self, world: &World, action: Action, begins: bool) {
        self.faults = self
            .faults
            .saturating_add_signed(if begins { 1 } else { -1 });
        if action == Action::ReplaceStore {
            self.store_lost = begins.then_some(world.now);
        }
        self.check_running(world);
    }

    /// Called once a second. `fault`: when the last one began or ended.
    pub fn check(&mut self, world: &World, fault: Time) {
        self.check_running(world);
        for recording in self.recordings.advance(world) {
            holds!(
                Invariant::ClassContinues,
                recording.phase() == Phase::Recording,
                "the recording of {} has ended before its class",
                recording.room
            );
        }
        let is_calm_for = |time| self.faults == 0 && fault + time <= world.now;
        let loss = world.leader_state().and_then(query::view_store_loss);
        if self
            .store_lost
            .is_some_and(|since| since + LOSS_NOTICED_WITHIN <= world.now)
        {
            holds!(
                Invariant::LossReported,
                loss.is_some(),
                "the loss is unnoticed"
            );
        }
        if is_calm_for(FLOWS_WITHIN) {
            holds!(
                Invariant::LossReported,
                loss.is_none(),
                "the store is whole or accepted: {loss:?}"
            );
            for viewer in (0..world.viewers.len()).filter(|viewer| !world.viewers[*viewer].has_left)
            {
                world.check_viewer(viewer, MAX_GAP);
            }
        }
        if is_calm_for(REDUNDANT_WITHIN) {
            check_redundancy(world);
        }
    }

    fn check_running(&mut self, world: &World) {
        for (at, viewer) in world
            .viewers
            .iter()
            .enumerate()
            .filter(|(_, viewer)| !viewer.has_left)
        {
            let (flow, stream) = (
                self.flows.entry(at).or_default(),
                &world.streams[viewer.stream],
            );
            flow.last_frame = flow
                .last_frame
                .max(viewer.seen.last_frame.unwrap_or_default());
            if !viewer.seen.path.is_empty() {
                flow.path = viewer
                    .seen
                    .path
                    .iter()
                    .map(|node| world.layout.index(node))
                    .collect();
            }
            let is_open = |pair: &[usize]| {
                world
                    .link_of(pair[0], pair[1])
                    .is_some_and(|link| world.is_open(link))
            };
            let may_carry = |node: &usize| world.may_carry(*node, &stream.room);
            if !flow.path.windows(2).all(is_open) || !flow.path.iter().all(may_carry) {
                flow.broken = world.now;
            }
            if !flow.path.iter().all(|node| world.runs(*node)) {
                flow.paused = world.now;
            }
            holds!(
                Invariant::ClassContinues,
                flow.last_frame < flow.broken + LONGEST_PAUSE
                    || world.now < flow.last_frame + LONGEST_PAUSE
                    || world.now < flow.paused + FLOWS_WITHIN,
                "viewer {at} of stream {} has had no frame since {:?}, although {:?} works",
                viewer.stream,
                flow.last_frame,
                Vec::from_iter(flow.path.iter().map(|node| world.layout.name(*node)))
            );
        }
    }
}

fn check_redundancy(world: &World) {
    for edge in world.layout.relays..world.layout.nodes.len() {
        let relays = world.attached(edge);
        holds!(
            Invariant::Redundant,
            relays.len() >= 2,
            "{} has only {relays:?}",
            world.layout.name(edge)
        );
    }
    for group in query::view_groups(world.leader_state().expect("a leader")) {
        holds!(
            Invariant::Redundant,
            group.state == GroupState::Healthy,
            "{group:?}"
        );
    }
}
