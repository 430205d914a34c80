//! The TCP connection between a node and a controller, and the search for one.

use std::time::Duration;

use longspan_autonomy::Input;
use longspan_lab::wan::{Direction, Profile, Verdict};
use longspan_proto::{pace::Pace, time::Time};
use longspan_relay::control::rotation::{
    CONNECT_TIMEOUT, PING_INTERVAL, PING_TIMEOUT, Rotation, WELCOME_TIMEOUT,
};

use crate::{
    control_plane::{self, ControlMessage, FromNode, ToNode},
    hub::Requester,
    world::{Event, World},
};

/// TCP's shortest retransmission timeout on Linux.
const TCP_TIMEOUT: Duration = Duration::from_millis(200);

/// The connection, or the search for one.
#[derive(Default)]
pub struct ControlLink {
    /// The controller it is with; `None`: between two attempts.
    pub controller: Option<usize>,
    /// The number of its connection.
    pub conn: u64,
    pub welcomed: bool,
    /// The node's lease.
    pub lease: i64,
    rotation: Rotation<usize>,
    /// When the last message in each direction arrives: to the controller, to the node.
    last_arrival: [Time; 2],
    directions: Option<[Direction; 2]>,
    /// Messages that a closed border holds up, and since when.
    stalled: Vec<(Time, ControlMessage)>,
}

impl World {
    pub(crate) fn find_controller(&mut self, node: usize, boot: u64) {
        if self.nodes[node].boot != boot || !self.alive(node) {
            return;
        }
        if self.nodes[node].control.controller.is_some() {
            return;
        }
        let count = self.control_plane.controllers.len();
        self.control_plane.next_conn += 1;
        let conn = self.control_plane.next_conn;
        let seeds = [self.rng.any(), self.rng.any()];
        let link = &mut self.nodes[node].control;
        let controller = match link.rotation.take_leader() {
            Some(leader) => leader,
            // The list of each node begins with another one.
            None => (link.rotation.next_listed() + node) % count,
        };
        link.controller = Some(controller);
        link.conn = conn;
        link.welcomed = false;
        let one_way = self.control_plane.controllers[controller].one_way[node];
        let direction = |seed| Direction::new(one_way, Profile::internet(), seed);
        link.directions = Some(seeds.map(direction));
        // TCP and TLS.
        link.last_arrival = [self.now + one_way * 4; 2];
        self.send_join(node);
        let timeout = if self.nodes[node].is_cut_off {
            CONNECT_TIMEOUT
        } else {
            WELCOME_TIMEOUT
        };
        self.after(
            timeout,
            Event::ControlPlane(control_plane::Event::WelcomeTimeout(node, conn)),
        );
    }

    pub(crate) fn welcome_timeout(&mut self, node: usize, conn: u64) {
        let link = &self.nodes[node].control;
        if link.conn == conn && link.controller.is_some() && !link.welcomed {
            self.session_ended(node, None);
        }
    }

    /// When a message sent now arrives: TCP keeps the order and retransmits.
    fn arrival(&mut self, node: usize, direction: usize) -> Time {
        let now = self.now;
        let link = &mut self.nodes[node].control;
        let last_arrival = link.last_arrival[direction];
        let Some(directions) = &mut link.directions else {
            return now;
        };
        let at = match directions[direction].send(now, 500) {
            Verdict::Deliver(at) => at,
            Verdict::Drop(_) => now + directions[direction].one_way() * 3 + TCP_TIMEOUT,
        };
        link.last_arrival[direction] = at.max(last_arrival);
        link.last_arrival[direction]
    }

    /// Sends a message to the node's controller.
    pub(crate) fn send_to_controller(&mut self, node: usize, message: FromNode) {
        let link = &self.nodes[node].control;
        let (Some(controller), conn) = (link.controller, link.conn) else {
            return;
        };
        let at = self.arrival(node, 0);
        let message = ControlMessage::FromNode {
            node,
            controller,
            conn,
            message,
        };
        self.schedule(at, Event::Control(Box::new(message)));
    }

    /// Sends a controller's message to a node.
    pub(crate) fn send_to_node(&mut self, node: usize, conn: u64, message: ToNode) {
        if self.nodes[node].control.conn != conn {
            return;
        }
        let at = self.arrival(node, 1);
        let message = ControlMessage::ToNode {
            node,
            conn,
            message,
        };
        self.schedule(at, Event::Control(Box::new(message)));
    }

    /// The session or an attempt is over. `leader`: the controller that it named.
    pub(crate) fn session_ended(&mut self, node: usize, leader: Option<usize>) {
        if self.nodes[node].control.controller.is_none() {
            return;
        }
        self.send_to_controller(node, FromNode::Left);
        self.log(format_args!("{} has no controller", self.layout.name(node)));
        self.hub_input(node, Input::Session(false));
        let random = self.rng.any();
        let link = &mut self.nodes[node].control;
        link.controller = None;
        link.stalled.clear();
        let was_welcomed = std::mem::take(&mut link.welcomed);
        let pause = link
            .rotation
            .ended(was_welcomed, leader, Pace::default(), random);
        for stream in 0..self.streams.len() {
            if self.streams[stream].edge == node
                && std::mem::take(&mut self.streams[stream].claiming)
            {
                self.retry_claim(stream);
            }
        }
        let boot = self.nodes[node].boot;
        self.after(pause, Event::FindController(node as u32, boot));
    }

    /// Called once a second: TCP sends again what was held up, unless the pings have timed out.
    pub(crate) fn retransmit(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        if !state.is_cut_off {
            for (_, message) in std::mem::take(&mut state.control.stalled) {
                self.deliver(message);
            }
        } else if (state.control.stalled.first())
            .is_some_and(|(since, _)| *since + PING_INTERVAL + PING_TIMEOUT <= self.now)
        {
            self.session_ended(node, None);
        }
    }

    pub(crate) fn deliver(&mut self, message: ControlMessage) {
        let (ControlMessage::FromNode { node, conn, .. }
        | ControlMessage::ToNode { node, conn, .. }) = message;
        let state = &mut self.nodes[node];
        // The controller's own timeout tells it of the end.
        let is_end = matches!(
            message,
            ControlMessage::FromNode {
                message: FromNode::Left,
                ..
            }
        );
        if !is_end && (state.is_cut_off || !state.control.stalled.is_empty()) {
            if state.control.conn == conn && state.control.controller.is_some() {
                state.control.stalled.push((self.now, message));
            }
            return;
        }
        match message {
            ControlMessage::FromNode {
                node,
                controller,
                conn,
                message,
            } => self.controller_receives(controller, node, conn, message),
            ControlMessage::ToNode {
                node,
                conn,
                message,
            } => {
                if self.nodes[node].control.conn != conn
                    || self.nodes[node].control.controller.is_none()
                    || !self.alive(node)
                {
                    return;
                }
                if self.nodes[node].stopped {
                    let message = ControlMessage::ToNode {
                        node,
                        conn,
                        message,
                    };
                    self.nodes[node]
                        .deferred
                        .push(Event::Control(Box::new(message)));
                    return;
                }
                match message {
                    ToNode::Message(message) => self.node_receives(node, *message),
                    ToNode::Claimed(Requester::Proposal(request), answer) => {
                        self.proposal_answered(node, request, answer)
                    }
                    ToNode::Claimed(Requester::Publisher(stream), answer) => {
                        self.claimed(stream, answer)
                    }
                    ToNode::Recorded(number, unreached) => {
                        self.actions_answered(node, number, unreached)
                    }
                    ToNode::Broken(leader) => self.session_ended(node, leader),
                }
            }
        }
    }
}
