//! Servers of calls inside this node.

use std::collections::HashMap;

use longspan_proto::{
    ids::NodeId,
    wire::call::{Open, Status, Verb},
};
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, error::TrySendError};

use super::call::{Call, CallError, Ends, IncomingCall};

/// Messages that wait in each direction of a call inside this node.
const LOCAL_QUEUE: usize = 16;

/// A call that no server takes, and what to answer.
pub(super) struct Unserved {
    pub call: Box<IncomingCall>,
    pub status: Status,
    pub message: String,
}

/// The servers inside this node, by verb.
pub(crate) struct Served {
    /// Calls that may wait for each server.
    queue: usize,
    by_verb: Mutex<HashMap<Verb, mpsc::Sender<IncomingCall>>>,
}

impl Served {
    pub fn new(queue: usize) -> Served {
        Served {
            queue,
            by_verb: Mutex::default(),
        }
    }

    /// Registers a server. It replaces an earlier one of the same verb.
    pub fn serve(&self, verb: Verb) -> mpsc::Receiver<IncomingCall> {
        let (sender, receiver) = mpsc::channel(self.queue);
        self.by_verb.lock().insert(verb, sender);
        receiver
    }

    /// Passes a call to its server.
    pub(super) fn dispatch(&self, call: IncomingCall) -> Result<(), Unserved> {
        let verb = call.open().verb;
        let server = self.by_verb.lock().get(&verb).cloned();
        let Some(server) = server else {
            return Err(Unserved {
                call: Box::new(call),
                status: Status::NotServed,
                message: format!("{verb:?} is not served by this node"),
            });
        };
        server.try_send(call).map_err(|error| {
            let (status, message) = match &error {
                TrySendError::Full(_) => {
                    let waiting = self.queue;
                    (
                        Status::Busy,
                        format!("the limit of {waiting} queued calls is reached"),
                    )
                }
                TrySendError::Closed(_) => (Status::NotServed, "the service has stopped".into()),
            };
            Unserved {
                call: Box::new(error.into_inner()),
                status,
                message,
            }
        })
    }

    /// A call of this node to itself.
    pub async fn call_self(&self, me: &NodeId, mut open: Open) -> Result<Call, CallError> {
        open.path.clear();
        open.crossed = vec![me.clone()];
        let (up, from_caller) = mpsc::channel(LOCAL_QUEUE);
        let (down, from_callee) = mpsc::channel(LOCAL_QUEUE);
        let callee = IncomingCall::new(open, Ends::local(down, from_caller));
        self.dispatch(callee)
            .map_err(|unserved| CallError::Refused {
                node: me.clone(),
                status: unserved.status,
                message: unserved.message,
            })?;
        Call::accepted(me, Ends::local(up, from_callee)).await
    }
}
