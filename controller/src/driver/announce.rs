//! Says in the store where this controller is (`controllers/…`), for nodes that were told of others when they joined.

use std::time::Duration;

use longspan_proto::{ids::NodeId, version};

use longspan_clock::unix_ms;
use longspan_core::state::{key::Key, resource};
use longspan_store::{Store, Txn, Write};

/// How often it says so again: one that was not seen for long is left out.
const EVERY: Duration = Duration::from_secs(24 * 3_600);
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(10);

/// Runs as long as the controller, whether it leads or not.
pub async fn keep(store: &dyn Store, id: &NodeId, url: &str) {
    loop {
        let resource = resource::Controller {
            url: url.to_owned(),
            seen_ms: unix_ms(),
            features: resource::AllFeatures,
            version: Some(version::RELEASE.into()),
        };
        let key = Key::Controller(id.clone()).to_string();
        let write = Write::put(key, longspan_store::encode(&resource));
        let txn = Txn {
            compares: Vec::new(),
            writes: vec![write],
        };
        let pause = match store.commit(txn).await {
            Ok(_) => EVERY,
            Err(why) => {
                tracing::debug!(%why, "cannot register this controller's address in the store");
                RETRY
            }
        };
        tokio::time::sleep(pause).await;
    }
}
