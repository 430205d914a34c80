//! The whole school day behind a closed border, and the time that a class takes to start.

use std::{
    any::Any,
    env,
    process::Stdio,
    time::{Duration, Instant},
};

use longspan_tests::{eventually, within};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    time::sleep,
};

use crate::{
    clients::class_in_browser,
    kit::{backbone::Backbone, flv::Viewer, rtmp::Encoder},
    structure::root,
    system::autonomy::{Class, Day},
};

/// The resolution of the measurement, if a viewer comes before its edge knows the stream.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

#[tokio::test(flavor = "multi_thread")]
async fn thirty_classes_are_held_behind_a_closed_border() {
    let seconds = env::var("LONGSPAN_TEST_OUTAGE_S").map_or(1_200, |it| it.parse().unwrap());
    let day = Day {
        regions: &["cn-shanghai", "cn-guangzhou", "cn-beijing"],
        classes: 30,
        length: Duration::from_secs(seconds),
    };
    day.run(async |class| match class.number {
        _ if class.uses_livekit() => Some(with_livekit(class).await),
        20 => Some(in_browser(class).await),
        _ => None,
    })
    .await;
}

async fn in_browser(class: &Class) -> Box<dyn Any> {
    let url = |edge, user| {
        format!(
            "{edge}/classroom/{}?token={}",
            class.room,
            class.token(user)
        )
    };
    let (teacher, student) = (
        url(&class.teacher_at.http, "li"),
        url(&class.student_at.http, "anna"),
    );
    class_in_browser(&teacher, &student).await
}

async fn with_livekit(class: &Class) -> Box<dyn Any> {
    let sdks = env::var("LONGSPAN_TEST_LIVEKIT").expect("the directory that dev/livekit prints");
    let mut python = Command::new(format!("{sdks}/bin/python"))
        .arg(root().join("tests/clients/livekit/sdk.py"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let input = python.stdin.as_mut().unwrap();
    let mut output = BufReader::new(python.stdout.as_mut().unwrap()).lines();
    let mut evaluate = async |expression: &str| {
        let request = format!("{}\n", json!([0, expression]));
        input.write_all(request.as_bytes()).await.unwrap();
        loop {
            let line = within(expression, output.next_line()).await.unwrap();
            if let Ok(reply) = serde_json::from_str::<Value>(&line.expect("Python runs")) {
                assert!(reply["error"].is_null(), "{reply}");
                return reply["value"].clone();
            }
        }
    };
    for (user, site) in [("li", &class.teacher_at), ("anna", &class.student_at)] {
        let url = site.http.replacen("http", "ws", 1);
        evaluate(&format!("join('{user}', '{url}', '{}')", class.token(user))).await;
    }
    evaluate("li.publish()").await;
    eventually("Anna sees and hears Li", async || {
        evaluate("min(anna.frames['li/video'], anna.frames['li/audio']) >= 10").await == true
    })
    .await;
    Box::new(python)
}

/// Prints the times.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_frame_arrives_with_a_near_and_a_distant_leader() {
    Encoder::clip();
    for (max_age, distance_ms) in [("0s", 0), ("0s", 300), ("24h", 0), ("24h", 300)] {
        time_to_first_frame(max_age, distance_ms).await;
    }
}

/// The median over new rooms, from the encoder's connection in Shanghai to the first frame in Guangzhou. The viewer comes when
/// the encoder is accepted.
async fn time_to_first_frame(max_age: &str, leader_rtt_ms: u32) {
    let regions = ["cn-shanghai", "cn-guangzhou"];
    let backbone = Backbone::start_with(
        &["--no-sample", "--regions", &regions.join(",")],
        &[("LONGSPAN_CONTROLLER_SNAPSHOT_MAX_AGE", max_age)],
    );
    let [from, to] = regions.map(|region| {
        let delay = leader_rtt_ms / 2;
        backbone.run_line(&format!(
            "lab link degrade controller-1 {region} --delay {delay}ms"
        ));
        // It must not remember the earlier distance.
        backbone.run_line(&format!("lab node restart {region}-edge-1"));
        backbone.region(region)
    });
    if max_age != "0s" {
        backbone.await_snapshots().await;
    }
    let mut times = Vec::new();
    for room in 0..21 {
        let url = format!("{}/live/{room}/teacher.flv", to.http);
        let connected = Instant::now();
        let _encoder = Encoder::start(&format!("{}/live/{room}/teacher", from.rtmp))
            .await
            .unwrap();
        let first = within("the first frame", async {
            loop {
                match Viewer::open(&url).await {
                    Ok(mut viewer) => return viewer.next_video().await.unwrap(),
                    Err(_) => sleep(RETRY_INTERVAL).await,
                }
            }
        });
        times.push(first.await.arrived - connected);
    }
    times.sort();
    let [min, median, max] = [0, 10, 20].map(|rank| times[rank].as_millis());
    println!(
        "snapshot_max_age {max_age}, leader at {leader_rtt_ms} ms: median {median} ms ({min} to {max})"
    );
}
