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
use longspan_store::LeaseId;

use super::Nodes;
use crate::state::{CloseReason, Conn, Event, Join, NodesMut, Output, context::Context, resource};

/// How long the connected process has to answer. A node waits twice as long for its welcome.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The question is a trace of no room: every version of the program answers it. No operator's trace has this id.
const QUESTION: u64 = u64::MAX;

/// Processes that wait whether another one answers under their name.
#[derive(Debug, Default)]
pub(crate) struct NameConflicts {
    waiting: BTreeMap<NodeId, Newcomer>,
    /// The address of the last process that was refused, by its name; so that its attempts are reported once.
    reported: BTreeMap<NodeId, String>,
}

/// A process that wants to join.
#[derive(Debug)]
pub(crate) struct Newcomer {
    pub conn: Conn,
    pub join: Join,
    pub fresh: LeaseId,
    deadline: Time,
}

impl NameConflicts {
    /// The newcomer has gone itself.
    pub fn disconnected(&mut self, conn: Conn) {
        self.waiting.retain(|_, waiting| waiting.conn != conn);
    }
}

impl Nodes {
    /// When the next newcomer takes over.
    pub fn newcomer_due(&self) -> Option<Time> {
        let waiting = self.name_conflicts.waiting.values();
        waiting.map(|waiting| waiting.deadline).min()
    }

    pub fn take_newcomer(&mut self, id: &NodeId) -> Option<Newcomer> {
        self.name_conflicts.waiting.remove(id)
    }

    /// The names under which nobody has answered in time.
    pub fn unopposed_newcomers(&self, cx: &Context) -> Vec<NodeId> {
        let waiting = self.name_conflicts.waiting.iter();
        let due = waiting.filter(|(_, waiting)| waiting.deadline <= cx.now.time);
        due.map(|(id, _)| id.clone()).collect()
    }
}

impl NodesMut<'_> {
    /// Returns the join, unless the node is revoked or has to wait for another process under its name.
    pub fn admit(&mut self, conn: Conn, join: Join, fresh: LeaseId) -> Option<Join> {
        if let Some(why) = self.refuse_join(&join) {
            self.cx.output(Output::Close(conn, why));
            return None;
        }
        let id = join.node.id.clone();
        let known = self.nodes.by_id.get(&id);
        let known = known.filter(|known| known.info.boot != join.node.boot);
        let Some(connected) = known.and_then(|known| known.conn) else {
            self.nodes.take_newcomer(&id);
            return Some(join);
        };
        let question = control::Trace {
            id: QUESTION,
            ..control::Trace::default()
        };
        self.cx.push(connected, to_node::Message::Trace(question));
        let newcomer = Newcomer {
            conn,
            join,
            fresh,
            deadline: self.cx.now.time + TIMEOUT,
        };
        if let Some(earlier) = self
            .nodes
            .name_conflicts
            .waiting
            .insert(id.clone(), newcomer)
        {
            let why = CloseReason::Replaced(id);
            self.cx.output(Output::Close(earlier.conn, why));
        }
        None
    }

    /// A node has answered a trace: if it was the question, it is there, and whoever wants its name is refused.
    pub fn name_confirmed(&mut self, id: &NodeId, trace: u64) {
        let newcomer = (trace == QUESTION).then(|| self.nodes.take_newcomer(id));
        let Some((newcomer, connected)) = newcomer.flatten().zip(self.nodes.by_id.get(id)) else {
            return;
        };
        let caller = &newcomer.join.caller.address;
        let advertised = |info: &resource::Node| info.quic.first().cloned();
        let (at, from) = match (advertised(&connected.info), advertised(&newcomer.join.node)) {
            (Some(at), Some(from)) if at != from => (at, from),
            // A copied configuration.
            _ => (connected.caller.address.clone(), caller.clone()),
        };
        let reported = self
            .nodes
            .name_conflicts
            .reported
            .insert(id.clone(), from.clone());
        if reported.as_ref() != Some(&from) {
            self.cx.event(Event::NodeNameInUse {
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
        self.cx.output(Output::Close(newcomer.conn, why));
    }
}
