//! Regions and the round trips between them, from two CSV tables.

mod cells;
mod parse;

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::ids::Region;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

pub use parse::{Error, MAX_RTT, Place};

use crate::wan::unit;
use parse::region_named;

const REGIONS: &str = include_str!("../../data/regions.csv");
const RTT: &str = include_str!("../../data/rtt_internet_ms.csv");

/// Regions and the round trips between each two of them.
#[derive(Debug, Clone, PartialEq)]
pub struct Matrix {
    places: BTreeMap<Region, Place>,
    rtt: BTreeMap<(Region, Region), Duration>,
}

impl Matrix {
    /// The bundled matrix in `lab/data`.
    pub fn bundled() -> Matrix {
        Matrix::parse(REGIONS, RTT).expect("the bundled tables are tested")
    }

    /// The bundled regions with other round trips, in the bundled table's format or as a
    /// spreadsheet saves it.
    pub fn with_rtt(rtt: &str) -> Result<Matrix, Error> {
        Matrix::parse(REGIONS, rtt)
    }

    /// Parses both tables. The matrix has the regions of the second one, which must all be in the
    /// first. Round trips are in ms and symmetric.
    pub fn parse(regions: &str, rtt: &str) -> Result<Matrix, Error> {
        let places = parse::places(regions)?;
        let rtt = parse::round_trips(rtt, &places)?;
        let named: Vec<&Region> = rtt.keys().map(|(from, _)| from).collect();
        let places = places
            .iter()
            .filter(|(region, _)| named.contains(region))
            .map(|(region, place)| (region.clone(), place.clone()))
            .collect();
        Ok(Matrix { places, rtt })
    }

    /// All regions and their locations.
    pub fn places(&self) -> &BTreeMap<Region, Place> {
        &self.places
    }

    /// The region with this name, ignoring case.
    pub fn region(&self, name: &str) -> Option<&Region> {
        region_named(&self.places, name)
    }

    /// The mean round trip. It is zero within a region, and `None` for an unknown region.
    pub fn rtt(&self, from: &Region, to: &Region) -> Option<Duration> {
        self.rtt.get(&(from.clone(), to.clone())).copied()
    }

    /// The mean one-way delay. Both directions of a pair add up to its round trip.
    pub fn one_way(&self, from: &Region, to: &Region, split: Split) -> Option<Duration> {
        // In whole microseconds, like a Time. The second direction gets the rest.
        let rtt = self.rtt(from, to)?;
        let first = rtt.mul_f64(split.share(from.min(to), from.max(to)));
        let first = Duration::from_micros(first.as_micros() as u64);
        Some(if from <= to { first } else { rtt - first })
    }
}

/// How a round trip is split into its two directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Split {
    /// In halves.
    Half,
    /// At random: one direction of each pair takes 0.3 to 0.7 of the round trip, the other the
    /// rest. On the internet the two directions often take different routes.
    Drawn {
        /// The seed for all pairs.
        seed: u64,
    },
}

impl Split {
    /// The share of the direction from → to.
    fn share(self, from: &Region, to: &Region) -> f64 {
        /// The share is between 1 − this and this.
        const LARGEST: f64 = 0.7;
        let Split::Drawn { seed } = self else {
            return 0.5;
        };
        // Both directions use the same random number.
        let (first, second) = (from.min(to), from.max(to));
        let mut key = [0; 32];
        key[..8].copy_from_slice(&seed.to_le_bytes());
        for (index, byte) in first.bytes().chain([0]).chain(second.bytes()).enumerate() {
            let at = 8 + index % 24;
            key[at] = key[at].rotate_left(3) ^ byte;
        }
        let draw = unit(&mut ChaCha8Rng::from_seed(key));
        let share = 1.0 - LARGEST + (2.0 * LARGEST - 1.0) * draw;
        if first == from { share } else { 1.0 - share }
    }
}

#[cfg(test)]
mod tests;
