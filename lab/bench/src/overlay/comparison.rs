//! Compares each path in use with the direct link and with the fastest possible path. Pure. Regions are numbered
//! by their index in the list.

use std::{collections::BTreeMap, time::Duration};

use longspan_lab::matrix::{Matrix, Split};
use longspan_proto::ids::Region;
use longspan_topology::paths::MAX_INTERMEDIATES;
use serde_json::{Value, json};

use crate::report::round;

/// A path is good if it takes longer than the fastest one by at most this share …
pub const MAX_STRETCH: f64 = 0.05;
/// … plus this.
pub const MAX_EXTRA: Duration = Duration::from_millis(3);
/// The limit for undisturbed conversation, one way (ITU-T G.114).
pub const MAX_CONVERSATION: Duration = Duration::from_millis(150);

/// The nodes of a path in the direction of the frames, with both ends.
pub type PathNodes = Vec<usize>;

/// The configured one-way delays between all regions, without jitter.
#[derive(Debug, Clone)]
pub struct Delays {
    one_way: Vec<Vec<Duration>>,
}

/// A pair of regions, in one direction.
#[derive(Debug, Clone, PartialEq)]
pub struct Pair {
    /// The region of the publisher.
    pub from: usize,
    /// The region of the subscriber.
    pub to: usize,
    /// Delay of the direct link.
    pub direct: Duration,
    /// The path in use, if there is one.
    pub path: Option<PathNodes>,
    /// Delay of the path in use.
    pub overlay: Option<Duration>,
    /// The fastest path with at most [`MAX_INTERMEDIATES`] relays between its ends.
    pub optimum_path: PathNodes,
    /// Delay of that path.
    pub optimum: Duration,
}

/// How the paths of opposite directions differ.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Directions {
    /// Pairs with different paths in the two directions.
    pub differ: usize,
    /// Of these, pairs whose total delay is lower than if the two directions exchanged their paths.
    pub faster: usize,
    /// Pairs that need different paths: the best path of either direction is not good in the other one.
    pub needed: usize,
    /// Of these, pairs with different paths.
    pub needed_differ: usize,
}

impl Delays {
    /// The delays between `regions`, which must all be in the matrix.
    pub fn new(matrix: &Matrix, split: Split, regions: &[Region]) -> Delays {
        let from = |from: &Region| {
            let to = regions.iter().map(|to| matrix.one_way(from, to, split));
            to.map(|time| time.expect("the matrix holds these regions"))
                .collect()
        };
        Delays {
            one_way: regions.iter().map(from).collect(),
        }
    }

    /// The delay of a path.
    pub fn path_delay(&self, path: &[usize]) -> Duration {
        let links = path.windows(2);
        links.map(|link| self.one_way[link[0]][link[1]]).sum()
    }

    /// The fastest path, found by trying all.
    pub fn fastest(&self, from: usize, to: usize) -> (Duration, PathNodes) {
        let mut best = (self.one_way[from][to], vec![from, to]);
        self.extend(&mut vec![from], to, &mut best);
        best
    }

    fn extend(&self, path: &mut PathNodes, to: usize, best: &mut (Duration, PathNodes)) {
        if path.len() > MAX_INTERMEDIATES {
            return;
        }
        for next in 0..self.one_way.len() {
            if next == to || path.contains(&next) {
                continue;
            }
            path.push(next);
            let last = self.one_way[next][to];
            let time = self.path_delay(path) + last;
            if time < best.0 {
                *best = (time, path.iter().copied().chain([to]).collect());
            }
            self.extend(path, to, best);
            path.pop();
        }
    }

    /// Compares the paths in use, for all directed pairs.
    pub fn compare(&self, paths: &BTreeMap<(usize, usize), PathNodes>) -> Vec<Pair> {
        let all = 0..self.one_way.len();
        let pairs = all
            .clone()
            .flat_map(|from| all.clone().map(move |to| (from, to)));
        pairs
            .filter(|(from, to)| from != to)
            .map(|(from, to)| {
                let path = paths.get(&(from, to)).cloned();
                let (optimum, optimum_path) = self.fastest(from, to);
                Pair {
                    from,
                    to,
                    direct: self.one_way[from][to],
                    overlay: path.as_ref().map(|path| self.path_delay(path)),
                    path,
                    optimum_path,
                    optimum,
                }
            })
            .collect()
    }

    pub fn directions(&self, pairs: &[Pair]) -> Directions {
        let by_ends: BTreeMap<_, _> = pairs.iter().map(|p| ((p.from, p.to), p)).collect();
        let reversed = |path: &PathNodes| path.iter().rev().copied().collect::<PathNodes>();
        let mut found = Directions::default();
        for forward in pairs.iter().filter(|pair| pair.from < pair.to) {
            let Some(backward) = by_ends.get(&(forward.to, forward.from)) else {
                continue;
            };
            let fits = |best: &Pair, other: &Pair| {
                self.path_delay(&reversed(&best.optimum_path)) <= limit(other.optimum)
            };
            let needed = !fits(forward, backward) && !fits(backward, forward);
            found.needed += usize::from(needed);
            let (Some(forward_path), Some(return_path)) = (&forward.path, &backward.path) else {
                continue;
            };
            if *forward_path == reversed(return_path) {
                continue;
            }
            found.differ += 1;
            found.needed_differ += usize::from(needed);
            let chosen = self.path_delay(forward_path) + self.path_delay(return_path);
            let swapped =
                self.path_delay(&reversed(return_path)) + self.path_delay(&reversed(forward_path));
            found.faster += usize::from(chosen < swapped);
        }
        found
    }
}

