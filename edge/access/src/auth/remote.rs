//! The controller's verdicts on the signatures of HS256 tokens, for a tenant's edge. HLS players repeat their token in
//! each request, and a class joins at once, so each token is sent to the controller once.

use std::{collections::HashMap, sync::Arc, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use longspan_relay::node::ClaimError;
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, Semaphore},
    time::timeout,
};

use super::Denied;

/// Tokens that are remembered, some 200 bytes each. At the limit the invalid ones are forgotten, and all if that does not
/// free half.
const MAX_TOKENS: usize = 20_000;
/// Requests to the controller at once: 300 students take five round trips. Further ones wait.
// limit: token checks at once of a tenant's edge | tenant | Further ones wait
const MAX_REQUESTS: usize = 64;
/// How long a user waits for a verdict, in the queue and for the controller.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Why the signature is invalid, if it is. Empty while nobody knows.
type Verdict = Arc<OnceCell<Result<(), String>>>;

/// The verdicts since the keys last changed, by the SHA-256 of the token.
pub(crate) struct Verdicts {
    known: Mutex<HashMap<Vec<u8>, Verdict>>,
    requests: Semaphore,
}

impl Verdicts {
    pub fn new() -> Verdicts {
        Verdicts {
            known: Mutex::default(),
            requests: Semaphore::new(MAX_REQUESTS),
        }
    }

    /// The keys have changed. A verdict that is on its way counts only for those who wait for it.
    pub fn clear(&self) {
        self.known.lock().clear();
    }

    /// The verdict on a token. `ask` is awaited only if there is none, and nobody else is asking.
    pub async fn check(
        &self,
        token: &str,
        ask: impl Future<Output = Result<(), ClaimError>>,
    ) -> Result<(), Denied> {
        let verdict = self.entry(token);
        let found = verdict.get_or_try_init(|| async {
            let _permit = self.requests.acquire().await;
            match ask.await {
                Ok(()) => Ok(Ok(())),
                Err(ClaimError::Refused { message }) => Ok(Err(message)),
                Err(unavailable) => Err(unavailable),
            }
        });
        match timeout(TIMEOUT, found).await {
            Ok(Ok(verdict)) => verdict.clone().map_err(Denied::Invalid),
            _ => Err(Denied::KeysUnavailable),
        }
    }

    fn entry(&self, token: &str) -> Verdict {
        let hash = digest(&SHA256, token.as_bytes()).as_ref().to_vec();
        let mut known = self.known.lock();
        if known.len() >= MAX_TOKENS && !known.contains_key(&hash) {
            known.retain(|_, it| it.get().is_some_and(Result::is_ok));
            if known.len() > MAX_TOKENS / 2 {
                known.clear();
            }
        }
        known.entry(hash).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_class_that_joins_at_once_costs_one_request_for_each_student() {
        let (verdicts, asked, open) = (Verdicts::new(), Cell::new(0), Cell::new(0));
        let ask = async || {
            asked.set(asked.get() + 1);
            open.set(open.get() + 1);
            assert!(open.get() <= MAX_REQUESTS);
            tokio::task::yield_now().await;
            open.set(open.get() - 1);
            Ok(())
        };
        let tokens: Vec<String> = (0..900).map(|n| (n / 3).to_string()).collect();
        let all = join_all(tokens.iter().map(|token| verdicts.check(token, ask()))).await;
        assert!(all.iter().all(Result::is_ok));
        assert_eq!(asked.get(), 300);
    }

    #[tokio::test]
    async fn valid_tokens_outlast_an_outage_and_a_flood_but_not_a_change_of_keys() {
        let verdicts = Verdicts::new();
        let down = async || Err(ClaimError::Unavailable(String::new()));
        let unavailable = Err(Denied::KeysUnavailable);
        assert_eq!(verdicts.check("anna", down()).await, unavailable);
        assert_eq!(verdicts.check("anna", async { Ok(()) }).await, Ok(()));
        for n in 0..=MAX_TOKENS {
            let message = String::new();
            let refused = async { Err(ClaimError::Refused { message }) };
            assert!(verdicts.check(&n.to_string(), refused).await.is_err());
        }
        assert!(verdicts.known.lock().len() <= MAX_TOKENS);
        assert_eq!(verdicts.check("anna", down()).await, Ok(()));
        verdicts.clear();
        assert_eq!(verdicts.check("anna", down()).await, unavailable);
    }
}
