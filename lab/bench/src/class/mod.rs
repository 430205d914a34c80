//! One large class, end to end: its students watch by FLV or HLS and chat, at six edges in three regions, and the
//! teacher's relay is killed while they join.
//!
//! Each student has two sockets, which is more than one process may usually open. So this process has the chat, and a
//! second one the viewers.
//!
//! * `audience`: viewers that retry and stall as players do.
//! * `chat`: the members of the room.

mod audience;
mod chat;

use std::{process::Stdio, time::Duration};

use longspan_command::{Failure, Outcome, Role, open_files};
use serde_json::{Value, json};
use tokio::{
    process::Command,
    time::{Instant, sleep, sleep_until, timeout},
};

use self::{
    audience::{Audience, Counts},
    chat::{Counters, Members, lower_priority},
};
use crate::{
    loopback::{Config, Loopback},
    report,
    rtmp_publisher::Publisher,
    usage::Usage,
    viewers::{self, Protocol, Server},
};

/// Each has a relay and two edges. The teacher is at the first edge of the first.
const REGIONS: [&str; 3] = ["cn-beijing", "cn-shanghai", "cn-guangzhou"];
const EDGES: usize = 6;
/// The relay of the teacher's region.
const RELAY: &str = "relay-1";
const ROOM: &str = "class";
const STREAM: &str = "class/teacher";
/// The buffers of an FLV player, and of a player of low-latency HLS.
const BUFFERS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];
/// From this many students on, the load competes with the nodes for the CPU.
const LARGE_CLASS: u32 = 1_000;
const MESSAGE_BYTES: usize = 100;
/// Time limit until the lesson plays at an edge.
const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    #[command(flatten)]
    students: Students,
    /// Bitrate of the lesson, audio included, in kbit/s
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(100..=50_000))]
    kbps: u32,
    /// Latency mode of the room
    #[arg(long, default_value = "broadcast", value_parser = ["interactive", "lecture", "broadcast"])]
    mode: String,
    /// Chat messages per second, each to all students
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    rate: u32,
    /// Time from the first join until the teacher's relay is killed (SIGKILL), in seconds
    #[arg(long, default_value_t = 20)]
    kill_after: u64,
}

/// How the students arrive.
#[derive(Debug, Clone, clap::Args)]
pub struct Students {
    /// Number of students
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=50_000))]
    students: u32,
    /// Share of the students who watch by HLS, in percent; the others use FLV
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(0..=100))]
    hls_percent: u32,
    /// Time in which all students join, in seconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    join_seconds: u64,
    /// Duration of the class after that, in seconds
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
}

pub async fn run(args: &Args) -> Outcome<Value> {
    let (students, kill_after) = (&args.students, args.kill_after);
    if kill_after >= students.join_seconds + students.seconds {
        return Err(Failure::usage(format!(
            "--kill-after {kill_after}: must be less than --join-seconds and --seconds together"
        )));
    }
    open_files::raise();
    if let Some(why) = open_files::shortfall(students.students as usize) {
        return Err(Failure::failed(why));
    }
    let config = Config {
        regions: &REGIONS,
        has_delays: true,
        edges: EDGES,
        ..Config::default()
    };
    // The nodes inherit it, and so have the priority of the members. Otherwise their many threads starve the load on a
    // small machine, and the figures are those of late clients.
    if students.students >= LARGE_CLASS {
        lower_priority();
    }
    let backbone = Loopback::start(config).await?;
    let mut teacher = Publisher::start(&backbone.rtmp[0], STREAM).await?;
    teacher.pad_to(f64::from(args.kbps) * 1e3)?;
    let figures = tokio::select! {
        figures = measure(args, &backbone) => figures,
        ended = teacher.publish(|| {}) => ended.and(Err(Failure::failed("the lesson ended"))),
    };
    drop(teacher);
    // An edge that does not stop in time is killed, and the figures stay valid.
    let _ = backbone.nodes.stop().await;
    Ok(report::report(0, figures?))
}

