//! What players report about themselves. Users control it, so it is bounded and only describes its sender.

use std::collections::HashMap;

use longspan_clock::unix_ms;
use longspan_proto::ids::RoomName;
use longspan_telemetry::{Body, Player, Row};
use serde::Deserialize;

use super::views::{ViewReport, transport};
use crate::permit::Permit;

/// Identities whose reports wait for the next batch of rows, and the reports of each. Further ones are ignored.
const MAX_MEMBERS: usize = 50_000;
const MAX_REPORTS: usize = 64;
/// The longest span of a report, in ms.
const MAX_SPAN_MS: u32 = 600_000;

/// Playback since the player's last report. Unknown fields are ignored.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PlayerReport {
    span_ms: u32,
    transport: String,
    stalls: u32,
    stalled_ms: u32,
    frames: u32,
    dropped_frames: u32,
    moves: u32,
    rtt_ms: Option<u32>,
    pub(super) view: ViewReport,
}

#[derive(Default)]
pub(super) struct Reports(HashMap<(RoomName, String), Vec<Row>>);

impl Reports {
    pub fn take(&mut self) -> impl Iterator<Item = Row> + use<> {
        std::mem::take(&mut self.0).into_values().flatten()
    }

    /// Keeps the report of a viewer. Returns whether it is within the limits.
    pub fn add(&mut self, permit: Permit, report: &PlayerReport) -> bool {
        let Permit { access, stream, .. } = permit;
        let span_ms = report.span_ms.min(MAX_SPAN_MS);
        let player = Body::Player(Player {
            member: access.identity.clone(),
            stream: stream.map(|it| it.to_string()).unwrap_or_default(),
            transport: transport(&report.transport).unwrap_or_default().to_owned(),
            stalls: report.stalls,
            stalled_ms: report.stalled_ms.min(span_ms),
            frames: report.frames,
            dropped_frames: report.dropped_frames,
            moves: report.moves,
            rtt_ms: report.rtt_ms,
        });
        let row = Row::new(unix_ms(), span_ms.into(), Some(&access.room), player);
        let members = &mut self.0;
        if members.len() >= MAX_MEMBERS {
            return false;
        }
        let reports = members.entry((access.room, access.identity)).or_default();
        let has_room = reports.len() < MAX_REPORTS;
        reports.extend(has_room.then_some(row));
        has_room
    }
}
