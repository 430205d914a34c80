//! What a viewer and an operator would say of a run.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};

use super::lesson::{KINDS, MESSAGES, Planned, Run, WARM_UP};
use crate::report::{Distribution, round};

/// `deadline` is also the player's buffer: each row of frames that are later is one stall.
pub fn of(plan: &[Planned], run: &Run, deadline: Duration, seconds: u64) -> Value {
    let mut took = vec![None; plan.len()];
    let (mut repeated, mut out_of_order) = (0, 0);
    let mut newest = BTreeMap::new();
    for arrival in &run.arrivals {
        let frame = plan[arrival.number];
        repeated += u64::from(took[arrival.number].replace(arrival.took).is_some());
        out_of_order +=
            u64::from(newest.insert((frame.kind, frame.group), frame.index) > Some(frame.index));
    }
    let mut figures = json!({ "repeated": repeated, "out_of_order": out_of_order });
    let (mut frames, mut bytes) = (0, 0);
    for (kind, name) in KINDS.iter().map(|kind| kind.name).enumerate() {
        let mut latency = Distribution::new();
        let mut on_time = Vec::new();
        let mut shown = Duration::ZERO;
        for (frame, took) in plan
            .iter()
            .zip(&took)
            .filter(|(it, _)| it.kind == kind && it.at >= WARM_UP)
        {
            if let Some(took) = *took {
                // Members get messages in order, across groups as well.
                shown = if kind == MESSAGES {
                    shown.max(frame.at + took)
                } else {
                    frame.at + took
                };
                latency.record(shown - frame.at);
                bytes += frame.bytes;
            }
            on_time.push(took.is_some() && shown <= frame.at + deadline);
        }
        frames += latency.count();
        let stalls = on_time
            .chunk_by(PartialEq::eq)
            .filter(|row| !row[0])
            .count();
        let share = on_time.iter().filter(|it| **it).count() as f64 / on_time.len() as f64;
        figures["on_time"][name] = round(share, 5).into();
        figures["latency_ms"][name] = latency.json();
        figures["stalls_per_min"][name] = round(60.0 * stalls as f64 / seconds as f64, 1).into();
        figures["lost"][name] = (on_time.len() as u64 - latency.count()).into();
    }
    figures["overhead"] = round(run.sent_bytes as f64 / bytes as f64 - 1.0, 3).into();
    figures["cpu_us_per_frame"] = run.cpu_us.map(|us| us / frames.max(1)).into();
    figures
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::border::lesson::{self, Arrival, VIDEO};

    #[test]
    fn late_and_lost_frames_are_counted_and_a_row_of_them_is_one_stall() {
        let plan = lesson::plan(60);
        let arrival = |(number, frame): (usize, &Planned)| {
            let ms = match (frame.kind, frame.group, frame.index) {
                (VIDEO, 10, 0..17) => 401,
                (VIDEO, 20, 5) => return None,
                _ => 400,
            };
            Some(Arrival {
                number,
                took: Duration::from_millis(ms),
            })
        };
        let mut arrivals: Vec<Arrival> = plan.iter().enumerate().filter_map(arrival).collect();
        arrivals.push(arrivals[0]);
        let run = Run {
            small_bytes: 0,
            arrivals,
            sent_bytes: 2 * 60 * 2_500_000 / 8,
            cpu_us: None,
        };
        let figures = of(&plan, &run, Duration::from_millis(400), 60);
        assert_eq!(
            figures["on_time"],
            json!({ "video": 0.99, "audio": 1.0, "messages": 1.0 })
        );
        assert_eq!(figures["stalls_per_min"]["video"], 2.0);
        assert_eq!(
            [
                &figures["lost"]["video"],
                &figures["repeated"],
                &figures["out_of_order"]
            ],
            [1; 3]
        );
        assert_eq!(figures["overhead"], 1.001);
    }
}
