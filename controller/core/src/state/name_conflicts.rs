//! Two processes under one node's name.
//!
//! A node that was restarted takes the place of its earlier process at once, as that one's connection has ended. Where
//! it has not, the connected process is asked: if it answers, the newer one is refused, else it takes over.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{
    control::{self, to_node},
    ids::NodeId,
    time::Time,
};

use super::{CloseReason, Conn, Event, Join, Now, Output, State};
use longspan_store::LeaseId;

/// How long the connected process has to answer. A node waits twice as long for its welcome.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The question is a trace of no room: every version of the program answers it. No operator's trace has this id.
const QUESTION: u64 = u64::MAX;

/// Processes that wait whether another one answers under their name.
#[derive(Debug, Default)]
pub(super) struct NameConflicts {
    waiting: BTreeMap<NodeId, Newcomer>,
    /// The address of the last process that was refused, by its name; so that its attempts are reported once.
    reported: BTreeMap<NodeId, String>,
}

#[derive(Debug)]
struct Newcomer {
    conn: Conn,
    join: Join,
    fresh: LeaseId,
    deadline: Time,
}

impl NameConflicts {
    /// When the next newcomer takes over.
    pub fn due(&self) -> Option<Time> {
        self.waiting.values().map(|waiting| waiting.deadline).min()
    }

    fn take(&mut self, node: &NodeId) -> Option<Newcomer> {
        self.waiting.remove(node)
    }

    /// The newcomer has gone itself.
    pub fn disconnected(&mut self, conn: Conn) {
        self.waiting.retain(|_, waiting| waiting.conn != conn);
    }
}

impl State {
    /// Lets a node in, unless it is revoked or another process answers under its name.
    pub(super) fn join(&mut self, now: Now, conn: Conn, join: Join, fresh: LeaseId) {
        if let Some(why) = self.refuse_join(&join) {
            self.outputs.push_back(Output::Close(conn, why));
            return;
        }
        let id = join.node.id.clone();
        let known = self.nodes.get(&id);
        let known = known.filter(|known| known.info.boot != join.node.boot);
        let Some(connected) = known.and_then(|known| known.conn) else {
            self.name_conflicts.take(&id);
            self.check_lost_resources(&join);
            self.joined(now, conn, join, fresh);
            return;
        };
        let question = control::Trace {
            id: QUESTION,
            ..control::Trace::default()
        };
        self.push(connected, to_node::Message::Trace(question));
        let newcomer = Newcomer {
            conn,
            join,
            fresh,
            deadline: now.time + TIMEOUT,
        };
        if let Some(earlier) = self.name_conflicts.waiting.insert(id.clone(), newcomer) {
            let why = CloseReason::Replaced(id);
            self.outputs.push_back(Output::Close(earlier.conn, why));
        }
    }

    /// A node has answered a trace: if it was the question, it is there, and whoever wants its name is refused.
    pub(super) fn name_confirmed(&mut self, id: &NodeId, trace: u64) {
        let newcomer = (trace == QUESTION).then(|| self.name_conflicts.take(id));
        let Some((newcomer, connected)) = newcomer.flatten().zip(self.nodes.get(id)) else {
            return;
        };
        let caller = &newcomer.join.caller.address;
        let advertised = |info: &super::resource::Node| info.quic.first().cloned();
        let (at, from) = match (advertised(&connected.info), advertised(&newcomer.join.node)) {
            (Some(at), Some(from)) if at != from => (at, from),
            // A copied configuration.
            _ => (connected.caller.address.clone(), caller.clone()),
        };
        let reported = self
            .name_conflicts
            .reported
            .insert(id.clone(), from.clone());
        if reported.as_ref() != Some(&from) {
            self.event(Event::NodeNameInUse {
                node: id.to_string(),
                at: at.clone(),
                refused: from.clone(),
            });
        }
        let why = CloseReason::NameInUse {
            node: id.clone(),
            at,
            from,
        };
        self.outputs.push_back(Output::Close(newcomer.conn, why));
    }

    /// The earlier process of a name is gone: whoever waits for that takes its place.
    pub(super) fn admit_newcomer(&mut self, now: Now, id: &NodeId) {
        if let Some(newcomer) = self.name_conflicts.take(id) {
            self.check_lost_resources(&newcomer.join);
            self.joined(now, newcomer.conn, newcomer.join, newcomer.fresh);
        }
    }

    /// Lets newcomers in whose names nobody answers under.
    pub(super) fn end_name_conflicts(&mut self, now: Now) {
        let waiting = self.name_conflicts.waiting.iter();
        let due = waiting.filter(|(_, waiting)| waiting.deadline <= now.time);
        let due: Vec<NodeId> = due.map(|(id, _)| id.clone()).collect();
        for id in due {
            self.admit_newcomer(now, &id);
        }
    }
}
