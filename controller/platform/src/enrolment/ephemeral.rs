//! Forgets edges that joined with an ephemeral token and are gone.
//!
//! An edge leaves the node list when it has been down for the token's time. Its member record stays until its last
//! certificate has expired: until then it can come back, and no other machine gets its name. So nothing has to be
//! revoked.

use std::time::Duration;

use longspan_proto::ids::NodeId;

use super::{
    Error,
    enrol::read_entries,
    record::{Ephemeral, Member},
};
use crate::{
    state::{
        key::{Key, Target},
        record::{KnownNode, read, write},
    },
    store::{self, Compare, Entry, Store, Txn, Write},
};

/// Edges that are changed in one sweep; the rest waits for the next.
const PER_SWEEP: usize = 200;

/// Returns the edges that it took off the list. `lifetime` is that of certificates.
pub async fn forget_gone(
    store: &dyn Store,
    lifetime: Duration,
    now_ms: u64,
) -> Result<Vec<NodeId>, Error> {
    let members = read_entries(store, "members/").await?;
    let known = read_entries(store, "known/").await?;
    let due = members.iter().filter_map(|(id, member)| {
        let txn = change(id, member, known.get(id), lifetime, now_ms)?;
        Some((id, txn))
    });
    let mut removed = Vec::new();
    for (id, txn) in due.take(PER_SWEEP).collect::<Vec<_>>() {
        match store.commit(txn).await {
            Ok(_) if known.contains_key(id) => removed.push(id.clone()),
            // A conflict: it has just come back, or an operator has removed it.
            Ok(_) | Err(store::Error::Conflict) => {}
            Err(why) => {
                tracing::debug!(%why, node = %id, "cannot remove an ephemeral edge");
                break;
            }
        }
    }
    Ok(removed)
}

/// The change that is due for a member, if any.
fn change(
    id: &NodeId,
    entry: &Entry,
    known: Option<&Entry>,
    lifetime: Duration,
    now_ms: u64,
) -> Option<Txn> {
    let mut member: Member = read(&entry.value)?;
    let Ephemeral {
        remove_after_s,
        removed_ms,
    } = member.ephemeral.as_mut()?;
    let unchanged = |entry: &Entry| Compare::Revision(entry.key.to_string(), entry.revision);
    let is_not_running = Compare::Absent(Key::Node(id.clone()).to_string());
    let mut txn = Txn {
        compares: vec![unchanged(entry), is_not_running],
        writes: vec![Write::Delete(
            Key::Override(Target::Node(id.clone())).to_string(),
        )],
    };
    let due_ms = match known {
        Some(known) => {
            let due_ms = read::<KnownNode>(&known.value)?.down_ms? + *remove_after_s * 1_000;
            *removed_ms = Some(now_ms);
            txn.compares.push(unchanged(known));
            txn.writes.push(Write::Delete(known.key.to_string()));
            txn.writes.push(Write::Put {
                key: entry.key.to_string(),
                value: write(&member),
                lease: None,
            });
            due_ms
        }
        None => {
            let is_not_listed = Compare::Absent(Key::Known(id.clone()).to_string());
            txn.compares.push(is_not_listed);
            txn.writes.push(Write::Delete(entry.key.to_string()));
            removed_ms.unwrap_or(member.joined_ms) + lifetime.as_millis() as u64
        }
    };
    (due_ms <= now_ms).then_some(txn)
}
