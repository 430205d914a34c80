//! The disk of a controller's store is full under a running lesson, and has room again.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write},
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Output, Stdio},
};

use longspan_tests::{eventually, free_address, http, process::Process};
use tempfile::TempDir;

use crate::kit::{
    backbone::Backbone,
    command::binary,
    flv::{Viewer, runs_on},
    media,
};

const TOKEN: &str = "0123456789abcdef";

/// A controller whose store is on a disk of 8 MB, which only it sees.
struct Controller {
    process: Process,
    folder: TempDir,
    grpc: SocketAddr,
    http: SocketAddr,
    admin: SocketAddr,
}

impl Controller {
    fn start() -> Controller {
        let [grpc, http, admin] = [free_address(), free_address(), free_address()];
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path();
        fs::create_dir(path.join("disk")).expect("made");
        fs::write(path.join("token"), TOKEN).expect("written");
        let config = format!(
            "[controller]\nid = \"controller-9\"\ngrpc_listen = \"{grpc}\"\nhttp_listen = \"{http}\"\n\
             [store]\nkind = \"embedded\"\npath = \"disk/store.redb\"\n\
             [admin]\nlisten = \"{admin}\"\ntoken_file = \"token\"\n"
        );
        fs::write(path.join("controller.toml"), config).expect("written");
        let mut command = Command::new("unshare");
        // Whoever may mount needs no user namespace, and containers may refuse one.
        let is_root = fs::metadata("/proc/self").is_ok_and(|of| {
            use std::os::unix::fs::MetadataExt;
            of.uid() == 0
        });
        if !is_root {
            command.args(["--user", "--map-root-user"]);
        }
        let mount = "mount -t tmpfs -o size=8m tmpfs disk && exec \"$0\" \"$@\"";
        command
            .args(["--mount", "sh", "-c", mount])
            .arg(binary())
            .args(["controller", "--config", "controller.toml"])
            .current_dir(path)
            .stdin(Stdio::null())
            .stderr(File::create(path.join("log")).expect("a log"));
        Controller {
            process: Process::spawn("longspan controller", &mut command),
            folder,
            grpc,
            http,
            admin,
        }
    }

    /// A file on its disk.
    fn filler(&self) -> PathBuf {
        let seen = self.folder.path().join("disk/filler");
        let seen = seen.strip_prefix("/").expect("an absolute path");
        let root = format!("/proc/{}/root", self.process.id());
        PathBuf::from(root).join(seen)
    }

    /// Leaves not a byte.
    fn fill(&self) {
        let mut filler = File::create(self.filler()).expect("made");
        loop {
            match filler.write(&[0; 4096]) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return,
                Err(error) => panic!("{error}"),
            }
        }
    }

    async fn ready(&self) -> Option<(u16, String)> {
        let answer = http::get(&format!("http://{}/readyz", self.admin)).await;
        let answer = answer.ok()?;
        let text = answer.text().into_owned();
        Some((answer.status, text))
    }

    async fn until_ready(&self) {
        eventually("it is ready", async || {
            self.ready().await.filter(|(status, _)| *status == 200)
        })
        .await;
    }

    /// An operator wishes that so many messages of a room are kept.
    fn keep(&self, room: &str, messages: u32) -> Output {
        self.operator(&[
            "room",
            "policy",
            room,
            "--messages",
            &messages.to_string(),
            "--detach",
            "--reason",
            "exams",
        ])
    }

    fn operator(&self, args: &[&str]) -> Output {
        Command::new(binary())
            .args(args)
            .env("LONGSPAN_CONTROLLER", format!("http://{}", self.http))
            .env("LONGSPAN_ADMIN_TOKEN", TOKEN)
            .stdin(Stdio::null())
            .output()
            .expect("longspan runs")
    }

    /// Lines of its log with all these words.
    fn logged(&self, words: &[&str]) -> Vec<String> {
        let log = fs::read_to_string(self.folder.path().join("log")).expect("a log");
        let has_all = |line: &&str| words.iter().all(|word| line.contains(word));
        log.lines().filter(has_all).map(str::to_owned).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_named_disturbs_no_lesson_and_needs_no_restart() {
    let controller = Controller::start();
    controller.until_ready().await;
    let urls = format!("http://{}", controller.grpc);
    let regions = [
        "--no-sample",
        "--profile",
        "clean",
        "--regions",
        "cn-shanghai,hk",
    ];
    let backbone = Backbone::start_with(&regions, &[("LONGSPAN_CONTROLLER_URLS", &urls)]);
    let from = format!("{}/live/class/teacher", backbone.region("cn-shanghai").rtmp);
    let _publisher = media::publish(&from, None);
    let url = format!("{}/live/class/teacher.flv", backbone.region("hk").http);
    let mut viewer = Viewer::once_live(&url).await;
    runs_on(&mut viewer, 2_000).await;
    let kept = controller.keep("class", 500);
    assert!(kept.status.success(), "{kept:?}");

    backbone.await_snapshots().await;
    controller.fill();
    // A page or two may have been free in the file itself.
    let mut accepted = Vec::new();
    let refused = eventually("a change is refused", async || {
        let room = format!("exam-{}", accepted.len());
        let told = controller.keep(&room, 700);
        if told.status.success() {
            accepted.push(room);
            return None;
        }
        Some(String::from_utf8_lossy(&told.stderr).into_owned())
    })
    .await;
    let named = [
        "disk/store.redb",
        "No space left on device",
        "free up disk space",
    ];
    assert!(named.iter().all(|word| refused.contains(word)), "{refused}");
    runs_on(&mut viewer, 8_000).await;
    let (status, why) = controller.ready().await.expect("it answers");
    assert_eq!(status, 503, "{why}");
    assert!(named.iter().all(|word| why.contains(word)), "{why}");
    let evening = format!("{}/live/evening/teacher", backbone.region("hk").rtmp);
    let _late = media::publish(&evening, None);
    let url = format!("{}/live/evening/teacher.flv", backbone.region("hk").http);
    let mut late_viewer = Viewer::once_live(&url).await;
    runs_on(&mut late_viewer, 1_000).await;
    assert_eq!(controller.logged(&named).len(), 1, "it is logged once");

    fs::remove_file(controller.filler()).expect("removed");
    controller.until_ready().await;
    runs_on(&mut viewer, 2_000).await;
    let told = controller.operator(&["room", "policy", "-o", "json"]);
    let policies: serde_json::Value = serde_json::from_slice(&told.stdout).expect("JSON");
    let rooms = policies.as_array().expect("all policies").iter();
    let rooms: Vec<&str> = rooms.filter_map(|p| p["room"].as_str()).collect();
    let mut expected = vec!["class"];
    expected.extend(accepted.iter().map(String::as_str));
    assert_eq!(rooms, expected, "what was accepted, and nothing else");
    let again = controller.keep("evening", 700);
    assert!(again.status.success(), "{again:?}");
    eventually("the late stream is recorded", async || {
        let streams = controller.operator(&["stream", "ls", "evening"]);
        String::from_utf8_lossy(&streams.stdout).contains("teacher")
    })
    .await;
    runs_on(&mut late_viewer, 1_000).await;
}
