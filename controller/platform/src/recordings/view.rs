//! A recording as the operator API shows it.

use longspan_api as api;

use super::{publications::MAX_PUBLICATIONS, recording::Recording};
use crate::jobs::placement::{Edges, choose, explain};
use longspan_core::state::jobs::RoomActivity;

/// What is wrong with its jobs now.
pub fn problems(recording: &Recording, room: &RoomActivity, edges: &Edges) -> Vec<String> {
    let it = &recording.progress;
    let mut problems = Vec::from_iter(it.failure.clone());
    for recorder in it.recorders.iter().filter(|it| !it.is_done) {
        let status = recording.recorder_status(recorder, edges);
        let error = status
            .map(|it| it.error.as_str())
            .filter(|it| !it.is_empty());
        let is_lost = edges.get(&recorder.edge).is_none_or(|it| it.is_lost);
        let error = match (is_lost, recorder.until_ms) {
            (true, 0) => Some("it does not respond"),
            // Others have taken over.
            (true, _) => None,
            (false, _) => error,
        };
        problems.extend(error.map(|why| format!("{}: {why}", recorder.edge)));
        if let Some(status) = status.filter(|it| !is_lost && !it.unreceived.is_empty()) {
            let streams = status.unreceived.join(", ");
            problems.push(format!("{}: it does not receive {streams}", recorder.edge));
        }
    }
    if it.ended_ms == 0
        && room.published_ms.is_none()
        && let Some(last) = it
            .published
            .last()
            .filter(|last| !last.is_reported && !room.edges.contains(&last.edge))
        && edges.get(&last.edge).is_none()
        && room.is_unheard
    {
        problems.push(format!(
            "its publisher's edge {} is cut off, and is waited for up to 2 h",
            last.edge
        ));
    }
    let worker = it.worker.as_ref().zip(recording.worker_status(edges));
    let worker = worker.filter(|(_, status)| !status.error.is_empty());
    problems.extend(worker.map(|(worker, status)| format!("{}: {}", worker.edge, status.error)));
    let is_recorded = it.recorders.iter().any(|it| {
        let responds = edges.get(&it.edge).is_some_and(|edge| !edge.is_lost);
        it.until_ms == 0 && responds && !recording.is_losing(it, edges)
    });
    if it.ended_ms == 0 && !is_recorded {
        problems.push(format!(
            "no edge records it ({})",
            explain(edges, recording.need(room, true))
        ));
    }
    problems
}

/// What is wrong with what it has stored.
fn losses(recording: &Recording, room: &RoomActivity, edges: &Edges) -> Vec<String> {
    let (it, mut problems) = (&recording.progress, Vec::new());
    if it.deleted_ms > 0 || it.finished == 0 {
        return problems;
    }
    if it.gaps > 0 {
        let away = it.recorders.iter().find(|recorder| !recorder.is_done);
        let hope = away.map(|away| format!("; the spool of {} may still fill them", away.edge));
        problems.push(format!(
            "it is incomplete: {:.1} s are missing, in the gaps that its manifest.json lists{}",
            it.missing_ms.max(100) as f64 / 1e3,
            hope.unwrap_or_default()
        ));
    }
    if it.has_unchecked && it.published.len() < MAX_PUBLICATIONS {
        problems.push(
            "it may be incomplete: a publisher's edge has never reported how long it continued"
                .into(),
        );
    } else if it.has_unchecked {
        problems.push(format!(
            "it may be incomplete: only its first {MAX_PUBLICATIONS} publications were checked"
        ));
    }
    for edge in recording.missing(edges) {
        problems.push(format!(
            "it may be incomplete: {} served its class; {}",
            edge.node, edge.reason
        ));
    }
    if let Some(why) = recording.withheld().filter(|_| it.failure.is_none()) {
        problems.push(why.into());
    }
    if let Some(earlier) = &it.follows {
        problems.push(format!(
            "it may be incomplete: it is what the recorders of {earlier} stored before they learned that their class had ended"
        ));
    }
    if recording.was_unobserved() {
        problems.push("it may be incomplete: no recorder followed the room for all the time without a controller".into());
    }
    if recording.store.is_none() && holders(recording, edges).is_empty() {
        problems.push("no connected edge has its directory, so it cannot be played".into());
    }
    let error = match (&it.moving, recording.move_status(edges)) {
        (Some(other), None) if other.worker.is_none() && other.unwanted_ms == 0 => {
            let room = recording.working_room(room);
            let need = recording.move_need(recording.need(&room, false));
            choose(edges.values(), need, &[])
                .is_none()
                .then(|| explain(edges, need))
        }
        (_, Some(status)) => Some(status.error.clone()).filter(|why| !why.is_empty()),
        _ => it.move_failure.clone(),
    };
    problems.extend(error.map(|why| format!("it cannot be moved: {why}")));
    problems
}

/// The edges that respond, and have it in their directories.
fn holders(recording: &Recording, edges: &Edges) -> Vec<String> {
    let directories = recording.directories();
    let all = edges
        .values()
        .filter(|it| it.is_present() && directories.contains(&it.directory()));
    all.map(|it| it.info.id.to_string()).collect()
}

/// `store_problem`: why its store cannot be used.
pub fn view(
    recording: &Recording,
    expires_ms: Option<u64>,
    store_problem: Option<String>,
    room: &RoomActivity,
    edges: &Edges,
) -> api::Recording {
    let (it, time) = (&recording.progress, |ms: u64| Some(ms).filter(|it| *it > 0));
    let recorders = it.recorders.iter().map(|recorder| api::Recorder {
        edge: recorder.edge.to_string(),
        country: recorder.country.clone(),
        since_ms: recorder.since_ms,
        until_ms: time(recorder.until_ms),
        is_done: recorder.is_done,
        spool_bytes: recording
            .recorder_status(recorder, edges)
            .map_or(0, |it| it.spool_bytes),
    });
    let mut problems = problems(recording, room, edges);
    problems.extend(losses(recording, room, edges));
    problems.extend(it.copies.problems(&recording.id, edges));
    problems.extend(store_problem);
    api::Recording {
        id: recording.id.clone(),
        tenant: recording.tenant.to_string(),
        room: recording.room.to_string(),
        class: it.class.clone(),
        class_title: it.class_title.clone(),
        class_metadata: it.class_metadata.clone(),
        state: recording.state(),
        started_ms: recording.started_ms,
        ended_ms: time(it.ended_ms),
        expires_ms,
        started_by: recording.started_by.clone(),
        store: recording.store.clone(),
        country: it.country.clone(),
        bytes: it.bytes,
        streams: it.streams,
        gaps: it.gaps,
        missing_ms: it.missing_ms,
        is_complete: recording.is_complete(),
        is_moving: it.moving.is_some(),
        is_verifying: it.finished > 0
            && (it.needs_finish
                || it
                    .worker
                    .as_ref()
                    .is_some_and(|worker| !worker.has_published)),
        recorders: recorders.collect(),
        holders: holders(recording, edges),
        problems,
        missing: recording.missing(edges),
        export: recording.export_view(room, edges),
    }
}
