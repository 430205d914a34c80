//! The audit log.

use axum::Json;
use longspan_api::{
    AuditQuery, AuditRecord, Event, OverrideEffect, OverrideKind, Retention, RoutingPolicy,
};
use longspan_platform::Error;
use longspan_proto::time::Utc;
use serde::Deserialize;
use serde_json::Value;

use super::{Reply, auth::Call, input::Query, page::Paging};
use longspan_store::archive;

/// List audit records, the newest first
#[utoipa::path(get, path = "/audit", params(AuditQuery),
    responses((status = OK, body = Vec<AuditRecord>)))]
pub async fn list_audit_records(
    app: Call,
    paging: Paging,
    Query(filter): Query<AuditQuery>,
) -> Reply<Vec<AuditRecord>> {
    let (actor, action) = (
        filter.actor.unwrap_or_default(),
        filter.action.unwrap_or_default(),
    );
    let is_complete =
        actor.is_empty() || actor.starts_with("operator ") || actor.starts_with("controller ");
    let (action, label) = match action.contains('.') {
        true => (action, String::new()),
        false => (String::new(), action),
    };
    let query = archive::Query {
        actor: if is_complete {
            actor
        } else {
            format!("operator {actor}")
        },
        action,
        label,
        from_ms: filter.from_ms,
        to_ms: filter.to_ms,
        ..archive::Query::of(app.tenant_filter(filter.tenant.as_deref())?.as_ref(), None)
    };
    let (services, after, limit) = (app.services()?, paging.after_number()?, paging.limit()?);
    let archive = services.database.archive();
    let records = archive.audit_records(query, after, limit).await;
    let mut records = records.map_err(Error::from)?;
    let oldest_ms = records.get(limit - 1).map(|it| it.at_ms).or(filter.from_ms);
    let missing = archive.missing_audit_parts(oldest_ms.unwrap_or(0)).await;
    if let Some((controller, until_ms)) = missing.map_err(Error::from)?.pop() {
        let why = format!(
            "{controller} has not handed over its file, which has records up to {}; list those from a later time",
            Utc(until_ms)
        );
        return Err(Error::Unavailable(why).into());
    }
    for record in &mut records {
        record.change = change(record.at_ms, &record.what);
    }
    Ok(Json(records))
}

/// The values that an event set, as an operator would write them.
pub fn change(at_ms: u64, what: &Value) -> Option<String> {
    Some(match Event::deserialize(what).ok()? {
        Event::OverrideSet { kind, until_ms, .. } => {
            let ttl = until_ms.map(|until| format!(", for {}", span(until.saturating_sub(at_ms))));
            effect(kind, at_ms)? + &ttl.unwrap_or_default()
        }
        Event::OverrideEnded { kind, .. } => format!("{} removed", effect(kind?, at_ms)?),
        Event::RoomPolicySet {
            retention,
            paths,
            residency_locked,
            ..
        } => policy(retention, paths) + lock(residency_locked),
        Event::RoomPolicyReset {
            residency_locked, ..
        } => format!("no policy{}", lock(residency_locked)),
        Event::JoinTokenMade {
            role, region, uses, ..
        } => format!("{role} in {region}, {uses} uses"),
        Event::GroupChanged { reason, .. } => reason,
        Event::Changed { action, .. } => action,
        _ => return None,
    })
}

fn effect(effect: OverrideEffect, at_ms: u64) -> Option<String> {
    Some(match effect.kind {
        OverrideKind::Drain => format!(
            "drain within {}",
            span(effect.deadline_ms?.saturating_sub(at_ms))
        ),
        OverrideKind::CostAdded => format!("cost +{}ms", effect.added_us? as f64 / 1_000.0),
        OverrideKind::CostFactor => format!("cost ×{}", effect.factor?),
        OverrideKind::Price => format!("price {}/GB", effect.price?),
        OverrideKind::Pin => {
            let nodes: Vec<String> = effect.nodes?.into_iter().rev().map(Into::into).collect();
            format!("path {}", nodes.join(" → "))
        }
        other => other.to_string(),
    })
}

fn policy(retention: Retention, paths: Option<RoutingPolicy>) -> String {
    let mut set = Vec::new();
    set.extend(retention.messages.map(|count| format!("messages {count}")));
    set.extend(retention.bytes.map(|bytes| format!("bytes {bytes}")));
    set.extend(retention.age_ms.map(|ms| format!("age {}", span(ms))));
    if let Some(paths) = paths {
        set.push(format!("mode {}", paths.mode));
        if !paths.residency.is_empty() {
            set.push(format!("residency {}", paths.residency.join(",")));
        }
        let scope = paths.residency_scope.as_ref();
        set.extend(scope.map(|scope| format!("residency scope {scope}")));
    }
    match set.is_empty() {
        true => "any path, default retention".to_owned(),
        false => set.join(", "),
    }
}

fn lock(residency_locked: Option<bool>) -> &'static str {
    match residency_locked {
        Some(true) => ", residency locked",
        Some(false) => ", residency unlocked",
        None => "",
    }
}

/// A time in the largest unit without a fraction, as commands take it.
fn span(ms: u64) -> String {
    // Round up by the time that the request took.
    let ms = if ms > 1_000 {
        ms.next_multiple_of(1_000)
    } else {
        ms
    };
    let units = [(3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")];
    let unit = units
        .iter()
        .find(|(unit, _)| ms > 0 && ms.is_multiple_of(*unit));
    let (unit, name) = unit.unwrap_or(&(1, "ms"));
    format!("{}{name}", ms / unit)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_change_is_described_as_it_was_requested() {
        let text = |at_ms, mut what: Value| {
            for field in ["target", "room", "reason", "owner"] {
                what[field] = "x".into();
            }
            change(at_ms, &what)
        };
        let cost = json!({"kind": "cost_added", "added_us": 500_000});
        for (what, expected) in [
            (
                json!({"t": "override_set", "what": cost, "until_ms": 7_200_900}),
                "cost +500ms, for 2h",
            ),
            (
                json!({"t": "override_set", "what": {"kind": "cost_factor", "factor": 1.5}}),
                "cost ×1.5",
            ),
            (
                json!({"t": "override_set", "what": {"kind": "pin", "nodes": ["b", "c"]}}),
                "path c → b",
            ),
            (
                json!({"t": "override_ended", "was": cost}),
                "cost +500ms removed",
            ),
            (
                json!({"t": "room_policy_set", "keep": {"messages": 10, "age_ms": 90_000},
                       "ways": {"class": 1, "mode": "lecture", "residency": ["CN", "HK"]}}),
                "messages 10, age 90s, mode lecture, residency CN,HK",
            ),
            (json!({"t": "room_policy_reset"}), "no policy"),
            (
                json!({"t": "room_policy_set", "keep": {}, "residency_locked": true,
                       "ways": {"class": 1, "mode": "lecture", "residency": ["CN"]}}),
                "mode lecture, residency CN, residency locked",
            ),
            (
                json!({"t": "room_policy_reset", "residency_locked": false}),
                "no policy, residency unlocked",
            ),
        ] {
            assert_eq!(
                text(1_000, what.clone()).as_deref(),
                Some(expected),
                "{what}"
            );
        }
        // Records of earlier versions do not say what was removed.
        assert_eq!(
            text(0, json!({"t": "override_ended", "target": "node a"})),
            None
        );
        assert_eq!(text(0, json!({"t": "leading"})), None);
    }
}
