//! Injects the faults of a plan, and repairs them.

use std::{fs, ops::Range, time::Duration};

use futures_util::future::join_all;
use longspan_tests::{
    eventually,
    process::{is_alive, signal},
};
use serde_json::{Value, json};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep_until},
};

use super::plan::{Fault, REGIONS};
use crate::{
    kit::{backbone::autonomy, command::json_or_errors},
    system::{
        autonomy::{Country, comparison::TOLERANCE_MS, now_ms},
        recording::items,
    },
};

/// Each fault with the time from its injection until its repair, Unix ms.
pub struct Faults<'a>(Vec<(&'a Fault, Range<u64>)>);

impl Faults<'_> {
    /// Those that could affect this time.
    pub fn during(&self, time: Range<u64>) -> impl Iterator<Item = &Fault> {
        let time = time.start - TOLERANCE_MS..time.end + TOLERANCE_MS;
        let all = self.0.iter();
        all.filter(move |(_, own)| own.start < time.end && time.start < own.end)
            .map(|(fault, _)| *fault)
    }

    pub fn has_removed(&self, edge: &str) -> bool {
        let mut all = self.0.iter();
        all.any(|(fault, _)| matches!(fault, Fault::ScaleIn(removed) if removed == edge))
    }

    /// When a node was paused; empty if it never was.
    pub fn pause_of(&self, node: &str) -> Range<u64> {
        let mut all = self.0.iter();
        let pause = all.find(|(fault, _)| matches!(fault, Fault::Pause(paused) if paused == node));
        pause.map_or(0..0, |(_, time)| time.clone())
    }
}

/// Nodes cannot join `up`, so this stores what an ephemeral join token leaves in the store.
pub async fn make_ephemeral(country: &Country, edge: &str) {
    let member = json!({
        "v": 1, "role": "edge", "key": "00", "joined_ms": now_ms(), "ephemeral": {"remove_after_s": 600},
        "place": {"region": edge.trim_end_matches("-edge-1"), "country": "", "city": "", "lat": 0.0, "lon": 0.0},
    });
    country
        .etcd
        .put(&format!("members/{edge}"), &member.to_string());
    eventually("the edge is ephemeral", async || {
        is_ephemeral(country, edge)
    })
    .await;
}

/// False again when its disk is erased.
fn is_ephemeral(country: &Country, edge: &str) -> bool {
    country.backbone.disk(edge).join("ephemeral").exists()
}

/// Returns when all are repaired, and the ephemeral edge is gone.
pub async fn inject<'a>(
    country: &Country,
    plan: &'a [(Fault, Range<Duration>)],
    began: Instant,
) -> Faults<'a> {
    let all = plan.iter().map(async |(fault, time)| {
        sleep_until(began + time.start).await;
        let start_ms = now_ms();
        set(country, fault, true).await;
        sleep_until(began + time.end).await;
        set(country, fault, false).await;
        (fault, start_ms..now_ms())
    });
    let all = join_all(all).await;
    for (fault, _) in &all {
        if let Fault::ScaleIn(edge) = fault
            && is_ephemeral(country, edge)
        {
            restart(country, edge).await;
            let admin = country
                .backbone
                .region(edge.trim_end_matches("-edge-1"))
                .edge_admin;
            let has_controller = async || autonomy(&admin).await["has_controller"] == true;
            eventually("it has a controller", has_controller).await;
            let is_gone = scale_in(country, edge).await;
            assert!(is_gone, "{edge} cannot hand over, although nothing fails");
        }
    }
    Faults(all)
}

async fn set(country: &Country, fault: &Fault, is_on: bool) {
    let either = |on, off| if is_on { on } else { off };
    country.report(&format!(
        "{} {fault:?} at {}",
        either("injects", "repairs"),
        now_ms()
    ));
    let run = async |line: String| lab(country, &line).await.unwrap();
    let link = format!("link {}", either("cut", "restore"));
    match fault {
        Fault::Partition(side) => {
            for other in REGIONS.iter().filter(|region| !side.contains(region)) {
                for region in side {
                    run(format!("{link} {region} {other}")).await;
                }
            }
        }
        Fault::OneWay { node, is_outbound } => {
            for region in REGIONS {
                let ends = match is_outbound {
                    true => format!("{node} {region}"),
                    false => format!("{region} {node}"),
                };
                run(format!("{link} {ends} --one-way")).await;
            }
        }
        Fault::Kill(node) if is_on => drop(run(format!("node kill {node}")).await),
        Fault::Kill(node) => restart(country, node).await,
        Fault::Pause(node) => {
            drop(run(format!("node {} {node}", either("stop", "continue"))).await)
        }
        Fault::FullDisk(node) if is_on => country.backbone.fill_disk(node),
        Fault::FullDisk(node) => country.backbone.free_disk(node),
        Fault::ScaleIn(edge) if is_on => drop(scale_in(country, edge).await),
        Fault::ScaleIn(_) => {}
    }
}

/// Stops the edge as a cloud does, and erases its disk if it exits with 0. Returns whether it did.
async fn scale_in(country: &Country, edge: &str) -> bool {
    let backbone = &country.backbone;
    let pid = backbone.child(edge);
    signal(pid, "TERM");
    eventually("the edge exits", async || !is_alive(pid)).await;
    let exit = eventually("its exit code", async || {
        process(country, edge).await["how"]
            .as_str()
            .map(str::to_owned)
    })
    .await;
    country.report(&format!("{edge}: {exit}"));
    if exit != "exit code 0" {
        assert_eq!(exit, "exit code 1");
        return false;
    }
    for entry in fs::read_dir(backbone.disk(edge)).unwrap() {
        let path = entry.unwrap().path();
        fs::remove_file(&path)
            .or_else(|_| fs::remove_dir_all(&path))
            .unwrap();
    }
    true
}

/// The command gives up if other faults keep the node from becoming ready, so only the process is checked.
async fn restart(country: &Country, node: &str) {
    let result = lab(country, &format!("node restart {node}")).await;
    assert_eq!(
        process(country, node).await["state"],
        "running",
        "{result:?}"
    );
}

async fn process(country: &Country, node: &str) -> Value {
    let all = lab(country, "node ls").await.unwrap();
    items(&all)
        .iter()
        .find(|own| own["id"] == node)
        .unwrap()
        .clone()
}

/// It runs on another thread, so that it does not delay the clients.
async fn lab(country: &Country, line: &str) -> Result<Value, String> {
    let mut command = country.backbone.command(&["-o", "json", "lab"]);
    command.args(line.split(' '));
    spawn_blocking(move || json_or_errors(&mut command))
        .await
        .unwrap()
}
