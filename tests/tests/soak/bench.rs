//! Every verb of `longspan-bench` once, so small that it says nothing of speed: processes start,
//! frames arrive, figures have their names, nothing is left running.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use longspan_tests::process;
use serde_json::Value;

use crate::kit::bench::{bench, command, number};

#[test]
fn meeting_sends_only_the_displayed_layers_between_regions() {
    let report = bench("meeting --classes 1 --size 4 --two-regions --seconds 4");
    assert!(number(&report, "/relays/rss_bytes") > 0.0, "{report}");
    // The speaker at 720p and three at 180p take 2.3 Mbit/s; all at 720p would take 7.2.
    let mbps = number(&report, "/backbone_mbps_per_class");
    assert!((1.0..4.0).contains(&mbps), "{report}");
}

#[test]
fn meeting_sends_no_noise_in_a_large_class() {
    let report =
        bench("meeting --classes 1 --size 14 --cameras 1 --noise --two-regions --seconds 4");
    // Each of 13 listeners gets about 270 packets a second from the speaker, and would get 600 of noise.
    assert!(
        number(&report, "/delivered_per_s") < 13.0 * 400.0,
        "{report}"
    );
}

#[test]
fn control_accepts_every_publisher_and_outlives_its_leader() {
    let etcd = std::env::var("LONGSPAN_TEST_ETCD").unwrap_or_else(|_| "/usr/bin/etcd".into());
    let size = "--relays 3 --edges 4 --rooms 20 --publishers 5 --seconds 1 --no-fsync";
    let report = bench(&format!("control {size} --etcd {etcd}"));
    assert_eq!(number(&report, "/accept_ms/n"), 5.0, "{report}");
    for stage in ["sessions_s", "routes_s", "rooms_s"] {
        assert!(
            number(&report, &format!("/failover/{stage}")) > 0.0,
            "{report}"
        );
    }
}

#[test]
fn border_delivers_every_frame_once_and_in_order() {
    let report = bench("border --modes auto --loss 0.05 --seconds 1");
    for figure in [
        "lost/video",
        "lost/audio",
        "lost/messages",
        "repeated",
        "out_of_order",
    ] {
        assert_eq!(
            number(&report, &format!("/modes/auto/{figure}")),
            0.0,
            "{report}"
        );
    }
}

#[test]
fn fanout_delivers_every_frame_once() {
    let report = bench("fanout --subscribers 3 --fps 50 --size 500 --group 10 --seconds 1");
    assert_eq!(number(&report, "/latency_ms/n"), 150.0, "{report}");
    assert_eq!(number(&report, "/lost"), 0.0, "{report}");
    assert_eq!(number(&report, "/repeated"), 0.0, "{report}");
    for figure in ["cpu_us_per_frame", "cpu_s_per_gbit", "delivered_per_s"] {
        number(&report, &format!("/{figure}"));
    }
    assert!(number(&report, "/rss_bytes_per_receiver") > 0.0, "{report}");
}

/// Enough viewers for an edge to send them frames in batches.
#[test]
fn fanout_delivers_every_frame_to_players_once() {
    for via in [
        "rtmp --tls",
        "rtmp --read-every 50",
        "flv --mode lecture",
        "hls",
    ] {
        let report = bench(&format!(
            "fanout --subscribers 16 --kbps 200 --seconds 1 --via {via}"
        ));
        assert!(number(&report, "/latency_ms/n") > 0.0, "{report}");
        assert_eq!(number(&report, "/lost"), 0.0, "{report}");
        assert_eq!(number(&report, "/repeated"), 0.0, "{report}");
        number(&report, "/cpu_s_per_gbit");
        number(&report, "/rss_bytes_per_receiver");
    }
}

/// Enough lectures for the nodes to send them in batches.
#[test]
fn fanout_delivers_small_classes_over_relays() {
    let load = "--subscribers 16 --streams 16 --kbps 200 --mode lecture --seconds 1";
    let report = bench(&format!("fanout --via rtmp --relays 2 {load}"));
    assert!(number(&report, "/latency_ms/n") > 0.0, "{report}");
    assert_eq!(number(&report, "/lost"), 0.0, "{report}");
    assert_eq!(number(&report, "/repeated"), 0.0, "{report}");
    for node in ["publisher_edge", "relay_1", "relay_2", "viewer_edge"] {
        number(&report, &format!("/nodes/{node}/cpu_s_per_gbit"));
    }
}

#[test]
fn a_viewer_whose_edge_is_lost_goes_on_at_another() {
    for fault in ["kill", "blackhole"] {
        let report = bench(&format!(
            "edge-lost --fault {fault} --warm --trials 3 --regions cn-shanghai,hk,sg"
        ));
        assert_eq!(number(&report, "/gap_ms/n"), 3.0, "{report}");
        in_order(&report);
    }
}

#[test]
fn viewers_go_on_when_their_publisher_comes_back_at_another_edge() {
    for fault in ["kill", "blackhole"] {
        let report = bench(&format!(
            "edge-lost --fault {fault} --publisher --gives-up 1s --trials 3 --regions cn-beijing,cn-guangzhou,hk"
        ));
        assert_eq!(number(&report, "/accepted_ms/n"), 3.0, "{report}");
        assert_eq!(number(&report, "/continued_ms/n"), 3.0, "{report}");
        in_order(&report);
    }
}

