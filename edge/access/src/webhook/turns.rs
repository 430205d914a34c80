//! Each user's share of the requests to the webhook. Every stream name is a question of its own, so one user can have many.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::AuthRequest;

// limit: requests at once of one user to the authorization webhook | room | Further ones wait, before their timeout begins
const PER_USER: usize = 32;

/// By tenant, room and identity. Users without a request are removed when it has no spare capacity.
#[derive(Default)]
pub(super) struct Turns(Mutex<HashMap<[String; 3], Weak<Semaphore>>>);

impl Turns {
    /// Waits until the user is below its share. Users without a token have none.
    pub async fn take(&self, request: &AuthRequest) -> Option<OwnedSemaphorePermit> {
        self.of(request)?.acquire_owned().await.ok()
    }

    fn of(&self, request: &AuthRequest) -> Option<Arc<Semaphore>> {
        if request.identity.is_empty() {
            return None;
        }
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|_, turns| turns.strong_count() > 0);
        }
        let user = [&request.tenant, &request.room, &request.identity].map(String::clone);
        let known = all.entry(user).or_default();
        let turns = known
            .upgrade()
            .unwrap_or_else(|| Semaphore::new(PER_USER).into());
        *known = Arc::downgrade(&turns);
        Some(turns)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn one_user_waits_beyond_its_share_while_another_gets_a_turn() {
        let turns = Turns::default();
        let take = |identity: &str| {
            let request = AuthRequest {
                action: "play",
                tenant: "default".into(),
                room: "math".into(),
                stream: None,
                identity: identity.into(),
                protocol: "whep",
                address: [127, 0, 0, 1].into(),
            };
            turns.take(&request).now_or_never()
        };
        let held = Vec::from_iter(std::iter::from_fn(|| take("anna")));
        assert_eq!(held.len(), PER_USER);
        assert!((0..1_000).all(|other| take(&other.to_string()).is_some()));
        assert!(turns.0.lock().len() < 10 && take("anna").is_none());
    }
}
