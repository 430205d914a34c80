//! The backbone on a real etcd, and without it.

use std::{
    fs::{self, File},
    path::Path,
    process::{Command, Stdio},
};

use longspan_tests::{
    etcd::Etcd,
    eventually, free_address, http,
    process::{Process, signal},
};

use crate::kit::{
    backbone::Backbone,
    command::binary,
    flv::{Viewer, assert_intact},
    media,
};

fn holds(keys: &[String], key: &str) -> bool {
    keys.iter().any(|k| k == key)
}

async fn version(backbone: &Backbone) -> String {
    backbone.api("/api/v1/topology").await["version"].to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn records_follow_leases_and_a_lost_store_disturbs_nothing() {
    let mut etcd = Etcd::start();
    let backbone = Backbone::start(&[
        "--no-sample",
        "--regions",
        "cn-shanghai,hk,sg",
        "--etcd",
        &etcd.client,
    ]);
    let from = backbone.region("cn-shanghai");
    let to = backbone.region("sg");
    let url = format!("{}/live/class/teacher.flv", to.http);
    let _publisher = media::publish(&format!("{}/live/class/teacher", from.rtmp), None);
    let viewer = Viewer::once_live(&url).await.record();
    let watched = format!("{}/live/class/teacher.flv", backbone.region("hk").http);
    let mut in_hk = Viewer::open(&watched).await.expect("a viewer in Hong Kong");
    assert!(in_hk.next_video().await.is_some());

    let room = "/longspan/v1/tenants/default/rooms/class";
    let hk = backbone.region("hk");
    let expected = [
        format!("/longspan/v1/nodes/{}", from.relay),
        format!("/longspan/v1/nodes/{}", hk.edge),
        room.to_owned(),
        format!("{room}/streams/teacher"),
        format!("{room}/edges/{}", to.edge),
        format!("{room}/edges/{}", hk.edge),
    ];
    eventually("nodes, room, stream and edges stand in etcd", async || {
        let keys = etcd.keys();
        expected.iter().all(|key| holds(&keys, key))
    })
    .await;

    // An edge that dies: its lease takes its records away.
    signal(backbone.child(&hk.edge), "KILL");
    drop(in_hk);
    eventually("the killed edge's records vanish", async || {
        let keys = etcd.keys();
        let gone = !holds(&keys, &expected[1]) && !holds(&keys, &expected[5]);
        gone && holds(&keys, &expected[4])
    })
    .await;

    // The store is lost under a running lesson: it continues for 20 s.
    let before = version(&backbone).await;
    etcd.kill();
    let from_frame = viewer.pictures().len();
    let frames = eventually("the lesson runs on", async || {
        let frames = viewer.pictures().split_off(from_frame);
        (frames.last()?.timestamp - frames.first()?.timestamp >= 20_000).then_some(frames)
    })
    .await;
    assert_intact(&frames, 70);

    // A new room opens without it.
    let _second = media::publish(&format!("{}/live/evening/teacher", from.rtmp), None);
    let mut evening = Viewer::once_live(&format!("{}/live/evening/teacher.flv", to.http)).await;
    assert!(evening.next_video().await.is_some());

    // It comes back: that stream is recorded, and tables move on.
    etcd.run();
    eventually("the new stream is in etcd", async || {
        holds(
            &etcd.keys(),
            "/longspan/v1/tenants/default/rooms/evening/streams/teacher",
        )
    })
    .await;
    backbone.run_line("lab link degrade cn-shanghai hk --delay 400ms");
    eventually("the table version advances", async || {
        version(&backbone).await != before
    })
    .await;
    let keys = etcd.keys();
    assert!(
        !holds(&keys, &expected[1]),
        "a dead edge does not come back with the store"
    );
    assert!(Path::new(backbone.data()).is_dir());
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_etcd_that_is_not_there_is_named_and_tried_again() {
        const TOKEN: &str = "0123456789abcdef";
        let mut etcd = Etcd::prepare();
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (api, log) = (free_address(), folder.path().join("log.txt"));
        fs::write(folder.path().join("token"), TOKEN).expect("written");
        let config = format!(
            "[controller]\nid = \"controller-1\"\ngrpc_listen = \"127.0.0.1:0\"\nhttp_listen = \"{api}\"\n\
         [store]\nkind = \"etcd\"\nendpoints = [\"{}\"]\n\
         [admin]\nlisten = \"127.0.0.1:0\"\ntoken_file = \"token\"\n",
            etcd.client
        );
        fs::write(folder.path().join("controller.toml"), config).expect("written");
        let mut command = Command::new(binary());
        command
            .args(["controller", "--config", "controller.toml"])
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stderr(File::create(&log).expect("a log"));
        let mut controller = Process::spawn("longspan controller", &mut command);

        // It says which etcd, again and again, and so does whoever asks it.
        let tries = || {
            let said = fs::read_to_string(&log).unwrap_or_default();
            let lines = said.lines().filter(|line| line.contains("retrying"));
            lines.filter(|line| line.contains(&etcd.client)).count()
        };
        eventually("it tries again", async || tries() >= 2).await;
        let url = format!("http://{api}/api/v1/nodes");
        let answer = http::get_as(&url, Some(TOKEN)).await.expect("an answer");
        let body = answer.text().into_owned();
        assert_eq!(answer.status, 503, "{body}");
        assert!(body.contains(&etcd.client), "{body}");
        assert!(controller.is_running());

        // No restart is needed once it is there.
        etcd.run();
        eventually("it leads", async || {
            let answer = http::get_as(&url, Some(TOKEN)).await.ok()?;
            (answer.status == 200).then_some(())
        })
        .await;
        assert!(holds(&etcd.keys(), "/longspan/v1/election"));
    }
}
