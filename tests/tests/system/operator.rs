//! What operators look at, on a running backbone: costs, the audit, ways between machines, the live view.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use longspan_tests::{eventually, process::Process};
use serde_json::Value;

use crate::kit::{backbone::Backbone, command::binary};

/// The numbers of each row under these headings. Headings may have a blank, but never two.
fn columns(table: &str, headings: &[&str]) -> Vec<Vec<f64>> {
    let mut lines = table
        .lines()
        .skip_while(|line| !headings.iter().all(|name| line.contains(name)));
    let heading = lines
        .next()
        .unwrap_or_else(|| panic!("no {headings:?} in {table}"));
    let starts = headings.iter().map(|name| {
        let before = heading
            .split_once(&format!("{name} "))
            .expect("it is there")
            .0;
        before.chars().count()
    });
    let starts: Vec<usize> = starts.collect();
    let number = |line: &str, start: &usize| -> f64 {
        let cell: String = line
            .chars()
            .skip(*start)
            .take_while(|c| *c != ' ')
            .collect();
        cell.parse()
            .unwrap_or_else(|_| panic!("{cell:?} is no number in {line:?}"))
    };
    let rows = lines.take_while(|line| line.contains("  "));
    rows.map(|line| starts.iter().map(|start| number(line, start)).collect())
        .collect()
}

/// The first column is the sum of the others, as they are shown.
fn adds_up(table: &str, headings: &[&str]) {
    let rows = columns(table, headings);
    assert!(!rows.is_empty(), "{table}");
    for row in rows {
        let sum: f64 = row[1..].iter().sum();
        assert!((row[0] - sum).abs() < 0.01, "{row:?} in {table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn costs_add_up_and_changes_are_told_with_their_values() {
    let backbone = Backbone::start(&["--regions", "hk,sg,gb-london"]);
    let run = |args: &[&str]| backbone.run_ok(args);
    let cost = [
        "link",
        "cost",
        "hk-relay-1",
        "sg-relay-1",
        "--add",
        "500ms",
        "--ttl",
        "2h",
    ];
    run(&[&cost[..], &["--reason", "test"]].concat());
    let links = async || {
        let out = run(&["link", "ls"]);
        let is_measured = out.lines().skip(1).all(|line| !line.contains(" -  "));
        (is_measured && out.contains("+500 ms")).then_some(out)
    };
    let links = eventually("all links are measured", links).await;
    adds_up(
        &links,
        &["COST MS", "DELAY", "JITTER", "REPAIR", "HOP", "ADDED"],
    );
    for (line, expected) in [
        (
            "link cordon hk sg --both --dry-run",
            "link from region:hk to region:sg (both directions)",
        ),
        (
            "node drain --region gb-london --dry-run",
            "gb-london-edge-1, gb-london-relay-1",
        ),
    ] {
        let out = run(&line.split(' ').collect::<Vec<_>>());
        assert!(out.contains(expected) && out.contains("Dry run"), "{out}");
    }
    let explained = async || {
        let out = run(&["route", "explain", "lesson", "--from", "sg"]);
        out.contains("backup").then_some(out)
    };
    let explained = eventually("there are two ways", explained).await;
    adds_up(
        &explained,
        &[
            "COST MS", "DELAY", "JITTER", "REPAIR", "HOP", "ADDED", "STANDBY",
        ],
    );

    let policy = |countries, more: &[&str]| {
        let args = [
            "room",
            "policy",
            "exam",
            "--detach",
            "--reason",
            "law",
            "--residency-scope",
            "media",
            "--residency",
            countries,
        ];
        backbone.run(&[&args[..], more].concat())
    };
    let (code, _, errors) = policy("UK", &[]);
    assert!(
        code == 4 && errors.contains("no relay is in UK; did you mean GB?"),
        "{errors}"
    );
    let (code, _, errors) = policy("FR", &[]);
    assert!(
        code == 4 && errors.contains("no relay is in FR"),
        "{errors}"
    );
    assert_eq!(policy("FR", &["--force"]).0, 0);
    assert_eq!(policy("GB,HK", &[]).0, 0);
    let audit = run(&["audit", "ls"]);
    for change in ["cost +500ms, for 2h", "residency FR", "residency GB,HK"] {
        assert!(audit.contains(change), "{change} is not in {audit}");
    }
    let audit: Value = serde_json::from_str(&run(&["audit", "ls", "-o", "json"])).expect("JSON");
    let changes = audit.as_array().expect("a list").iter();
    assert!(
        changes
            .clone()
            .any(|record| record["change"] == "cost +500ms, for 2h"),
        "{audit}"
    );

    let top = run(&["top"]);
    for part in [
        "relays 3, edges 3",
        "gb-london-relay-1",
        "lesson",
        "LINK FROM",
    ] {
        assert!(top.contains(part), "{part} is not in {top}");
    }
    // In a terminal it goes on until q.
    let data = backbone.data().display();
    let command = format!("{} --data-dir {data} top", binary().display());
    let mut script = Command::new("script");
    script.args(["-qec", &command, "/dev/null"]);
    script.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = Process::spawn("top", &mut script);
    let mut keys = terminal.child().stdin.take().expect("piped");
    keys.write_all(b"sq").expect("typed");
    assert!(terminal.wait().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn netcheck_tells_what_is_reached_and_what_is_not() {
    // The variable is `up`'s own: a node that got it would keep its data there.
    let variable = [("LONGSPAN_DATA_DIR", "/proc/nowhere")];
    let backbone = Backbone::start_with(&["--regions", "hk,sg", "--no-sample"], &variable);
    let config = backbone.data().join("nodes/sg-relay-1/config.toml");
    let config = config.to_str().expect("text");
    for (args, controllers, relays) in [
        // The operator's API and what nodes reach.
        (&["netcheck", "-o", "json"][..], 2, 2),
        // A node does not ask itself.
        (&["netcheck", "--config", config, "-o", "json"], 1, 1),
    ] {
        let out = backbone.run_ok(args);
        let rows: Value = serde_json::from_str(&out).expect("JSON");
        let rows = rows.as_array().expect("a list");
        assert_eq!(rows.len(), controllers + relays, "{out}");
        assert!(rows.iter().all(|row| row["state"] == "reached"), "{out}");
        let clock = rows[0]["clock_ms"].as_f64().expect("a controller's clock");
        assert!(clock.abs() < 1_000.0, "{out}");
        assert!(
            rows[controllers..]
                .iter()
                .all(|row| row["mtu"] == 1_500 && row["loss"] == 0.0),
            "{out}"
        );
    }
    // It answers no more, and the controllers do not know that yet.
    assert_eq!(backbone.run(&["lab", "node", "stop", "hk-relay-1"]).0, 0);
    let (code, out, errors) = backbone.run(&["netcheck", "--config", config]);
    assert!(code == 1 && out.contains("blocked"), "{out}{errors}");
    assert!(errors.contains("UDP or TCP from 127.0.0.1:"), "{errors}");
}
