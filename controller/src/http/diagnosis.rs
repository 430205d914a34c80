//! What the nodes' records say about a room and about a link.

use std::{collections::BTreeSet, ops::RangeInclusive};

use axum::Json;
use longspan_api::{
    Diagnosis, Event, LinkHistory, LinkHistoryQuery, LinkPath, MissingRecords, RoomPath,
    TenantQuery, WhyQuery,
};
use longspan_core::state::query;
use longspan_proto::{
    ids::{Net, NodeId},
    time::Utc,
};
use longspan_telemetry::{Body, Filter, Kind, Row, erase_row};
use serde::Deserialize;

use super::{
    Failure, Reply, audit,
    auth::Call,
    input::{NamedRoom, Path, Query, parsed, within},
};
use longspan_clock::unix_ms;
use longspan_core::diagnosis::{
    diagnose,
    link_history::{Ends, Points},
};

use longspan_api::text::listed;
use longspan_platform::{
    erasures::Scope,
    telemetry::{Coverage, GONE},
};

const MINUTE_MS: u64 = 60_000;
const WHY_WINDOW_MS: RangeInclusive<u64> = 10_000..=180 * MINUTE_MS;
const LINK_WINDOW_MS: RangeInclusive<u64> = MINUTE_MS..=7 * 1_440 * MINUTE_MS;
/// The records of one diagnosis, about 100 MB: half an hour of a thousand viewers.
const MAX_RECORDS: usize = 200_000;
/// The newest marks of a link.
const MAX_MARKS: usize = 500;
/// The newest changes of overrides, of all links, that are searched for marks.
const MAX_OVERRIDES: usize = 10_000;

/// Explain why playback was interrupted
///
/// Gathers the room's records from all nodes. With `member` it explains one viewer's playback; without, it is the
/// room's quality report. The last 10 s are not recorded yet.
#[utoipa::path(get, path = "/rooms/{room}/why", params(RoomPath, TenantQuery, WhyQuery),
    responses((status = OK, body = Diagnosis)))]
pub async fn diagnose_room(
    app: Call,
    NamedRoom(room): NamedRoom,
    Query(query): Query<WhyQuery>,
) -> Reply<Diagnosis> {
    let default_ms = if query.at_ms.is_some() { 2 } else { 10 } * MINUTE_MS;
    let window_ms = within(
        "window_ms",
        query.window_ms.unwrap_or(default_ms),
        WHY_WINDOW_MS,
    )?;
    let to_ms = query
        .at_ms
        .map_or_else(unix_ms, |it| it.saturating_add(window_ms / 2));
    let mut filter = Filter {
        from_ms: to_ms.saturating_sub(window_ms),
        to_ms,
        kinds: vec![
            Kind::Session,
            Kind::Publisher,
            Kind::Player,
            Kind::Feed,
            Kind::Failover,
            Kind::Traffic,
            Kind::Lost,
        ],
        tenant: room.tenant.to_string(),
        room: room.room.to_string(),
        member: query.member.clone().unwrap_or_default(),
        ..Filter::default()
    };
    let erasures = app.services()?.erasures.pending(&room)?;
    let (backbone, mut records) = (&app.handle.backbone, Vec::new());
    let mut coverage = backbone
        .gather_records(&filter, collect(&mut records))
        .await?;
    // A node that was down has not erased them yet.
    for erasure in erasures.iter().map(Scope::message) {
        records.retain_mut(|(_, record)| !erase_row(&erasure, record));
    }
    // Only nodes that had the room are on its paths.
    let involved = records.iter().filter(|(_, it)| !it.room.is_empty());
    let involved: BTreeSet<NodeId> = involved.map(|(node, _)| node.clone()).collect();
    let nodes = coverage
        .iter()
        .filter(|it| it.error.is_none() && involved.contains(&it.node.id));
    let nodes = nodes.map(|it| it.node.clone()).collect();
    filter.kinds = vec![Kind::Link, Kind::Node];
    coverage.extend(
        backbone
            .gather_records_of(nodes, &filter, collect(&mut records))
            .await,
    );
    if records.len() >= MAX_RECORDS {
        return Err(Failure::bad(
            "the room has too many records in that time; name a member or a shorter window",
        ));
    }
    let mut missing = missing(&coverage, &records, &filter);
    let services = app.services()?;
    let served = services
        .classes
        .nodes(
            longspan_store::archive::Query::of(None, Some(&room)),
            filter.from_ms,
            to_ms,
        )
        .await;
    // A room must be diagnosed also while the database is down.
    let mut served = served.unwrap_or_else(|why| {
        missing.push(MissingRecords {
            node: "(history)".into(),
            reason: why.to_string(),
        });
        BTreeSet::new()
    });
    served.extend(records.iter().filter_map(|(_, it)| match &it.body {
        Some(Body::Traffic(sent)) => Some(sent.to.clone()),
        _ => None,
    }));
    served.retain(|node| coverage.iter().all(|it| *it.node.id != **node));
    missing.extend(served.iter().map(|node| MissingRecords {
        node: node.clone(),
        reason: GONE.into(),
    }));
    let diagnose = move || diagnose(&records, filter.from_ms..to_ms, query.member.as_deref());
    let mut diagnosis = tokio::task::spawn_blocking(diagnose)
        .await
        .map_err(Failure::unavailable)?;
    // Those who were hit most are the ones without records.
    if !served.is_empty() {
        diagnosis.summary = format!(
            "Down or removed: {}. Users there are not counted. {}",
            listed(&served),
            diagnosis.summary
        );
        if diagnosis.cause == longspan_api::Cause::None {
            diagnosis.cause = longspan_api::Cause::NoRecords;
        }
    }
    Ok(Json(Diagnosis {
        missing,
        ..diagnosis
    }))
}

