//! Keeps the copies of JSON Web Key Sets in the store up to date. A set that cannot be fetched keeps its last keys.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Request;
use tokio::time::{Instant, sleep};

use super::{
    Material, SigningKeys,
    public::{self, PublicKey},
};
use crate::{Error, secrets::hashed};

/// How often all sets are fetched, so that a key that was withdrawn from one stops working.
const INTERVAL: Duration = Duration::from_secs(300);
/// Anybody can send a token with an unknown key ID, so that fetches the sets at most this often.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// A user waits for the fetch, and an edge's request to the controller ends after 5 s.
const TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT: usize = 64;

impl SigningKeys {
    pub(super) async fn fetch_key_set(&self, url: &str) -> Result<Vec<PublicKey>, String> {
        let request = Request::get(url).body(Bytes::new());
        let request = request.map_err(|why| why.to_string())?;
        let response = self.cx.settings.outbound.send(request, TIMEOUT).await?;
        match response.status() {
            status if status.is_success() => public::parse_set(response.body()),
            status => Err(format!("it responded with {status}")),
        }
    }

    /// Fetches all sets and publishes their keys, unless that was done a moment ago.
    pub async fn refresh_key_sets(&self) -> Result<(), Error> {
        let mut fetched = self.fetched.lock().await;
        if fetched.is_some_and(|at| at.elapsed() < MIN_INTERVAL) {
            return Ok(());
        }
        *fetched = Some(Instant::now());
        let Some(stored) = self.stored().await? else {
            return Ok(());
        };
        let mut refreshes = Vec::new();
        for key in &stored.keys {
            if let Material::KeySet { url, .. } = &key.material {
                refreshes.push(self.refresh(&key.id, stored.cipher.reveal(url)?));
            }
        }
        let results = stream::iter(refreshes).buffer_unordered(CONCURRENT);
        let results: Vec<_> = results.collect().await;
        self.publish().await?;
        results.into_iter().collect()
    }

    async fn refresh(&self, id: &str, url: String) -> Result<(), Error> {
        let fetched = self.fetch_key_set(&url).await;
        let refreshed = self.cx.change(|tx| {
            let Some(mut key) = self.keys.get(tx, &hashed(id))? else {
                return Ok(());
            };
            if let Material::KeySet { keys, error, .. } = &mut key.material {
                match fetched.clone() {
                    Ok(new) => (*keys, *error) = (new, None),
                    Err(why) => *error = Some(why),
                }
            }
            Ok(self.keys.put(tx, &hashed(id), &key)?)
        });
        refreshed.await
    }

    pub(crate) async fn follow_key_sets(&self) {
        loop {
            sleep(INTERVAL).await;
            if let Err(why) = self.refresh_key_sets().await {
                tracing::debug!(%why, "cannot refresh the key sets");
            }
        }
    }
}
