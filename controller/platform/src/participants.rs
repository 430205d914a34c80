//! Participants, which only edges know: lists them, counts them for limits and quotas, and ends empty rooms.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_api::{self as api, TenantUsage};
use longspan_clock::unix_ms;
use longspan_core::state::query::{self, CountedRoom};
use longspan_proto::{
    control::{ParticipantsQuery, RoomUsage, Usage, UsageQuery, answer::Reply, query::Request},
    ids::{NodeId, RoomName, Tenant},
};
use tokio::time::{Instant, sleep};

use crate::{
    Error,
    context::Context,
    rooms::{CLOSED_FOR, Rooms},
};

/// An edge learns of other edges' participants within twice this time.
const INTERVAL: Duration = Duration::from_millis(500);

/// Participants and bit/s by tenant and room. The empty room is the whole tenant.
type Totals = BTreeMap<(String, String), (u32, u64)>;

fn totals<'a>(rooms: impl IntoIterator<Item = &'a RoomUsage>) -> Totals {
    let mut totals = Totals::new();
    for usage in rooms {
        for room in [usage.room.clone(), String::new()] {
            let (participants, bps) = totals.entry((usage.tenant.clone(), room)).or_default();
            *participants = participants.saturating_add(usage.participants);
            *bps = bps.saturating_add(usage.bps);
        }
    }
    totals
}

/// For each edge of the counted rooms: what all other edges have reported of those rooms and their tenants.
fn elsewhere(rooms: &[CountedRoom], reports: &BTreeMap<NodeId, Usage>) -> BTreeMap<NodeId, Usage> {
    let mut wanted: BTreeMap<&NodeId, BTreeSet<(String, String)>> = BTreeMap::new();
    for room in rooms {
        let tenant = room.name.tenant.to_string();
        for edge in &room.edges {
            let wanted = wanted.entry(edge).or_default();
            wanted.extend(room.has_quota.then(|| (tenant.clone(), String::new())));
            wanted.insert((tenant.clone(), room.name.room.to_string()));
        }
    }
    let all = totals(reports.values().flat_map(|usage| &usage.rooms));
    let mut identities: BTreeMap<(String, String), Vec<_>> = BTreeMap::new();
    for (edge, usage) in reports {
        for it in usage.rooms.iter().filter(|it| !it.identities.is_empty()) {
            let key = (it.tenant.clone(), it.room.clone());
            identities
                .entry(key)
                .or_default()
                .push((edge, &it.identities[..]));
        }
    }
    let of_edge = |(edge, keys): (&NodeId, BTreeSet<(String, String)>)| {
        let own = totals(reports.get(edge).into_iter().flat_map(|usage| &usage.rooms));
        let rooms = keys.into_iter().filter_map(|key| {
            let (all, own) = (all.get(&key)?, own.get(&key).copied().unwrap_or_default());
            let others = identities
                .get(&key)
                .into_iter()
                .flatten()
                .filter(|it| it.0 != edge);
            let all_hashes: Vec<u64> = others.flat_map(|it| it.1).copied().collect();
            let hashes: BTreeSet<u64> = all_hashes.iter().copied().collect();
            // Somebody at two other edges counts once.
            let twice = (all_hashes.len() - hashes.len()) as u32;
            (*all != own).then(|| RoomUsage {
                tenant: key.0,
                room: key.1,
                participants: (all.0 - own.0).saturating_sub(twice),
                bps: all.1 - own.1,
                identities: hashes.into_iter().collect(),
            })
        });
        (
            edge.clone(),
            Usage {
                rooms: rooms.collect(),
            },
        )
    };
    wanted.into_iter().map(of_edge).collect()
}

/// See the [module](self).
pub struct Participants {
    cx: Context,
    rooms: Rooms,
}

impl Participants {
    pub(crate) fn new(cx: &Context, rooms: &Rooms) -> Participants {
        let (cx, rooms) = (cx.clone(), rooms.clone());
        Participants { cx, rooms }
    }

