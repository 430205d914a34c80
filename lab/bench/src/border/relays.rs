//! The lesson through two of our relays, each a process.

use bytes::Bytes;
use longspan_command::{Failure, Outcome};
use longspan_lab::world::Everywhere;
use longspan_proto::ids::NodeId;
use longspan_relay::{
    node::{Call, CallError, CallOpen, Handle, Subscription, Verb},
    repair::{Config, policy::Mode},
};
use serde_json::Value;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    lesson::{Arrival, KINDS, MESSAGES, PATIENCE, Planned, Run, WARM_UP},
    link::Link,
};
use crate::{
    frames, load,
    node_spec::ORIGIN,
    regions,
    relay_chain::{Emulation, RelayChain},
};

/// Any different regions would do. The last one has the second path.
const REGIONS: [&str; 3] = ["sg", "cn-beijing", "hk"];

pub async fn run(link: &Link, repair: Config, plan: &[Planned], by_call: bool) -> Outcome<Run> {
    let second_path = (repair.forced == Some(Mode::Duplicate)).then(|| link.second_path());
    let regions = regions(&REGIONS[..2 + usize::from(second_path.is_some())]);
    let emulation = Emulation {
        everywhere: Everywhere::named("internet").map_err(Failure::failed)?,
        seed: link.seed,
        rtt: Some(link.rtt),
        second_path,
    };
    let relays = RelayChain::start(&regions, Some(emulation), repair).await?;
    let (origin, viewer) = (relays.origin().await?, relays.viewer().await?);
    let publishers = KINDS.map(|kind| origin.handle.publish(load::track(kind.name)));
    let mut subscriptions =
        KINDS.map(|kind| load::subscribe(&viewer.handle, load::track(kind.name)));
    // The link gets its losses only once the viewer has subscribed.
    load::subscribed(&mut subscriptions).await?;
    let (at_viewer, mut at_origin) = call(&viewer.handle, &origin.handle).await?;
    relays.set_first_link(&link.profile)?;

    let began = Instant::now();
    let (arrived, mut arrivals) = mpsc::unbounded_channel();
    let mut receivers =
        JoinSet::from_iter(subscriptions.map(|it| receive(it, began, arrived.clone())));
    receivers.spawn(receive_call(at_viewer, began, arrived));
    let used = || Outcome::Ok((sent_bytes(&relays.link_reports()), relays.usage()?.cpu_us));
    let mut before = None;
    for (number, planned) in plan.iter().enumerate() {
        sleep_until(began + planned.at).await;
        if planned.at >= WARM_UP && before.is_none() {
            before = Some(used()?);
        }
        let frame = planned.frame(number, began.elapsed());
        if by_call && planned.kind == MESSAGES {
            at_origin
                .send(frame.payload)
                .await
                .map_err(Failure::failed)?;
            continue;
        }
        frames::send(&publishers[planned.kind], planned.group, frame);
    }
    let (before, after) = (before.unwrap_or_default(), used()?);
    let mut run = Run {
        small_bytes: 0,
        arrivals: Vec::new(),
        sent_bytes: after.0.saturating_sub(before.0),
        cpu_us: Some(after.1 - before.1),
    };
    let end = Instant::now() + PATIENCE;
    while run.arrivals.len() < plan.len()
        && let Ok(Some(arrival)) = timeout_at(end, arrivals.recv()).await
    {
        run.arrivals.push(arrival);
    }
    Ok(run)
}

async fn receive(
    mut subscription: Subscription,
    began: Instant,
    arrived: mpsc::UnboundedSender<Arrival>,
) {
    while let Some(frame) = load::next_frame(&mut subscription).await {
        let _ = arrived.send(Arrival::of(frame.payload, began.elapsed()));
    }
}

/// Both ends of a call to the origin: tables lead there only. Its two directions are protected alike.
async fn call(from: &Handle, to: &Handle) -> Outcome<(Call, Call)> {
    let track = load::track(KINDS[MESSAGES].name);
    let open = CallOpen {
        verb: Verb::Publish,
        path: Vec::new(),
        crossed: Vec::new(),
        room: track.room,
        generation: track.generation,
        ticket: Bytes::new(),
        group: 0,
    };
    let mut calls = to.serve(Verb::Publish);
    let accept = async {
        let stopped = || CallError::Broken("the origin has stopped".into());
        calls.recv().await.ok_or_else(stopped)?.accept().await
    };
    let callee = NodeId::new(ORIGIN).expect("a name");
    tokio::try_join!(from.call(&callee, open), accept).map_err(Failure::failed)
}

async fn receive_call(mut call: Call, began: Instant, arrived: mpsc::UnboundedSender<Arrival>) {
    while let Ok(Some(message)) = call.recv().await {
        let _ = arrived.send(Arrival::of(message, began.elapsed()));
    }
}

/// To other relays, by the last report.
fn sent_bytes(reports: &[Value]) -> u64 {
    let to = |relay| reports.last()?["links"][relay]["sent_bytes"].as_u64();
    ["relay-2", "relay-3"].into_iter().filter_map(to).sum()
}
