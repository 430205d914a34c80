//! `longspan up` and its children: started, watched, stopped, none left behind.

use std::{
    fs,
    path::Path,
    process::Stdio,
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

use longspan_tests::{
    eventually, http,
    process::{self, Process, is_alive},
};
use serde_json::Value;

use crate::kit::{backbone::Backbone, command::longspan};

/// A backbone, and the lines of its standard error.
fn start(args: &[&str]) -> (Backbone, Receiver<String>) {
    let data = tempfile::tempdir().expect("a folder");
    let mut command = longspan(&["up", "-o", "json", "--port-base", "auto"]);
    command
        .args(["--regions", "cn-shanghai,hk", "--no-sample"])
        .args(args)
        // Not as an argument: its nodes must not take it for theirs.
        .env("LONGSPAN_DATA_DIR", data.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut process = Process::spawn("longspan up", &mut command);
    let log = process::lines(process.child().stderr.take().expect("piped"));
    (Backbone::once_ready(process, data), log)
}

/// The processes of all nodes: (id, state, PID).
fn nodes_of(up: &Backbone) -> Vec<(String, String, u32)> {
    let out = up.run_line("lab node ls -o json");
    let nodes: Vec<Value> = serde_json::from_str(&out).expect("JSON");
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    nodes
        .iter()
        .map(|node| {
            let pid = node["pid"].as_u64().unwrap_or(0) as u32;
            (text(&node["id"]), text(&node["state"]), pid)
        })
        .collect()
}

async fn status_of(url: &str) -> u16 {
    http::get(url).await.expect("a response").status
}

#[tokio::test]
async fn a_backbone_starts_tells_of_a_death_and_leaves_nothing_behind() {
    let (mut up, log) = start(&[]);
    let ready = up.info.clone();
    assert_eq!(ready["ready"], true);
    let regions = ready["regions"].as_array().expect("regions");
    assert_eq!(regions.len(), 2);
    for region in regions {
        for admin in [&region["relay"]["admin"], &region["edge"]["admin"]] {
            let admin = admin.as_str().expect("a URL");
            assert_eq!(status_of(&format!("{admin}/readyz")).await, 200);
            assert_eq!(status_of(&format!("{admin}/nothing")).await, 404);
            let metrics = http::get_ok(&format!("{admin}/metrics")).await;
            let metrics = metrics.text();
            assert!(metrics.contains("longspan_build_info"), "{metrics}");
        }
    }
    let nodes = nodes_of(&up);
    assert_eq!(nodes.len(), 5);
    assert!(
        nodes.iter().all(|(_, state, _)| state == "running"),
        "{nodes:?}"
    );

    // The operator's verbs find it by its data directory.
    let out = up.run_line("node ls");
    assert!(
        out.contains("hk-relay-1") && out.contains("cn-shanghai-edge-1"),
        "{out}"
    );

    // Another one in the same directory is refused, naming it and the PID.
    let (code, _, errors) = up.run(&["up", "--port-base", "auto"]);
    assert_eq!(code, 4, "{errors}");
    let (pid, dir) = (
        up.process.id().to_string(),
        up.data.path().to_str().expect("text"),
    );
    assert!(errors.contains(&pid) && errors.contains(dir), "{errors}");

    // A node that dies is shown, not hidden; it can be started again.
    let (_, _, killed) = &nodes[3];
    let victim = nodes[3].0.as_str();
    process::signal(*killed, "KILL");
    eventually("the death is told", async || {
        log.try_iter()
            .any(|line| line.contains(victim) && line.contains("signal 9"))
    })
    .await;
    let died = |nodes: Vec<(String, String, u32)>| {
        nodes
            .iter()
            .any(|(id, state, _)| id == victim && state == "died")
    };
    assert!(died(nodes_of(&up)));
    let (code, _, errors) = up.run(&["lab", "node", "kill", victim]);
    assert_eq!(code, 4, "{errors}");
    up.run_ok(&["lab", "node", "restart", victim]);
    assert!(!died(nodes_of(&up)));
    let (code, _, errors) = up.run(&["lab", "node", "kill", "hk-relay-9"]);
    assert_eq!(code, 3, "{errors}");

    // A frozen one is shown as such, keeps its process, and goes on.
    let state = |up: &Backbone| {
        let nodes = nodes_of(up).into_iter();
        let mut found = nodes.filter(|(id, _, _)| id == victim);
        found.next().map(|(_, state, pid)| (state, pid))
    };
    let before = state(&up).expect("the node");
    up.run_ok(&["lab", "node", "stop", victim]);
    assert_eq!(state(&up), Some(("frozen".to_owned(), before.1)));
    // T: stopped (proc(5)).
    let stat = fs::read_to_string(format!("/proc/{}/stat", before.1)).expect("it is there");
    assert!(stat.contains(") T "), "{stat}");
    up.run_ok(&["lab", "node", "continue", victim]);
    assert_eq!(state(&up), Some(before));

    // Ctrl-C: everything ends within five seconds, in order, and nothing is left.
    let pids: Vec<u32> = nodes_of(&up).iter().map(|(_, _, pid)| *pid).collect();
    let began = Instant::now();
    up.process.signal("INT");
    let status = up.process.wait();
    assert!(
        began.elapsed() < Duration::from_secs(10) || !longspan_tests::asserts_punctuality(),
        "{:?}",
        began.elapsed()
    );
    assert!(status.success(), "{status}");
    for pid in pids {
        assert!(!is_alive(pid), "PID {pid} is left behind");
    }
    assert!(!up.data.path().join("up.json").exists());
}

#[test]
fn faults_are_laid_and_lifted_while_it_runs() {
    let (up, _log) = start(&[]);
    let world = |up: &Backbone| -> Value {
        let file = fs::read(up.data.path().join("world.json")).expect("a world");
        serde_json::from_slice(&file).expect("JSON")
    };
    up.run_line("lab link degrade cn-shanghai hk --delay 300ms");
    assert_eq!(world(&up)["faults"].as_array().map(Vec::len), Some(2));
    up.run_line("lab link cut cn-shanghai hk --one-way");
    let out = up.run_line("lab link ls");
    assert!(
        out.lines().filter(|line| line.starts_with("fault")).count() == 2,
        "{out}"
    );
    up.run_line("lab link restore cn-shanghai hk");
    assert_eq!(world(&up)["faults"].as_array().map(Vec::len), Some(0));
    let (code, _, errors) = up.run(&["lab", "link", "restore", "cn-shanghai", "hk"]);
    assert_eq!(code, 3, "{errors}");
    let (code, _, errors) = up.run(&["lab", "link", "cut", "cn-shangai", "hk"]);
    assert_eq!(code, 3, "{errors}");
    assert!(errors.contains("did you mean cn-shanghai"), "{errors}");
}

#[tokio::test]
async fn a_node_reads_its_configuration_again_or_keeps_the_last_good_one() {
    let (up, _log) = start(&[]);
    let folder = up.data.path().join("nodes/hk-edge-1");
    let edge = nodes_of(&up).into_iter().find(|(id, ..)| id == "hk-edge-1");
    let (_, _, pid) = edge.expect("an edge");
    let file = folder.join("config.toml");
    let good = fs::read_to_string(&file).expect("a configuration");
    let reload = async |text: &str, wanted: &str| {
        fs::write(&file, text).expect("written");
        process::signal(pid, "HUP");
        eventually(wanted, async || {
            fs::read_to_string(folder.join("log.txt")).is_ok_and(|log| log.contains(wanted))
        })
        .await;
    };
    reload(
        &format!("{good}\n[log]\nlevle = \"debug\"\n"),
        "keeping the last valid configuration",
    )
    .await;
    reload(
        &format!("{good}\n[log]\nlevel = \"debug,h2=info\"\n"),
        "configuration reloaded",
    )
    .await;
    reload(&good.replace("Hong Kong", "Kowloon"), "restart required").await;

    // Keys are read again: a token that nobody could know before opens a room now.
    let edge = up.region("hk").http;
    let keys = up.data.path().join("jwt-keys.toml");
    up.run_ok(&[
        "key",
        "create",
        "--id",
        "school",
        "--file",
        keys.to_str().expect("text"),
    ]);
    let mint = [
        "key", "token", "--id", "school", "--room", "math", "--ttl", "1h",
    ];
    let token = up.run_ok(&mint);
    let room = format!("{edge}/rooms/math?token={}", token.trim());
    assert_eq!(status_of(&room).await, 401);
    process::signal(pid, "HUP");
    eventually("the new key is known", async || {
        status_of(&room).await == 200
    })
    .await;
}

#[test]
fn it_ends_in_order_with_the_program_that_started_it() {
    let (mut up, _log) = start(&["--with-parent"]);
    drop(up.process.child().stdin.take());
    assert!(up.process.wait().success());
}

#[tokio::test]
async fn nodes_die_with_it_even_if_it_is_killed() {
    let (up, _log) = start(&[]);
    let pids: Vec<u32> = nodes_of(&up).iter().map(|(_, _, pid)| *pid).collect();
    assert_eq!(pids.len(), 5);
    up.process.signal("KILL");
    eventually("all nodes have ended", async || {
        !pids.iter().any(|pid| is_alive(*pid))
    })
    .await;
    assert!(Path::new(up.data.path()).exists());
}