impl Pair {
    /// Whether there is a path in use, and it is good.
    pub fn is_within(&self) -> bool {
        self.overlay
            .is_some_and(|overlay| overlay <= limit(self.optimum))
    }

    /// Delay of the path in use divided by that of the fastest path.
    pub fn stretch(&self) -> Option<f64> {
        Some(self.overlay?.as_secs_f64() / self.optimum.as_secs_f64())
    }
}

fn limit(optimum: Duration) -> Duration {
    optimum.mul_f64(1.0 + MAX_STRETCH) + MAX_EXTRA
}

pub fn ms(time: Duration) -> f64 {
    round(time.as_secs_f64() * 1_000.0, 3)
}

/// `p50`, `p90` (nearest rank) and `max`; null without values.
pub fn quantiles(values: impl Iterator<Item = f64>) -> Value {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let at = |share: f64| {
        let rank = (share * values.len() as f64).ceil() as usize;
        values.get(rank.max(1) - 1).map(|value| round(*value, 3))
    };
    json!({ "p50": at(0.5), "p90": at(0.9), "max": at(1.0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From delays in ms, one row for each sender.
    fn delays<const N: usize>(rows: [[u64; N]; N]) -> Delays {
        let rows = rows.iter().map(|row| row.iter().copied());
        Delays {
            one_way: rows
                .map(|row| row.map(Duration::from_millis).collect())
                .collect(),
        }
    }

    #[test]
    fn the_fastest_path_has_at_most_three_relays_between_its_ends() {
        // Short links form a chain. All others are long.
        let mut rows = [[100; 6]; 6];
        for at in 0..6 {
            rows[at][at] = 0;
            if at < 5 {
                rows[at][at + 1] = 10;
            }
        }
        let chain = delays(rows);
        assert_eq!(
            chain.fastest(0, 4),
            (Duration::from_millis(40), vec![0, 1, 2, 3, 4])
        );
        // Five links would take 50 ms, but four relays are too many.
        assert_eq!(chain.fastest(0, 5).0, Duration::from_millis(100));
        assert_eq!(
            chain.fastest(1, 0),
            (Duration::from_millis(100), vec![1, 0])
        );
    }

    #[test]
    fn a_pair_is_within_five_percent_and_three_milliseconds() {
        let world = delays([[0, 100, 40], [100, 0, 40], [40, 40, 0]]);
        let paths = BTreeMap::from([((0, 1), vec![0, 2, 1]), ((1, 0), vec![1, 0])]);
        let pairs = world.compare(&paths);
        assert_eq!(pairs.len(), 6);
        let pair = |from, to| pairs.iter().find(|p| (p.from, p.to) == (from, to)).unwrap();
        assert!(pair(0, 1).is_within());
        assert_eq!(pair(0, 1).stretch(), Some(1.0));
        assert_eq!(pair(1, 0).stretch(), Some(1.25));
        assert!(!pair(1, 0).is_within());
        assert!(!pair(0, 2).is_within(), "no path is no good path");
        assert_eq!(limit(Duration::from_millis(80)), Duration::from_millis(87));
    }

    #[test]
    fn opposite_directions_are_compared() {
        // The fast paths are over 2 in one direction and over 3 in the other.
        let world = delays([
            [0, 90, 20, 80],
            [90, 0, 80, 20],
            [80, 20, 0, 90],
            [20, 80, 90, 0],
        ]);
        let chosen = BTreeMap::from([((0, 1), vec![0, 2, 1]), ((1, 0), vec![1, 3, 0])]);
        let found = world.directions(&world.compare(&chosen));
        assert_eq!((found.differ, found.faster), (1, 1));
        assert!(found.needed >= 1 && found.needed_differ == 1, "{found:?}");
        let swapped = BTreeMap::from([((0, 1), vec![0, 3, 1]), ((1, 0), vec![1, 2, 0])]);
        let found = world.directions(&world.compare(&swapped));
        assert_eq!((found.differ, found.faster), (1, 0));
        let same = BTreeMap::from([((0, 1), vec![0, 1]), ((1, 0), vec![1, 0])]);
        let found = world.directions(&world.compare(&same));
        assert_eq!((found.differ, found.needed_differ), (0, 0));
    }

    #[test]
    fn quantiles_are_measured_values() {
        let found = quantiles((1..=10).rev().map(f64::from));
        assert_eq!(found, json!({"p50": 5.0, "p90": 9.0, "max": 10.0}));
        let none = json!({"p50": null, "p90": null, "max": null});
        assert_eq!(quantiles(std::iter::empty()), none);
    }
}
