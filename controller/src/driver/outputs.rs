//! Carries out the state's outputs.

use tokio::sync::oneshot;

use super::{
    SessionEnd,
    commits::Batch,
    events, pushes,
    term::{PendingCall, Term},
};
use longspan_core::state::{
    CallId, ClaimError, CloseReason, Conn, Event, Granted, Input, Output, StoreCall, StoreReply,
    key::Key, query,
};
use longspan_store::{Compare, Error, Store, Transaction, Txn, Write, era};

/// Audit records of observations that wait for the store. At the limit the oldest is lost, and that is logged.
// limit: observations waiting for the audit log | backbone: operator | The oldest is lost, which is logged
const AUDIT_QUEUE: usize = 256;

/// Further transactions wait, and are joined.
const COMMITS_AT_ONCE: usize = 3;

impl Term<'_> {
    pub(super) fn carry_out_outputs(&mut self) {
        while let Some(output) = self.state.poll_output() {
            match output {
                Output::Call(id, call) => self.call(id, call),
                Output::RaiseEra(era) => {
                    let (store, election) = (self.driver.store.clone(), self.election.1);
                    let leads = Compare::Revision(Key::Election.to_string(), election);
                    self.eras
                        .spawn(async move { era::at_least(&*store, era, Some(leads)).await });
                }
                Output::Compute(mut computation) => {
                    self.computing.spawn_blocking(move || {
                        computation.run();
                        computation
                    });
                }
                Output::Push(conn, message) => self.push(conn, |to| to.push(message)),
                Output::Directory(conn, directory) => {
                    self.push(conn, |to| to.push_directory(directory));
                }
                Output::Close(conn, why) => self.close(conn, why.into()),
                Output::AnswerClaim(id, answer) => {
                    count_claim(&answer);
                    send(self.claims.remove(&id), answer);
                }
                Output::AnswerChange(id, answer) => send(self.changes.remove(&id), answer),
                Output::AnswerTrace(id, answer) => {
                    send(self.traces.remove(&id), answer.map(|trace| *trace));
                }
                Output::AnswerMove(id, answer) => send(self.moves.remove(&id), answer),
                Output::Event(event) => self.event(&event),
            }
        }
        self.write_audit();
        while self.committing.len() < COMMITS_AT_ONCE
            && let Some(batch) = Batch::take(&mut self.commits)
        {
            let store = self.driver.store.clone();
            self.committing
                .spawn(async move { batch.commit(&*store).await });
        }
    }

    pub(super) fn push(&mut self, conn: Conn, push: impl FnOnce(&pushes::Sender) -> bool) {
        let session = self.sessions.get(&conn);
        if let Some(session) = session.filter(|session| !push(&session.pushes)) {
            match session.pushes.is_closed() {
                true => drop(self.sessions.remove(&conn)),
                false => self.close(conn, SessionEnd::Slow(self.driver.limits.session_queue)),
            }
            self.input(Input::Disconnected(conn));
        }
    }

    fn close(&mut self, conn: Conn, why: SessionEnd) {
        if let Some(session) = self.sessions.remove(&conn) {
            if let SessionEnd::Slow(_) = why {
                metrics::counter!("longspan_rejected_total", "reason" => "slow_session")
                    .increment(1);
            }
            match &why {
                // It tries again and again; reported once.
                SessionEnd::Closed(CloseReason::Revoked { .. }) => {
                    metrics::counter!("longspan_rejected_total", "reason" => "revoked")
                        .increment(1);
                    tracing::debug!(%why, "session closed");
                }
                SessionEnd::Closed(CloseReason::NameInUse { .. }) => {
                    metrics::counter!("longspan_rejected_total", "reason" => "name_in_use")
                        .increment(1);
                    tracing::debug!(%why, "session closed");
                }
                SessionEnd::Closed(CloseReason::TooOld(_)) => {
                    metrics::counter!("longspan_rejected_total", "reason" => "too_old")
                        .increment(1);
                    tracing::debug!(%why, "session closed");
                }
                // Every node may try again and again. The outage of the store is reported.
                SessionEnd::Closed(CloseReason::Outdated) => {
                    tracing::debug!(%why, "session closed");
                }
                // The node noticed the end of its connection before the controller did.
                SessionEnd::Closed(CloseReason::Replaced(_)) => {
                    tracing::info!(%why, "session closed");
                }
                _ => {
                    let node = query::node_of(&self.state, conn).map(tracing::field::display);
                    tracing::warn!(node, %why, "session closed");
                }
            }
            let _ = session.close.send(why);
        }
    }

    fn call(&mut self, id: CallId, call: StoreCall) {
        let is_put = |write: &Write| matches!(write, Write::Put { .. });
        let call = match call {
            StoreCall::Commit(txn) => {
                let puts = txn.writes.iter().any(is_put);
                return self.commits.push_back((PendingCall { id, puts }, txn));
            }
            // An operator's change does not wait behind those of nodes.
            StoreCall::Audited(mut txn, actor, event) => {
                let actor = actor.unwrap_or_else(|| self.actor());
                txn.writes.push(self.leader.audit_record(actor, &event));
                StoreCall::Commit(txn)
            }
            call => call,
        };
        let (store, permits) = (self.driver.store.clone(), self.permits.clone());
        let puts = matches!(&call, StoreCall::Commit(_));
        self.calls.spawn(async move {
            let _permit = permits.acquire_owned().await;
            (PendingCall { id, puts }, make(&*store, call).await)
        });
    }

    fn actor(&self) -> String {
        format!("controller {}", self.driver.candidate.id)
    }

    fn event(&mut self, event: &Event) {
        events::publish(&self.driver.backbone.events, event);
        if let Event::TablesPushed { .. } = event {
            metrics::gauge!("longspan_route_epoch").set(query::version(&self.state).n as f64);
        }
        if events::is_audited_observation(event) {
            if self.audit.len() >= AUDIT_QUEUE {
                let lost = self.audit.pop_front();
                tracing::warn!(record = ?lost, "audit record dropped: queue is full");
            }
            self.audit
                .push_back(self.leader.audit_record(self.actor(), event));
        }
    }

    /// Writes the next audit record of an observation. It has its number, so it can be written again.
    fn write_audit(&mut self) {
        if self.recovery.is_some() || !self.auditing.is_empty() {
            return;
        }
        if let Some(record) = self.audit.pop_front() {
            let leader = self.leader.clone();
            self.auditing.spawn(async move {
                let (mut tx, writes) = (Transaction::default(), vec![record.clone()]);
                tx.include(Txn {
                    writes,
                    ..Txn::default()
                });
                (record, leader.commit(tx).await)
            });
        }
    }

    pub(super) fn set_gauges(&self) {
        let counts = query::counts(&self.state);
        for (role, count) in ["relay", "edge"].into_iter().zip(counts.nodes) {
            metrics::gauge!("longspan_nodes", "role" => role).set(count as f64);
        }
        metrics::gauge!("longspan_rooms").set(counts.rooms as f64);
        metrics::gauge!("longspan_streams").set(counts.streams as f64);
        let [all, reduced, stopped] = counts.groups;
        metrics::gauge!("longspan_placement_groups").set(all as f64);
        metrics::gauge!("longspan_placement_groups_reduced").set((reduced + stopped) as f64);
        metrics::gauge!("longspan_placement_groups_stopped").set(stopped as f64);
        metrics::gauge!("longspan_store_up").set(f64::from(u8::from(counts.store_up)));
        let has_lost = query::view_store_loss(&self.state).is_some();
        metrics::gauge!("longspan_store_loss_unaccepted").set(u8::from(has_lost));
    }
}

