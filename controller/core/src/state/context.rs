//! What every part needs to act: the time, the limits, and the queue of outputs.

use std::collections::{BTreeMap, VecDeque};

use longspan_proto::{
    control::{ToNode, to_node},
    time::Time,
};

use super::{CallId, Conn, Event, Now, Output, StoreCall, calls::Purpose};
use crate::limits::Limits;

pub(crate) struct Context {
    /// The time of the last input.
    pub now: Now,
    pub limits: Limits,
    outputs: VecDeque<Output>,
    /// Calls that the store has not answered yet.
    calls: BTreeMap<CallId, Purpose>,
    next_call: CallId,
}

impl Context {
    pub fn new(limits: Limits) -> Context {
        Context {
            now: Now::default(),
            limits,
            outputs: VecDeque::new(),
            calls: BTreeMap::new(),
            next_call: 0,
        }
    }

    pub fn output(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub fn next_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub fn event(&mut self, event: Event) {
        self.output(Output::Event(event));
    }

    pub fn push(&mut self, conn: Conn, message: to_node::Message) {
        let message = Some(message);
        self.output(Output::Push(conn, ToNode { message }));
    }

    pub fn call(&mut self, purpose: Purpose, call: StoreCall) -> CallId {
        self.next_call += 1;
        self.calls.insert(self.next_call, purpose);
        self.output(Output::Call(self.next_call, call));
        self.next_call
    }

    /// Why a call was made that the store has answered. None: it was abandoned.
    pub fn take_call(&mut self, id: CallId) -> Option<Purpose> {
        self.calls.remove(&id)
    }

    pub fn take_calls(&mut self) -> BTreeMap<CallId, Purpose> {
        std::mem::take(&mut self.calls)
    }

    /// A past time by the wall clock.
    pub fn unix_ms_of(&self, at: Time) -> u64 {
        let ago = self.now.time.saturating_since(at);
        self.now.unix_ms.saturating_sub(ago.as_millis() as u64)
    }
}

/// Brings a timer forward to `at`, or starts it.
pub(crate) fn schedule(due: &mut Option<Time>, at: Time) {
    *due = Some(due.map_or(at, |due| due.min(at)));
}
