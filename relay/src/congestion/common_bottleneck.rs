//! Finds a bottleneck that several links of a node share, such as an uplink that nobody has configured.
//!
//! Each link alone cannot: it loses packets at any rate of its own, so it takes that loss for random, and adds FEC. So links
//! that overflow a queue together are tested together. Their total is limited to less than they deliver. If the loss stays, it
//! was random after all. Otherwise the limit rises again, ever faster, until it fills the queue or is no longer needed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::time::Time;

use super::uplink::{Share, divide};

/// How often [`CommonBottleneck::update`] is called.
pub const INTERVAL: Duration = Duration::from_millis(250);
/// A link overflows a queue if it loses this share, of at least so many bytes, while even its quickest packet waits so long.
const OVERFLOW: (f64, u64, Duration) = (0.15, 6_000, Duration::from_millis(10));
/// The limit is too high from this packet loss on, in at least so many bytes, if there is a queue. Without one the loss is random.
const TOO_MUCH: (f64, u64) = (0.05, 6_000);
/// A wait in the pacer looks like a queue, so only bytes beyond this multiple of the links' usual loss count. It may
/// also come in a burst, as large as the usual loss of so many bytes.
const CHANCE: (f64, f64) = (2.0, 400_000.0);
/// The usual loss of a link is that of about so many bytes.
const HORIZON: u64 = 3_000_000;
/// So many bit/s of a link's demand may be all audio.
const MAYBE_AUDIO: u64 = 1_000_000;
/// The limit as a share of what was delivered.
const MARGIN: f64 = 0.9;
/// After a reduction, so many intervals have the packets from before it.
const SETTLING: u32 = 3;
/// The limit rises every so many intervals, by this share at first and by twice as much each time.
const RISE: (u32, f64) = (2, 0.02);
/// A limit of so many times the links' need is lifted.
const PLENTY: f64 = 3.0;
/// After loss that was random, the links are not limited for this long.
const PAUSE: Duration = Duration::from_secs(300);

/// What became of a link's packets in an interval.
#[derive(Debug, Clone, Copy, Default)]
pub struct Passage {
    /// Bytes that were acknowledged.
    pub delivered: u64,
    /// Bytes that were declared lost.
    pub lost: u64,
    /// The least delay beyond the link's own; `None` without acknowledgements.
    pub queue: Option<Duration>,
}

impl Passage {
    fn and(self, other: Passage) -> Passage {
        Passage {
            delivered: self.delivered + other.delivered,
            lost: self.lost + other.lost,
            queue: self.queue.max(other.queue),
        }
    }

    fn loss(&self) -> f64 {
        self.lost as f64 / (self.lost + self.delivered).max(1) as f64
    }

    fn overflows(&self) -> bool {
        let (share, bytes, queue) = OVERFLOW;
        self.loss() >= share && self.lost >= bytes && self.queue >= Some(queue)
    }
}

/// One connection.
#[derive(Debug, Clone, Copy)]
pub struct Link {
    /// Any number that no other one has.
    pub key: u64,
    /// The bitrate of its tracks, in bit/s.
    pub demand: u64,
    /// Since the last update.
    pub passage: Passage,
}

impl Link {
    /// Headers and retransmissions add half to the bitrate of audio.
    fn need(&self) -> u64 {
        self.demand.saturating_add(self.demand.min(MAYBE_AUDIO) / 2)
    }
}

/// The links of one net. See the [module](self).
#[derive(Debug, Default)]
pub struct CommonBottleneck {
    /// The links that overflowed a queue in the last interval, and what all links delivered in it.
    before: (BTreeSet<u64>, Vec<(u64, u64)>),
    limit: Option<Limit>,
    /// What became of each link's packets while it overflowed no queue.
    usual: BTreeMap<u64, Passage>,
    paused_until: Time,
    reductions: u32,
}

