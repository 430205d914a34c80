//! Time until a new viewer has a key frame: for the first viewer of an edge, whose subscription has to be set up
//! along the whole path, and for the next one.

use std::time::{Duration, Instant};

use longspan_command::{Failure, Outcome, failure::hint};
use longspan_lab::{
    matrix::Matrix,
    world::{Everywhere, SAME_REGION},
};
use longspan_proto::ids::Region;
use longspan_relay::{forward::LocalEvent, node::Subscription, quic::limits::INITIAL_WINDOW};
use serde_json::{Value, json};

use crate::{
    frames::{self, Shape},
    load::{self, Source},
    node_spec::{Controller, Tuning},
    relay_chain::{Emulation, RelayChain},
    report::{self, Distribution},
};

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Regions from the publisher to the viewer, with one relay in each
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "cn-beijing,cn-shanghai,hk,sg"
    )]
    path: Vec<Region>,
    /// Network profile applied to all links in addition to their delay
    #[arg(long, default_value = "internet")]
    profile: String,
    /// Number of trials, each on fresh connections
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    trials: u32,
    /// Congestion controller
    #[arg(long, value_enum, default_value_t)]
    congestion: Controller,
    /// Random seed for packet loss, jitter and join timing
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

const MAX_PATH: usize = 5;
/// 2.5 Mbit/s at 30 frames/s, with a key frame of 80 KB every 2 s.
const FRAMES: Shape = Shape::video(2_500);
/// Time limit for the key frame.
const TIMEOUT: Duration = Duration::from_secs(20);

pub async fn run(args: &Args) -> Outcome<Value> {
    let rtt = path_rtt(&args.path)?;
    let everywhere = Everywhere::named(&args.profile).map_err(Failure::usage)?;
    let (mut cold, mut warm) = (Distribution::new(), Distribution::new());
    for trial in 0..args.trials {
        let seed = args.seed.wrapping_add(u64::from(trial));
        let (first, second) =
            run_trial(&args.path, everywhere.clone(), args.congestion, seed).await?;
        eprintln!(
            "{} of {}: cold {first:.1?}, warm {second:.1?}",
            trial + 1,
            args.trials
        );
        cold.record(first);
        warm.record(second);
    }
    Ok(report::report(
        args.seed,
        json!({
            "path": args.path,
            "profile": args.profile,
            "congestion": args.congestion,
            "path_rtt_ms": report::round(rtt.as_secs_f64() * 1_000.0, 1),
            "cold_ms": cold.json(),
            "warm_ms": warm.json(),
            "initial_window_bytes": INITIAL_WINDOW,
        }),
    ))
}

/// One trial with new relays. Returns how long the first and the second viewer waited.
async fn run_trial(
    path: &[Region],
    everywhere: Everywhere,
    controller: Controller,
    seed: u64,
) -> Outcome<(Duration, Duration)> {
    let emulation = Emulation {
        everywhere,
        seed,
        rtt: None,
        second_path: None,
    };
    let tuning = Tuning {
        controller,
        ..Tuning::default()
    };
    let relays = RelayChain::start(path, Some(emulation), tuning).await?;
    let (origin, viewer) = (relays.origin().await?, relays.viewer().await?);
    let track = load::track("join");
    let source = Source::start(origin.handle.publish(track.clone()), FRAMES);
    // Publishes a whole group first, in which the links measure themselves. The trials join all over the next.
    let frames =
        f64::from(FRAMES.group) + f64::from(FRAMES.fps) * frames::offset(seed).as_secs_f64();
    source.sent(frames as u64).await?;
    let (first, subscription) =
        newest_key_frame(|| load::subscribe(&viewer.handle, track.clone())).await?;
    let (second, _) = newest_key_frame(|| load::subscribe(&viewer.handle, track.clone())).await?;
    drop(subscription);
    Ok((first, second))
}

/// Time from subscribing until the whole key frame has arrived.
async fn newest_key_frame(
    subscribe: impl FnOnce() -> Subscription,
) -> Outcome<(Duration, Subscription)> {
    let began = Instant::now();
    let mut subscription = subscribe();
    let key_frame = async {
        while let Some(event) = subscription.next().await {
            match event {
                LocalEvent::Frame { frame, .. } if frame.flags.key => return Ok(began.elapsed()),
                LocalEvent::End { message, .. } => return Err(Failure::failed(message)),
                _ => {}
            }
        }
        Err(Failure::failed("the subscription ended without a reason"))
    };
    let result = tokio::time::timeout(TIMEOUT, key_frame).await;
    let result =
        result.map_err(|_| Failure::failed(format!("no key frame within {TIMEOUT:?}")))??;
    Ok((result, subscription))
}

/// Round-trip time over the links between the regions, and between the edges and their relays.
fn path_rtt(path: &[Region]) -> Outcome<Duration> {
    if !(2..=MAX_PATH).contains(&path.len()) {
        let found = path.len();
        return Err(Failure::usage(format!(
            "--path lists {found} regions; expected 2 to {MAX_PATH}"
        )));
    }
    let matrix = Matrix::bundled();
    let known = || matrix.places().keys().map(Region::as_str);
    let mut rtt = 4 * SAME_REGION;
    for (i, pair) in path.windows(2).enumerate() {
        if path[..=i].contains(&pair[1]) {
            return Err(Failure::usage(format!("--path lists {} twice", pair[1])));
        }
        for region in pair {
            if !matrix.places().contains_key(region) {
                let hint = hint(region, known());
                return Err(Failure::not_found(format!("unknown region {region}{hint}")));
            }
        }
        rtt += matrix.rtt(&pair[0], &pair[1]).unwrap_or_default();
    }
    Ok(rtt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_includes_the_links_of_both_edges() {
        let rtt = path_rtt(&crate::regions(&["cn-beijing", "cn-shanghai", "hk", "sg"])).unwrap();
        assert_eq!(rtt, Duration::from_millis(110 + 38 + 33 + 1));
    }

    #[test]
    fn invalid_paths_are_refused() {
        let why = |names: &[&str]| path_rtt(&crate::regions(names)).unwrap_err().to_string();
        assert_eq!(why(&["sg"]), "--path lists 1 regions; expected 2 to 5");
        assert_eq!(
            why(&["sg", "cn-bejing"]),
            "unknown region cn-bejing (did you mean cn-beijing?)"
        );
        assert_eq!(why(&["sg", "hk", "sg"]), "--path lists sg twice");
    }
}
