//! Changes of resources that no lease holds: overrides, policies, rooms, placement groups.
//!
//! Each of these modules checks its own rules and names the new resources. [`State::commit`] writes them in one
//! transaction, which fails if this controller no longer leads or if a resource was changed since it was read.
//! Committed resources are applied exactly as if the store's watch had reported them. Then the [`Initiator`] gets
//! the result.

use std::fmt::Display;

use super::{
    Event, Now, RequestError, State, StoreCall, StoreReply,
    calls::{Initiator, PendingChange, Purpose},
    key::Key,
};
use longspan_store::{self as store, Batch, Compare, Entry, Error, Write};

/// New values of resources.
pub(super) struct Change {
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

impl State {
    /// Commits a change if this controller still leads and nobody else has changed its resources.
    pub(super) fn commit(&mut self, change: Change) {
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
        self.call(Purpose::Change(Box::new(pending)), call);
    }

    /// Commits what no operator has requested and the audit log omits.
    pub(super) fn commit_unaudited(
        &mut self,
        initiator: Initiator,
        resources: Vec<(Key, Option<String>)>,
    ) {
        self.commit(Change {
            initiator,
            resources,
            condition: None,
            event: None,
            audit_actor: None,
        });
    }

    /// Refuses an operator's change while the store is lost.
    pub(super) fn check_store(&self) -> Result<(), RequestError> {
        let why = self.store_refuses("nothing can be changed now");
        why.map_or(Ok(()), |why| Err(RequestError::Unavailable(why)))
    }

    /// The condition that a resource is as this controller knows it.
    pub(super) fn unchanged(&self, key: &Key) -> Compare {
        let stored = self.mirror.get(key);
        Compare::unchanged(key.to_string(), stored.map(|stored| stored.revision))
    }

    /// The store has answered a change, or was lost before it did.
    pub(super) fn change_committed(
        &mut self,
        now: Now,
        change: PendingChange,
        result: Result<StoreReply, Error>,
    ) {
        let result = match result {
            Ok(StoreReply::Committed(revision)) => {
                let events = change.writes.into_iter().map(|write| match write {
                    Write::Put { key, value, lease } => store::Event::Put(Entry {
                        key: key.into(),
                        value: value.into(),
                        revision,
                        lease,
                    }),
                    Write::Delete(key) => store::Event::Delete(key.into()),
                });
                let events = events.collect();
                self.store_changed(now, Batch { revision, events });
                if let Some(event) = change.event {
                    self.event(event);
                }
                Ok(())
            }
            Ok(_) => return,
            Err(why) => Err(why),
        };
        match change.initiator {
            Initiator::Override(target, request) => {
                self.override_committed(now, target, request, result);
            }
            Initiator::Membership(node, request) => {
                self.membership_committed(now, &node, request, result);
            }
            // There may be more. After a failure the next sweep tries again.
            Initiator::DownNodes if result.is_ok() => self.record_down(now),
            Initiator::Recovery(Some(id)) => {
                let answer = result
                    .map(|()| true)
                    .map_err(|why| refusal(why, "it", "was recovered"));
                self.outputs
                    .push_back(super::Output::AnswerOverride(id, answer));
            }
            Initiator::Recovery(None)
            | Initiator::DownNodes
            | Initiator::UnusedClass
            | Initiator::Expiry => {}
            Initiator::Policy(room, request) => self.policy_committed(&room, request, result),
            Initiator::Move(room, started) => self.move_committed(now, &room, started, result),
            Initiator::Placement { room, attempt } => {
                self.placement_committed(now, &room, attempt, result);
            }
            Initiator::IdleRoom(room) => self.idle_room_deleted(now, &room, result),
            Initiator::Groups(ids, change) => self.groups_committed(now, &ids, change, result),
        }
    }
}

const CONFLICT: &str = "was modified concurrently; check its state and retry";

impl RequestError {
    /// Whether another change came first, so that the request may succeed if it is repeated.
    pub fn is_conflict(&self) -> bool {
        matches!(self, RequestError::Refused(why) if why.ends_with(CONFLICT))
    }
}

/// Why an operator's change was not committed: `subject` "was changed" or "is moved".
pub(super) fn refusal(why: Error, subject: impl Display, change: &str) -> RequestError {
    match why {
        Error::Conflict => RequestError::Refused(format!("{subject} {CONFLICT}")),
        why => {
            RequestError::Unavailable(format!("{why}; it is unknown whether {subject} {change}"))
        }
    }
}
