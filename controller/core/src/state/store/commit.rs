//! Changes of resources that no lease holds: rooms, members, placement groups, and what has expired.
//!
//! Each of these modules checks its own rules and names the new resources. [`Store::commit`] writes them in one
//! transaction, which fails if this controller no longer leads or if a resource was changed since it was read.
//! Committed resources are applied exactly as if the store's watch had reported them. Then the [`Initiator`] gets
//! the result.

use std::fmt::Display;

use longspan_store::{self as store, Batch, Compare, Entry, Error, Revision, Txn, Write};

use super::Store;
use crate::state::{
    Event, Output, RequestError, RequestId, StoreCall,
    calls::{Initiator, PendingChange, Purpose},
    context::Context,
    key::Key,
};

/// New values of resources.
pub(crate) struct Change {
    /// Gets the result.
    pub initiator: Initiator,
    /// Each resource's new value ([`encode`](longspan_store::encode)); none deletes it.
    pub resources: Vec<(Key, Option<String>)>,
    /// A condition besides that the resources are unchanged.
    pub condition: Option<Compare>,
    /// Its audit record is part of the transaction. It is emitted once the change is committed.
    pub event: Option<Event>,
    /// The actor in the audit record; none: this controller.
    pub audit_actor: Option<String>,
}

impl Store {
    /// Commits a change if this controller still leads and nobody else has changed its resources.
    pub fn commit(&self, cx: &mut Context, change: Change) {
        let unchanged = change.resources.iter().map(|(key, _)| self.unchanged(key));
        let compares = unchanged.chain(change.condition).collect();
        let writes: Vec<Write> = change
            .resources
            .into_iter()
            .map(|(key, value)| match value {
                Some(value) => Write::put(key.to_string(), value),
                None => Write::Delete(key.to_string()),
            })
            .collect();
        let txn = self.fenced(compares, writes.clone());
        let call = match change.event.clone() {
            Some(event) => StoreCall::Audited(txn, change.audit_actor, event.into()),
            None => StoreCall::Commit(txn),
        };
        let pending = PendingChange {
            initiator: change.initiator,
            writes,
            event: change.event,
        };
        cx.call(Purpose::Change(Box::new(pending)), call);
    }

    /// Commits what no operator has requested and the audit log omits.
    pub fn commit_unaudited(
        &self,
        cx: &mut Context,
        initiator: Initiator,
        resources: Vec<(Key, Option<String>)>,
    ) {
        let change = Change {
            initiator,
            resources,
            condition: None,
            event: None,
            audit_actor: None,
        };
        self.commit(cx, change);
    }

    /// Refuses an operator's change while the store is lost.
    pub fn check_up(&self) -> Result<(), RequestError> {
        let why = self.refuses("nothing can be changed now");
        why.map_or(Ok(()), |why| Err(RequestError::Unavailable(why)))
    }

    /// The condition that a resource is as this controller knows it.
    pub fn unchanged(&self, key: &Key) -> Compare {
        let stored = self.mirror.get(key);
        Compare::unchanged(key.to_string(), stored.map(|stored| stored.revision))
    }

    /// A transaction that fails if this controller no longer leads.
    pub fn fenced(&self, mut compares: Vec<Compare>, writes: Vec<Write>) -> Txn {
        let election = Key::Election.to_string();
        compares.push(Compare::Revision(election, self.election));
        Txn { compares, writes }
    }
}

/// Why an operator's change was not committed: `subject` "was changed" or "is moved".
pub fn refusal(why: Error, subject: impl Display, change: &str) -> RequestError {
    match why {
        Error::Conflict => RequestError::Conflict(format!(
            "{subject} was modified concurrently; check its state and retry"
        )),
        why => {
            RequestError::Unavailable(format!("{why}; it is unknown whether {subject} {change}"))
        }
    }
}

/// Committed writes as the store's watch reports them.
pub(crate) fn committed_batch(writes: Vec<Write>, revision: Revision) -> Batch {
    let events = writes.into_iter().map(|write| match write {
        Write::Put { key, value, lease } => store::Event::Put(Entry {
            key: key.into(),
            value: value.into(),
            revision,
            lease,
        }),
        Write::Delete(key) => store::Event::Delete(key.into()),
    });
    let events = events.collect();
    Batch { revision, events }
}

/// The answer to an operator whose change the store has committed or refused. See [`refusal`].
pub(crate) fn answer_change(
    id: RequestId,
    result: Result<(), Error>,
    subject: impl Display,
    change: &str,
) -> Output {
    let answer = result.map_err(|why| refusal(why, subject, change));
    Output::AnswerChange(id, answer.map(|()| true))
}
