//! A recording as the operator API shows it.

use longspan_api as api;

use super::recording::Recording;
use crate::jobs::placement::{Edges, explain};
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
    }
    let worker = it.worker.as_ref().zip(recording.worker_status(edges));
    let worker = worker.filter(|(_, status)| !status.error.is_empty());
    problems.extend(worker.map(|(worker, status)| format!("{}: {}", worker.edge, status.error)));
    if it.ended_ms == 0
        && !it
            .recorders
            .iter()
            .any(|it| recording.is_healthy(it, edges))
    {
        problems.push(format!(
            "no edge records it ({})",
            explain(edges, recording.need(room, true))
        ));
    }
    problems
}

/// The edges that cannot read its directory, and so neither record nor serve it.
fn unshared(recording: &Recording, edges: &Edges) -> Option<String> {
    let directory = Some(&recording.progress.directory).filter(|it| !it.is_empty())?;
    let others = edges
        .values()
        .filter(|it| it.report.is_some() && it.directory() != directory);
    let others: Vec<&str> = others.map(|it| it.info.id.as_str()).collect();
    let more = match others.len().checked_sub(1)? {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!(
        "{}{more} cannot read its directory, so it has no second copy there and is replayed from elsewhere; \
         share recording.directory or configure an S3 store",
        others[0]
    ))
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
    problems.extend(store_problem);
    problems.extend(unshared(recording, edges));
    api::Recording {
        id: recording.id.clone(),
        tenant: recording.tenant.to_string(),
        room: recording.room.to_string(),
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
        recorders: recorders.collect(),
        problems,
    }
}
