//! The election. It replaces `controller/src/driver/election.rs`.

use std::time::Duration;

use longspan_core::state::{Input, State, resource};

use super::{CAMPAIGN_EVERY, Event};
use crate::world::{self, World};

impl World {
    pub(super) fn campaign(&mut self, c: usize, boot: u64) {
        if self.control_plane.controllers[c].state.is_some() {
            return;
        }
        let again = world::Event::ControlPlane(Event::Campaign(c, boot));
        if !self.control_plane.store_up {
            self.after(CAMPAIGN_EVERY, again);
            return;
        }
        match self.control_plane.leader() {
            Some((leader, _, lease)) => {
                // Its own earlier process.
                if leader.id == self.control_plane.controllers[c].id
                    && let Some(lease) = lease
                {
                    let _ = self.control_plane.engine.revoke(lease);
                    self.store_changed();
                }
                let jitter = Duration::from_micros(self.rng.below(20_000));
                self.after(CAMPAIGN_EVERY + jitter, again);
            }
            None => self.take_lead(c),
        }
    }

    /// Takes the lead, as nobody has it.
    fn take_lead(&mut self, c: usize) {
        let lease = self.control_plane.new_lease(&mut self.rng);
        let ttl = self.control_plane.limits.election_ttl;
        let now = self.now;
        let record = resource::Election {
            id: self.control_plane.controllers[c].id.clone(),
            url: String::new(),
            http: None,
            machine: None,
        };
        self.control_plane
            .engine
            .grant(now, lease, ttl)
            .expect("a fresh lease");
        self.control_plane.leases.insert(lease, ttl);
        let revision = self
            .control_plane
            .engine
            .commit(&record.campaign(lease))
            .expect("nobody led");
        let controller = &mut self.control_plane.controllers[c];
        controller.lease = lease;
        controller.election = revision;
        self.schedule_expiry();
        self.store_changed();
        self.begin(c);
    }

    /// Starts or resumes leading with a fresh snapshot of the store.
    fn begin(&mut self, c: usize) {
        let limits = self.control_plane.limits.clone();
        let snapshot = self.control_plane.snapshot();
        let era = self.control_plane.era;
        self.control_plane.led_since = self.now;
        let controller = &mut self.control_plane.controllers[c];
        controller.term += 1;
        controller.recovering = false;
        controller.watch_from = Some(snapshot.revision + 1);
        let election = controller.election;
        let boot = controller.boot;
        controller.state.get_or_insert_with(|| State::new(limits));
        self.log(format_args!("controller {c} leads since {election}"));
        let now = self.now;
        self.control(c, Input::ElectionRenewed(now));
        self.control(
            c,
            Input::Leading {
                election,
                era,
                last_audit: self.control_plane.audit,
                snapshot,
            },
        );
        self.supply_snapshot(c);
        let every = self.control_plane.limits.election_ttl / 3;
        self.after(every, world::Event::ControlPlane(Event::Renew(c, boot)));
    }

    pub(super) fn renew(&mut self, c: usize, boot: u64) {
        let controller = &self.control_plane.controllers[c];
        if controller.state.is_none() || controller.recovering {
            return;
        }
        let lease = controller.lease;
        let now = self.now;
        if !self.control_plane.store_up {
            self.lost(c);
            return;
        }
        match self.control_plane.engine.keep_alive(now, lease) {
            Ok(()) => {
                self.control(c, Input::ElectionRenewed(now));
                let every = self.control_plane.limits.election_ttl / 3;
                self.after(every, world::Event::ControlPlane(Event::Renew(c, boot)));
            }
            Err(_) => self.lost(c),
        }
    }

    /// The store cannot be reached, or the election's lease has expired.
    pub(crate) fn lost(&mut self, c: usize) {
        let controller = &mut self.control_plane.controllers[c];
        if controller.recovering || controller.state.is_none() {
            return;
        }
        controller.recovering = true;
        controller.watch_from = None;
        let event = Event::Recover(c, controller.boot);
        self.control(c, Input::StoreLost("no answer in time".into()));
        self.after(CAMPAIGN_EVERY, world::Event::ControlPlane(event));
    }

    pub(super) fn recover(&mut self, c: usize, boot: u64) {
        let controller = &self.control_plane.controllers[c];
        if !controller.recovering {
            return;
        }
        if !self.control_plane.store_up {
            let event = Event::Recover(c, boot);
            self.after(CAMPAIGN_EVERY, world::Event::ControlPlane(event));
            return;
        }
        let (lease, election) = (controller.lease, controller.election);
        let held = self
            .control_plane
            .engine
            .keep_alive(self.now, lease)
            .is_ok();
        match self.control_plane.leader() {
            Some((_, revision, _)) if held && revision == election => self.begin(c),
            None => self.take_lead(c),
            Some(_) => {
                self.log(format_args!("controller {c} leads no more"));
                self.step_down(c);
                let event = Event::Campaign(c, boot);
                self.after(CAMPAIGN_EVERY, world::Event::ControlPlane(event));
            }
        }
    }
}
