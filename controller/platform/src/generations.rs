//! Deletes the last generations of streams whose rooms are over. The floor is raised first, so that a stream that is
//! published again still gets a generation that it has never had.

use std::time::Duration;

use longspan_clock::unix_seconds;
use longspan_core::state::{
    key::Key,
    query,
    resource::{GenerationFloor, Issued},
};
use longspan_store::{BULK, Collection, Compare, Entry, Order, ROOT, Txn, Write, decode};
use tokio::time::sleep;

use crate::{Error, context::Context};

const INTERVAL: Duration = Duration::from_secs(600);
/// A new leader has more urgent work.
const FIRST_DELAY: Duration = Duration::from_secs(15);
/// A generation that was granted within this time stays, in seconds: a restored store may not know its room.
const MIN_AGE_S: u64 = 3_600;
/// The keys that are read at once.
const PAGE: usize = 20 * BULK;

/// Runs while this controller leads.
pub(crate) async fn delete_old(cx: &Context) {
    let floor = cx.leader.collection();
    sleep(FIRST_DELAY).await;
    loop {
        if let Err(why) = sweep(cx, &floor).await {
            tracing::debug!(%why, "cannot delete old generations");
        }
        sleep(INTERVAL).await;
    }
}

async fn sweep(cx: &Context, floor: &Collection<GenerationFloor>) -> Result<(), Error> {
    let (prefix, mut after) = (format!("{ROOT}generations/"), None);
    loop {
        let page = (cx.leader.store()).range(&prefix, Order::Ascending, after.as_deref(), PAGE);
        let entries = page.await?.entries;
        let Some(last) = entries.last() else {
            return Ok(());
        };
        after = Some(last.key.to_string());
        let old = unused(cx, entries).await?;
        let Some(generation) = old.iter().map(|(_, issued)| issued.generation).max() else {
            continue;
        };
        let raised = cx.change_state(|tx| {
            let before = floor.get(tx, &())?.map(|before| before.generation);
            let generation = before.map_or(generation, |before| before.max(generation));
            Ok(floor.put(tx, &(), &GenerationFloor { generation })?)
        });
        raised.await?;
        for batch in old.chunks(BULK) {
            let mut txn = Txn::default();
            for (entry, _) in batch {
                let key = entry.key.to_string();
                txn.compares
                    .push(Compare::Revision(key.clone(), entry.revision));
                txn.writes.push(Write::Delete(key));
            }
            let deleted = cx.change(|tx| {
                tx.include(txn.clone());
                Ok(())
            });
            deleted.await?;
        }
    }
}

/// The entries that may be deleted.
async fn unused(cx: &Context, entries: Vec<Entry>) -> Result<Vec<(Entry, Issued)>, Error> {
    let now_s = unix_seconds();
    let unused = cx.backbone.inspect(move |state| {
        let unused = entries.into_iter().filter_map(|entry| {
            let Key::Generation(room, _) = Key::parse(&entry.key)? else {
                return None;
            };
            let issued: Issued = decode(&entry.value)?;
            // The HLS base is the time of the claim, or later.
            let is_old = issued.hls_base.saturating_add(MIN_AGE_S) < now_s;
            (is_old && query::is_forgotten(state, &room)).then_some((entry, issued))
        });
        unused.collect()
    });
    unused.await
}