/// Three of each fault, on one backbone of real processes; the figures of a hundred are the bench's.
#[test]
fn a_lesson_outlives_each_fault_of_its_links_and_relays() {
    let faults = ["blackhole", "oneway", "kill", "stop"];
    let args = format!("failover --fault {} --trials 3 --seed 7", faults.join(","));
    let report = bench(&args);
    for fault in faults {
        let of = |key: &str| number(&report, &format!("/faults/{fault}/{key}"));
        // One that fails did not recover, or found no lesson to strike.
        assert_eq!((of("trials"), of("trials_failed")), (3.0, 0.0), "{report}");
        assert_eq!(of("frames_lost"), 0.0, "{report}");
        assert_eq!(of("frames_repeated"), 0.0, "{report}");
    }
    assert!(number(&report, "/messages_sent") > 0.0, "{report}");
    for wrong in [
        "messages_lost",
        "messages_repeated",
        "messages_out_of_order",
    ] {
        assert_eq!(number(&report, &format!("/{wrong}")), 0.0, "{report}");
    }
}

#[test]
fn the_simulated_faults_have_their_figures() {
    let report = bench("failover --sim --fault kill,brownout --trials 1");
    for fault in ["kill", "brownout"] {
        let of = |key: &str| number(&report, &format!("/faults/{fault}/{key}"));
        assert_eq!(of("gap_ms/n"), 1.0, "{report}");
        assert_eq!(of("frames_lost"), 0.0, "{report}");
    }
    assert_eq!(
        number(&report, "/faults/brownout/returns_per_hour"),
        0.0,
        "{report}"
    );
    let downs = number(&report, "/false_downs/internet/per_link_hour");
    assert!(downs <= 0.05, "{report}");
}

#[test]
fn class() {
    let report =
        bench("class --students 12 --hls-percent 50 --join-seconds 2 --seconds 2 --kill-after 1");
    for protocol in ["flv", "hls"] {
        assert_eq!(
            number(&report, &format!("/video/{protocol}/viewers")),
            6.0,
            "{report}"
        );
    }
    assert_eq!(number(&report, "/chat/join_ms/n"), 12.0, "{report}");
    for wrong in ["lost", "gaps", "duplicates"] {
        assert_eq!(number(&report, &format!("/chat/{wrong}")), 0.0, "{report}");
    }
}

/// Half a minute of faults; the figures of ten are the bench's.
#[test]
fn a_history_under_faults_keeps_every_law() {
    let report =
        bench("history --members 9 --regions 3 --minutes 0.5 --fault-every 6s --rate 10 --seed 5");
    let broken = report["laws_broken"].as_object().expect("laws");
    assert!(broken.is_empty(), "{report}");
    assert_eq!(report["settled"], true, "{report}");
    assert_eq!(number(&report, "/logs_changed"), 0.0, "{report}");
    assert!(number(&report, "/faults") >= 3.0, "{report}");
    let (said, acked) = (
        number(&report, "/messages_said"),
        number(&report, "/messages_acked"),
    );
    assert!(acked > 50.0 && acked >= said / 2.0, "{report}");
    assert!(
        number(&report, "/messages_given") >= acked * 5.0,
        "{report}"
    );
    // Members went to other edges, and were told states.
    assert!(number(&report, "/connections") > 9.0, "{report}");
    assert!(number(&report, "/states_compared") >= 9.0, "{report}");
}

fn in_order(report: &Value) {
    assert_eq!(number(report, "/backwards"), 0.0, "{report}");
    assert_eq!(number(report, "/not_at_key"), 0.0, "{report}");
}

#[test]
fn a_bench_that_is_told_to_stop_takes_its_lab_with_it() {
    let mut bench = command(&["failover", "--fault", "kill"])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("longspan-bench runs");
    let mut said = BufReader::new(bench.stderr.take().expect("a pipe")).lines();
    let first = said.next().expect("a line").expect("text");
    assert!(first.starts_with("regions: "), "{first}");
    let children = format!("/proc/{0}/task/{0}/children", bench.id());
    let init = fs::read_to_string(children).expect("its init");
    let init = Path::new("/proc").join(init.trim());
    assert!(init.exists());
    let kill = Command::new("kill").arg(bench.id().to_string()).status();
    assert!(kill.expect("kill runs").success());
    let told = Instant::now();
    while bench.try_wait().expect("a child").is_none() || init.exists() {
        assert!(
            told.elapsed() < Duration::from_secs(20),
            "it goes on after SIGTERM"
        );
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_wrong_argument_is_one_line() {
    let errors = not_found(&[
        "edge-lost",
        "--fault",
        "kill",
        "--regions",
        "hk,sgg,jp-tokyo",
    ]);
    assert_eq!(
        errors,
        "longspan-bench: unknown region sgg (did you mean sg?)\n"
    );
}

#[test]
fn a_missing_binary_is_named() {
    let errors = not_found(&["meeting", "--binary", "/nowhere/longspan"]);
    assert!(
        errors.contains("no longspan binary at /nowhere/longspan"),
        "{errors}"
    );
}

/// The standard error of a command that must exit with 3.
fn not_found(args: &[&str]) -> String {
    let (code, _, errors) = process::run(&mut command(args));
    assert_eq!(code, 3, "{errors}");
    errors
}
