//! The rows of the rooms whose message logs a relay stores.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::RoomName;
use longspan_telemetry::{Body, Row, Stored};

/// A log stays for a day after its class, so it is recorded only when it comes, when it goes, and this often between.
const REPEAT_MS: u64 = 3_600_000;

/// Until when each room has been recorded.
#[derive(Default)]
pub struct StoredLogs(BTreeMap<RoomName, u64>);

impl StoredLogs {
    /// `rooms`: those that were stored in the `span_ms` before `at_ms`.
    pub fn take(&mut self, rooms: BTreeSet<RoomName>, at_ms: u64, span_ms: u64) -> Vec<Row> {
        let row = |room: &RoomName, from_ms: u64, to_ms: u64| {
            let what = "messages".to_owned();
            let body = Body::Stored(Stored { what, bytes: 0 });
            Row::new(to_ms, to_ms.saturating_sub(from_ms), Some(room), body)
        };
        let began_ms = at_ms.saturating_sub(span_ms);
        let gone = self.0.extract_if(.., |room, _| !rooms.contains(room));
        let mut rows: Vec<_> = gone
            .map(|(room, from_ms)| row(&room, from_ms, began_ms))
            .collect();
        for room in rooms {
            let recorded_ms = self.0.get(&room).copied();
            if recorded_ms.is_none_or(|it| it + REPEAT_MS <= at_ms) {
                rows.push(row(&room, recorded_ms.unwrap_or(began_ms), at_ms));
                self.0.insert(room, at_ms);
            }
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::ids::Tenant;

    use super::*;

    #[test]
    fn few_rows_cover_the_whole_time_of_a_log() {
        let room = RoomName {
            tenant: Tenant::default_tenant(),
            room: "math".parse().unwrap(),
        };
        let mut logs = StoredLogs::default();
        let rows = (1..500).flat_map(|n| {
            let rooms = (n <= 400).then(|| room.clone()).into_iter().collect();
            logs.take(rooms, n * 10_000, 10_000)
        });
        let spans: Vec<_> = rows.map(|it| (it.start_ms(), it.at_ms)).collect();
        assert_eq!(
            spans,
            [(0, 10_000), (10_000, 3_610_000), (3_610_000, 4_000_000)]
        );
    }
}