#[derive(Debug)]
struct Limit {
    links: BTreeSet<u64>,
    /// In bit/s.
    rate: f64,
    /// Intervals since the last reduction.
    age: u32,
    /// The loss that caused it, until the result is known.
    cause: Option<f64>,
    rise: f64,
    /// Bytes lost beyond [`CHANCE`] in consecutive intervals.
    excess: f64,
}

impl CommonBottleneck {
    /// Returns each link's share, if it is limited.
    pub fn update(&mut self, now: Time, links: &[Link]) -> Vec<Option<Share>> {
        self.note_usual_loss(links);
        let overflowing = links.iter().filter(|link| link.passage.overflows());
        let overflowing = BTreeSet::from_iter(overflowing.map(|link| link.key));
        let delivered = Vec::from_iter(links.iter().map(|link| (link.key, link.passage.delivered)));
        let (before, delivered_before) =
            std::mem::replace(&mut self.before, (overflowing.clone(), delivered.clone()));
        let together = &before | &overflowing;
        if self.limit.is_none()
            && self.paused_until <= now
            && together.len() > 1
            && !before.is_empty()
            && !overflowing.is_empty()
        {
            self.limit = Some(Limit {
                links: together,
                rate: f64::INFINITY,
                age: SETTLING,
                cause: None,
                rise: 0.0,
                excess: 0.0,
            });
        }
        let Some(limit) = &mut self.limit else {
            return vec![None; links.len()];
        };
        limit
            .links
            .retain(|key| links.iter().any(|link| link.key == *key));
        // Tracks have moved to another link behind the same bottleneck.
        if !overflowing.is_subset(&limit.links) && !overflowing.is_disjoint(&limit.links) {
            limit.links.extend(&overflowing);
            limit.cause = None;
        }
        let limited = Vec::from_iter(links.iter().filter(|link| limit.links.contains(&link.key)));
        let total = limited
            .iter()
            .map(|link| link.passage)
            .fold(Passage::default(), Passage::and);
        let usual = limited
            .iter()
            .map(|link| self.usual[&link.key])
            .fold(Passage::default(), Passage::and)
            .loss();
        let needs = Vec::from_iter(limited.iter().map(|link| link.need()));
        limit.age += 1;
        let excess = total.lost as f64 - CHANCE.0 * usual * (total.lost + total.delivered) as f64;
        limit.excess = match limit.age > SETTLING && total.loss() >= TOO_MUCH.0 {
            true => (limit.excess + excess).max(0.0),
            false => 0.0,
        };
        let is_too_much = limit.excess >= TOO_MUCH.1 as f64 + CHANCE.1 * usual;
        if limit.age > SETTLING {
            let is_random = (limit.cause.take()).is_some_and(|cause| total.loss() > cause / 2.0);
            if is_too_much && is_random || total.delivered == 0 {
                (self.limit, self.paused_until) = (None, now + PAUSE);
                return vec![None; links.len()];
            } else if is_too_much && total.queue >= Some(OVERFLOW.2) {
                let both = delivered.iter().chain(&delivered_before);
                let bytes = both.filter(|(key, _)| limit.links.contains(key));
                let bytes: u64 = bytes.map(|(_, bytes)| bytes).sum();
                let carried = 8.0 * bytes as f64 / (2 * INTERVAL).as_secs_f64();
                limit.rate = MARGIN * (carried / (1.0 - usual)).min(limit.rate);
                (limit.age, limit.cause, limit.rise) = (0, Some(total.loss()), RISE.1);
                self.reductions += 1;
            } else if limit.age.is_multiple_of(RISE.0) {
                limit.rate *= 1.0 + limit.rise;
                limit.rise *= 2.0;
            }
        }
        if limit.rate.is_infinite() {
            // Together they lose little: most of their traffic is not affected.
            self.limit = None;
            return vec![None; links.len()];
        }
        // In proportion, because a link with more tracks also has more audio. `divide` adds an eighth.
        let part = (limit.rate / (needs.iter().sum::<u64>() as f64 * 9.0 / 8.0)).min(1.0);
        let parts = needs
            .iter()
            .map(|need| ((*need as f64 * part) as u64).max(MAYBE_AUDIO.min(*need)));
        let mut shares = divide(limit.rate as u64, &Vec::from_iter(parts)).into_iter();
        let share = |link: &Link| {
            let share = limit.links.contains(&link.key).then(|| shares.next())??;
            let reductions = self.reductions;
            Some(Share {
                reductions,
                ..share
            })
        };
        let shares = links.iter().map(share).collect();
        if limit.rate > PLENTY * needs.iter().sum::<u64>() as f64 && limit.rise > 1.0 {
            self.limit = None;
        }
        shares
    }

