//! `longspan status` and `longspan events` on a running backbone.

use std::{fs, process::Stdio};

use longspan_tests::{eventually, process::Process};
use serde_json::Value;

use crate::kit::{backbone::Backbone, command::longspan};

#[tokio::test(flavor = "multi_thread")]
async fn status_and_events_show_what_happens_to_a_backbone() {
    let backbone = Backbone::start(&["--regions", "hk,sg", "--no-sample"]);
    let run = |line: &str| backbone.run_line(line);
    let status_has = async |text: &str| {
        let check = async || Some(run("status")).filter(|out| out.contains(text));
        eventually(text, check).await
    };
    let healthy = status_has("Nothing needs attention").await;
    let versions = concat!(env!("CARGO_PKG_VERSION"), " (1 controller, 4 nodes)");
    for expected in [
        "controller-1 (leader)",
        "4 of 4 up (2 relays, 2 edges)",
        versions,
    ] {
        assert!(healthy.contains(expected), "{healthy}");
    }

    let log = backbone.data().join("events.txt");
    let mut follow = longspan(&["events", "--follow"]);
    follow.env("LONGSPAN_DATA_DIR", backbone.data());
    follow.stdout(Stdio::from(fs::File::create(&log).expect("a file")));
    let _follow = Process::spawn("events --follow", &mut follow);
    let followed = async |text: &str| {
        let check = async || fs::read_to_string(&log).ok().filter(|it| it.contains(text));
        eventually(text, check).await
    };
    followed("node hk-relay-1: connected").await;

    run("node cordon hk-edge-1 --reason cables --owner ann");
    run("lab node kill sg-edge-1");
    let problems = status_has("down since").await;
    assert!(problems.contains("cordoned (ann: cables)"), "{problems}");
    followed("node sg-edge-1: disconnected").await;
    let events = run("events --limit 500 -o json");
    let mut events = events
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).expect("JSON"));
    assert!(events.any(|event| event["t"] == "override_set" && event["at_ms"].is_u64()));
    assert_eq!(run("events --limit 2").lines().count(), 2);

    // It reconnects to a restarted controller.
    run("lab node restart controller-1");
    let uncordon = [
        "node",
        "uncordon",
        "hk-edge-1",
        "--reason",
        "done",
        "--owner",
        "bob",
    ];
    let uncordoned = async || (backbone.run(&uncordon).0 == 0).then_some(());
    eventually("it leads again", uncordoned).await;
    let all = followed("node hk-edge-1: cordon removed by bob: done").await;
    assert_eq!(all.matches("cordon set by ann: cables").count(), 1, "{all}");
}
