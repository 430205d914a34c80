//! Finds out where a room's data has been (docs/operator/residency.md).

mod trail;

use longspan_api::{DataKind, ResidencyAudit};
use longspan_core::state::query;
use longspan_proto::ids::RoomName;
use longspan_store::archive::Query;
use longspan_telemetry::{Filter, Kind};

use self::trail::{Span, Trail};
use crate::{Error, Services};
use longspan_clock::unix_ms;

/// The places of a room's data in the last `window_ms`.
pub async fn audit(
    services: &Services,
    room: &RoomName,
    window_ms: u64,
) -> Result<ResidencyAudit, Error> {
    let now_ms = unix_ms();
    let window = Span {
        from_ms: now_ms.saturating_sub(window_ms),
        to_ms: now_ms,
    };
    let (backbone, mut trail) = (&services.cx.backbone, Trail::new(window));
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
    let erased = services.erasures.erased_rooms().await?;
    let mut nodes = backbone
        .gather_records(&of_room, |node, record| {
            if !erased.covers(&record) {
                trail.add(node, record);
            }
        })
        .await?;
    add_stored(services, room, window, &mut trail).await?;
    for node in services
        .classes
        .nodes(Query::of(None, Some(room)), window.from_ms, now_ms)
        .await?
    {
        trail.add_node(&node);
    }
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
        let again = backbone.gather_records_of(answered, &of_nodes, |node, it| trail.add(node, it));
        for second in again.await {
            let first = nodes.iter_mut().filter(|it| it.node.id == second.node.id);
            first.for_each(|it| it.error.clone_from(&second.error));
        }
    }
    let name = room.clone();
    let policy = backbone
        .inspect(move |state| query::requested_policy(state, &name))
        .await?;
    Ok(trail.finish(room, policy, &nodes))
}

/// Adds the places that the store knows, beside those in the nodes' records.
async fn add_stored(
    services: &Services,
    room: &RoomName,
    window: Span,
    trail: &mut Trail,
) -> Result<(), Error> {
    let (since_ms, now_ms) = (window.from_ms, window.to_ms);
    let name = room.clone();
    let now = Span {
        from_ms: now_ms,
        to_ms: now_ms,
    };
    for relay in services
        .cx
        .backbone
        .inspect(move |state| query::log_replicas(state, &name))
        .await?
    {
        trail.add_place(&relay, None, DataKind::Log, now);
    }
    for recording in services.recordings.of_room(room).await? {
        let it = &recording.progress;
        let mut add = |name: &str, country: &str, from_ms, until_ms: Option<u64>| {
            let span = Span {
                from_ms,
                to_ms: until_ms.unwrap_or(now_ms),
            };
            if span.to_ms >= since_ms {
                trail.add_place(name, Some(country), DataKind::Recording, span);
            }
        };
        let deleted_ms = it.is_purged.then_some(it.deleted_ms);
        if let Some(store) = recording
            .store
            .as_ref()
            .filter(|_| !it.recorders.is_empty())
        {
            add(
                &format!("store:{store}"),
                &it.country,
                recording.started_ms,
                deleted_ms,
            );
        }
        for recorder in &it.recorders {
            // A directory keeps what a spool has held.
            let spooled_ms = recorder.is_done.then_some(recorder.until_ms);
            let until_ms = if recording.store.is_some() {
                spooled_ms
            } else {
                deleted_ms
            };
            add(
                &recorder.edge,
                &recorder.country,
                recorder.since_ms,
                until_ms,
            );
        }
    }
    Ok(())
}
