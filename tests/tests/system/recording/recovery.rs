//! Recordings whose only recorder, only copy or entry in the list is lost.

use std::fs;

use longspan_tests::{eventually, http};
use serde_json::json;
use tempfile::TempDir;

use super::{
    lifecycle::webhook,
    s3::{S3, SECRET},
    *,
};

#[tokio::test(flavor = "multi_thread")]
async fn what_is_published_while_the_only_recorder_is_dead_is_a_gap_everywhere() {
    let folder = TempDir::new().unwrap();
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    configure(&backbone, "hk-edge-1", "enabled = false").await;
    let (events, edge) = (webhook(&backbone).await, backbone.region("hk"));
    run(&backbone, "recording policy --auto on");
    let [long, short] = [(120, 1), (2, 2)].map(|(seconds, seed)| {
        lesson(
            folder.path().join(format!("{seed}.flv")),
            seconds,
            "64x64",
            seed,
        )
    });
    let _teacher = publish(&long, &format!("{}/live/math/teacher", edge.rtmp), 1);
    let link = link(&edge.http, "math").await;
    eventually("something is stored", async || {
        !items(&manifest(&link).await["streams"]).is_empty()
    })
    .await;
    assert_eq!(
        backbone.room("hk", "math").await["recording_interrupted"],
        false
    );

    run(&backbone, "lab node kill sg-edge-1");
    eventually("users are told", async || {
        backbone.room("hk", "math").await["recording_interrupted"] == true
    })
    .await;
    let mut anna = publish(&short, &format!("{}/live/math/anna", edge.rtmp), 1);
    assert!(anna.wait().success());
    run(&backbone, "recording stop math");
    let ready = newest(&backbone, "math", "it is ready", |it| {
        it["state"] == "ready"
    })
    .await;
    assert!(
        ready["is_complete"] == false && has_problem(&ready, "the spool of sg-edge-1"),
        "{ready}"
    );
    let manifest = eventually("the edge knows", async || {
        Some(manifest(&link).await).filter(|it| it["has_ended"] == true)
    })
    .await;
    let time = |stream: Option<&str>, key: &str| {
        let mut gaps = items(&manifest["gaps"]).iter();
        let gap = gaps.find(|gap| gap["stream"].as_str() == stream);
        gap.and_then(|gap| gap[key].as_u64())
            .unwrap_or_else(|| panic!("no gap of {stream:?}: {manifest}"))
    };
    let ended_ms = time(None, "end_ms");
    assert_eq!(manifest["ended_ms"], ended_ms, "{manifest}");
    // The teacher's gap ends with her last frame, which may precede the end of the recording.
    let after_anna_began = time(Some("anna"), "start_ms") + 1..=ended_ms;
    assert!(
        after_anna_began.contains(&time(Some("teacher"), "end_ms")),
        "{manifest}"
    );
    assert_eq!(
        (items(&manifest["gaps"]).len(), &manifest["is_complete"]),
        (3, &json!(false))
    );
    let event = eventually("the webhook has it", async || events.lock().get(1).cloned()).await;
    let told = ["is_complete", "gaps", "missing_ms"].map(|key| &event["data"][key]);
    assert_eq!(
        told,
        [&json!(false), &json!(3), &ready["missing_ms"]],
        "{event}"
    );
}

/// Records a short lesson, and returns its ID.
pub async fn record(backbone: &Backbone, room: &str, file: &Path) -> String {
    let mut teacher = publish(
        file,
        &format!("{}/live/{room}/teacher", backbone.region("hk").rtmp),
        1,
    );
    newest(backbone, room, "it has begun", |_| true).await;
    assert!(teacher.wait().success());
    run(backbone, &format!("recording stop {room}"));
    let ready = newest(backbone, room, "it is ready", |it| {
        it["is_complete"] == true
    })
    .await;
    text(&ready["id"]).to_owned()
}

/// The header of a WebP image of one pixel.
pub const SLIDE: &str = "RIFF\x16\0\0\0WEBPVP8X\n\0\0\0\0\0\0\0\0\0\0\0\0\0";

