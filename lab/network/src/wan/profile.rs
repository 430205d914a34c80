//! Link profiles: jitter, loss and rate, and the named ones among them.

use std::time::Duration;

use longspan_proto::text;
use rand::Rng;
use serde::{Deserialize, Serialize};

use super::{loss::Loss, unit};

/// Properties of one direction besides its base delay.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    /// Added to the base delay.
    #[serde(rename = "extra_delay_ms", with = "millis")]
    pub extra_delay: Duration,
    /// Variation of the delay.
    pub jitter: Jitter,
    /// Packet loss.
    pub loss: Loss,
    /// The bottleneck; `None` for an unlimited rate.
    pub rate: Option<Rate>,
    /// Whether packets may overtake each other.
    pub reorder: bool,
}

/// Variation of the delay between packets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Jitter {
    /// No variation.
    #[default]
    None,
    /// Uniform within ± this share of the one-way delay.
    Uniform {
        /// The share.
        share: f64,
    },
    /// An exponentially distributed additional delay with a mean of this share of the round trip
    /// (twice the one-way delay).
    Exponential {
        /// The share.
        share_of_rtt: f64,
    },
}

impl Jitter {
    /// A random additional delay in seconds.
    pub(super) fn draw(&self, one_way: Duration, rng: &mut impl Rng) -> f64 {
        let one_way = one_way.as_secs_f64();
        match *self {
            Jitter::None => 0.0,
            Jitter::Uniform { share } => one_way * share * (2.0 * unit(rng) - 1.0),
            Jitter::Exponential { share_of_rtt } => {
                // 1 − unit is in (0, 1], so its logarithm is finite.
                2.0 * one_way * share_of_rtt * -(1.0 - unit(rng)).ln()
            }
        }
    }
}

/// A bottleneck with a queue in front of it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rate {
    /// Payload bits per second.
    pub bits_per_s: u64,
    /// Longest wait in the queue; a packet that would wait longer is dropped.
    #[serde(rename = "queue_ms", with = "millis")]
    pub queue: Duration,
}

impl Rate {
    /// Time to send this many bytes, in nanoseconds.
    pub(super) fn nanos_for(self, bytes: usize) -> u64 {
        let nanos = bytes as u128 * 8 * 1_000_000_000 / u128::from(self.bits_per_s.max(1));
        u64::try_from(nanos).unwrap_or(u64::MAX)
    }
}

/// Why a profile is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProfileError {
    /// An unknown name.
    #[error("unknown profile {0:?}; known profiles: {known}", known = Profile::NAMES.join(", "))]
    Unknown(String),
    /// An invalid value.
    #[error("{0}")]
    Value(String),
}

/// 0.3 % loss in bursts of 4 packets: the public internet outside of peak hours.
const INTERNET_LOSS: Loss = Loss::GilbertElliott {
    mean: 0.003,
    burst: 4.0,
};

const INTERNET_JITTER: Jitter = Jitter::Exponential { share_of_rtt: 0.02 };

impl Profile {
    /// The names of the profiles. lab/data/README.md has the sources of their figures.
    pub const NAMES: [&str; 5] = [
        "clean",
        "internet",
        "china-inbound",
        "blackhole",
        "brownout",
    ];

    /// The profile with this name.
    pub fn named(name: &str) -> Result<Profile, ProfileError> {
        match name {
            "clean" => Ok(Profile::clean()),
            "internet" => Ok(Profile::internet()),
            "china-inbound" => Ok(Profile::china_inbound()),
            "blackhole" => Ok(Profile::blackhole()),
            "brownout" => Ok(Profile::brownout()),
            _ => Err(ProfileError::Unknown(name.to_owned())),
        }
    }

    /// Parses and checks TOML.
    pub fn parse(toml: &str) -> Result<Profile, ProfileError> {
        if toml.trim().is_empty() {
            let why = "it is empty; for a profile without effect, write `reorder = false`";
            return Err(ProfileError::Value(why.to_owned()));
        }
        let profile: Profile = toml::from_str(toml).map_err(|error: toml::de::Error| {
            ProfileError::Value(text::explain(toml, error.span(), error.message()))
        })?;
        profile.check()?;
        Ok(profile)
    }

    /// Jitter of ±2 %, no loss, unlimited rate.
    pub fn clean() -> Profile {
        Profile {
            jitter: Jitter::Uniform { share: 0.02 },
            ..Profile::default()
        }
    }

    /// Exponential jitter, 0.3 % loss in bursts, 200 Mbit/s behind a queue of 100 ms.
    pub fn internet() -> Profile {
        Profile {
            jitter: INTERNET_JITTER,
            loss: INTERNET_LOSS,
            rate: Some(Rate {
                bits_per_s: 200_000_000,
                queue: Duration::from_millis(100),
            }),
            ..Profile::default()
        }
    }

    /// Like [`Profile::internet`], with the daytime loss of links from abroad into China: 15 % on
    /// average with hourly peaks of 40 %. Use it for that direction only.
    pub fn china_inbound() -> Profile {
        Profile {
            loss: Loss::Ramps {
                peak: 0.40,
                burst: 4.0,
                period_s: 3_600.0,
            },
            ..Profile::internet()
        }
    }

    /// Drops all packets.
    pub fn blackhole() -> Profile {
        Profile {
            loss: Loss::All,
            ..Profile::default()
        }
    }

    /// 80 ms more delay, 15 % loss in bursts of 4 packets, 20 Mbit/s.
    pub fn brownout() -> Profile {
        Profile {
            extra_delay: Duration::from_millis(80),
            loss: Loss::GilbertElliott {
                mean: 0.15,
                burst: 4.0,
            },
            rate: Some(Rate {
                bits_per_s: 20_000_000,
                queue: Duration::from_millis(100),
            }),
            ..Profile::internet()
        }
    }

    /// Checks the values. The error names the wrong one.
    pub fn check(&self) -> Result<(), ProfileError> {
        let share = match self.jitter {
            Jitter::None => 0.0,
            Jitter::Uniform { share } => share,
            Jitter::Exponential { share_of_rtt } => share_of_rtt,
        };
        if !(0.0..=1.0).contains(&share) {
            return Err(ProfileError::Value(format!(
                "the jitter share is {share}; it must be between 0 and 1"
            )));
        }
        if self.rate.is_some_and(|rate| rate.bits_per_s == 0) {
            return Err(ProfileError::Value(
                "rate.bits_per_s is 0; use the blackhole profile instead".to_owned(),
            ));
        }
        self.loss.check().map_err(ProfileError::Value)
    }
}

/// Serialises durations as milliseconds.
pub(crate) mod millis {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_f64(duration.as_secs_f64() * 1_000.0)
    }

    pub fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<Duration, D::Error> {
        let ms = f64::deserialize(from)?;
        parse(ms)
            .ok_or_else(|| D::Error::custom(format!("{ms} is not a valid delay in milliseconds")))
    }

    /// Accepts at most an hour: more is probably a wrong unit.
    pub fn parse(ms: f64) -> Option<Duration> {
        (0.0..=3_600_000.0)
            .contains(&ms)
            .then(|| Duration::from_secs_f64(ms / 1_000.0))
    }
}
