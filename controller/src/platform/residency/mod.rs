//! Finds out where a room's data has been (docs/residency.md).

mod trail;

use longspan_api::{DataKind, ResidencyAudit};
use longspan_proto::ids::RoomName;
use longspan_records::{Filter, Kind};

use self::trail::{Span, Trail};
use super::{Error, Platform};
use crate::clock::unix_ms;

impl Platform {
    /// The places of a room's data in the last `window_ms`.
    pub async fn audit_residency(
        &self,
        room: &RoomName,
        window_ms: u64,
    ) -> Result<ResidencyAudit, Error> {
        let now_ms = unix_ms();
        let window = Span {
            from_ms: now_ms.saturating_sub(window_ms),
            to_ms: now_ms,
        };
        let mut trail = Trail::new(window);
        let of_room = Filter {
            from_ms: window.from_ms,
            // A node's clock may be ahead.
            to_ms: u64::MAX,
            kinds: vec![Kind::Room, Kind::Traffic, Kind::Stored, Kind::Lost],
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            only_room_traffic: true,
            ..Filter::default()
        };
        let mut nodes = self
            .gather_records(&of_room, |node, it| trail.add(node, it))
            .await?;
        self.add_stored(room, now_ms, &mut trail).await?;
        // Each node has one of these for every interval, so they are read only from the room's first data on.
        if let Some(active) = trail.active() {
            let of_nodes = Filter {
                from_ms: active.from_ms,
                to_ms: active.to_ms + trail::SLACK_MS,
                kinds: vec![Kind::Node],
                ..Filter::default()
            };
            let answered = nodes.iter().filter(|it| it.error.is_none());
            let answered = answered.map(|it| it.node.clone()).collect();
            let again = self.gather_records_of(answered, &of_nodes, |node, it| trail.add(node, it));
            for second in again.await {
                let first = nodes.iter_mut().filter(|it| it.node.id == second.node.id);
                first.for_each(|it| it.error.clone_from(&second.error));
            }
        }
        let name = room.clone();
        let policy = self
            .inspect(move |state| state.requested_policy(&name))
            .await?;
        Ok(trail.finish(room, policy, &nodes))
    }

    /// Adds the places that the store knows, beside those in the nodes' records.
    async fn add_stored(
        &self,
        room: &RoomName,
        now_ms: u64,
        trail: &mut Trail,
    ) -> Result<(), Error> {
        let name = room.clone();
        let now = Span {
            from_ms: now_ms,
            to_ms: now_ms,
        };
        for relay in self.inspect(move |state| state.log_replicas(&name)).await? {
            trail.add_place(&relay, None, DataKind::Log, now);
        }
        Ok(())
    }
}
