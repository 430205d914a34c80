//! A schedule of changes of a world, and a player that returns them when they are due.
//!
//! ```toml
//! [[step]]
//! at_ms = 10000
//! from = "cn-shanghai"
//! to = "hk"
//! one_way = true        # only cn-shanghai → hk; without it both directions
//! net = "line-1"        # only this net; without it every one
//! action = "cut"        # or "restore", { profile = "brownout" }, { delay_ms = 80 },
//!                       # { degrade = { extra_ms = 40, rate_bits = 20000000 } }
//! ```

use std::{collections::VecDeque, time::Duration};

use longspan_proto::{ids::Net, text, time::Time};
use serde::{Deserialize, Serialize};

use super::{Change, ChangeError, Effect, World};
use crate::wan::{Profile, profile_millis};

/// Most steps of a schedule. A change every 100 ms for an hour is below it.
pub const MAX_STEPS: usize = 65_536;

/// Changes in chronological order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The changes.
    #[serde(default, rename = "step")]
    pub steps: Vec<Step>,
}

/// A change and its time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Time since the schedule's start.
    #[serde(rename = "at_ms", with = "profile_millis")]
    pub at: Duration,
    /// A node, a zone or a region.
    pub from: String,
    /// A node, a zone or a region.
    pub to: String,
    /// The net; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub net: Option<Net>,
    /// Only the direction from → to.
    #[serde(default)]
    pub one_way: bool,
    /// The action.
    pub action: Action,
}

/// An action on the directions of a step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Drops all packets.
    Cut,
    /// Removes the fault.
    Restore,
    /// Replaces the profile by a named one.
    Profile(String),
    /// Replaces the one-way delay, in ms.
    DelayMs(f64),
    /// Any other effect.
    Degrade(Effect),
}

/// Why a schedule is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// It cannot be parsed.
    #[error("invalid schedule: {0}")]
    Parse(String),
    /// The steps are not in chronological order.
    #[error("step {step} is at {at:?}, before step {}'s {before:?}", step - 1)]
    Back {
        /// The step, counted from 1.
        step: usize,
        /// Its time.
        at: Duration,
        /// The previous step's time.
        before: Duration,
    },
    /// A step cannot be applied.
    #[error("step {step} (at {at:?}): {why}")]
    Step {
        /// The step, counted from 1.
        step: usize,
        /// Its time.
        at: Duration,
        /// The reason.
        why: ChangeError,
    },
    /// It has too many steps.
    #[error("{0} steps; the limit is {MAX_STEPS}")]
    TooLong(usize),
}

impl Step {
    /// The change of the world.
    pub fn change(&self) -> Result<Change, ChangeError> {
        let effect = match &self.action {
            Action::Cut => Some(Effect {
                profile: Some(Profile::blackhole()),
                ..Effect::default()
            }),
            Action::Restore => None,
            Action::Profile(name) => Some(Effect {
                profile: Some(
                    Profile::named(name).map_err(|error| ChangeError::Value(error.to_string()))?,
                ),
                ..Effect::default()
            }),
            Action::DelayMs(delay) => Some(Effect {
                delay_ms: Some(*delay),
                ..Effect::default()
            }),
            Action::Degrade(effect) => Some(effect.clone()),
        };
        Ok(Change {
            from: self.from.clone(),
            to: self.to.clone(),
            net: self.net.clone(),
            one_way: self.one_way,
            fault: effect,
        })
    }
}

impl Schedule {
    /// Parses TOML. [`Player::new`] checks the schedule against a world.
    pub fn parse(toml: &str) -> Result<Schedule, ScheduleError> {
        let schedule: Schedule = toml::from_str(toml).map_err(|error: toml::de::Error| {
            ScheduleError::Parse(text::explain(toml, error.span(), error.message()))
        })?;
        match schedule.steps[..] {
            [] => Err(ScheduleError::Parse("it has no [[step]]".to_owned())),
            _ => Ok(schedule),
        }
    }
}

/// Returns the changes of a schedule when they are due. Call [`Player::handle_timeout`] at
/// [`Player::poll_timeout`], and apply the changes in order.
#[derive(Debug, Clone)]
pub struct Player {
    began: Time,
    left: VecDeque<(Duration, Change)>,
}

impl Player {
    /// Checks that all steps can be applied to `world` one after the other. The schedule starts at
    /// `began`.
    pub fn new(schedule: &Schedule, world: &World, began: Time) -> Result<Player, ScheduleError> {
        let mut world = world.clone();
        let mut left = VecDeque::with_capacity(schedule.steps.len());
        if schedule.steps.len() > MAX_STEPS {
            return Err(ScheduleError::TooLong(schedule.steps.len()));
        }
        let mut before = Duration::ZERO;
        for (index, step) in schedule.steps.iter().enumerate() {
            let (number, at) = (index + 1, step.at);
            if at < before {
                return Err(ScheduleError::Back {
                    step: number,
                    at,
                    before,
                });
            }
            before = at;
            let refused = |why| ScheduleError::Step {
                step: number,
                at,
                why,
            };
            let change = step.change().map_err(refused)?;
            world.apply(&change).map_err(refused)?;
            left.push_back((at, change));
        }
        Ok(Player { began, left })
    }