async fn measure(args: &Args, backbone: &Loopback) -> Outcome<Value> {
    let (students, edges) = (&args.students, &backbone.edges);
    backbone.set_mode(ROOM, &args.mode).await?;
    wait_for_lesson(&edges[0]).await?;
    // They chat while the students join.
    let assistants = (EDGES as u32, 100.0);
    let (assistants, _) = Members::join(edges, ROOM, MESSAGE_BYTES, assistants).await?;

    eprintln!(
        "{} students join within {} s",
        students.students, students.join_seconds
    );
    let (before, began) = (backbone.usage(Role::Edge)?, Instant::now());
    let chat = async {
        let per_s = f64::from(students.students) / students.join_seconds as f64;
        let joining = (students.students, per_s);
        let ((class, joined), (sent, early)) = tokio::try_join!(
            Members::join(edges, ROOM, MESSAGE_BYTES, joining),
            assistants.publish_all(args.rate, students.join_seconds)
        )?;
        let (sent_to_all, mut all) = class.publish_all(args.rate, students.seconds).await?;
        let due = sent * assistants.count() as u64 + sent_to_all * class.count() as u64;
        all.add(&early);
        let sum = |of: fn(&Counters) -> u64| of(&all) + of(&joined.counters);
        Ok(json!({
            "all_joined_after_s": report::round(joined.took.as_secs_f64(), 1),
            "join_ms": joined.counters.join.json(),
            "messages": sent + sent_to_all,
            "arrival_ms": all.arrival.json(),
            "ack_ms": all.ack.json(),
            // Those who are joining notice a loss by the sequence numbers.
            "lost": due.saturating_sub(all.delivered) + joined.counters.skipped,
            "gaps": sum(|it| it.gaps),
            "duplicates": sum(|it| it.duplicates),
            "disconnected": sum(|it| it.disconnects.values().sum()),
        }))
    };
    let kill = async {
        sleep(Duration::from_secs(args.kill_after)).await;
        let was_leader = backbone.log_leader().await.as_deref() == Some(RELAY);
        let behind = edges_behind_relay(backbone).await;
        backbone.nodes.kill(RELAY).await?;
        // Before the first students leave.
        sleep_until(began + Duration::from_secs(students.join_seconds + students.seconds)).await;
        let (after, took_us) = (
            backbone.usage(Role::Edge)?,
            began.elapsed().as_micros() as f64,
        );
        Ok(json!({
            "students": students.students,
            "killed": { "edges_behind": behind, "was_log_leader": was_leader },
            "edges_cores": report::round((after.cpu_us - before.cpu_us) as f64 / took_us, 2),
            "edges_rss_bytes": after.rss_bytes,
        }))
    };
    let (mut figures, video, chat) = tokio::try_join!(kill, students.spawn(edges), chat)?;
    (figures["video"], figures["chat"]) = (video, chat);
    Ok(figures)
}

/// How many edges receive the lesson over [`RELAY`].
async fn edges_behind_relay(backbone: &Loopback) -> usize {
    let is_behind = |(_, state): &&(String, Value)| {
        let tracks = state["tracks"].as_array().into_iter().flatten();
        let mut chains = tracks.filter_map(|track| track["chain"].as_array());
        chains.any(|chain| chain.starts_with(&["edge-1".into(), RELAY.into()]))
    };
    backbone
        .states(Role::Edge)
        .await
        .iter()
        .filter(is_behind)
        .count()
}

/// The teacher begins before the students arrive: waits until HLS has enough segments for a player.
async fn wait_for_lesson(edge: &str) -> Outcome {
    let (server, plays) = (Server::plain(edge), tokio::sync::Notify::new());
    let play = async {
        loop {
            let _ = viewers::hls(&server, STREAM, |_| plays.notify_one()).await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    let started = async {
        tokio::select! {
            () = plays.notified() => {}
            () = play => {}
        }
    };
    let started = timeout(START_TIMEOUT, started).await;
    started.map_err(|_| Failure::failed(format!("no lesson within {START_TIMEOUT:?}")))
}

impl Students {
    /// Runs [`Students::watch`] in another process.
    async fn spawn(&self, edges: &[String]) -> Outcome<Value> {
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["-o", "json", "class-viewers"])
            .arg(format!("--students={}", self.students))
            .arg(format!("--hls-percent={}", self.hls_percent))
            .arg(format!("--join-seconds={}", self.join_seconds))
            .arg(format!("--seconds={}", self.seconds))
            .args(edges)
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        // A worker thread still has the normal priority, which the process inherits.
        let child = tokio::spawn(async move { command.spawn() }).await;
        let child = child.map_err(Failure::failed)?;
        let output = child.map_err(Failure::failed)?.wait_with_output().await;
        let output = output.map_err(Failure::failed)?;
        serde_json::from_slice(&output.stdout)
            .map_err(|_| Failure::failed(format!("the viewers' process failed: {}", output.status)))
    }

    /// Watches the lesson at these edges (`IP:PORT`).
    pub async fn watch(&self, edges: &[String]) -> Outcome<Value> {
        let mut flv = Audience::new(Protocol::Flv, BUFFERS[0]);
        let mut hls = Audience::new(Protocol::Hls, BUFFERS[1]);
        let (began, joining) = (Instant::now(), Duration::from_secs(self.join_seconds));
        for n in 0..self.students {
            sleep_until(began + joining * n / self.students).await;
            // The edges' turns are counted for each protocol, so that every edge has both.
            let is_hls = hls.count() < ((n + 1) * self.hls_percent / 100) as usize;
            let audience = if is_hls { &mut hls } else { &mut flv };
            let edge = &edges[audience.count() % edges.len()];
            audience.add(Server::plain(edge), STREAM.to_owned());
        }
        sleep_until(began + joining + Duration::from_secs(self.seconds)).await;
        let cpu_us = Usage::own().cpu_us;
        Ok(json!({
            "flv": figures(flv.count(), &flv.take()),
            "hls": figures(hls.count(), &hls.take()),
            // The viewers use CPU time that the edges cannot have.
            "generator_cores": report::round(cpu_us as f64 / began.elapsed().as_micros() as f64, 2),
        }))
    }
}

fn figures(viewers: usize, counts: &Counts) -> Value {
    json!({
        "viewers": viewers,
        "without_video": viewers as u64 - counts.first_frame.count(),
        "first_frame_ms": counts.first_frame.json(),
        "latency_ms": counts.video.json(),
        "stalled_viewers": counts.stalled_viewers,
        "stall_ms": counts.stalls.json(),
        "lost_frames": counts.lost_frames,
        "refused": counts.refused.values().sum::<u64>(),
        "disconnected": counts.disconnected,
    })
}
