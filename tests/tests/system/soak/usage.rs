//! Usage reports against independent counts, while the leading controller is killed and an edge is killed and restarted.
//!
//! * Bytes to users are compared with the HTTP bodies that the viewers received.
//! * Backbone and FEC bytes are compared with the UDP payload that all nodes sent into the emulated network.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use http_body_util::BodyExt;
use longspan_tests::{
    etcd::Etcd,
    eventually, http,
    process::{Process, signal},
};
use serde_json::Value;
use tokio::{task::JoinHandle, time::sleep};

use crate::kit::{
    backbone::Backbone,
    controllers::{self, Controller, TOKEN},
    media,
};

/// Nodes record at the multiples of this time, and the leader collects shortly after.
const INTERVAL_MS: u64 = 10_000;
const PRICE: f64 = 1_000.0;

/// Publishes in Hong Kong to a viewer in Singapore, and returns when that has received 500 kB.
async fn teach(backbone: &Backbone, room: &str, received: &Arc<AtomicU64>) -> Process {
    let [from, to] = ["hk", "sg"].map(|it| backbone.region(it));
    let publisher = media::publish(&format!("{}/live/{room}/teacher", from.rtmp), None);
    let (_, token, _) = backbone.run(&["key", "token", "--room", room, "--identity", "anna"]);
    let url = format!("{}/live/{room}/teacher.flv?token={}", to.http, token.trim());
    let open = async || {
        http::Request::new("GET", &url)
            .open()
            .await
            .ok()
            .filter(|it| it.status() == 200)
    };
    let mut body = eventually("a viewer", open).await.into_body();
    let (wanted, count) = (received.load(Ordering::Relaxed) + 500_000, received.clone());
    tokio::spawn(async move {
        while let Some(Ok(frame)) = body.frame().await {
            let len = frame.data_ref().map_or(0, |it| it.len());
            count.fetch_add(len as u64, Ordering::Relaxed);
        }
    });
    let has_enough = async || (received.load(Ordering::Relaxed) >= wanted).then_some(());
    eventually("video", has_enough).await;
    publisher
}

/// What the emulated network got from a node's present process.
async fn lab_bytes(admin: &str) -> Option<f64> {
    http::scrape(admin, "longspan_lab_sent_bytes_total", &[]).await
}

/// Follows the count until the process ends: a node that started recently sends bursts, to test the capacity of its links.
async fn lab_bytes_at_exit(admin: &str) -> JoinHandle<f64> {
    let (admin, first) = (admin.to_owned(), lab_bytes(admin).await.unwrap());
    tokio::spawn(async move {
        let mut last = first;
        while let Some(now) = lab_bytes(&admin).await.filter(|it| *it >= last) {
            last = now;
            sleep(Duration::from_millis(5)).await;
        }
        println!("sent during the restart: {}", last - first);
        last
    })
}

