//! Recordings and slides on edges that have neither a bucket nor a shared directory.

use std::{fs, path::PathBuf};

use tempfile::TempDir;

use super::{
    recovery::{SLIDE, add_deck, record},
    *,
};

struct Disks {
    backbone: Backbone,
    recording: String,
    deck: String,
}

impl Disks {
    fn of(&self, region: &str) -> PathBuf {
        self.backbone.data().join(format!("disk-{region}"))
    }

    /// Waits until exactly two disks have the recording and the deck, and the controller knows that. Returns the recording's.
    async fn await_copies(&self, regions: &[&'static str]) -> Vec<&'static str> {
        eventually("there are two copies", async || {
            let with = |id: &str| {
                let has = |region: &&str| self.of(region).join("default/math").join(id).exists();
                Vec::from_iter(regions.iter().copied().filter(has))
            };
            let shown = run(
                &self.backbone,
                &format!("recording show {}", self.recording),
            );
            let (disks, decks) = (with(&self.recording), with(&self.deck));
            let holders = Vec::from_iter(disks.iter().map(|region| format!("{region}-edge-1")));
            let only_on = |region| {
                run(
                    &self.backbone,
                    &format!("deck ls --only-on {region}-edge-1"),
                )
            };
            let is_known = items(&shown["holders"]).len() == 2
                && holders
                    .iter()
                    .all(|it| items(&shown["holders"]).contains(&it.as_str().into()))
                && decks
                    .iter()
                    .all(|region| items(&only_on(region)).is_empty());
            match disks.len() == 2 && decks.len() == 2 && is_known {
                true => Ok(disks),
                false => Err(format!(
                    "the recording is on {disks:?}, the deck on {decks:?}: {shown}"
                )),
            }
        })
        .await
    }

    async fn lose(&self, region: &str) {
        let edge = format!("{region}-edge-1");
        run(&self.backbone, &format!("lab node kill {edge}"));
        fs::remove_dir_all(self.of(region)).unwrap();
        let remove = ["node", "rm", &edge, "--reason", "lost"];
        eventually("it is removed without force", async || {
            let (code, _, errors) = self.backbone.run(&remove);
            (code == 0).then_some(()).ok_or(errors)
        })
        .await;
    }

    /// The region's own edge serves both.
    async fn assert_plays(&self, region: &str, file: &Path) {
        let edge = self.backbone.region(region).http;
        let link = link(&edge, "math").await;
        assert!(link.starts_with(&edge), "{link}");
        let download = hashes(format!("{link}streams/teacher/download.mp4"));
        assert_same(region, &download, &hashes(file));
        assert_eq!(
            get(format!("{edge}/rooms/math/decks/{}/2", self.deck)).await,
            SLIDE
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recordings_and_slides_outlast_a_retired_region_and_two_lost_disks() {
    let mut regions = vec!["hk", "sg", "jp-tokyo", "de-frankfurt"];
    let backbone = Backbone::start(&["--no-sample", "--regions", &regions.join(",")]);
    for region in &regions {
        let own = backbone.data().join(format!("disk-{region}"));
        configure(
            &backbone,
            &format!("{region}-edge-1"),
            &format!("directory = {own:?}"),
        )
        .await;
    }
    run(&backbone, "recording policy --auto on");
    let folder = TempDir::new().unwrap();
    let file = lesson(folder.path().join("lesson.flv"), 4, "64x64", 1);
    let disks = Disks {
        recording: record(&backbone, "math", &file).await,
        deck: add_deck(&backbone.region("hk").http).await,
        backbone,
    };
    let first = disks.await_copies(&regions).await;
    let other = regions.iter().find(|it| !first.contains(it)).unwrap();
    disks.assert_plays(other, &file).await;

    run(&disks.backbone, "node retire hk-edge-1 --reason test");
    let shown = run(
        &disks.backbone,
        &format!("recording show {}", disks.recording),
    );
    let others = items(&shown["holders"])
        .iter()
        .filter(|edge| **edge != "hk-edge-1")
        .count();
    assert_eq!(others, 2, "{shown}");
    regions.remove(0);
    while regions.len() > 1 {
        let lost = disks.await_copies(&regions).await[0];
        disks.lose(lost).await;
        regions.retain(|region| *region != lost);
    }
    disks.assert_plays(regions[0], &file).await;

    run(
        &disks.backbone,
        &format!("recording rm {}", disks.recording),
    );
    let left = disks
        .of(regions[0])
        .join("default/math")
        .join(&disks.recording);
    eventually("it is deleted", async || !left.exists()).await;
}
