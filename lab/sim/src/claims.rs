//! Claims and releases of streams. They replace `relay/src/control/client.rs` and an edge's publisher.

use std::time::Duration;

use longspan_autonomy::{self as autonomy, Claimant};
use longspan_core::state::{self, Granted};
use longspan_proto::{
    control::{HeldStream, Proposal},
    ids::{Generation, RoomName, Stream},
};
use longspan_relay::{forward::Input, node::FORGOTTEN_AFTER};

use crate::{
    control_plane::{self, FromNode},
    hub::Requester,
    world::{Event, World},
};

/// A publisher tries again after this when its claim failed.
const CLAIM_RETRY: Duration = Duration::from_secs(1);

impl World {
    /// Whether an edge chooses generations itself.
    pub(crate) fn is_autonomous(&self, edge: usize) -> bool {
        let hub = self.nodes[edge].hub.as_ref();
        hub.is_some_and(|hub| {
            hub.core
                .knowledge(self.node_time(edge).time)
                .check()
                .is_ok()
        })
    }

    pub(crate) fn claim(&mut self, stream: usize) {
        let state = &mut self.streams[stream];
        let node = state.edge;
        if state.claiming || state.live || !state.wanted {
            return;
        }
        state.asked = self.now;
        let claimant = Claimant {
            room: state.room.clone(),
            stream: state.name.clone(),
            identity: state.identity.clone(),
        };
        if self.is_autonomous(node)
            && let Some(hub) = &mut self.nodes[node].hub
        {
            if hub.claims.values().all(|waiting| *waiting != stream) {
                self.next_local += 1;
                hub.claims.insert(self.next_local, stream);
                self.hub_input(node, autonomy::Input::Claim(self.next_local, claimant));
            }
        } else if self.nodes[node].control.welcomed {
            self.streams[stream].claiming = true;
            self.send_claim(
                node,
                Requester::Publisher(stream),
                claimant,
                Proposal::default(),
            );
        } else {
            self.retry_claim(stream);
        }
    }

    pub(crate) fn send_claim(
        &mut self,
        node: usize,
        requester: Requester,
        claimant: Claimant,
        proposal: Proposal,
    ) {
        let claim = state::Claim {
            session: self.nodes[node].control.lease,
            conn: Some(self.nodes[node].control.conn),
            edge: self.layout.name(node).clone(),
            room: claimant.room,
            stream: claimant.stream,
            identity: claimant.identity,
            proposal,
        };
        self.send_to_controller(node, FromNode::Claim(requester, claim));
    }

    pub(crate) fn cancel_claim(&mut self, stream: usize) {
        let node = self.streams[stream].edge;
        let hub = self.nodes[node].hub.as_mut();
        if let Some((id, _)) = hub.and_then(|hub| {
            hub.claims
                .extract_if(.., |_, waiting| *waiting == stream)
                .next()
        }) {
            self.hub_input(node, autonomy::Input::Cancel(id));
        }
    }

    /// The room of a live publisher has changed, as in `Claim::keep` of `edge/streams`.
    pub(crate) fn keep_claim(&mut self, stream: usize) {
        let (node, track) = (self.streams[stream].edge, self.track(stream));
        let named = self.known_source(node, stream).map(|(_, named)| named);
        let state = &mut self.nodes[node];
        let hub = state.hub.as_mut();
        let overruled = hub.and_then(|hub| {
            hub.core
                .take_overruled(&track.room, &track.stream, track.generation)
        });
        let has_rivals = self.streams[stream].has_rivals;
        if state.streams.contains_key(&stream) && named != Some(track.generation) {
            let event = control_plane::Event::ClaimLost(stream, track.generation);
            self.after(FORGOTTEN_AFTER, Event::ControlPlane(event));
            if !has_rivals {
                return;
            }
        }
        if overruled.is_none() && named <= Some(track.generation) {
            return;
        }
        self.log(format_args!("{track} yields to {named:?}: {overruled:?}"));
        if has_rivals {
            self.check_opposed(stream);
        }
        if let Some(Ok(next)) = overruled {
            self.input(node, Input::Unpublish { track });
            return self.go_live(stream, next.generation);
        }
        self.unpublish(stream);
        if !has_rivals {
            self.publish(stream);
        }
    }

    /// Claims a stream again if the controllers still do not know that it is published here.
    pub(crate) fn claim_lost(&mut self, stream: usize, generation: Generation) {
        let state = &self.streams[stream];
        let node = state.edge;
        let is_current = state.live && state.generation == generation;
        if !is_current || !self.runs(node) || self.knows(node, stream) {
            return;
        }
        self.log(format_args!("stream {stream} was forgotten"));
        let track = self.track(stream);
        self.streams[stream].live = false;
        if self.is_autonomous(node) {
            self.nodes[node].streams.remove(&stream);
        }
        self.input(node, Input::Unpublish { track });
        self.claim(stream);
    }

    pub(crate) fn retry_claim(&mut self, stream: usize) {
        self.after(
            CLAIM_RETRY,
            Event::ControlPlane(control_plane::Event::Claim(stream)),
        );
    }

    pub(crate) fn claimed(&mut self, stream: usize, answer: Result<Granted, state::ClaimError>) {
        if !std::mem::take(&mut self.streams[stream].claiming) {
            return;
        }
        match answer {
            Ok(granted) => {
                let state = &self.streams[stream];
                let held = HeldStream {
                    tenant: state.room.tenant.to_string(),
                    room: state.room.room.to_string(),
                    stream: state.name.to_string(),
                    generation: granted.generation.0,
                    hls_base: granted.hls_base,
                    identity: state.identity.clone(),
                };
                let node = state.edge;
                self.nodes[node].streams.insert(stream, held);
                self.go_live(stream, granted.generation);
                if !self.streams[stream].wanted {
                    self.unpublish(stream);
                }
            }
            Err(why) => {
                self.log(format_args!("no claim of {stream}: {why}"));
                self.retry_claim(stream);
            }
        }
    }

    pub(crate) fn release(&mut self, stream: usize) {
        let (node, track) = (self.streams[stream].edge, self.track(stream));
        let (now, state) = (self.node_time(node), &mut self.nodes[node]);
        let is_due = match (state.streams.remove(&stream), &mut state.hub) {
            (None, Some(hub)) => {
                hub.core
                    .release(now, &track.room, &track.stream, track.generation)
            }
            _ => None,
        };
        self.wake_hub(node, self.now);
        if is_due != Some(false) {
            self.send_release(node, track.room, track.stream, track.generation);
        }
    }

    pub(crate) fn repeat_releases(&mut self, node: usize) {
        let releases = self.nodes[node]
            .hub
            .as_ref()
            .map(|hub| hub.releases.clone());
        for (room, stream, generation) in releases.unwrap_or_default() {
            self.send_release(node, room, stream, generation);
        }
    }

    pub(crate) fn send_release(
        &mut self,
        node: usize,
        room: RoomName,
        stream: Stream,
        generation: Generation,
    ) {
        if let Some(hub) = &mut self.nodes[node].hub {
            hub.releases
                .insert((room.clone(), stream.clone(), generation));
        }
        if self.nodes[node].control.welcomed {
            let session = self.nodes[node].control.lease;
            self.send_to_controller(
                node,
                FromNode::Release {
                    session,
                    room,
                    stream,
                    generation,
                },
            );
        }
    }
}
