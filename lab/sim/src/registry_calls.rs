//! Calls from edges to registries: ordered pipes with the delay of their path, which end when one of its links fails.
//! They replace `relay/src/registries/calls.rs`.

use bytes::Bytes;
use longspan_autonomy::Input;
use longspan_proto::{
    control::{FromRegistry, from_registry, to_registry},
    ids::NodeId,
};
use longspan_relay::probe::monitor::REPORT_INTERVAL;
use prost::Message;

use crate::{
    World,
    hub::{Call, HubEvent},
};

impl World {
    pub(crate) fn set_registries(&mut self, edge: usize, wanted: Vec<NodeId>) {
        let Some(hub) = &mut self.nodes[edge].hub else {
            return;
        };
        let mut before = std::mem::take(&mut hub.calls);
        for registry in wanted {
            let call = before.remove(&registry).flatten();
            hub.calls.insert(registry, call);
        }
        for call in before.into_values().flatten() {
            self.end_at_relay(&call);
        }
        self.keep_calls(edge);
    }

    /// Ends the calls whose paths have failed, and opens those that are missing. Called once a second, and when
    /// neighbours change.
    pub(crate) fn keep_calls(&mut self, edge: usize) {
        let calls = self.nodes[edge].hub.as_ref().map(|hub| hub.calls.clone());
        for (registry, call) in calls.unwrap_or_default() {
            let next = match call {
                Some(call) if self.carries(&call) => continue,
                Some(call) => {
                    self.end_at_relay(&call);
                    self.hub_input(edge, Input::Registry(registry.clone(), false));
                    None
                }
                None => self.open_call(edge, &registry),
            };
            if let Some(hub) = &mut self.nodes[edge].hub {
                hub.calls.insert(registry, next);
            }
        }
    }

    pub(crate) fn send_to_registry(
        &mut self,
        edge: usize,
        registry: &NodeId,
        message: to_registry::Message,
    ) {
        let hub = self.nodes[edge].hub.as_ref();
        if let Some(call) = hub.and_then(|hub| hub.calls.get(registry)?.clone()) {
            self.send_on(edge, &call, call.relay, Input::FromEdge(call.id, message));
        }
    }

    pub(crate) fn send_to_edge(&mut self, id: u64, message: Bytes) {
        let message = FromRegistry::decode(message)
            .expect("a valid message")
            .message;
        let found =
            (0..self.nodes.len()).find_map(|edge| Some((edge, self.call(edge, id)?.clone())));
        if let (Some((edge, call)), Some(from_registry::Message::Room(room))) = (found, message) {
            let registry = self.layout.name(call.relay).clone();
            self.send_on(
                edge,
                &call,
                edge,
                Input::FromRegistry(registry, room.into()),
            );
        }
    }

    pub(crate) fn arrive_on_call(&mut self, node: usize, id: u64, input: Input) {
        // An abandoned call that arrives late replaces its successor, which the relay then ends.
        if let Input::Called(_, edge, _) = &input
            && let Ok([relay, edge]) = self.nodes.get_disjoint_mut([node, self.layout.index(edge)])
            && let (Some(relay), Some(edge)) = (&relay.hub, &mut edge.hub)
            && let Some(Some(call)) = edge.calls.get_mut(self.layout.name(node))
            && relay.core.has_call(call.id)
        {
            call.links.clear();
        }
        if !self.layout.is_edge(node) || self.call(node, id).is_some() {
            self.hub_input(node, input);
        }
    }

    fn call(&self, edge: usize, id: u64) -> Option<&Call> {
        let calls = &self.nodes[edge].hub.as_ref()?.calls;
        calls.values().flatten().find(|call| call.id == id)
    }

    fn open_call(&mut self, edge: usize, registry: &NodeId) -> Option<Call> {
        self.next_local += 1;
        let (id, relay, state) = (
            self.next_local,
            self.layout.index(registry),
            &self.nodes[edge],
        );
        let paths = state.hub.as_ref()?.core.paths(&state.routes, registry);
        let call = self.working_call(id, edge, relay, &paths)?;
        self.send_on(
            edge,
            &call,
            relay,
            Input::Called(id, self.layout.name(edge).clone(), None),
        );
        let accepted = HubEvent::Arrive(id, Input::Registry(registry.clone(), true));
        self.schedule_hub(edge, self.now + call.one_way * 2, accepted);
        Some(call)
    }

    /// A call on the first of these paths that works.
    fn working_call(
        &self,
        id: u64,
        from: usize,
        relay: usize,
        paths: &[Vec<NodeId>],
    ) -> Option<Call> {
        paths.iter().find_map(|path| {
            let (mut at, mut links) = (from, Vec::new());
            for next in path.iter().map(|node| self.layout.index(node)) {
                let link = self.link_of(std::mem::replace(&mut at, next), next)?;
                links.push((link, self.links[link].conns[0]));
            }
            let one_way = links.iter().map(|(link, _)| self.rtt(*link) / 2).sum();
            Some(Call {
                id,
                relay,
                links,
                one_way,
            })
            .filter(|call| self.carries(call))
        })
    }

    /// Whether a node gets an answer from another one now, over its own routes.
    pub(crate) fn reaches(&self, from: usize, to: usize) -> bool {
        let paths = || self.nodes[from].paths(self.layout.name(from), self.layout.name(to));
        self.runs(from)
            && self.runs(to)
            && (from == to || self.working_call(0, from, to, &paths()).is_some())
    }

    fn carries(&self, call: &Call) -> bool {
        !call.links.is_empty()
            && call.links.iter().all(|&(link, conn)| {
                self.is_open(link)
                    && self.links[link].conns == [conn; 2]
                    && self.is_up(link, 0)
                    && self.is_up(link, 1)
            })
    }

    fn send_on(&mut self, edge: usize, call: &Call, to: usize, input: Input) {
        if self.carries(call) {
            self.schedule_hub(
                to,
                self.now + call.one_way,
                HubEvent::Arrive(call.id, input),
            );
        } else if let Some(hub) = &mut self.nodes[edge].hub
            && let Some(Some(call)) = hub.calls.get_mut(self.layout.name(call.relay))
        {
            // A call that has lost a message carries no later one.
            call.links.clear();
        }
    }

    /// The relay takes a while to notice.
    fn end_at_relay(&mut self, call: &Call) {
        let ended = HubEvent::Arrive(call.id, Input::CallEnded(call.id));
        self.schedule_hub(call.relay, self.now + call.one_way + REPORT_INTERVAL, ended);
    }
}
