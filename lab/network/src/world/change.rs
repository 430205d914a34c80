//! Changes of a world: faults that are set and removed.

use std::time::Duration;

use longspan_proto::ids::Net;
use serde::{Deserialize, Serialize};

use super::{Fault, World};
use crate::wan::{Loss, Profile, Rate, profile_millis};

/// Most concurrent faults. Each link searches them after every change.
pub const MAX_FAULTS: usize = 1_024;

/// The queue of a bottleneck that is only given by its rate, as in the named profiles.
const QUEUE: Duration = Duration::from_millis(100);

/// A change of a link in one or both directions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// A node, a zone (`region/zone`) or a region.
    pub from: String,
    /// A node, a zone or a region.
    pub to: String,
    /// The net; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub net: Option<Net>,
    /// Only the direction from → to.
    #[serde(default)]
    pub one_way: bool,
    /// The new fault; `None` removes the present one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Effect>,
}

/// The effect of a fault. Fields that are not set leave the link as it is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Effect {
    /// Replaces the whole profile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<Profile>,
    /// Replaces the one-way delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<f64>,
    /// Added to the delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extra_ms: Option<f64>,
    /// Replaces the loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// Replaces the rate, in bit/s, with a queue of 100 ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_bits: Option<u64>,
}

/// Why a change was refused. The world is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// An unknown name.
    #[error("node, zone or region {0} not found")]
    Unknown(String),
    /// There is no fault to remove.
    #[error("no fault is active between {from} and {to}")]
    Nothing {
        /// The sending end.
        from: String,
        /// The receiving end.
        to: String,
    },
    /// An invalid value.
    #[error("{0}")]
    Value(String),
    /// Too many faults.
    #[error("the limit of {MAX_FAULTS} faults is reached; restore some links")]
    Full,
}

impl Change {
    /// Drops all packets in both directions.
    pub fn cut(from: &str, to: &str) -> Change {
        Change::fault(
            from,
            to,
            Effect {
                profile: Some(Profile::blackhole()),
                ..Effect::default()
            },
        )
    }

    /// Sets a fault in both directions.
    pub fn fault(from: &str, to: &str, effect: Effect) -> Change {
        Change {
            from: from.to_owned(),
            to: to.to_owned(),
            net: None,
            one_way: false,
            fault: Some(effect),
        }
    }

    /// Removes the fault between the same two ends in both directions.
    pub fn restore(from: &str, to: &str) -> Change {
        Change {
            fault: None,
            ..Change::fault(from, to, Effect::default())
        }
    }

    /// The same change for the direction from → to only.
    pub fn one_way(mut self) -> Change {
        self.one_way = true;
        self
    }

    /// The same change for one net only.
    pub fn over(mut self, net: Net) -> Change {
        self.net = Some(net);
        self
    }
}

impl World {
    /// Applies a change completely or not at all.
    pub fn apply(&mut self, change: &Change) -> Result<(), ChangeError> {
        let mut faults = self.faults.clone();
        let mut removed = false;
        let both = [(&change.from, &change.to), (&change.to, &change.from)];
        for (from, to) in both.into_iter().take(if change.one_way { 1 } else { 2 }) {
            for name in [from, to] {
                if !self.knows(name) {
                    return Err(ChangeError::Unknown(name.clone()));
                }
            }
            let before = faults.len();
            faults.retain(|fault| (&fault.from, &fault.to, &fault.net) != (from, to, &change.net));
            removed |= faults.len() < before;
            if let Some(effect) = &change.fault {
                effect.check()?;
                faults.push(Fault {
                    from: from.clone(),
                    to: to.clone(),
                    net: change.net.clone(),
                    effect: effect.clone(),
                });
            }
        }
        if change.fault.is_none() && !removed {
            return Err(ChangeError::Nothing {
                from: change.from.clone(),
                to: change.to.clone(),
            });
        }
        if faults.len() > MAX_FAULTS {
            return Err(ChangeError::Full);
        }
        self.faults = faults;
        Ok(())
    }
}

impl Effect {
    /// The delay and profile of a direction with this fault.
    pub(super) fn over(&self, one_way: Duration, profile: Profile) -> (Duration, Profile) {
        let millis = |ms: Option<f64>| ms.and_then(profile_millis::parse);
        let one_way =
            millis(self.delay_ms).unwrap_or(one_way) + millis(self.extra_ms).unwrap_or_default();
        let mut profile = self.profile.clone().unwrap_or(profile);
        if let Some(loss) = self.loss {
            profile.loss = loss;
        }
        if let Some(bits_per_s) = self.rate_bits {
            profile.rate = Some(Rate {
                bits_per_s,
                queue: QUEUE,
            });
        }
        (one_way, profile)
    }