/// Adds a deck of two pages, and returns its ID.
pub async fn add_deck(edge: &str) -> String {
    let page = format!("--b\r\ncontent-disposition: form-data; name=\"page\"\r\n\r\n{SLIDE}\r\n");
    let request = http::Request::new("POST", &format!("{edge}/rooms/math/decks"))
        .header("content-type", "multipart/form-data; boundary=b")
        .body(format!("{page}{page}--b--\r\n"));
    text(&request.send().await.unwrap().json()["id"]).to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_with_the_only_copy_is_not_removed_until_that_is_moved() {
    let (folder, s3) = (TempDir::new().unwrap(), S3::new().await);
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    let own = backbone.data().join("own");
    configure(&backbone, "hk-edge-1", &format!("directory = {own:?}")).await;
    // So it takes no second copy.
    run(&backbone, "node cordon sg-edge-1 --reason test");
    run(&backbone, "recording policy --auto on");
    let file = lesson(folder.path().join("lesson.flv"), 4, "64x64", 1);
    let id = record(&backbone, "math", &file).await;
    let deck = add_deck(&backbone.region("hk").http).await;
    assert_eq!(run(&backbone, "deck ls --only-on hk-edge-1")[0]["id"], deck);
    assert_eq!(run(&backbone, "deck ls --only-on sg-edge-1"), json!([]));
    let plan = run(&backbone, "node drain hk-edge-1 --dry-run");
    assert!(text(&plan["warnings"][0]).contains("slides (1;"), "{plan}");
    assert!(text(&plan["warnings"][0]).contains(&id), "{plan}");
    assert_eq!(
        run(&backbone, "node drain sg-edge-1 --dry-run")["warnings"],
        json!([])
    );
    let (code, _, errors) = backbone.run(&["node", "rm", "hk-edge-1"]);
    assert!(code == 4 && errors.contains(&id), "{errors}");

    s3.configure(&backbone, SECRET);
    let moved = run(&backbone, "recording move --from-edge hk-edge-1 --to main");
    assert_eq!(moved, json!({"moved": [id], "moved_decks": [deck]}));
    let page = format!("{}/rooms/math/decks/{deck}/2", backbone.region("hk").http);
    assert_eq!(get(page).await, SLIDE);
    assert!(!own.join("default").exists());
    run(&backbone, "node uncordon sg-edge-1 --reason test");
    assert_eq!(
        run(&backbone, "node drain hk-edge-1 --dry-run")["warnings"],
        json!([])
    );
    let link = link(&backbone.region("sg").http, "math").await;
    assert!(link.starts_with(&backbone.region("sg").http), "{link}");
    assert_same(
        "the moved recording",
        &hashes(format!("{link}streams/teacher/download.mp4")),
        &hashes(&file),
    );

    // The same bucket under another name: a move must not delete the only copy.
    let secret = folder.path().join("secret");
    fs::write(&secret, SECRET).unwrap();
    let place = format!(
        "--endpoint http://localhost:{} --bucket lessons --prefix a/b --country sg",
        s3.address.port()
    );
    run(
        &backbone,
        &format!(
            "recording store set alias {place} --access-key longspan --secret-key-file {}",
            secret.display()
        ),
    );
    for id in [&id, &deck] {
        let (code, _, errors) = backbone.run(&["recording", "move", id, "--to", "alias"]);
        assert!(code == 1 && errors.contains("the same place"), "{errors}");
    }

    let origin = backbone.region("sg").http["http://".len()..].parse();
    let nginx = crate::system::tenants::cdn::Nginx::start([origin.unwrap(); 2]).await;
    run(&backbone, &format!("cdn set --url {}", nginx.url));
    let listed = async |query: &str| {
        let url = format!("{}/recordings/math{query}", backbone.region("sg").http);
        text(&http::get(&url).await.unwrap().json()["recordings"][0]["url"]).to_owned()
    };
    let link = listed("").await;
    assert!(link.starts_with(&nginx.url), "{link}");
    assert_same(
        "the recording behind nginx",
        &hashes(format!("{link}streams/teacher/download.mp4")),
        &hashes(&file),
    );
    assert!(listed("?cdn=0").await.starts_with("replay/"));

    // Its files vanish, and a viewer at an edge that has not read them finds out.
    fs::remove_dir_all(s3.bucket().join("a")).unwrap();
    let url = format!(
        "{}/{}manifest.json",
        backbone.region("hk").http,
        listed("?cdn=0").await
    );
    assert_eq!(
        http::get(&url).await.unwrap().json()["error"],
        "recording_missing"
    );
    newest(&backbone, "math", "it has failed", |it| {
        it["state"] == "failed" && has_problem(it, "its files are missing")
    })
    .await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn after_a_restore_a_running_recording_continues_and_a_scan_finds_the_others() {
        let folder = TempDir::new().unwrap();
        let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
        let (store, backup) = (
            backbone.data().join("store.redb"),
            folder.path().join("backup"),
        );
        let copy = async |from: &Path, to: &Path| {
            run(&backbone, "lab node kill controller-1");
            fs::copy(from, to).unwrap();
            run(&backbone, "lab node restart controller-1");
            eventually("the controller leads", async || {
                backbone.run(&["recording", "ls"]).0 == 0
            })
            .await;
        };
        copy(&store, &backup).await;
        run(&backbone, "recording policy --auto on");
        let [long, short] = [(120, 1), (2, 2)].map(|(seconds, seed)| {
            lesson(
                folder.path().join(format!("{seed}.flv")),
                seconds,
                "64x64",
                seed,
            )
        });
        let finished = record(&backbone, "art", &short).await;
        let _teacher = publish(
            &long,
            &format!("{}/live/math/teacher", backbone.region("hk").rtmp),
            1,
        );
        let running = newest(&backbone, "math", "it has begun", |it| {
            running(it).len() == 1
        })
        .await;
        let link = link(&backbone.region("hk").http, "math").await;
        eventually("something is stored", async || {
            !items(&manifest(&link).await["streams"]).is_empty()
        })
        .await;

        copy(&backup, &store).await;
        let adopted = newest(&backbone, "math", "it continues", |it| {
            crate::system::recording::running(it).len() == 1
        })
        .await;
        assert_eq!(
            ["id", "started_ms"].map(|key| &adopted[key]),
            ["id", "started_ms"].map(|key| &running[key])
        );
        assert_eq!(
            run(&backbone, "recording scan"),
            json!({"found": 2, "added": [finished], "next": null})
        );
        assert_eq!(run(&backbone, "recording scan")["added"], json!([]));
        newest(&backbone, "art", "it is checked", |it| {
            it["is_complete"] == true && it["streams"] == 1
        })
        .await;
        run(&backbone, "recording stop math");
        newest(&backbone, "math", "it is ready", |it| {
            it["state"] == "ready" && it["streams"] == 1
        })
        .await;
    }
}
