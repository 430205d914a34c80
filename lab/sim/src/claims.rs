//! Claims and releases of streams. They replace `relay/src/control/client.rs` and an edge's publisher.

use std::time::Duration;

use longspan_core::state::{self, Granted};
use longspan_proto::{control::HeldStream, ids::Generation};
use longspan_relay::forward::Input;

use crate::{
    clients::stream_name,
    control_plane::{self, FromNode},
    world::{Event, World},
};

/// A publisher tries again after this when its claim failed.
const CLAIM_RETRY: Duration = Duration::from_secs(1);

impl World {
    pub(crate) fn claim(&mut self, stream: usize) {
        let node = self.streams[stream].edge;
        if self.streams[stream].claiming
            || self.streams[stream].live
            || !self.streams[stream].wanted
        {
            return;
        }
        self.streams[stream].claiming = true;
        if !self.nodes[node].control.welcomed {
            self.streams[stream].claiming = false;
            self.retry_claim(stream);
            return;
        }
        let claim = state::Claim {
            proposal: None,
            session: self.nodes[node].control.lease,
            conn: Some(self.nodes[node].control.conn),
            edge: self.layout.name(node).clone(),
            room: self.streams[stream].room.clone(),
            stream: stream_name(stream),
            identity: format!("teacher-{stream}"),
        };
        self.send_to_controller(node, FromNode::Claim(stream, claim));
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
        self.input(node, Input::Unpublish { track });
        self.claim(stream);
    }

    pub(crate) fn retry_claim(&mut self, stream: usize) {
        self.after(
            CLAIM_RETRY,
            Event::ControlPlane(control_plane::Event::Claim(stream)),
        );
    }

    pub(crate) fn claimed(&mut self, stream: usize, answer: Result<Granted, String>) {
        if !std::mem::take(&mut self.streams[stream].claiming) {
            return;
        }
        match answer {
            Ok(granted) => {
                let state = &self.streams[stream];
                let held = HeldStream {
                    tenant: state.room.tenant.to_string(),
                    room: state.room.room.to_string(),
                    stream: stream_name(stream).to_string(),
                    generation: granted.generation.0,
                    hls_base: granted.hls_base,
                    identity: format!("teacher-{stream}"),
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
        let node = self.streams[stream].edge;
        self.nodes[node].streams.remove(&stream);
        if !self.nodes[node].control.welcomed {
            return;
        }
        let state = &self.streams[stream];
        let release = FromNode::Release {
            session: self.nodes[node].control.lease,
            room: state.room.clone(),
            stream: stream_name(stream),
            generation: state.generation,
        };
        self.send_to_controller(node, release);
    }
}
