//! Whether this edge admits users, and how long those connected may stay: until an operator drains
//! it, or it stops.
//!
//! Pure: [`AdmissionPolicy`] (the state that follows from the directory and the time),
//! [`alternatives`] (which other edges to name). Around them `Admission` admits or refuses users
//! and announces changes.

mod admission;
pub mod alternatives;

use std::{collections::HashSet, time::Duration};

use longspan_proto::time::Time;
use longspan_relay::node::{Handle, NodeInfo};
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};

use crate::protocol::Protocol;

pub use self::admission::{AdmissionPolicy, AdmissionState};
use crate::clock::{Clock, sleep_until_some};

/// How long after a drain's deadline a viewer may take to read the end of its stream.
pub const EVICTION_DELAY: Duration = Duration::from_secs(2);

/// A revoked edge has no relays, so its users get only the time to read where else they can go.
const REVOKED_DRAIN: Duration = Duration::from_secs(3);

/// The edge admits nobody: an operator drains it or has revoked it, or it stops.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this edge is draining or stopping; {}", try_these(alternatives))]
pub struct GoingAway {
    /// URLs of other edges, the nearest first; empty if none is known.
    pub alternatives: Vec<String>,
}

/// For the log.
fn description(state: AdmissionState) -> &'static str {
    match state {
        AdmissionState::Open => "this edge accepts new users again",
        AdmissionState::Draining => "this edge is draining: it accepts no new users",
        AdmissionState::DrainExpired => {
            "the drain deadline has passed: disconnecting members and viewers"
        }
        AdmissionState::Stopping => "this edge is stopping: it accepts no new users",
    }
}

fn try_these(alternatives: &[String]) -> String {
    match alternatives {
        [] => "no other edge is available".to_owned(),
        some => format!("try {}", some.join(", ")),
    }
}

/// See the [module](self).
pub struct Admission {
    node: Handle,
    clock: Clock,
    policy: Mutex<AdmissionPolicy>,
    /// The edges that have no room for users.
    pub(crate) full: Mutex<HashSet<String>>,
    state: watch::Sender<AdmissionState>,
}

impl Admission {
    pub(crate) fn new(node: Handle) -> Admission {
        Admission {
            node,
            clock: Clock::default(),
            policy: Mutex::default(),
            full: Mutex::default(),
            state: watch::Sender::new(AdmissionState::Open),
        }
    }

    /// Follows what the directory says of this edge, and drains it while it is revoked. Never returns.
    pub(crate) async fn follow_directory(&self) {
        let (mut directory, mut is_revoked) = (self.node.directory(), self.node.is_revoked());
        directory.mark_changed();
        loop {
            let due = self.update(|now, policy| policy.handle_timeout(now));
            tokio::select! {
                Ok(()) = directory.changed() => {}
                Ok(()) = is_revoked.changed() => {}
                () = sleep_until_some(due.map(|due| self.clock.instant(due))) => continue,
            }
            let known = directory.borrow_and_update().clone();
            let time_left = match (*is_revoked.borrow_and_update(), known.get(self.node.id())) {
                (true, _) => {
                    self.policy.lock().skip_delay();
                    Some(REVOKED_DRAIN)
                }
                (false, Some(this_edge)) => this_edge.draining.then_some(this_edge.drain_left),
                (false, None) => continue,
            };
            self.update(|now, policy| policy.set_drain(now, time_left));
        }
    }

    /// See [`AdmissionPolicy::check_health`].
    pub fn check_health(&self, delay: Duration) -> bool {
        self.policy.lock().check_health(self.clock.now(), delay)
    }

    /// See [`AdmissionPolicy::assume_balancer`].
    pub fn assume_balancer(&self, delay: Duration) {
        self.policy.lock().assume_balancer(delay);
    }

    /// See [`AdmissionPolicy::is_leaving`].
    pub fn is_leaving(&self) -> bool {
        self.policy.lock().is_leaving()
    }

    /// See [`AdmissionPolicy::leaves_balancer`].
    pub fn leaves_balancer(&self) -> bool {
        self.policy.lock().leaves_balancer()
    }

    /// See [`AdmissionPolicy::will_stop`].
    pub fn will_stop(&self) -> bool {
        self.policy.lock().will_stop()
    }

    /// See [`AdmissionPolicy::has_balancer`].
    pub fn has_balancer(&self) -> bool {
        self.policy.lock().has_balancer()
    }

    /// Fails the health check from now on, and waits until a load balancer has had the time to notice.
    pub async fn announce_stop(&self) {
        let now = self.clock.now();
        let until = self.policy.lock().announce_stop(now);
        if let Some(delay) = until.map(|until| until.saturating_since(now)) {
            tracing::info!(?delay, "waiting for the load balancer to remove this edge");
            sleep(delay).await;
        }
    }

