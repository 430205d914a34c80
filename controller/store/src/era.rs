//! The store's era. It is raised when the store may have lost resources (after a restore from a backup), so that
//! generations and table versions are never assigned twice.

use serde::{Deserialize, Serialize};

use super::{Compare, Error, Store, Txn, Write};
use crate::ROOT;

/// How often a raise is tried while other controllers change the era.
const MAX_ATTEMPTS: u32 = 5;

#[derive(Serialize, Deserialize)]
struct Era {
    v: u32,
    era: u16,
}

fn key() -> String {
    format!("{ROOT}era")
}

/// Returns the era, after raising it to `least` if it is lower. `fence` is a condition for raising it. In a new
/// store it starts at `least`.
pub async fn at_least(store: &dyn Store, least: u16, fence: Option<Compare>) -> Result<u16, Error> {
    for _ in 0..MAX_ATTEMPTS {
        let compare = match store.get(&key()).await? {
            Some(entry) => {
                let resource: Era = serde_json::from_str(&entry.value)
                    .map_err(|e| Error::Invalid(format!("{}: {e}", entry.key)))?;
                if resource.era >= least {
                    return Ok(resource.era);
                }
                Compare::Revision(key(), entry.revision)
            }
            None => Compare::Absent(key()),
        };
        let value = serde_json::json!(Era { v: 1, era: least }).to_string();
        let txn = Txn {
            compares: [compare].into_iter().chain(fence.clone()).collect(),
            writes: vec![Write::put(key(), value)],
        };
        match store.commit(txn).await {
            Ok(_) => return Ok(least),
            Err(Error::Conflict) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Error::Conflict)
}
