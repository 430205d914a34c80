//! A benchmark in virtual time, whose figures are the same on every machine.

use crate::kit::bench::{bench, number};

/// In virtual time, so its figures are the same everywhere.
#[test]
fn a_lesson_is_on_time_over_a_link_that_loses_every_seventh_packet() {
    let report = bench("border --sim --loss 0.15 --burst 4 --rtt 200 --budget 400 --seconds 200");
    for (mode, overhead) in [("fragments", 0.7), ("duplicate", 0.75)] {
        let figure = |name| number(&report, &format!("/modes/{mode}/{name}"));
        assert!(figure("on_time/video") >= 0.99, "{report}");
        assert!(figure("on_time/audio") >= 0.999, "{report}");
        assert!(figure("latency_ms/messages/p99") <= 300.0, "{report}");
        assert!(figure("overhead") <= overhead, "{report}");
    }
}