    /// The beginning of an overflow is left out by its size. A limit is surely below the bottleneck only before it rises much.
    fn note_usual_loss(&mut self, links: &[Link]) {
        let has_room = self
            .limit
            .as_ref()
            .is_none_or(|limit| (SETTLING..=SETTLING + RISE.0).contains(&limit.age));
        let usual = links.iter().map(|link| {
            let mut usual = self.usual.get(&link.key).copied().unwrap_or_default();
            if has_room
                && !link.passage.overflows()
                && link.passage.loss() < OVERFLOW.0 + CHANCE.0 * usual.loss()
            {
                usual = usual.and(link.passage);
            }
            if usual.delivered > HORIZON {
                (usual.delivered, usual.lost) = (usual.delivered / 2, usual.lost / 2);
            }
            (link.key, usual)
        });
        self.usual = usual.collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two links that want 2 Mbit/s each lose this share at random, and what exceeds `capacity_at(interval)` together.
    /// `delay_ms` is their extra delay while they fit. Returns what they send in each interval, in Mbit/s.
    fn sent(random_loss: f64, delay_ms: u64, capacity_at: impl Fn(u32) -> f64) -> Vec<f64> {
        let (mut bottleneck, mut rates) = (CommonBottleneck::default(), [2e6; 2]);
        let step = |interval: u32| {
            let total: f64 = rates.iter().sum();
            let passes = (1.0 - random_loss) * (capacity_at(interval) / total).min(1.0);
            let queue_ms = if total > capacity_at(interval) {
                50
            } else {
                delay_ms
            };
            let links = [0, 1].map(|key| {
                let bytes = rates[key] / 8.0 * INTERVAL.as_secs_f64();
                let passage = Passage {
                    delivered: (bytes * passes) as u64,
                    lost: (bytes * (1.0 - passes)) as u64,
                    queue: Some(Duration::from_millis(queue_ms)),
                };
                Link {
                    key: key as u64,
                    demand: 2_000_000,
                    passage,
                }
            });
            let shares = bottleneck.update(Time::ZERO + interval * INTERVAL, &links);
            rates = [0, 1].map(|at| shares[at].map_or(2e6, |share| (share.rate as f64).min(2e6)));
            total / 1e6
        };
        (0..120).map(step).collect()
    }

    #[test]
    fn links_together_stay_near_their_bottleneck_until_it_widens() {
        let sent = sent(0.0, 0, |interval| if interval < 80 { 1.5e6 } else { 1e8 });
        assert!(
            sent[2..80].iter().all(|mbps| (1.3..1.8).contains(mbps)),
            "{sent:?}"
        );
        assert!(sent[100..].iter().all(|mbps| *mbps == 4.0), "{sent:?}");
    }

    #[test]
    fn random_loss_does_not_hold_them_down_after_the_bottleneck_has_widened() {
        let sent = sent(0.12, 0, |interval| if interval < 12 { 2e6 } else { 1e8 });
        assert!(
            sent[2..12].iter().all(|mbps| (1.5..2.4).contains(mbps)),
            "{sent:?}"
        );
        assert!(sent[24..].iter().all(|mbps| *mbps == 4.0), "{sent:?}");
    }

    #[test]
    fn random_loss_limits_them_once_and_for_a_second() {
        let sent = sent(0.2, 50, |_| 1e8);
        assert_eq!(
            sent.iter().filter(|mbps| **mbps < 4.0).count(),
            4,
            "{sent:?}"
        );
    }
}
