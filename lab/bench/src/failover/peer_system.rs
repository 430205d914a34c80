//! Another media backbone (`--guest`) in the same emulated network, for comparison: the same fault hits both at the same
//! moment.
//!
//! Its program is called with one of these arguments appended: `relay ADDRESS [UPSTREAM=COST]…`, `publish ADDRESS`,
//! `receive ADDRESS`. A receiver prints a line for each frame: the Unix time in µs and the frame's number, which rises by
//! one. There is one relay in each region of our lesson's path, and one in a spare region, over which the fastest other
//! path leads.

use std::{
    collections::BTreeSet,
    fmt, fs,
    net::SocketAddr,
    path::PathBuf,
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use longspan_command::{Failure, Outcome};
use longspan_lab::tun::Process;
use longspan_proto::ids::{NodeId, Region};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::Fault;
use crate::{report::Distribution, testbed::Testbed, wait};

/// The UDP port of its relays.
const PORT: u16 = 4443;
/// Time limit for the first frames.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Media flows again after this many frames: two seconds at 50 frames/s.
const FLOWING_FRAMES: usize = 100;
/// Time limit after a fault: 1.5 times the default time-out of the slowest known peer system.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Wait after the start of each program, so that it listens before the next one connects.
const LISTEN_DELAY: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The processes of the peer system.
pub struct PeerSystem {
    relays: Vec<(Region, Process)>,
    received: PathBuf,
    _clients: [Process; 2],
    _folder: TempDir,
}

/// What a fault did to the peer system.
#[derive(Debug, Clone, Copy)]
pub struct FaultImpact {
    /// The longest time without a new frame; `None` if media did not flow again.
    pub gap: Option<Duration>,
    pub lost: u64,
    pub repeated: u64,
}

impl PeerSystem {
    /// Starts it in the regions of `path` (edge, relays, edge) and waits until media flows.
    pub async fn start(testbed: &Testbed, command: &str, path: &[NodeId]) -> Outcome<PeerSystem> {
        let mut regions: Vec<Region> = path
            .iter()
            .filter_map(|node| Some(testbed.site_of(node)?.area.region.clone()))
            .collect();
        regions.dedup();
        let spare = spare_region(testbed, &regions)
            .ok_or_else(|| Failure::failed("no region is left for the guest's backup path"))?;
        let folder = tempfile::tempdir().map_err(Failure::failed)?;
        let at = |region: &Region| {
            let site = testbed.site_in(region)?;
            Ok::<_, Failure>(SocketAddr::new(site.area.relay.quic.ip(), PORT))
        };
        let run = async |region: &Region, part: &str, arguments: &[String]| {
            let mut words = command.split_whitespace();
            let program = words
                .next()
                .ok_or_else(|| Failure::usage("--guest: no command"))?;
            let mut command = Command::new(program);
            command.args(words).arg(part).args(arguments);
            let log = folder.path().join(format!("{part}-{region}"));
            let process = testbed.host(region)?.spawn(command, &log);
            let process = process.map_err(Failure::failed)?;
            tokio::time::sleep(LISTEN_DELAY).await;
            if process.ended().map_err(Failure::failed)?.is_some() {
                let why = fs::read_to_string(&log).unwrap_or_default();
                return Err(Failure::failed(format!(
                    "the guest's {part} in {region}: {}",
                    why.trim()
                )));
            }
            Ok((region.clone(), process))
        };
        let mut relays = Vec::new();
        let (first, last) = (&regions[0], &regions[regions.len() - 1]);
        relays.push(run(first, "relay", &[at(first)?.to_string()]).await?);
        let upstream = |from: &Region, cost: u8| Ok::<_, Failure>(format!("{}={cost}", at(from)?));
        relays.push(
            run(
                &spare,
                "relay",
                &[at(&spare)?.to_string(), upstream(first, 1)?],
            )
            .await?,
        );
        for pair in regions.windows(2) {
            let mut arguments = vec![at(&pair[1])?.to_string(), upstream(&pair[0], 1)?];
            if pair[1] == *last {
                arguments.push(upstream(&spare, 20)?);
            }
            relays.push(run(&pair[1], "relay", &arguments).await?);
        }
        let (_, publisher) = run(first, "publish", &[at(first)?.to_string()]).await?;
        let (_, receiver) = run(last, "receive", &[at(last)?.to_string()]).await?;
        let peer = PeerSystem {
            relays,
            received: folder.path().join(format!("receive-{last}")),
            _clients: [publisher, receiver],
            _folder: folder,
        };
        let flows = async || peer.frames().len() >= FLOWING_FRAMES;
        if !wait::until(START_TIMEOUT, POLL_INTERVAL, flows).await {
            let why = fs::read_to_string(&peer.received).unwrap_or_default();
            return Err(Failure::failed(format!(
                "the guest delivered no media from {first} to {last} within {START_TIMEOUT:?} {}",
                why.lines().next_back().unwrap_or_default()
            )));
        }
        Ok(peer)
    }

    /// Injects a fault into its relay in a region, if it has one there.
    pub fn inject(&mut self, fault: Fault, region: &Region) -> Outcome {
        let found = self.relays.iter().position(|(at, _)| at == region);
        let Some(found) = found else { return Ok(()) };
        match fault {
            Fault::Kill => drop(self.relays.swap_remove(found)),
            Fault::Stop => self.relays[found].1.freeze().map_err(Failure::failed)?,
            // The link is emulated, so the peer system has the same fault already.
            Fault::Blackhole | Fault::Oneway | Fault::Brownout => {}
        }
        Ok(())
    }

    /// Waits until media flows again after the fault at `at`, or for too long.
    pub async fn measure(&self, at: SystemTime) -> FaultImpact {
        let newer = |frames: &[(u64, u64)]| {
            let flows = at + IN_FLIGHT;
            frames.iter().filter(|(us, _)| *us > micros(flows)).count()
        };
        let flows = async || newer(&self.frames()) >= FLOWING_FRAMES;
        wait::until(RECOVERY_TIMEOUT, POLL_INTERVAL, flows).await;
        let frames = self.frames();
        impact(&frames, micros(at), newer(&frames) >= FLOWING_FRAMES)
    }

    fn frames(&self) -> Vec<(u64, u64)> {
        let text = fs::read_to_string(&self.received).unwrap_or_default();
        let line = |line: &str| {
            let (at, n) = line.split_once(' ')?;
            Some((at.parse().ok()?, n.parse().ok()?))
        };
        text.lines().filter_map(line).collect()
    }
}

/// Frames in flight during the fault have arrived after this time, so later ones show that media flows again.
const IN_FLIGHT: Duration = Duration::from_millis(1_000);

/// `frames` are (Unix time in µs, number) in order of arrival, `at` is the time of the fault.
fn impact(frames: &[(u64, u64)], at: u64, flows: bool) -> FaultImpact {
    let mut numbers = BTreeSet::new();
    let (mut last, mut gap, mut repeated) = (None, 0, 0);
    for (us, n) in frames {
        if !numbers.insert(*n) {
            repeated += 1;
            continue;
        }
        if let Some(last) = last.replace(*us)
            && *us > at
        {
            gap = gap.max(us - last);
        }
    }
    // Only up to the newest frame: later ones may still be in flight.
    let lost = match (numbers.first(), numbers.last()) {
        (Some(first), Some(newest)) => newest - first + 1 - numbers.len() as u64,
        _ => 0,
    };
    FaultImpact {
        gap: flows.then_some(Duration::from_micros(gap)),
        lost,
        repeated,
    }
}

/// The region with the fastest connection between the first and the last region, other than those on the path.
fn spare_region(testbed: &Testbed, regions: &[Region]) -> Option<Region> {
    let (first, last) = (regions.first()?, regions.last()?);
    let others = testbed.sites.iter().map(|site| &site.area.region);
    others
        .filter(|region| !regions.contains(region))
        .min_by_key(|region| testbed.rtt_between(first, region) + testbed.rtt_between(region, last))
        .cloned()
}

fn micros(at: SystemTime) -> u64 {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// The results of all trials.
#[derive(Default)]
pub struct Summary {
    gap: Distribution,
    not_healed: u32,
    lost: u64,
    repeated: u64,
}

impl Summary {
    pub fn add(&mut self, result: &FaultImpact) {
        match result.gap {
            Some(gap) => self.gap.record(gap),
            None => self.not_healed += 1,
        }
        self.lost += result.lost;
        self.repeated += result.repeated;
    }

    pub fn json(&self, command: &str) -> Value {
        json!({
            "command": command,
            "gap_ms": self.gap.json(),
            "not_healed": self.not_healed,
            "frames_lost": self.lost,
            "frames_repeated": self.repeated,
        })
    }
}

impl fmt::Display for FaultImpact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.gap {
            Some(gap) => write!(f, "gap {gap:.0?}, ")?,
            None => write!(f, "not recovered within {RECOVERY_TIMEOUT:?}, ")?,
        }
        write!(f, "{} lost, {} duplicated", self.lost, self.repeated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_begins_at_the_last_frame_before_the_fault() {
        let frames = [(0, 7), (20, 8), (40, 9), (940, 11), (941, 8), (960, 12)];
        let result = impact(&frames, 50, true);
        assert_eq!(result.gap, Some(Duration::from_micros(900)));
        assert_eq!((result.lost, result.repeated), (1, 1));
        assert_eq!(impact(&frames, 950, false).gap, None);
        assert_eq!(
            impact(&frames, 950, true).gap,
            Some(Duration::from_micros(20))
        );
    }
}