    /// One page of a room's participants.
    pub async fn page(
        &self,
        room: &RoomName,
        after: String,
        limit: usize,
    ) -> Result<api::Participants, Error> {
        let name = room.clone();
        let known = self.cx.backbone.inspect(move |state| {
            (
                query::edges_of(state, &name),
                query::restrictions(state, &name),
            )
        });
        let (edges, restrictions) = known.await?;
        let request = Request::Participants(ParticipantsQuery {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            after,
            // One more shows whether there is a next page.
            limit: limit as u32 + 1,
        });
        let (replies, applied) = self.cx.backbone.broadcast(edges, request).await;
        let pages = replies.into_iter().filter_map(|(edge, reply)| match reply {
            Reply::Participants(page) => Some((edge, page.participants)),
            _ => None,
        });
        let permissions = |identity: &str| {
            let found = restrictions.binary_search_by(|it| it.identity.as_str().cmp(identity));
            found
                .map(|at| restrictions[at].permissions.unwrap_or_default().into())
                .unwrap_or_default()
        };
        Ok(api::Participants::merge(
            pages,
            limit,
            permissions,
            applied.unreached,
        ))
    }

    /// What a tenant uses now, at the edges that answer.
    pub async fn tenant_usage(&self, tenant: &Tenant) -> Result<TenantUsage, Error> {
        let name = tenant.clone();
        let (usage, edges) = self
            .cx
            .backbone
            .inspect(move |state| query::tenant_usage(state, &name))
            .await?;
        let reports = self
            .reports(edges.into_iter().map(|it| (it, None)).collect())
            .await;
        let all = totals(reports.values().flat_map(|usage| &usage.rooms));
        let total = all.get(&(tenant.to_string(), String::new()));
        let (viewers, bps) = total.copied().unwrap_or_default();
        Ok(TenantUsage {
            viewers,
            mbps: (bps / 1_000) as f64 / 1e3,
            ..usage
        })
    }

    async fn reports(&self, edges: Vec<(NodeId, Option<Usage>)>) -> BTreeMap<NodeId, Usage> {
        let request = |(edge, elsewhere)| (edge, Request::Usage(UsageQuery { elsewhere }));
        let requests: Vec<_> = edges.into_iter().map(request).collect();
        let replies = self.cx.backbone.query_edges(requests).await.0.into_iter();
        let usages = replies.filter_map(|(edge, reply)| match reply {
            Reply::Usage(usage) => Some((edge, usage)),
            _ => None,
        });
        usages.collect()
    }

    /// Exchanges counts between the edges of rooms with limits. An edge that does not answer keeps its last counts
    /// until its lease expires.
    pub(crate) async fn count(&self) {
        let mut reports = BTreeMap::new();
        let mut empty_since = BTreeMap::new();
        loop {
            sleep(INTERVAL).await;
            let rooms = self
                .cx
                .backbone
                .inspect(query::counted_rooms)
                .await
                .unwrap_or_default();
            let edges = elsewhere(&rooms, &reports);
            reports.retain(|edge, _| edges.contains_key(edge));
            let edges = edges.into_iter().map(|(edge, usage)| (edge, Some(usage)));
            reports.extend(self.reports(edges.collect()).await);
            let all = totals(reports.values().flat_map(|usage| &usage.rooms));
            empty_since = self.end_empty_rooms(rooms, &all, &empty_since).await;
            if let Err(why) = self.rooms.end_unjoined().await {
                tracing::debug!(%why, "cannot end the rooms that nobody has joined");
            }
        }
    }

    /// Returns since when the rooms that have not ended are empty. What fails is tried again at the next call.
    async fn end_empty_rooms(
        &self,
        rooms: Vec<CountedRoom>,
        totals: &Totals,
        before: &BTreeMap<RoomName, Instant>,
    ) -> BTreeMap<RoomName, Instant> {
        let mut empty_since = BTreeMap::new();
        for room in rooms {
            let control = room.control.unwrap_or_default();
            let limit = control.end_when_empty_ms.map(Duration::from_millis);
            let Some(limit) =
                limit.filter(|_| control.start_ms().max(control.booked_until_ms()) <= unix_ms())
            else {
                continue;
            };
            let name = room.name;
            let total = totals.get(&(name.tenant.to_string(), name.room.to_string()));
            let is_empty = !room.has_sessions && total.is_none_or(|it| it.0 == 0);
            if !is_empty && control.started_ms == 0 {
                let started = self.cx.change(|tx| {
                    self.rooms
                        .tables
                        .update(tx, &name, |control| control.started_ms = unix_ms())
                });
                let _ = started.await;
            } else if is_empty && control.started_ms > 0 {
                let since = before.get(&name).copied().unwrap_or_else(Instant::now);
                let author = self.cx.author("it was empty");
                let closed_for = control
                    .end_unjoined_ms
                    .map_or(CLOSED_FOR, |_| Duration::ZERO);
                if since.elapsed() < limit
                    || self.rooms.end(&name, closed_for, &author).await.is_err()
                {
                    empty_since.insert(name, since);
                }
            }
        }
        empty_since
    }
}