    /// Checks the values. The error names the wrong one.
    pub fn check(&self) -> Result<(), ChangeError> {
        let (_, profile) = self.over(Duration::ZERO, Profile::default());
        profile
            .check()
            .map_err(|error| ChangeError::Value(error.to_string()))?;
        for (what, ms) in [("delay", self.delay_ms), ("extra delay", self.extra_ms)] {
            // NaN lies in no range.
            if let Some(ms) = ms.filter(|ms| !(0.0..=MAX_DELAY_MS).contains(ms)) {
                return Err(ChangeError::Value(format!(
                    "{what} is {ms} ms; it must be between 0 and {MAX_DELAY_MS}"
                )));
            }
        }
        Ok(())
    }
}

/// Longest delay of a fault, in ms. A longer one has the same effect as a cut.
const MAX_DELAY_MS: f64 = 60_000.0;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        matrix::{Matrix, Split},
        world::{Endpoint, Everywhere},
    };

    fn world() -> World {
        let regions = ["cn-shanghai", "hk", "sg"].map(|name| name.parse().expect("a region"));
        let everywhere = Everywhere::Same(Profile::clean());
        World::of_regions(&Matrix::bundled(), Split::Half, &everywhere, &regions, 1)
    }

    #[test]
    fn a_fault_applies_to_both_directions_until_it_is_removed() {
        let mut world = world();
        let slower = Effect {
            extra_ms: Some(100.0),
            ..Effect::default()
        };
        let slower = Change::fault("cn-shanghai", "hk", slower);
        world.apply(&slower).expect("laid");
        // 19 ms is half the matrix's round trip. The second fault replaces the first one.
        world.apply(&slower).expect("laid again");
        assert_eq!(world.faults.len(), 2);
        let between = |world: &World, from: &str, to: &str| {
            let who = |name: &str| Endpoint::in_region(name.parse().expect("a region"));
            world.between(&who(from), &who(to), &Net::internet())
        };
        let slow = (Duration::from_millis(119), Profile::clean());
        assert_eq!(between(&world, "cn-shanghai", "hk"), slow);
        assert_eq!(between(&world, "hk", "cn-shanghai"), slow);
        let restore = Change::restore("hk", "cn-shanghai");
        world.apply(&restore).expect("removed");
        assert!(world.faults.is_empty());
        let again = world.apply(&restore).expect_err("nothing lies there");
        assert_eq!(
            again.to_string(),
            "no fault is active between hk and cn-shanghai"
        );
    }

    #[test]
    fn a_fault_of_one_net_leaves_the_others() {
        let mut world = world();
        let line: Net = "line-1".parse().expect("a net");
        world
            .apply(&Change::cut("hk", "sg").over(line.clone()))
            .expect("cut");
        assert_eq!(world.faults.len(), 2);
        assert_eq!(world.faults[0].net, Some(line));
        assert!(world.apply(&Change::restore("hk", "sg")).is_err());
    }

    #[test]
    fn invalid_changes_are_refused_and_change_nothing() {
        let mut world = world();
        let refused = |world: &mut World, effect: Effect| {
            let told = world.apply(&Change::fault("sg", "hk", effect));
            told.expect_err("refused").to_string()
        };
        let told = world.apply(&Change::cut("cn-shangai", "hk"));
        assert_eq!(told, Err(ChangeError::Unknown("cn-shangai".to_owned())));
        let wrong = Effect {
            rate_bits: Some(0),
            ..Effect::default()
        };
        assert!(refused(&mut world, wrong).contains("bits_per_s is 0"));
        for delay in [-1.0, 60_001.0, f64::NAN] {
            let wrong = Effect {
                delay_ms: Some(delay),
                ..Effect::default()
            };
            let told = refused(&mut world, wrong);
            assert!(told.contains(&format!("delay is {delay} ms")), "{told}");
        }
        assert!(world.faults.is_empty());
    }

    #[test]
    fn the_number_of_faults_is_limited() {
        let mut world = world();
        for n in 0..MAX_FAULTS / 2 {
            let net = format!("line-{n}").parse().expect("a net");
            world
                .apply(&Change::cut("hk", "sg").over(net))
                .expect("cut");
        }
        let told = world.apply(&Change::cut("hk", "sg"));
        assert_eq!(told, Err(ChangeError::Full));
        assert_eq!(world.faults.len(), MAX_FAULTS);
    }
}
