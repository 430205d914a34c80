//! Recorders, their disks, the store and the controller fail at random during a class, and listings never catch up.
//! `LONGSPAN_TEST_SEEDS` sets the number of classes.

use std::{collections::BTreeSet, fs, time::Duration};

use longspan_tests::eventually;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;
use tokio::time::{Instant, sleep_until};

use super::proxy::Proxy;
use crate::system::recording::{
    s3::{S3, SECRET},
    *,
};

const SECONDS: u32 = 20;
const RECORDERS: [&str; 2] = ["hk-edge-1", "sg-edge-1"];
const CONTROLLER: &str = "controller-1";

struct Faults<'a> {
    backbone: &'a Backbone,
    proxy: &'a Proxy,
    down: Vec<&'static str>,
    /// Every node that has been killed.
    killed: BTreeSet<&'static str>,
}

impl Faults<'_> {
    fn spool(&self, edge: &str) -> PathBuf {
        self.backbone
            .data()
            .join(format!("nodes/{edge}/data/spool"))
    }

    /// Kills a node that runs, and restarts one that does not.
    fn toggle(&mut self, node: &'static str) {
        let was_down = self.down.extract_if(.., |down| *down == node).count() > 0;
        self.down.extend((!was_down).then_some(node));
        self.killed.insert(node);
        let verb = if was_down { "restart" } else { "kill" };
        run(self.backbone, &format!("lab node {verb} {node}"));
    }

    fn strike(&mut self, random: &mut StdRng) {
        let edge = RECORDERS[random.random_range(0..2)];
        match random.random_range(0..8) {
            0 => self.toggle(CONTROLLER),
            1 => self.proxy.state.lock().is_down ^= true,
            // Its disk loses what it has.
            2 | 3 => {
                let spools = fs::read_dir(self.spool(edge)).unwrap().flatten();
                spools.for_each(|spool| drop(fs::remove_dir_all(spool.path())));
            }
            _ => self.toggle(edge),
        }
        eprintln!(
            "down: {:?}, the store: {}",
            self.down,
            self.proxy.state.lock().is_down
        );
    }
}

/// Compares a finished recording with the published frames. Returns how many are missing.
async fn check(faults: &Faults<'_>, room: &str, published: &[String]) -> usize {
    let backbone = faults.backbone;
    let is_settled = |it: &Value| {
        let is_over = it["state"] == "ready" || it["state"] == "failed";
        is_over
            && it["is_verifying"] == false
            && items(&it["recorders"])
                .iter()
                .all(|it| it["is_done"] == true)
    };
    let recording = newest(backbone, room, "it is finished", is_settled).await;
    if recording["state"] == "failed" {
        assert!(has_problem(&recording, "nothing "), "{recording}");
        return published.len();
    }
    let link = link(&backbone.region("jp-tokyo").http, room).await;
    let manifest = manifest(&link).await;
    let stored = hashes(format!("{link}streams/teacher/download.mp4"));
    let is_stored = Vec::from_iter(published.iter().map(|frame| stored[0].contains(frame)));
    let holes = is_stored.chunk_by(PartialEq::eq).filter(|run| !run[0]);
    let holes = Vec::from_iter(holes.map(<[bool]>::len));
    let time = |it: &Value| it["start_ms"].as_u64().unwrap()..it["end_ms"].as_u64().unwrap();
    let gaps = items(&manifest["gaps"])
        .iter()
        .filter(|gap| gap["stream"] == "teacher");
    let gaps = Vec::from_iter(gaps.map(time));
    eprintln!("{room}: holes of {holes:?} frames, gaps {gaps:?}");
    // The exact times are checked where no clock is involved, in `longspan-recording`.
    assert_eq!(gaps.len(), holes.len(), "{manifest}");
    for span in items(&manifest["streams"][0]["spans"]).iter().map(time) {
        let middle = span.start.midpoint(span.end);
        assert!(gaps.iter().all(|gap| !gap.contains(&middle)), "{manifest}");
    }
    let has_gaps = !items(&manifest["gaps"]).is_empty();
    // A node that has run all the time knows of every publication.
    let is_in_doubt = has_problem(&recording, "it may be incomplete");
    assert!(
        !is_in_doubt || faults.killed.len() > RECORDERS.len(),
        "{recording}"
    );
    assert_eq!(
        [&manifest["is_complete"], &recording["is_complete"]],
        [!has_gaps && !is_in_doubt; 2]
    );
    assert_eq!(has_problem(&recording, "it is incomplete"), has_gaps);
    holes.iter().sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gaps_are_what_is_missing_of_the_published_frames() {
    let seeds = std::env::var("LONGSPAN_TEST_SEEDS").map_or(1, |it| it.parse().unwrap());
    let (folder, s3) = (TempDir::new().unwrap(), S3::new().await);
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg,jp-tokyo"]);
    let proxy = Proxy::start(s3.address).await;
    configure(&backbone, "jp-tokyo-edge-1", "enabled = false").await;
    s3.configure_at(&backbone, proxy.address, SECRET, "");
    proxy.state.lock().has_empty_listings = true;
    run(&backbone, "recording policy --auto on");
    let file = lesson(folder.path().join("lesson.flv"), SECONDS, "160x90", 1);
    let [published, _] = hashes(&file);
    for seed in 0..seeds {
        let (random, room) = (&mut StdRng::seed_from_u64(seed), format!("seed-{seed}"));
        let (backbone, proxy, down) = (&backbone, &proxy, Vec::new());
        let mut faults = Faults {
            backbone,
            proxy,
            down,
            killed: BTreeSet::new(),
        };
        let url = format!("{}/live/{room}/teacher", backbone.region("jp-tokyo").rtmp);
        let (began, mut teacher) = (Instant::now(), publish(&file, &url, 1));
        newest(backbone, &room, "it has begun", |_| true).await;
        let end_ms = u64::from(SECONDS) * 1_000;
        let mut times = Vec::from_iter((0..5).map(|_| random.random_range(0..end_ms)));
        times.push(end_ms - random.random_range(0..1_000));
        times.sort_unstable();
        for at_ms in times {
            sleep_until(began + Duration::from_millis(at_ms)).await;
            faults.strike(random);
        }
        assert!(teacher.wait().success());
        if faults.down.contains(&CONTROLLER) {
            faults.toggle(CONTROLLER);
        }
        eventually("the controller stops it", async || {
            backbone.run(&["recording", "stop", &room]).0 == 0
        })
        .await;
        proxy.state.lock().is_down = false;
        for node in faults.down.clone() {
            faults.toggle(node);
        }
        let missing = check(&faults, &room, &published).await;
        eprintln!(
            "seed {seed}: {missing} of {} frames are missing",
            published.len()
        );
    }
}
