//! Which links are needed as backups.

use std::sync::{Arc, atomic::Ordering};

use longspan_topology::link::LinkUse;

use super::monitor::BACKUPS_INTERVAL;
use crate::shared::Shared;

/// Marks the connections to which tracks would move, until stopped.
pub(crate) async fn mark_backups(shared: Arc<Shared>) {
    let mut ticks = tokio::time::interval(BACKUPS_INTERVAL);
    loop {
        ticks.tick().await;
        let now = shared.engine.clock().now();
        let mut backups = shared.engine.view(|core| core.backups(now));
        let peers = shared.peers.all();
        // Tracks would also move to another net to the same neighbour.
        let in_use = peers.iter().filter(|peer| peer.need(now) > LinkUse::Backup);
        let in_use = in_use.filter(|_| shared.endpoint.ports.len() > 1);
        backups.extend(in_use.map(|peer| peer.node.clone()));
        for peer in &peers {
            let is_backup = backups.contains(&peer.node) && !peer.is_standby();
            peer.is_backup.store(is_backup, Ordering::Relaxed);
        }
    }
}
