//! `bench floor --quic --lessons`: the frames of `bench trunk` at their pace through bare quinn. The server copies each
//! stream from one connection to another on one thread, and does not look for frames.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use longspan_relay::quic::limits::UNI_STREAMS_OF_RELAYS;
use quinn::Connection;
use serde_json::{Value, json};
use tokio::{runtime::Handle, time::sleep_until};

use crate::{
    border::lesson::WARM_UP,
    broadcast::{self, Fallible, Work},
    node_process::Processes,
    report, trunk,
    usage::Usage,
};

pub async fn run(lessons: u32, seconds: u64) -> Outcome<Value> {
    let mut processes = Processes::new()?;
    let (server, _, connections) = broadcast::start(&mut processes, Work::Trunk, 2).await?;
    let (schedule, began) = (trunk::schedule(lessons, seconds), Instant::now());
    let (publisher, runtime) = (connections[0].clone(), Handle::current());
    // Tokio's timers would send the frames of each millisecond together.
    thread::spawn(move || runtime.block_on(publish(publisher, schedule, began)));
    let bytes = Arc::new(AtomicU64::new(0));
    tokio::spawn(receive(connections[1].clone(), bytes.clone()));

    sleep_until((began + WARM_UP).into()).await;
    let before = Usage::of_child(&server)?;
    bytes.store(0, Ordering::Relaxed);
    sleep_until((began + WARM_UP + Duration::from_secs(seconds)).into()).await;
    let after = Usage::of_child(&server)?;
    let gbit = bytes.load(Ordering::Relaxed) as f64 * 8.0 / 1e9;
    if gbit == 0.0 {
        return Err(Failure::failed("nothing arrived during the measurement"));
    }
    let cpu_s = (after.cpu_us - before.cpu_us) as f64 / 1e6;
    Ok(report::report(
        0,
        json!({
            "mbit_per_s": report::round(gbit * 1e3 / seconds as f64, 1),
            "cpu_s_per_gbit": report::round(cpu_s / gbit, 3),
            "rss_bytes": after.rss_bytes,
        }),
    ))
}

/// Blocks its thread between frames.
async fn publish(conn: Connection, schedule: Vec<trunk::Scheduled>, began: Instant) -> Fallible {
    let mut groups = HashMap::new();
    for frame in schedule {
        thread::sleep(frame.at.saturating_sub(began.elapsed()));
        if frame.planned.index == 0 {
            groups.insert(frame.track, conn.open_uni().await?);
        }
        let group = groups.get_mut(&frame.track).ok_or("no group has begun")?;
        let payload = vec![0; frame.planned.bytes];
        group.write_chunk(payload.into()).await?;
    }
    Ok(())
}

async fn receive(conn: Connection, bytes: Arc<AtomicU64>) -> Fallible {
    conn.set_max_concurrent_uni_streams(UNI_STREAMS_OF_RELAYS.into());
    loop {
        let (mut group, bytes) = (conn.accept_uni().await?, bytes.clone());
        tokio::spawn(async move {
            while let Ok(Some(chunk)) = group.read_chunk(usize::MAX, true).await {
                bytes.fetch_add(chunk.bytes.len() as u64, Ordering::Relaxed);
            }
        });
    }
}
