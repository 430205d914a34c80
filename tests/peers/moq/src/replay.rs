//! Publishes the frames that standard input lists and says when each arrives, for `longspan-bench border --guest`
//! (`lab/bench/src/border/guest.rs` has the formats).

use std::{io, time::Duration};

use anyhow::{Context, Result, bail};
use bytes::{Buf, BufMut, BytesMut};
use moq_net::track::{Info, Subscriber, Subscription};
use tokio::time::{Instant, sleep_until};
use url::Url;

use crate::load::{BROADCAST, MAX_AGE, addresses, client};

/// Each with its priority: sound and messages go first.
const TRACKS: [(&str, u8); 3] = [("video", 0), ("audio", 1), ("messages", 1)];

/// Runs until it is killed.
pub async fn run(first: Url, last: Url) -> Result<()> {
    let plan = io::read_to_string(io::stdin())?;
    let (published, received) = (moq_tokio::origin::spawn(), moq_tokio::origin::spawn());
    let broadcast = published.create_broadcast(BROADCAST)?;
    let mut tracks = Vec::new();
    for (name, _) in TRACKS {
        let info = Info::default().with_max_age(MAX_AGE);
        tracks.push((broadcast.create_track(name, info)?, None));
    }
    broadcast.announce(Default::default())?;
    let publisher = client()?.with_publisher(&published);
    let _publisher = publisher.connect(addresses(first)?).established().await?;
    let viewer = client()?.with_subscriber(received.clone());
    let _viewer = viewer.connect(addresses(last)?).established().await?;
    let far = received.consume().routed_broadcast(BROADCAST).await?;
    let clock = Instant::now();
    for (name, priority) in TRACKS {
        let wanted = Subscription::default()
            .with_max_age(MAX_AGE)
            .with_priority(priority);
        tokio::spawn(receive(far.track(name)?.subscribe(wanted).await?, clock));
    }

    let began = Instant::now();
    for (number, line) in plan.lines().enumerate() {
        let fields: Result<Vec<usize>, _> = line.split(' ').map(str::parse).collect();
        let [at_us, track, index, bytes] = fields?[..] else {
            bail!("{line:?} is no frame")
        };
        sleep_until(began + Duration::from_micros(at_us as u64)).await;
        let (track, group) = &mut tracks[track];
        if index == 0
            && let Some(before) = group.replace(track.append_group()?)
        {
            let _ = before.finish();
        }
        let mut payload = BytesMut::with_capacity(bytes);
        payload.put_u64(number as u64);
        payload.put_u64(clock.elapsed().as_micros() as u64);
        payload.resize(bytes, 0);
        group
            .as_mut()
            .context("a group")?
            .write_frame(moq_net::Timestamp::now(), payload.freeze())?;
    }
    std::future::pending().await
}

async fn receive(mut track: Subscriber, clock: Instant) {
    while let Ok(Some(mut group)) = track.recv_group().await {
        tokio::spawn(async move {
            while let Ok(Some(mut frame)) = group.read_frame().await {
                let (number, sent) = (frame.payload.get_u64(), frame.payload.get_u64());
                println!("{number} {}", clock.elapsed().as_micros() as u64 - sent);
            }
        });
    }
}
