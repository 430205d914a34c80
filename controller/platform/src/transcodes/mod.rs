//! Video transcoding (docs/decisions/transcoding.md). Nothing is stored: publishers' edges repeat their demands, which
//! name their jobs, so a new leader continues with those.

mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_core::state::{State, query};
use longspan_proto::{
    control::TranscodesReply,
    ids::{NodeId, Tenant},
};
use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::table::Demand;
use self::table::{Facts, Table};
use crate::{
    Error,
    context::Context,
    jobs::{Absent, AnyFeature, Board, NEW_LEADER, Outcome},
    secrets::random,
    webhooks::{Delivery, Webhooks},
};

/// See the [module](self).
pub struct Transcodes {
    cx: Context,
    board: Board,
    elected: Instant,
    table: Mutex<Table>,
}

impl Transcodes {
    pub(crate) fn new(cx: &Context, board: &Board) -> Transcodes {
        Transcodes {
            cx: cx.clone(),
            board: board.clone(),
            elected: Instant::now(),
            table: Mutex::default(),
        }
    }

    /// Answers the demands of a publishers' edge, and starts, moves and ends their jobs.
    pub async fn offer(
        &self,
        origin: &NodeId,
        demands: &[Demand],
    ) -> Result<TranscodesReply, Error> {
        let names = BTreeSet::from_iter(demands.iter().map(|demand| demand.room.clone()));
        let rooms = self.cx.backbone.inspect(|state: &State| {
            BTreeMap::from_iter(names.into_iter().map(|name| {
                let room = query::room_activity(state, &name);
                (name, room)
            }))
        });
        let (rooms, seed) = (rooms.await?, u32::from_be_bytes(random()?));
        let now = self.elected.elapsed();
        let (reply, is_changed) = self.board.edges(|edges| {
            let facts = Facts {
                now,
                is_new_leader: now < NEW_LEADER,
                seed,
                origin,
                rooms: &rooms,
                edges,
            };
            self.table.lock().offer(&facts, demands)
        });
        if is_changed {
            self.board.wake();
        }
        Ok(reply)
    }

    /// How many of a tenant's renditions are being transcoded.
    pub fn count(&self, tenant: &Tenant) -> u32 {
        self.table.lock().count(tenant) as u32
    }
}

impl AnyFeature for Transcodes {
    fn reconcile<'a>(
        &'a self,
        _: &'a Context,
        _: bool,
        _: Arc<Absent>,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        let jobs = self
            .board
            .edges(|edges| self.table.lock().jobs(self.elected.elapsed(), edges));
        let is_busy = !jobs.is_empty();
        std::future::ready(Ok((jobs, is_busy))).boxed()
    }

    fn deliveries<'a>(&'a self, _: &'a Context, _: &'a Webhooks) -> Vec<Delivery<'a>> {
        Vec::new()
    }

    fn clear_gauges(&self) {}
}
