//! Which users an edge refuses while it is short of CPU (docs/operator/configuration.md, "Overload").
//!
//! Viewers are refused first. Publishers and members are refused only while the edge is saturated: a class depends on
//! its teacher, and a student without video still has the chat.

use std::sync::Arc;

use longspan_access::auth::Denied;
use longspan_proto::control::EdgeLoad;
use longspan_relay::forward::Headroom;
use longspan_rooms::Permit;

use crate::streams::Streams;

impl Streams {
    /// Takes the result of a measurement of the CPU. Viewers that it disconnects are redirected when they reconnect.
    pub fn set_headroom(&self, headroom: Headroom) {
        let viewers = || self.viewers.used() + self.rooms.sessions.hls_sessions();
        let mut gate = self.gate.lock();
        let excess = gate.set(self.clock.now(), headroom, viewers);
        let newest = std::iter::from_fn(|| gate.take_newest());
        for viewer in newest.filter_map(|it| it.upgrade()).take(excess) {
            viewer.cancel();
        }
    }

    /// Admits a publisher or a member, unless the edge is saturated.
    pub fn admit_unless_saturated(&self, permit: &Permit) -> Result<(), Denied> {
        match self.gate.lock().headroom() {
            Headroom::Shed(_) if permit.address.is_some() => Err(Denied::Overloaded),
            _ => Ok(()),
        }
    }

    /// Admits a request for an HLS playlist. Viewers that the edge knows from earlier requests are always admitted.
    pub fn admit_hls_viewer(&self, permit: &Permit) -> Result<(), Denied> {
        let is_admitted = !self.is_overloaded()
            || self.rooms.sessions.has_hls_session(permit)
            || self.gate.lock().admit();
        is_admitted.then_some(()).ok_or(Denied::Overloaded)
    }

    /// Admits a viewer with a connection. The edge's own jobs are always admitted.
    pub(crate) fn admit_within_headroom(&self, permit: &Permit) -> Result<(), Denied> {
        if permit.address.is_none() {
            return Ok(());
        }
        let mut gate = self.gate.lock();
        if !gate.admit() {
            return Err(Denied::Overloaded);
        }
        gate.remember(self.clock.now(), Arc::downgrade(&permit.shed));
        Ok(())
    }

    /// The load of viewers and publishers, for steering.
    pub fn load(&self) -> EdgeLoad {
        let (viewers, publishers) = (self.viewers.used() as u32, self.publications.count());
        EdgeLoad {
            sessions: viewers + publishers as u32,
            viewers,
            // Other edges then take it for full.
            max_viewers: match self.is_overloaded() {
                _ if self.rooms.admission.will_stop() => 0,
                true => viewers,
                false => self.limits.viewers as u32,
            },
            busy_percent: (publishers * 100 / self.limits.publishers.max(1)).min(100) as u32,
            ..EdgeLoad::default()
        }
    }

    /// Whether there is CPU time to serve an audience over WebRTC.
    pub fn affords_webrtc(&self) -> bool {
        self.node.cpu_percent() < self.limits.webrtc_audience_cpu_percent && !self.is_overloaded()
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        self.gate.lock().headroom() != Headroom::Unlimited
    }
}
