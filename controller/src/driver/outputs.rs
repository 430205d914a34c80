//! Carries out the state's outputs.

use tokio::sync::oneshot;

use super::{
    SessionEnd, audit, log, pushes,
    term::{PendingCall, Term},
};
use crate::{
    state::{
        CallId, ClaimError, CloseReason, Conn, Event, Granted, Input, Output, StoreCall,
        StoreReply, key::Key,
    },
    store::{Compare, Error, Store, Write, era},
};

/// Audit records that wait for the store. At the limit the oldest is lost, and that is logged.
const AUDIT_QUEUE: usize = 256;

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
                Output::AnswerOverride(id, answer) => send(self.overrides.remove(&id), answer),
                Output::AnswerTrace(id, answer) => {
                    send(self.traces.remove(&id), answer.map(|trace| *trace));
                }
                Output::AnswerMove(id, answer) => send(self.moves.remove(&id), answer),
                Output::AnswerPolicy(id, answer) => send(self.policies.remove(&id), answer),
                Output::Event(event) => self.event(&event),
            }
        }
        self.write_audit();
    }

    pub(super) fn push(&mut self, conn: Conn, push: impl FnOnce(&pushes::Sender) -> bool) {
        let session = self.sessions.get(&conn);
        if session.is_some_and(|session| !push(&session.pushes)) {
            let limit = self.driver.limits.session_queue;
            self.close(conn, SessionEnd::Slow(limit));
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
                // The node noticed the end of its connection before the controller did.
                SessionEnd::Closed(CloseReason::Replaced(_)) => {
                    tracing::info!(%why, "session closed");
                }
                _ => tracing::warn!(%why, "session closed"),
            }
            let _ = session.close.send(why);
        }
    }

    fn call(&mut self, id: CallId, call: StoreCall) {
        let call = match call {
            StoreCall::Audited(mut txn, record) => {
                txn.writes.extend(audit::writes(self.audit_next, &record));
                self.audit_next += 1;
                StoreCall::Commit(txn)
            }
            call => call,
        };
        let (store, permits) = (self.driver.store.clone(), self.permits.clone());
        let is_put = |write: &Write| matches!(write, Write::Put { .. });
        let puts = matches!(&call, StoreCall::Commit(txn) if txn.writes.iter().any(is_put));
        self.calls.spawn(async move {
            let _permit = permits.acquire_owned().await;
            (PendingCall { id, puts }, make(&*store, call).await)
        });
    }

    pub(super) fn event(&mut self, event: &Event) {
        log(event);
        match event {
            Event::TableRefused { .. } => {
                metrics::counter!("longspan_config_nacks_total").increment(1);
            }
            Event::GroupsRefused { groups, .. } => {
                metrics::counter!("longspan_rejected_total", "reason" => "group")
                    .increment(*groups as u64);
            }
            Event::DiskRefused { .. } => {
                metrics::counter!("longspan_rejected_total", "reason" => "disk").increment(1);
            }
            Event::TablesPushed { .. } => {
                let n = self.state.version().n;
                metrics::gauge!("longspan_route_epoch").set(n as f64);
            }
            Event::RoomMoved { .. } => {
                metrics::counter!("longspan_room_moves_total", "result" => "moved").increment(1);
            }
            Event::RoomMoveFailed { .. } => {
                metrics::counter!("longspan_room_moves_total", "result" => "failed").increment(1);
            }
            Event::RouteSwitched(_) => {
                metrics::counter!("longspan_route_switches_total").increment(1);
            }
            _ => {}
        }
        let at_ms = self.now().unix_ms;
        self.driver.events.send(at_ms, event);
        if let Some(record) = audit::entry(&self.driver.candidate.id, at_ms, event) {
            if self.audit.len() >= AUDIT_QUEUE {
                let lost = self.audit.pop_front();
                tracing::warn!(record = ?lost, "audit record dropped: queue is full");
            }
            self.audit.push_back((None, record));
        }
    }

    /// Writes the next audit record. They are written one at a time to keep their order.
    fn write_audit(&mut self) {
        if self.recovery.is_some() || !self.auditing.is_empty() {
            return;
        }
        if let Some((n, record)) = self.audit.pop_front() {
            let n = n.unwrap_or_else(|| {
                self.audit_next += 1;
                self.audit_next - 1
            });
            let store = self.driver.store.clone();
            self.auditing.spawn(async move {
                let written = audit::write(&*store, n, &record).await;
                (n, record, written)
            });
        }
    }

    pub(super) fn set_gauges(&self) {
        let counts = self.state.counts();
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
        StoreCall::Read(key) => {
            let snapshot = store.read(&key, None).await?;
            let entry = snapshot.entries.into_iter().find(|e| *e.key == *key);
            Ok(StoreReply::Entry(entry))
        }
        StoreCall::Commit(txn) | StoreCall::Audited(txn, _) => {
            store.commit(txn).await.map(StoreReply::Committed)
        }
        StoreCall::Grant(lease, ttl) => store.grant(lease, ttl).await.map(|()| StoreReply::Lease),
        StoreCall::KeepAlive(lease) => store.keep_alive(lease).await.map(|()| StoreReply::Lease),
        StoreCall::Revoke(lease) => store.revoke(lease).await.map(|()| StoreReply::Lease),
    }
}