    /// The edge stops: from now on nobody is admitted, whatever the directory says.
    pub fn stop(&self) {
        self.update(|_, policy| policy.stop());
    }

    fn update(&self, input: impl FnOnce(Time, &mut AdmissionPolicy)) -> Option<Time> {
        let now = self.clock.now();
        let mut policy = self.policy.lock();
        input(now, &mut policy);
        let state = policy.state();
        // Announced under the lock, so that states arrive in order.
        self.state.send_if_modified(|announced| {
            let is_new = *announced != state;
            *announced = state;
            if is_new {
                tracing::info!("{}", description(state));
            }
            is_new
        });
        policy.poll_timeout()
    }

    /// While the edge is drained: how long those connected may stay.
    pub fn time_left(&self) -> Duration {
        let now = self.clock.now();
        let policy = self.policy.lock();
        policy
            .poll_timeout()
            .map_or(Duration::ZERO, |until| until.saturating_since(now))
    }

    /// Admits a user, or names other edges for its protocol.
    pub fn admit(&self, protocol: Protocol) -> Result<(), GoingAway> {
        if self.is_open() {
            return Ok(());
        }
        let alternatives = self.urls(protocol.url);
        Err(GoingAway { alternatives })
    }

    /// The same for a publisher, whose stream would end before a recorder has it if the edge is about to stop.
    pub fn admit_publisher(&self, protocol: Protocol) -> Result<(), GoingAway> {
        if !self.policy.lock().takes_publishers() {
            let alternatives = self.urls(protocol.url);
            return Err(GoingAway { alternatives });
        }
        self.admit(protocol)
    }

    /// HTTP URLs of other edges, the nearest first.
    pub fn alternatives(&self) -> Vec<String> {
        self.urls(|edge| &edge.http_url)
    }

    /// Waits until the edge admits nobody. Returns the URL of the nearest other one; never if none is known.
    pub async fn wait_for_alternative(&self, protocol: Protocol) -> String {
        self.wait_until_closed().await;
        let nearest = self.urls(protocol.url).into_iter().next();
        match nearest {
            Some(url) => url,
            None => std::future::pending().await,
        }
    }

    fn urls(&self, url: fn(&NodeInfo) -> &String) -> Vec<String> {
        let directory = self.node.directory();
        alternatives::urls(&directory.borrow(), self.node.id(), &self.full.lock(), url)
    }

    /// Whether the edge admits users.
    pub fn is_open(&self) -> bool {
        *self.state.borrow() == AdmissionState::Open
    }

    /// Follows the state.
    pub fn watch(&self) -> watch::Receiver<AdmissionState> {
        self.state.subscribe()
    }

    /// Whether the edge stops while others are there for its users.
    pub fn hands_over(&self) -> bool {
        *self.state.borrow() == AdmissionState::Stopping && !self.alternatives().is_empty()
    }

    /// Waits until [`hands_over`](Admission::hands_over) is true.
    pub async fn wait_for_handover(&self) {
        self.wait_for(|state| *state == AdmissionState::Stopping)
            .await;
        if !self.hands_over() {
            std::future::pending().await
        }
    }

    /// Waits until the edge admits users.
    pub async fn wait_until_open(&self) {
        self.wait_for(|state| *state == AdmissionState::Open).await;
    }

    /// Waits until the edge admits nobody.
    pub async fn wait_until_closed(&self) {
        self.wait_for(|state| *state != AdmissionState::Open).await;
    }

    /// Waits until the deadline of a drain has passed.
    pub async fn wait_until_drain_expired(&self) {
        self.wait_for(|state| *state == AdmissionState::DrainExpired)
            .await;
    }

    /// Waits until the edge is revoked, and its users have had their time. Unlike a drain, that also ends publishers.
    pub async fn wait_until_revoked(&self) {
        let mut is_revoked = self.node.is_revoked();
        loop {
            // The node has the sender.
            let _ = is_revoked.wait_for(|is_revoked| *is_revoked).await;
            sleep(REVOKED_DRAIN).await;
            if *is_revoked.borrow() {
                return;
            }
        }
    }

    /// Waits until a connection that exists now must be closed for a drain. Rooms end at the deadline, but a viewer
    /// with a full socket never gets to that end.
    pub async fn wait_for_eviction(&self) {
        self.wait_for(|state| *state != AdmissionState::DrainExpired)
            .await;
        self.wait_until_drain_expired().await;
        sleep(EVICTION_DELAY).await;
    }

    async fn wait_for(&self, is: impl FnMut(&AdmissionState) -> bool) {
        // The sender is here.
        let _ = self.state.subscribe().wait_for(is).await;
    }
}