fn sum<'a>(rows: impl IntoIterator<Item = &'a Value>, fields: &[&str]) -> f64 {
    let values = rows
        .into_iter()
        .flat_map(|row| fields.iter().map(|it| row[*it].as_f64()));
    values.flatten().sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_is_within_one_percent_across_a_failover_and_restarts() {
    const LINK_BYTES: &[&str] = &["backbone_bytes", "fec_bytes"];
    let (etcd, folder) = (Etcd::start(), tempfile::tempdir().unwrap());
    let others = [Controller::plan("controller-8")];
    let (backbone, followers) = controllers::start(&etcd, folder.path(), &others, "hk,sg");
    let ([hk, sg], [next]) = (["hk", "sg"].map(|it| backbone.region(it)), &others);
    let run = |command: &str| {
        backbone.run_line(command);
    };
    run(&format!("link price hk sg {PRICE} --both --reason tariff"));
    run("lab link degrade hk sg --loss 10% --one-way");

    let received = Arc::new(AtomicU64::new(0));
    let publisher = teach(&backbone, "007", &received).await;
    eventually("the first leader counts", async || {
        let report = backbone.api("/api/v1/usage?from_ms=0").await;
        (sum(report["rows"].as_array()?, &["user_bytes"]) > 0.0).then_some(())
    })
    .await;

    // No controller answers while the lesson ends and the edge dies, so its usage is only in its file.
    signal(followers[0].id(), "STOP");
    signal(backbone.child("controller-1"), "KILL");
    let wanted = received.load(Ordering::Relaxed) + 200_000;
    let has_more = async || (received.load(Ordering::Relaxed) >= wanted).then_some(());
    eventually("more video", has_more).await;
    drop(publisher);
    let file = backbone
        .data()
        .join("nodes")
        .join(&sg.edge)
        .join("data/usage");
    let after_video = SystemTime::now() + Duration::from_secs(1);
    let is_written = async || (file.metadata().ok()?.modified().ok()? > after_video).then_some(());
    eventually("the edge writes its usage", is_written).await;
    let mut of_ended = lab_bytes(&sg.edge_admin).await.unwrap();
    run(&format!("lab node kill {}", sg.edge));
    signal(followers[0].id(), "CONT");
    run(&format!("lab node restart {}", sg.edge));

    // An edge that is stopped loses nothing, at any time.
    let has_leader = async || {
        let nodes = next.leads("/api/v1/nodes").await?;
        (nodes
            .as_array()?
            .iter()
            .all(|it| it["table_acked"].is_string()))
        .then_some(())
    };
    eventually("the nodes have the next leader", has_leader).await;
    drop(teach(&backbone, "math", &received).await);
    let at_exit = lab_bytes_at_exit(&sg.edge_admin).await;
    run(&format!("lab node restart {}", sg.edge));
    of_ended += at_exit.await.unwrap();

    let rows = async |by: &str| {
        let report = next
            .leads(&format!("/api/v1/usage?from_ms=0&by={by}"))
            .await?;
        report["rows"].as_array().cloned()
    };
    let is_close = |counted: f64, expected: f64| (counted / expected - 1.0).abs() <= 0.01;
    // Links are never silent, so the lab's counts are read when the nodes record.
    let links = eventually("usage within 1 %", async || {
        let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        sleep(Duration::from_millis(
            INTERVAL_MS - now_ms % INTERVAL_MS + 125,
        ))
        .await;
        let sent = [
            (&hk.edge, lab_bytes(&hk.edge_admin).await?),
            (&hk.relay, lab_bytes(&hk.relay_admin).await?),
            (&sg.relay, lab_bytes(&sg.relay_admin).await?),
            (&sg.edge, lab_bytes(&sg.edge_admin).await? + of_ended),
        ];
        let in_lab = sent.iter().map(|(_, bytes)| bytes).sum();
        sleep(Duration::from_secs(2)).await;
        let (tenants, links) = (rows("tenant").await?, rows("link").await?);
        let (to_users, on_links) = (sum(&tenants, &["user_bytes"]), sum(&links, LINK_BYTES));
        let received = received.load(Ordering::Relaxed) as f64;
        println!(
            "to users: {to_users}, received {received}; on links: {on_links}, in the lab {in_lab}"
        );
        for (node, bytes) in sent {
            let counted = sum(links.iter().filter(|row| row["from"] == *node), LINK_BYTES);
            println!("  {node}: {bytes} {:+}", counted - bytes);
        }
        (is_close(to_users, received) && is_close(on_links, in_lab)).then_some(links)
    })
    .await;
    let region = |name: &Value| name.as_str().unwrap()[..2].to_owned();
    let priced = links
        .iter()
        .filter(|it| region(&it["from"]) != region(&it["to"]));
    assert!(
        is_close(
            sum(&links, &["cost"]),
            sum(priced, LINK_BYTES) * PRICE / 1e9
        ),
        "{links:?}"
    );
    assert!(sum(&links, &["fec_bytes"]) > 0.0, "{links:?}");

    let usage = |token: &str, options: &str| {
        let command = format!("{options} --controller http://{}", next.http);
        let mut command = crate::kit::command::longspan(&command.split(' ').collect::<Vec<_>>());
        let output = command.env("LONGSPAN_ADMIN_TOKEN", token).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        println!("{options}\n{text}");
        text
    };
    let json = |token: &str, options: &str| -> Value {
        serde_json::from_str(&usage(token, &format!("{options} -o json"))).unwrap()
    };
    let token = json(
        TOKEN,
        "api-token create backend --role app --tenant default",
    );
    let app = token["token"].as_str().unwrap();
    let [own, rooms] =
        ["tenant", "room"].map(|by| json(app, &format!("usage --from 1h --by {by}")));
    let [own, rooms] = [&own, &rooms].map(|it| it["rows"].as_array().unwrap());
    assert_eq!((own.len(), rooms.len()), (1, 2), "{own:?} {rooms:?}");
    assert!(is_close(
        sum(rooms, &["user_bytes"]),
        sum(own, &["user_bytes"])
    ));
    assert!(sum(own, &["participant_minutes"]) > 0.0);
    for (token, options, expected) in [
        (TOKEN, "usage --from 1h", "(overhead)"),
        (TOKEN, "usage --from 1h --by net", "internet"),
        (TOKEN, "usage --from 1h --by link", "hk-relay-1"),
        (
            TOKEN,
            "usage --from 1h --by room --csv",
            r#","default","'007",,,,"#,
        ),
        (
            TOKEN,
            "usage --from 1h --to 2h",
            "must start before it ends",
        ),
        (app, "usage --by link", "cannot read the usage of links"),
    ] {
        assert!(usage(token, options).contains(expected), "{options}");
    }
    let admin = format!("http://{}", next.admin);
    let counted = http::scrape(
        &admin,
        "longspan_tenant_user_bytes_total",
        &["tenant=\"default\""],
    )
    .await;
    assert!(
        counted.is_some_and(|it| it > 0.0 && it < sum(own, &["user_bytes"])),
        "{counted:?}"
    );
}