    /// When the next change is due; `None` after the last one.
    pub fn poll_timeout(&self) -> Option<Time> {
        self.left.front().map(|(at, _)| self.began + *at)
    }

    /// The next change that is due at `now`. Call it until it returns `None`.
    pub fn handle_timeout(&mut self, now: Time) -> Option<Change> {
        if self.poll_timeout()? > now {
            return None;
        }
        self.left.pop_front().map(|(_, change)| change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        matrix::{Matrix, Split},
        wan::Loss,
        world::{Endpoint, Everywhere},
    };

    fn world() -> World {
        let regions = ["cn-shanghai", "hk"].map(|name| name.parse().expect("a region"));
        let everywhere = Everywhere::Same(Profile::clean());
        World::of_regions(&Matrix::bundled(), Split::Half, &everywhere, &regions, 1)
    }

    fn refused(text: &str) -> String {
        let schedule = Schedule::parse(text).expect("it parses");
        let player = Player::new(&schedule, &world(), Time::ZERO);
        player.expect_err("refused").to_string()
    }

    const LINE: &str = "from = 'cn-shanghai'\nto = 'hk'";

    #[test]
    fn every_action_is_returned_at_its_time() {
        let actions = [
            "'cut'",
            "'restore'",
            "{ profile = 'brownout' }",
            "{ delay_ms = 80 }",
            "{ degrade = { loss = { kind = 'bernoulli', mean = 0.5 } } }",
        ];
        let text: String = actions
            .iter()
            .enumerate()
            .map(|(n, action)| {
                format!(
                    "[[step]]\nat_ms = {}\n{LINE}\none_way = true\naction = {action}\n",
                    n * 1_000
                )
            })
            .collect();
        let schedule = Schedule::parse(&text).expect("a schedule");
        let again = toml::to_string(&schedule).expect("it can be written");
        assert_eq!(Schedule::parse(&again).expect("it comes back"), schedule);

        let mut world = world();
        let began = Time::from_micros(5_000_000);
        let mut player = Player::new(&schedule, &world, began).expect("it can be played");
        let who = |region: &str| Endpoint::in_region(region.parse().expect("a region"));
        let (here, there, net) = (who("cn-shanghai"), who("hk"), Net::internet());
        let mut seen = Vec::new();
        while let Some(at) = player.poll_timeout() {
            assert_eq!(at, began + Duration::from_secs(seen.len() as u64));
            assert_eq!(player.handle_timeout(at - Duration::from_micros(1)), None);
            while let Some(change) = player.handle_timeout(at) {
                world.apply(&change).expect("it was checked");
            }
            seen.push(world.between(&here, &there, &net));
        }
        let way = Duration::from_millis(19);
        let half = Profile {
            loss: Loss::Bernoulli { mean: 0.5 },
            ..Profile::clean()
        };
        let wanted = [
            (way, Profile::blackhole()),
            (way, Profile::clean()),
            (way, Profile::brownout()),
            (Duration::from_millis(80), Profile::clean()),
            (way, half),
        ];
        assert_eq!(seen, wanted);
        assert_eq!(world.between(&there, &here, &net), (way, Profile::clean()));
    }

    #[test]
    fn invalid_schedules_are_refused_with_the_step() {
        let step = |at: u64, rest: &str| format!("[[step]]\nat_ms = {at}\n{rest}\n");
        let cut = format!("{LINE}\naction = 'cut'");
        let back = step(2_000, &cut) + &step(1_000, &cut);
        assert_eq!(refused(&back), "step 2 is at 1s, before step 1's 2s");
        let unknown = step(10, "from = 'cn-shangai'\nto = 'hk'\naction = 'cut'");
        assert_eq!(
            refused(&unknown),
            "step 1 (at 10ms): node, zone or region cn-shangai not found"
        );
        let nothing = step(10, &format!("{LINE}\naction = 'restore'"));
        assert!(refused(&nothing).contains("no fault is active between"));
        let profile = step(10, &format!("{LINE}\naction = {{ profile = 'brown' }}"));
        assert!(refused(&profile).contains("unknown profile \"brown\""));
        let negative = step(10, &format!("{LINE}\naction = {{ delay_ms = -4 }}"));
        assert!(refused(&negative).contains("delay is -4 ms"));
        let told = Schedule::parse("[[step]]\nat_ms = -1").expect_err("refused");
        assert!(told.to_string().contains("-1"), "{told}");
        assert!(Schedule::parse("[[steps]]").is_err());
        let told = Schedule::parse("\n").expect_err("refused").to_string();
        assert!(told.contains("no [[step]]"), "{told}");
        let comma = step(10, &format!("{LINE}\naction = {{ delay_ms = 80,5 }}"));
        let told = Schedule::parse(&comma).expect_err("refused").to_string();
        assert!(
            told.contains("line 5: ") && told.ends_with("write 12.5, not 12,5"),
            "{told}"
        );
    }
}
