//! A store as the controller keeps it.

use longspan_api::RecordingStore;
use longspan_proto::control::Bucket;
use serde::{Deserialize, Serialize};

use crate::platform::vault::Sealed;

/// `recordings/stores/{name}`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoreRecord {
    #[serde(flatten)]
    pub settings: RecordingStore,
    pub secret_key: Sealed,
    /// Its tenant was removed. It is kept only until its recordings are deleted.
    #[serde(default)]
    pub is_retired: bool,
}

impl StoreRecord {
    /// What edges are sent.
    pub(super) fn bucket(&self, secret_key: String) -> Bucket {
        let it = &self.settings;
        Bucket {
            url: match it.virtual_hosted {
                true => it
                    .endpoint
                    .replacen("://", &format!("://{}.", it.bucket), 1),
                false => format!("{}/{}", it.endpoint, it.bucket),
            },
            name: it.bucket.clone(),
            prefix: it.prefix.clone(),
            region: it.region.clone(),
            access_key: it.access_key.clone(),
            secret_key,
        }
    }
}
