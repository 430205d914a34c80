//! A school's own edge behind NAT, set up by the commands of docs/operator/school-edge.md.

mod guards;
mod network;

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use futures_util::{SinkExt, StreamExt, future::join_all};
use longspan_tests::{
    eventually, http,
    process::{Process, stdout_of},
    within,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_tungstenite::{connect_async, tungstenite::Message};

use self::network::{BACKBONE, Host, PUBLIC, SCHOOL};
use crate::{
    clients::chromium::Page,
    kit::{command::longspan, flv::Viewer, media},
};

/// A controller, a relay and a public edge on the internet, with a lesson of each of two tenants.
struct World {
    dir: TempDir,
    backbone: Host,
    processes: Vec<Process>,
    /// The signing keys of the tenants `north`, whose school it is, and `south`.
    north: Value,
    south: Value,
}

impl World {
    async fn start(backbone: Host) -> World {
        let mut world = World {
            dir: tempfile::tempdir().expect("a directory"),
            backbone,
            processes: Vec::new(),
            north: Value::Null,
            south: Value::Null,
        };
        encode(&world.path("clip.flv"));
        let mut init = longspan(&["init", "--advertise", BACKBONE, "--data-dir"]);
        stdout_of(&mut world.backbone.enter(init.arg(world.path("controller"))));
        world.spawn(&world.role("controller", "controller"));
        let leads = async || {
            world
                .operator("node ls")
                .output()
                .is_ok_and(|it| it.status.success())
        };
        eventually("the controller leads", leads).await;
        for role in ["relay", "edge"] {
            stdout_of(
                &mut world
                    .backbone
                    .enter(&world.join(role, &format!("--role {role}"))),
            );
            world.spawn(&world.role(role, role));
            let is_up = async || world.run(&format!("node show {role}"))["up"] == true;
            eventually(role, is_up).await;
        }
        [world.north, world.south] = ["north", "south"].map(|tenant| {
            world.run(&format!("tenant create {tenant}"));
            world.run(&format!("key create --tenant {tenant}"))
        });
        let is_up = async || http::get(&url(BACKBONE, "/go/ping")).await.is_ok();
        eventually("the public edge", is_up).await;
        for key in [world.north.clone(), world.south.clone()] {
            world.spawn(&publisher(
                &world.path("clip.flv"),
                BACKBONE,
                "teacher",
                &key,
            ));
        }
        world
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn spawn(&mut self, command: &Command) {
        let mut command = self.backbone.enter(command);
        let process = Process::spawn("a process of the backbone", command.stdout(Stdio::null()));
        self.processes.push(process);
    }

    fn role(&self, role: &str, machine: &str) -> Command {
        let mut command = longspan(&[role, "--set", "log.level=warn", "--config"]);
        command.arg(self.path(machine).join("config.toml"));
        command
    }

    fn operator(&self, line: &str) -> Command {
        let mut command = longspan(&["-o", "json", "--controller", "http://127.0.0.1:7480"]);
        command
            .arg("--token-file")
            .arg(self.path("controller/admin-token"));
        self.backbone.enter(command.args(line.split(' ')))
    }

    fn run(&self, line: &str) -> Value {
        serde_json::from_str(&stdout_of(&mut self.operator(line))).expect("JSON")
    }

    fn join(&self, machine: &str, options: &str) -> Command {
        let token = self.run(&format!("token create --region sg {options}"));
        let mut command = longspan(&["join", &format!("https://{BACKBONE}:7440"), "--token"]);
        command.arg(token["token"].as_str().expect("a token"));
        command
            .args(["--name", machine, "--data-dir"])
            .arg(self.path(machine));
        command
    }

    /// Starts the school's edge, and waits until its students are sent to it.
    async fn start_school(&self) -> Process {
        let edge = Process::spawn("the school's edge", &mut self.role("edge", "school"));
        eventually("students are sent to their edge", async || {
            let plays = Viewer::open(&lesson(SCHOOL, &token(&self.north, "first"))).await;
            plays.is_ok() && best_edges(&self.north).await == ["school", "edge"]
        })
        .await;
        edge
    }
}

fn url(host: &str, path: &str) -> String {
    format!("http://{host}:8080{path}")
}

fn lesson(host: &str, token: &str) -> String {
    url(host, &format!("/live/math/teacher.flv?token={token}"))
}

fn token(key: &Value, identity: &str) -> String {
    let claims = json!({"iss": key["id"], "sub": identity, "exp": u32::MAX, "video": {"room": "math", "roomJoin": true}});
    longspan_tests::token::sign(None, key["secret"].as_str().expect("a secret"), &claims)
}

/// Two seconds at 1 Mbit/s. The sample lesson has a tenth of that, less than the requests of a class that joins.
fn encode(clip: &Path) {
    let options = "-f lavfi -i testsrc2=size=640x360:rate=30 -t 2 -c:v libx264 -preset ultrafast -g 30 -b:v 1M";
    stdout_of(media::ffmpeg().args(options.split(' ')).arg(clip));
}

fn publisher(clip: &Path, host: &str, stream: &str, key: &Value) -> Command {
    let mut command = media::ffmpeg();
    command.args(["-re", "-stream_loop", "-1", "-i"]);
    command.arg(clip);
    let url = format!(
        "rtmp://{host}/live/math/{stream}?token={}",
        token(key, stream)
    );
    command.args(["-c", "copy", "-f", "flv", &url]);
    command
}

fn ids(edges: &Value) -> Vec<String> {
    let edges = edges.as_array().into_iter().flatten();
    edges
        .map(|it| it["id"].as_str().expect("an ID").to_owned())
        .collect()
}

/// What the public edge names to a user in the school.
async fn best_edges(key: &Value) -> Vec<String> {
    let url = url(
        BACKBONE,
        &format!("/go/edges/math?token={}", token(key, "anna")),
    );
    ids(&http::get(&url).await.expect("a list").json())
}

/// Where the public edge redirects a player in the school.
async fn redirect(key: &Value) -> String {
    let url = url(BACKBONE, "/go/live/math/teacher.flv");
    let response = http::Request::new("GET", &url)
        .bearer(Some(&token(key, "anna")))
        .open()
        .await
        .expect("a redirect");
    response.headers()["location"]
        .to_str()
        .expect("a URL")
        .to_owned()
}

/// A class joins at once, each student with a token of her own, and watches until all have had 90 frames.
async fn one_copy_crosses_the_uplink(key: &Value, transport: &str) {
    let students: usize =
        std::env::var("LONGSPAN_TEST_VIEWERS").map_or(100, |n| n.parse().expect("a number"));
    let (before, began, done) = (network::uplink_bytes(), Instant::now(), AtomicUsize::new(0));
    let watch = async |n: usize| {
        let url = lesson(SCHOOL, &token(key, &format!("student-{n}")));
        let mut viewer = Viewer::open(&url).await.expect("the lesson");
        let (admitted, mut bytes, mut frames) = (began.elapsed(), 0usize, 0usize);
        while done.load(Ordering::Relaxed) < students {
            let tag = viewer.next().await.expect("the lesson continues");
            bytes += tag.body.len();
            frames += usize::from(tag.is_picture());
            done.fetch_add((tag.is_picture() && frames == 90).into(), Ordering::Relaxed);
        }
        (admitted, bytes)
    };
    let (admitted, bytes): (Vec<_>, Vec<_>) =
        join_all((0..students).map(watch)).await.into_iter().unzip();
    let uplink = network::uplink_bytes() - before;
    let copies = uplink as f64 / *bytes.iter().max().expect("a viewer") as f64;
    println!(
        "{students} viewers, {transport}: all admitted after {:.0?}; {} kB to viewers, {} kB over the uplink, {copies:.2} copies",
        admitted.iter().max().expect("a viewer"),
        bytes.iter().sum::<usize>() / 1_000,
        uplink / 1_000
    );
    assert!(copies < 1.5, "{copies}");
}

async fn students_chat_and_publish(world: &World) {
    let path = format!("/rooms/math/messages?token={}", token(&world.north, "anna"));
    let (mut socket, _) = connect_async(url(SCHOOL, &path).replacen("http", "ws", 1))
        .await
        .expect("a socket");
    let hello = json!({"t": "hello", "session": "1".repeat(32)});
    let chat = json!({"t": "pub", "n": 1, "class": "log", "topic": "chat", "body": "hi"});
    for (message, answer) in [(hello, "welcome"), (chat, "ack")] {
        socket
            .send(Message::text(message.to_string()))
            .await
            .expect("sent");
        let answered = async {
            let wanted = format!(r#""t":"{answer}""#);
            while !socket
                .next()
                .await
                .expect("open")
                .expect("a message")
                .to_string()
                .contains(&wanted)
            {}
        };
        within(answer, answered).await;
    }
    let _camera = Process::spawn(
        "a camera",
        &mut publisher(&world.path("clip.flv"), SCHOOL, "camera", &world.north),
    );
    let outside = lesson(BACKBONE, &token(&world.north, "ben")).replace("teacher", "camera");
    let plays = async || Viewer::open(&outside).await.ok()?.next_video().await;
    eventually("the school's camera plays outside", plays).await;
}

async fn only_its_students_are_sent_to_it(world: &World) {
    let public = http::get(&url(BACKBONE, "/edges")).await.expect("a list");
    assert_eq!(ids(&public.json()), ["edge"]);
    assert_eq!(best_edges(&world.south).await, ["edge"]);
    let at_home = url(
        BACKBONE,
        &format!("/go/edges/math?token={}", token(&world.north, "ben")),
    );
    let at_home = world
        .backbone
        .run(&format!("curl -sS --noproxy '*' '{at_home}'"));
    assert_eq!(
        ids(&serde_json::from_str(&at_home).expect("JSON")),
        ["edge"]
    );
    let location = redirect(&world.north).await;
    assert!(location.starts_with(&url(SCHOOL, "/live/")), "{location}");
    Viewer::open(&location).await.expect("the lesson");
    let refusal = Viewer::open(&lesson(SCHOOL, &token(&world.south, "carl")))
        .await
        .err();
    assert!(
        refusal.as_ref().is_some_and(|it| it.starts_with("401")),
        "{refusal:?}"
    );
}

async fn plays_from(page: &mut Page, edge: &str) {
    let plays = async || {
        page.eval("document.getElementById('from')?.textContent")
            .await
            == edge
    };
    eventually(&format!("the page plays from {edge}"), plays).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_school_gets_one_copy_and_nothing_of_other_tenants() {
    if crate::kit::namespace::has_run_inside() {
        return;
    }
    let (router, backbone) = network::connect().await;
    let world = World::start(backbone).await;
    stdout_of(&mut world.join(
        "school",
        &format!("--role edge --tenant north --serves {PUBLIC}"),
    ));
    let edge = world.start_school().await;
    one_copy_crosses_the_uplink(&world.north, "UDP").await;
    only_its_students_are_sent_to_it(&world).await;
    students_chat_and_publish(&world).await;

    let path = format!(
        "/classroom/math?via=mp4&token={}#stream=teacher",
        token(&world.north, "dora")
    );
    let mut page = Page::open(&url(BACKBONE, &path)).await;
    plays_from(&mut page, "school").await;
    drop(edge);
    plays_from(&mut page, "edge").await;
    drop(page);
    let is_public = async || {
        redirect(&world.north)
            .await
            .starts_with(&url(BACKBONE, "/"))
    };
    eventually("players are sent to the public edge", is_public).await;

    guards::its_files_hold_no_secret(&world);
    guards::its_certificate_opens_no_other_tenant(&world).await;

    router.run(
        "nft add rule ip router firewall meta l4proto udp drop
         nft add rule ip router firewall tcp dport 7440 drop",
    );
    let _edge = world.start_school().await;
    one_copy_crosses_the_uplink(&world.north, "TCP, and a tunnel to the controller").await;

    let known = lesson(SCHOOL, &token(&world.north, "student-0"));
    world.run(&format!(
        "key revoke {}",
        world.north["id"].as_str().expect("an ID")
    ));
    let is_refused = async || {
        Viewer::open(&known)
            .await
            .is_err_and(|it| it.starts_with("401"))
    };
    eventually("a token of a revoked key is refused", is_refused).await;

    let refused = world
        .operator("tenant rm north --force")
        .output()
        .expect("it runs");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("node revoke school"),
        "{refused:?}"
    );
}
