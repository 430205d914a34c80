//! The store that controllers share, and the network to it: the real
//! [`Engine`], whose answers take a while.

use std::time::Duration;

use longspan_core::state::{CallId, Input, Recovered, RecoveryRequest, StoreCall, StoreReply};
use longspan_store::{Error, LeaseId, ROOT, Transaction, embedded::engine::Engine};

use crate::{
    control_plane::Event,
    world::{self, World},
};

/// A call to the store takes between this and twice as long, in µs.
const STORE_RTT_US: u64 = 4_000;

impl World {
    /// Makes the store unreachable for all controllers.
    pub fn cut_store(&mut self) {
        self.log(format_args!("the store is lost"));
        self.control_plane.store_up = false;
    }

    /// Makes the store reachable again. Its leases start anew.
    pub fn reconnect_store(&mut self) {
        self.log(format_args!("the store is back"));
        self.control_plane.store_up = true;
        self.control_plane.led_since = self.now;
        let leases: Vec<LeaseId> = self.control_plane.leases.keys().copied().collect();
        for lease in leases {
            let _ = self.control_plane.engine.keep_alive(self.now, lease);
        }
        self.schedule_expiry();
        self.store_changed();
    }

    pub(crate) fn back_up_store(&mut self) {
        let plane = &mut self.control_plane;
        plane.backup = Some((
            plane.engine.read(ROOT, None).expect("the newest revision"),
            plane.era,
            plane.audit,
        ));
    }

    /// Replaces the store by its backup, or by an empty one. Controllers that restart forget the earlier one.
    pub(crate) fn replace_store(&mut self, is_empty: bool, restarts: bool) {
        self.log(format_args!("the store is replaced; empty: {is_empty}"));
        let plane = &mut self.control_plane;
        plane.was_replaced = true;
        (plane.engine, plane.era, plane.audit) = match plane.backup.as_ref().filter(|_| !is_empty) {
            Some((old, era, audit)) => (
                Engine::new(
                    self.now,
                    old.revision,
                    old.revision,
                    old.entries.clone(),
                    [],
                    plane.leases.clone(),
                ),
                *era,
                *audit,
            ),
            None => (Engine::new(self.now, 0, 0, [], [], []), 0, 0),
        };
        for c in 0..plane.controllers.len() {
            self.lost(c);
            if restarts {
                self.kill_controller(c);
                self.start_controller(c);
            }
        }
        self.schedule_expiry();
    }

    /// An operator sets the lost residencies again, and accepts the store.
    pub(crate) fn accept_store(&mut self) {
        for stream in 0..self.streams.len() {
            self.repeat_residency(stream, 0);
        }
        if let Some(c) = self.leading() {
            self.send_changes(c);
            let request = RecoveryRequest {
                subject: Recovered::Store,
                reason: "it is restored".into(),
                owner: "operator".into(),
            };
            self.control(c, Input::Recover(0, request));
        }
    }

    /// Commits at once what the platform plans, in place of `Leader::transact`. A conflict changes nothing.
    pub(crate) fn transact<T, E>(
        &mut self,
        plan: impl FnOnce(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut tx = Transaction::default();
        let planned = plan(&mut tx)?;
        let txn = tx.take();
        if !txn.writes.is_empty() && self.control_plane.engine.commit(&txn).is_ok() {
            self.store_changed();
        }
        Ok(planned)
    }

    pub(crate) fn store_delay(&mut self) -> Duration {
        let wait = STORE_RTT_US + self.rng.below(STORE_RTT_US);
        Duration::from_micros(wait / 2)
    }

    pub(crate) fn call_store(&mut self, c: usize, term: u64, id: CallId, call: StoreCall) {
        let now = self.now;
        let wait = self.store_delay();
        let result = match (self.control_plane.store_up, call) {
            (false, _) => {
                let timeout = self.control_plane.limits.store_timeout;
                let lost = Err(Error::Unavailable("no answer in time".into()));
                let event = Event::Called(c, term, id, lost);
                self.after(timeout, world::Event::ControlPlane(event));
                return;
            }
            (_, StoreCall::Read(key)) => {
                self.control_plane.engine.read(&key, None).map(|snapshot| {
                    let mut entries = snapshot.entries.into_iter();
                    StoreReply::Entry(entries.find(|e| *e.key == *key))
                })
            }
            (_, StoreCall::Commit(txn) | StoreCall::Audited(txn, ..)) => {
                let leader = self.control_plane.leader();
                let before = self.control_plane.engine.revision();
                let done = self.control_plane.engine.commit(&txn);
                if self.control_plane.engine.revision() > before {
                    let own = &self.control_plane.controllers[c].id;
                    let by = leader.map(|(leader, ..)| leader.id);
                    self.checker.commit(own, by.as_ref());
                }
                done.map(StoreReply::Committed)
            }
            (_, StoreCall::Grant(lease, ttl)) => {
                let done = self.control_plane.engine.grant(now, lease, ttl);
                self.control_plane.leases.insert(lease, ttl);
                self.schedule_expiry();
                done.map(|()| StoreReply::Lease)
            }
            (_, StoreCall::KeepAlive(lease)) => self
                .control_plane
                .engine
                .keep_alive(now, lease)
                .map(|()| StoreReply::Lease),
            (_, StoreCall::Revoke(lease)) => {
                self.control_plane.leases.remove(&lease);
                self.control_plane
                    .engine
                    .revoke(lease)
                    .map(|()| StoreReply::Lease)
            }
        };
        self.store_changed();
        let event = Event::Called(c, term, id, result);
        self.after(wait, world::Event::ControlPlane(event));
    }

    /// Schedules the watches of controllers that lag behind the store.
    pub(crate) fn store_changed(&mut self) {
        let _ = self.control_plane.engine.take_effects();
        let revision = self.control_plane.engine.revision();
        for c in 0..self.control_plane.controllers.len() {
            let controller = &mut self.control_plane.controllers[c];
            let behind = controller.watch_from.is_some_and(|from| from <= revision);
            if behind && !std::mem::replace(&mut controller.changes_due, true) {
                let event = Event::Changes(c, controller.boot);
                let wait = self.store_delay();
                self.after(wait, world::Event::ControlPlane(event));
            }
        }
    }

    pub(crate) fn send_changes(&mut self, c: usize) {
        let controller = &mut self.control_plane.controllers[c];
        controller.changes_due = false;
        let Some(from) = controller
            .watch_from
            .filter(|_| self.control_plane.store_up)
        else {
            return;
        };
        match self.control_plane.engine.since(ROOT, from) {
            Ok(batches) => {
                controller.watch_from = Some(self.control_plane.engine.revision() + 1);
                for batch in batches {
                    self.control(c, Input::StoreChanged(batch));
                }
            }
            Err(_) => self.lost(c),
        }
    }

    pub(crate) fn schedule_expiry(&mut self) {
        let due = self.control_plane.engine.next_expiry();
        if let (Some(at), false) = (due, self.control_plane.expire_due) {
            self.control_plane.expire_due = true;
            // etcd looks for expired leases twice a second.
            let at = at.max(self.now + Duration::from_millis(500));
            self.schedule(at, world::Event::ControlPlane(Event::Expire));
        }
    }
}