/// Answers a request, unless its sender has given up.
fn send<T>(reply: Option<oneshot::Sender<T>>, answer: T) {
    if let Some(reply) = reply {
        let _ = reply.send(answer);
    }
}

fn count_claim(answer: &Result<Granted, ClaimError>) {
    let result = match answer {
        Ok(_) => "granted",
        Err(ClaimError::Held { .. }) => "held",
        Err(ClaimError::Unavailable(_)) => "unavailable",
        Err(_) => "refused",
    };
    metrics::counter!("longspan_claims_total", "result" => result).increment(1);
}

async fn make(store: &dyn Store, call: StoreCall) -> Result<StoreReply, Error> {
    match call {
        StoreCall::Read(key) => store.get(&key).await.map(StoreReply::Entry),
        StoreCall::Commit(txn) | StoreCall::Audited(txn, ..) => {
            store.commit(txn).await.map(StoreReply::Committed)
        }
        StoreCall::Grant(lease, ttl) => store.grant(lease, ttl).await.map(|()| StoreReply::Lease),
        StoreCall::KeepAlive(lease) => store.keep_alive(lease).await.map(|()| StoreReply::Lease),
        StoreCall::Revoke(lease) => store.revoke(lease).await.map(|()| StoreReply::Lease),
    }
}
