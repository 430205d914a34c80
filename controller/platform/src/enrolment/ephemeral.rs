//! Forgets edges that joined with an ephemeral token and are gone.
//!
//! An edge leaves the node list when it has been down for the token's time. Its member resource stays until its last
//! certificate has expired: until then it can come back, and no other machine gets its name. So nothing has to be
//! revoked. One that has the only copy of recordings, or may be serving classes behind a partition, stays on the list.

use std::{collections::BTreeSet, time::Duration};

use longspan_api::Event;
use longspan_clock::unix_ms;
use longspan_proto::ids::NodeId;
use longspan_store::Transaction;

use super::{
    Error, Members,
    enrol::read_entries,
    resource::{Ephemeral, Member},
};
use crate::recordings::Recordings;
use longspan_core::state::{
    key::{Key, Target},
    query,
    resource::KnownNode,
};
use longspan_store::{self as store, Compare, Entry, Leader, Txn, Write, decode, encode};

/// Edges that are changed in one sweep; the rest waits for the next.
const PER_SWEEP: usize = 200;

/// How often the leader looks for edges that are gone.
const SWEEP: Duration = Duration::from_secs(10);

impl Members {
    /// What fails is left for the next sweep.
    pub(crate) async fn remove_ephemeral_edges(&self, recordings: &Recordings) {
        while let Some(enrolment) = &self.enrolment {
            tokio::time::sleep(SWEEP).await;
            if let Err(why) = self.sweep(recordings, enrolment.lifetime).await {
                tracing::debug!(%why, "cannot remove an ephemeral edge");
            }
        }
    }

    async fn sweep(&self, recordings: &Recordings, lifetime: Duration) -> Result<(), Error> {
        let look = self.cx.backbone.inspect(|state| {
            (
                query::ephemeral_edges(state),
                query::down_edges(state),
                query::unreachable_nodes(state),
            )
        });
        let (ephemeral, down, mut kept) = look.await?;
        for (edge, _) in ephemeral {
            if down.contains(&edge) && recordings.loss_with(&edge).await != Ok(None) {
                kept.insert(edge);
            }
        }
        for edge in forget_gone(&self.cx.leader, lifetime, unix_ms(), &kept).await? {
            recordings.stores.forget_edge(&edge).await?;
        }
        Ok(())
    }
}

/// Returns the edges that it took off the list. `lifetime` is that of certificates.
pub async fn forget_gone(
    leader: &Leader,
    lifetime: Duration,
    now_ms: u64,
    kept: &BTreeSet<NodeId>,
) -> Result<Vec<NodeId>, Error> {
    let store = leader.store();
    let members = read_entries(store, "members/").await?;
    let known = read_entries(store, "known/").await?;
    let due = members
        .iter()
        .filter(|(id, _)| !kept.contains(*id))
        .filter_map(|(id, member)| {
            let txn = change(id, member, known.get(id), lifetime, now_ms)?;
            Some((id, txn))
        });
    let mut removed = Vec::new();
    for (id, txn) in due.take(PER_SWEEP).collect::<Vec<_>>() {
        let (mut tx, is_listed) = (Transaction::default(), known.contains_key(id));
        tx.include(txn);
        if is_listed {
            tx.report(Event::NodeRemoved {
                node: id.to_string(),
                reason: "the ephemeral edge is gone".to_owned(),
                owner: "controller".to_owned(),
            });
        }
        match leader.commit(tx).await {
            Ok(_) => removed.extend(is_listed.then(|| id.clone())),
            // It has just come back, or an operator has removed it.
            Err(store::Error::Conflict) => {}
            Err(why) => return Err(why.into()),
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
    let mut member: Member = decode(&entry.value)?;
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
            let due_ms = decode::<KnownNode>(&known.value)?.down_ms? + *remove_after_s * 1_000;
            *removed_ms = Some(now_ms);
            txn.compares.push(unchanged(known));
            txn.writes.push(Write::Delete(known.key.to_string()));
            txn.writes
                .push(Write::put(entry.key.to_string(), encode(&member)));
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
