//! Keeps the copies of JSON Web Key Sets in the store up to date. A set that cannot be fetched keeps its last keys.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Request;
use tokio::time::{Instant, sleep};

use super::{
    super::{Error, Platform, records},
    Material, Record, key,
    public::{self, PublicKey},
};

/// How often all sets are fetched, so that a key that was withdrawn from one stops working.
const INTERVAL: Duration = Duration::from_secs(300);
/// Anybody can send a token with an unknown key ID, so that fetches the sets at most this often.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// A user waits for the fetch, and an edge's request to the controller ends after 5 s.
const TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT: usize = 64;

impl Platform {
    pub(super) async fn fetch_key_set(&self, url: &str) -> Result<Vec<PublicKey>, String> {
        let request = Request::get(url).body(Bytes::new());
        let request = request.map_err(|why| why.to_string())?;
        let response = self.outbound.send(request, TIMEOUT).await?;
        match response.status() {
            status if status.is_success() => public::parse_set(response.body()),
            status => Err(format!("it responded with {status}")),
        }
    }

    /// Fetches all sets and publishes their keys, unless that was done a moment ago.
    pub async fn refresh_key_sets(&self) -> Result<(), Error> {
        let mut fetched = self.keys.fetched.lock().await;
        if fetched.is_some_and(|at| at.elapsed() < MIN_INTERVAL) {
            return Ok(());
        }
        *fetched = Some(Instant::now());
        let Some(stored) = self.stored_keys().await?.1 else {
            return Ok(());
        };
        let mut refreshes = Vec::new();
        for record in &stored.records {
            if let Material::KeySet { url, .. } = &record.material {
                refreshes.push(self.refresh(&record.id, stored.cipher.reveal(url)?));
            }
        }
        let results = stream::iter(refreshes).buffer_unordered(CONCURRENT);
        let results: Vec<_> = results.collect().await;
        self.publish_keys().await?;
        results.into_iter().collect()
    }

    async fn refresh(&self, id: &str, url: String) -> Result<(), Error> {
        let fetched = self.fetch_key_set(&url).await;
        records::update(self.store(), &key(id), |mut record: Option<Record>| {
            if let Some(Material::KeySet { keys, error, .. }) =
                record.as_mut().map(|it| &mut it.material)
            {
                match fetched.clone() {
                    Ok(new) => (*keys, *error) = (new, None),
                    Err(why) => *error = Some(why),
                }
            }
            Ok(record)
        })
        .await
        .map(drop)
    }

    pub(in crate::platform) async fn follow_key_sets(&self) {
        loop {
            sleep(INTERVAL).await;
            if let Err(why) = self.refresh_key_sets().await {
                tracing::debug!(%why, "cannot refresh the key sets");
            }
        }
    }
}
