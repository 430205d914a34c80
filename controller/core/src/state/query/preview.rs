//! An operator's request for an override: its plan, and what it would change.

use longspan_api::{Impact, OverridePreview, PathChange, StreamChanges};
use longspan_proto::version::CURRENT;
use longspan_routing::Router;

use super::{
    edge_drain::drained_edges_warning,
    impact::{drain_impact, routing_impact},
    jobs::published_rooms,
    path_changes::{Forecast, path_change, stream_changes},
    relay_drain::region_drain_warning,
};
use crate::state::{
    Event, OverrideAction, OverrideRequest, RequestError, State,
    key::{Key, Scope, Target},
    plan::{Edit, Plan},
    resource::{Override, OverrideKind},
};

/// Sets or ends an override. None: there is nothing to end.
pub fn plan_override(
    state: &State,
    request: &OverrideRequest,
) -> Result<Option<Plan>, RequestError> {
    let (cx, store) = (&state.cx, &state.store);
    let Some(new) = state
        .overrides
        .check(cx, store, &state.nodes, &state.router, request)?
    else {
        return Ok(None);
    };
    if let OverrideAction::Set(OverrideKind::Pin { nodes }) = &request.action
        && (request.target.scopes().iter().chain(nodes)).any(|it| matches!(it, Scope::Region(_)))
    {
        let allowed = super::backbone_version(state).require(CURRENT, "a pin of regions");
        allowed.map_err(|why| RequestError::Refused(why.to_string()))?;
    }
    let stored = |target| store.decoded::<Override>(&Key::Override(target));
    let event = match &new {
        Some(new) => Event::OverrideSet {
            target: request.subject(),
            kind: new.kind.clone().into(),
            reason: request.reason.clone(),
            owner: request.owner.clone(),
            until_ms: new.until_ms,
        },
        None => Event::OverrideEnded {
            target: request.subject(),
            kind: request
                .targets()
                .into_iter()
                .find_map(stored)
                .map(|before| before.kind.into()),
            reason: request.reason.clone(),
            owner: request.owner.clone(),
        },
    };
    let edit = |target| Edit::new(store, target, new.clone());
    Ok(Some(Plan {
        overrides: request.targets().into_iter().map(edit).collect(),
        record: Some((format!("operator {}", request.owner), event)),
        ..Plan::default()
    }))
}

/// What an override would change. Fails as the request itself would.
pub fn preview_override(
    state: &State,
    request: &OverrideRequest,
) -> Result<OverridePreview, RequestError> {
    let (cx, store) = (&state.cx, &state.store);
    let mut preview = OverridePreview {
        target: request.subject(),
        impact: None,
        nodes: Vec::new(),
        warnings: Vec::new(),
        paths: Vec::new(),
        streams: StreamChanges::default(),
    };
    let Some(set) = state
        .overrides
        .check(cx, store, &state.nodes, &state.router, request)?
    else {
        return Ok(preview);
    };
    if let Target::Region(region) = &request.target {
        preview.nodes = state
            .nodes
            .in_region(region)
            .map(|it| it.info.id.clone())
            .collect();
        if let OverrideAction::Set(OverrideKind::Drain { .. }) = request.action {
            preview.warnings.extend(region_drain_warning(state, region));
            preview
                .warnings
                .extend(drained_edges_warning(state, region));
        }
    }
    let overrides = (state.overrides).with(request.targets(), set, state.nodes.node_regions());
    let forecast = Forecast::new(state, overrides);
    preview.paths = path_changes(&state.router, &forecast.router);
    preview.streams = stream_changes(state, &forecast);
    preview.impact = match request.action {
        OverrideAction::Set(OverrideKind::Drain { .. }) => drain_impact(state, &request.target),
        _ => routing_impact(state, request, &forecast),
    };
    Ok(preview)
}

fn path_changes(before: &Router, after: &Router) -> Vec<PathChange> {
    let mut changes = Vec::new();
    for (from, table) in before.tables() {
        let after = after.table(from);
        for (to, paths) in &table.paths {
            let then = after.as_ref().and_then(|it| it.paths.get(to)?.first());
            if let Some(path) = paths.first()
                && then.is_none_or(|then| then.hops != path.hops)
            {
                changes.push(path_change(from, to, path, then));
            }
        }
    }
    changes
}

/// The impact of an override that is about to be set.
pub fn override_impact(state: &State, request: &OverrideRequest) -> Option<Impact> {
    match request.action {
        OverrideAction::Set(OverrideKind::Drain { .. }) => drain_impact(state, &request.target),
        OverrideAction::Set(OverrideKind::Cordon | OverrideKind::Pin { .. })
            if published_rooms(state).next().is_some() =>
        {
            preview_override(state, request).ok()?.impact
        }
        _ => None,
    }
}