fn collect(records: &mut Vec<(NodeId, Row)>) -> impl FnMut(&NodeId, Row) + Send {
    |node, record| {
        let is_overhead = record.kind() == Some(Kind::Traffic) && record.room.is_empty();
        if !is_overhead && records.len() < MAX_RECORDS {
            records.push((node.clone(), record));
        }
    }
}

/// One entry for each node whose records of the filter's time are incomplete.
fn missing(
    coverage: &[Coverage],
    records: &[(NodeId, Row)],
    filter: &Filter,
) -> Vec<MissingRecords> {
    let lost = records
        .iter()
        .filter(|(_, it)| it.kind() == Some(Kind::Lost));
    let lost: Vec<_> = lost.collect();
    let reason = |it: &Coverage| {
        let lost = lost.iter().find(|(node, _)| *node == it.node.id);
        it.gap_before(filter.to_ms).or(lost.map(|(_, it)| {
            let (from, to) = (Utc(it.start_ms()), Utc(it.at_ms));
            format!("it lost its records from {from} to {to}")
        }))
    };
    let mut named = BTreeSet::new();
    let reasons = coverage
        .iter()
        .filter_map(|it| Some((it.node.id.to_string(), reason(it)?)));
    let reasons = reasons.filter(|(node, _)| named.insert(node.clone()));
    reasons
        .map(|(node, reason)| MissingRecords { node, reason })
        .collect()
}

/// Get a link's history
///
/// Its figures as its receiver recorded them, with the times at which it went down or up, routes moved, or an operator
/// changed it. Both ends must be nodes.
#[utoipa::path(get, path = "/links/{from}/{to}/history", params(LinkPath, LinkHistoryQuery),
    responses((status = OK, body = LinkHistory)))]
pub async fn get_link_history(
    app: Call,
    path: Path<LinkPath>,
    Query(query): Query<LinkHistoryQuery>,
) -> Reply<LinkHistory> {
    let window_ms = within(
        "window_ms",
        query.window_ms.unwrap_or(1_440 * MINUTE_MS),
        LINK_WINDOW_MS,
    )?;
    let net = query.net.as_deref().map_or(Ok(Net::internet()), parsed)?;
    let names = [path.from.clone(), path.to.clone()];
    let ends = app.inspect(move |state| {
        let nodes = query::view_nodes(state);
        names.map(|name| {
            let node = nodes.iter().find(|it| *it.info.id == *name);
            node.map(|it| it.info.clone())
                .ok_or_else(|| query::no_node(state, &name))
        })
    });
    let [from, to] = ends.await?;
    let (from, to, to_ms) = (from?, to?, unix_ms());
    let filter = Filter {
        from_ms: to_ms.saturating_sub(window_ms),
        to_ms,
        kinds: vec![Kind::Link, Kind::Lost],
        peer: from.id.to_string(),
        ..Filter::default()
    };
    let (services, mut points, mut lost) = (app.services()?, Points::new(window_ms), Vec::new());
    let take = |node: &NodeId, record: Row| match &record.body {
        Some(Body::Link(link)) if link.net == *net => {
            points.add(record.at_ms, record.span_ms, link)
        }
        Some(Body::Lost(_)) => lost = vec![(node.clone(), record)],
        _ => {}
    };
    let coverage = app
        .handle
        .backbone
        .gather_records_of(vec![to.clone()], &filter, take)
        .await;
    let overrides = longspan_store::archive::Query {
        label: "override".into(),
        from_ms: Some(filter.from_ms),
        ..Default::default()
    };
    let changes = services
        .database
        .archive()
        .audit_records(overrides, None, MAX_OVERRIDES);
    // A link must be diagnosed also while the database is down.
    let changes = changes.await.unwrap_or_default();
    let history = services.history.events("").await?;
    let events = history
        .iter()
        .map(|it| (it["at_ms"].as_u64().unwrap_or(0), &**it));
    let events = events.chain(changes.iter().map(|it| (it.at_ms, &it.what)));
    let ends = Ends {
        from: &from,
        to: &to,
        net: &net,
    };
    let marks = events
        .filter(|(at_ms, _)| *at_ms >= filter.from_ms)
        .filter_map(|(at_ms, event)| {
            ends.mark(
                at_ms,
                &Event::deserialize(event).ok()?,
                audit::change(at_ms, event).as_deref(),
            )
        });
    let mut marks: Vec<_> = marks.collect();
    marks.sort_by_key(|it| it.at_ms);
    // One computation moves many routes.
    marks.dedup_by(|a, b| (a.at_ms, &a.kind) == (b.at_ms, &b.kind));
    Ok(Json(LinkHistory {
        from_ms: filter.from_ms,
        to_ms,
        step_ms: points.step_ms,
        points: points.finish(),
        marks: marks.split_off(marks.len().saturating_sub(MAX_MARKS)),
        missing: missing(&coverage, &lost, &filter),
    }))
}
