//! Runs each node's [`Autonomy`](longspan_autonomy::Autonomy). It replaces `relay/src/registries/driver.rs`.

use std::time::Duration;

use longspan_autonomy::{Input, Now, Output};
use longspan_core::state::{self, Granted};
use longspan_proto::{control::ClaimReply, snapshot, time::Time};
use longspan_relay::node::ClaimError;

use crate::{
    hub::{HubEvent, Requester},
    world::{Event, World},
};

/// As in `relay/src/control/client.rs`.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Wall clocks differ by up to this.
const SKEW_MS: u64 = 1_000;

impl World {
    pub(crate) fn node_time(&self, node: usize) -> Now {
        let clock = self.nodes[node].clock;
        Now {
            time: clock.local_time(self.now),
            unix_ms: self.control_time().unix_ms + clock.offset_us % SKEW_MS - SKEW_MS / 2,
        }
    }

    /// In place of the platform, without whose part a leader sends no snapshot.
    pub(crate) fn supply_snapshot(&mut self, c: usize) {
        if self.setup.has_logs {
            self.control(c, state::Input::UserKeys(Default::default()));
            for prefix in [snapshot::STREAM_KEYS, snapshot::RECORDING] {
                self.control(c, state::Input::SnapshotEntries(prefix, Vec::new()));
            }
        }
    }

    pub(crate) fn hub_input(&mut self, node: usize, input: Input) {
        let now = self.node_time(node);
        if let Some(hub) = &mut self.nodes[node].hub {
            hub.core.handle(now, input);
            self.wake_hub(node, self.now);
        }
    }

    pub(crate) fn wake_hub(&mut self, node: usize, at: Time) {
        if let Some(hub) = &mut self.nodes[node].hub
            && hub.wake.is_none_or(|wake| at < wake)
        {
            hub.wake = Some(at);
            self.schedule_hub(node, at, HubEvent::Wake);
        }
    }

    pub(crate) fn schedule_hub(&mut self, node: usize, at: Time, event: HubEvent) {
        let boot = self.nodes[node].boot;
        self.schedule(at, Event::Hub(node as u32, Box::new((boot, event))));
    }

    pub(crate) fn hub_event(&mut self, node: usize, (boot, event): (u64, HubEvent)) {
        match event {
            _ if self.nodes[node].boot != boot => {}
            HubEvent::Wake => self.drain_hub(node),
            HubEvent::Arrive(call, input) => self.arrive_on_call(node, call, input),
            HubEvent::Timeout(request) => {
                let timeout = state::ClaimError::Unavailable("no response".into());
                self.proposal_answered(node, request, Err(timeout));
                self.actions_answered(node, request, None);
            }
        }
    }

    pub(crate) fn proposal_answered(
        &mut self,
        node: usize,
        request: u64,
        answer: Result<Granted, state::ClaimError>,
    ) {
        use state::ClaimError::{Held, NoSession, Unavailable};
        let answer = match answer.map_err(|error| (error.to_string(), error)) {
            Ok(granted) => Ok(ClaimReply {
                generation: granted.generation.0,
                hls_base: granted.hls_base,
            }),
            Err((message, Held { .. })) => Err(ClaimError::Held { message }),
            Err((why, NoSession { .. } | Unavailable(_))) => Err(ClaimError::Unavailable(why)),
            Err((message, _)) => Err(ClaimError::Refused { message }),
        };
        let hub = self.nodes[node].hub.as_mut();
        if let Some(id) = hub.and_then(|hub| hub.proposals.remove(&request)) {
            self.log(format_args!("claim {id} is answered: {answer:?}"));
            self.hub_input(node, Input::Answered(id, answer));
        }
    }

    fn drain_hub(&mut self, node: usize) {
        let (now, state) = (self.node_time(node), &mut self.nodes[node]);
        let Some(hub) = &mut state.hub else { return };
        if hub.wake.take_if(|at| *at <= self.now).is_none() {
            return;
        }
        let outputs = Vec::from_iter(std::iter::from_fn(|| hub.core.poll_output(now)));
        if let Some(due) = hub.core.poll_timeout() {
            let at = state.clock.global_time(due).max(self.now);
            self.wake_hub(node, at);
        }
        for output in outputs {
            self.carry_out(node, output);
        }
        // Claims watch their rooms.
        self.with_session(node, |session, world| session.report_rooms(world.now));
    }

    fn carry_out(&mut self, node: usize, output: Output) {
        if !matches!(output, Output::ToEdge(..)) {
            self.log(format_args!("{}: {output:?}", self.layout.name(node)));
        }
        let (now, state) = (self.node_time(node), &mut self.nodes[node]);
        let hub = state.hub.as_mut().expect("it runs");
        match output {
            Output::Registries(wanted) => self.set_registries(node, wanted),
            Output::ToRegistry(registry, message) => {
                self.send_to_registry(node, &registry, *message)
            }
            Output::ToEdge(call, message) => self.send_to_edge(call, message),
            Output::Claimed(id, result) => match (hub.claims.remove(&id), result) {
                (Some(stream), Ok(claim)) => self.go_live(stream, claim.generation),
                (Some(stream), Err(_)) => self.retry_claim(stream),
                (None, _) => {}
            },
            Output::Propose(id, claimant, proposal) => {
                self.next_local += 1;
                let request = self.next_local;
                hub.proposals.insert(request, id);
                self.schedule_hub(node, self.now + REQUEST_TIMEOUT, HubEvent::Timeout(request));
                self.send_claim(node, Requester::Proposal(request), claimant, proposal);
            }
            Output::Release(room, stream, generation) => {
                self.send_release(node, room, stream, generation)
            }
            Output::Record(actions) => self.deliver_actions(node, actions),
            Output::Room(room, _) => self.room_changed(node, room),
            Output::Routes => self.update_routes(node),
            Output::Save if state.is_hung => {}
            Output::Save => state.disk = (hub.core.saved(now.time, None), now.unix_ms),
        }
    }
}
