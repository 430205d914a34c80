//! Several controllers over one etcd: the leading one is killed under a running lesson.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use longspan_tests::{eventually, free_address};
use serde_json::Value;
use tempfile::TempDir;

use super::{
    backbone::{Backbone, binary},
    flv::Viewer,
    http, media,
    process::{Process, signal},
    store::Etcd,
};

pub const TOKEN: &str = "0123456789abcdef";

/// A controller beside the one of `up`.
pub struct Controller {
    id: String,
    grpc: SocketAddr,
    pub http: SocketAddr,
    pub admin: SocketAddr,
}

impl Controller {
    pub fn plan(id: &str) -> Controller {
        Controller {
            id: id.to_owned(),
            grpc: free_address(),
            http: free_address(),
            admin: free_address(),
        }
    }

    fn start(&self, folder: &Path, etcd: &str, env: &[(&str, &str)]) -> Process {
        std::fs::write(folder.join("token"), TOKEN).expect("written");
        let file = folder.join(format!("{}.toml", self.id));
        let Controller {
            id,
            grpc,
            http,
            admin,
        } = self;
        let config = format!(
            "[controller]\nid = \"{id}\"\ngrpc_listen = \"{grpc}\"\nhttp_listen = \"{http}\"\n\
             [store]\nkind = \"etcd\"\nendpoints = [\"{etcd}\"]\n\
             [admin]\nlisten = \"{admin}\"\ntoken_file = \"token\"\n[log]\nlevel = \"warn\"\n"
        );
        std::fs::write(&file, config).expect("written");
        let mut command = Command::new(binary());
        command.args(["controller", "--config"]).arg(&file);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.envs(env.iter().copied());
        Process::spawn(id, &mut command)
    }

    /// The API's answer, if a leader gives one.
    pub async fn leads(&self, path: &str) -> Option<Value> {
        let url = format!("http://{}{path}", self.http);
        let answer = http::get_as(&url, Some(TOKEN)).await.ok()?;
        (answer.status == 200).then(|| answer.json())
    }
}

/// Starts `up`, whose controller leads, and the others. Nodes know only the others, which redirect them to the leader.
pub fn start(
    etcd: &Etcd,
    folder: &Path,
    others: &[Controller],
    regions: &str,
) -> (Backbone, Vec<Process>) {
    start_with(etcd, folder, others, regions, &[])
}

/// The same with further settings for all.
pub fn start_with(
    etcd: &Etcd,
    folder: &Path,
    others: &[Controller],
    regions: &str,
    env: &[(&str, &str)],
) -> (Backbone, Vec<Process>) {
    let urls: Vec<_> = others
        .iter()
        .map(|it| format!("http://{}", it.grpc))
        .collect();
    std::thread::scope(|scope| {
        let begun = scope.spawn(|| {
            let deadline = Instant::now() + Duration::from_secs(60);
            while !etcd.keys().iter().any(|key| key.ends_with("/election")) {
                assert!(Instant::now() < deadline, "nobody leads within a minute");
                std::thread::park_timeout(Duration::from_millis(50));
            }
            others
                .iter()
                .map(|it| it.start(folder, &etcd.client, env))
                .collect()
        });
        let args = ["--no-sample", "--profile", "clean", "--regions", regions];
        let backbone = Backbone::start_with(
            &[&args[..], &["--etcd", &etcd.client]].concat(),
            &[env, &[("LONGSPAN_CONTROLLER_URLS", &urls.join(","))]].concat(),
        );
        (backbone, begun.join().expect("controllers start"))
    })
}

/// Takes pictures for a while; none may be missing.
pub async fn runs_on(viewer: &mut Viewer, ms: u32) {
    let next = async |viewer: &mut Viewer| {
        let tag = viewer.next_video(Duration::from_secs(10)).await;
        tag.expect("the lesson runs on").timestamp
    };
    let mut last = next(viewer).await;
    let until = last + ms;
    while last < until {
        let at = next(viewer).await;
        assert!(
            at > last && at - last <= 70,
            "a hole from {last} to {at} ms"
        );
        last = at;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leading_controller_is_killed_and_no_route_changes() {
    let etcd = Etcd::start();
    let folder: TempDir = tempfile::tempdir().expect("a folder");
    let controllers = ["controller-8", "controller-9"].map(Controller::plan);
    let (backbone, _processes) = start(&etcd, folder.path(), &controllers, "cn-shanghai,hk,sg");

    let from = backbone.region("cn-shanghai");
    let to = backbone.region("sg");
    let url = format!("{}/live/class/teacher.flv", to.http);
    let _publisher = media::publish(&format!("{}/live/class/teacher", from.rtmp), None);
    let patience = Duration::from_secs(60);
    let mut viewer = eventually("a viewer in Singapore", patience, async || {
        Viewer::open(&url).await.ok()
    })
    .await;
    runs_on(&mut viewer, 5_000).await;
    let before = backbone.api("/api/v1/topology").await["routes"].clone();
    let way = backbone.path("sg", "class", "teacher").await;
    assert!(!way.is_empty());

    signal(backbone.child("controller-1"), "KILL");
    let killed = Instant::now();
    let next = async || {
        for controller in &controllers {
            let all = controller.leads("/api/v1/controllers").await;
            if all.is_some_and(|all| all["leader"] == *controller.id) {
                return Some((controller, controller.leads("/api/v1/topology").await?));
            }
        }
        None
    };
    let (leader, _) = eventually("another controller leads", patience, next).await;
    println!(
        "another controller leads {:?} after kill -9",
        killed.elapsed()
    );
    let nodes = eventually(
        "all nodes came to it, and took its table",
        patience,
        async || {
            let nodes = leader.leads("/api/v1/nodes").await?;
            let all = nodes.as_array()?.iter();
            let is_in = |n: &Value| n["up"] == true && n["table_acked"].is_string();
            (nodes.as_array()?.len() == 6 && all.clone().all(is_in)).then_some(nodes)
        },
    )
    .await;
    println!(
        "all {} nodes are back after {:?}",
        nodes.as_array().map_or(0, Vec::len),
        killed.elapsed()
    );
    runs_on(&mut viewer, 8_000).await;
    let after = leader.leads("/api/v1/topology").await.expect("it leads")["routes"].clone();
    assert_eq!(after, before, "a new leader is no reason to move");
    assert_eq!(backbone.path("sg", "class", "teacher").await, way);

    let follower = controllers.iter().find(|it| it.id != leader.id);
    let url = format!("http://{}", follower.expect("a follower").http);
    for (command, expected) in [
        ("status", format!("{} (leader)", leader.id)),
        ("status", "controller-1 (unreachable)".to_owned()),
        (
            "events --limit 500",
            "node hk-relay-1: connected".to_owned(),
        ),
    ] {
        let args: Vec<&str> = command.split(' ').chain(["--controller", &url]).collect();
        let mut command = crate::cli::longspan(&args);
        let output = command.env("LONGSPAN_ADMIN_TOKEN", TOKEN).output();
        let output = output.expect("longspan runs");
        let out = String::from_utf8_lossy(&output.stdout);
        assert!(out.contains(&expected), "{expected} is not in {output:?}");
    }
    drop(etcd);
}
