//! The backbone version: the newest release that every node and controller is known to run (docs/operator/upgrades.md).
//!
//! A binary speaks [`CURRENT`] and [`PREVIOUS`]. While the backbone's version is the previous one, nothing may be stored or sent
//! that the previous release does not understand. What is new then waits, or is refused with [`Version::require`].

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The release of this binary, which nodes and controllers announce.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The version of [`RELEASE`].
pub const CURRENT: Version = Version::new(0, 10);

/// The only other version that this binary speaks.
pub const PREVIOUS: Version = Version::new(0, 9);

/// A release without its patch number, such as `0.10`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Version {
    major: u16,
    minor: u16,
}

/// Why a version is not acceptable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is no version.
    #[error("{0:?} is not a version such as {CURRENT}")]
    Invalid(String),
    /// A node or controller is older than the backbone.
    #[error(
        "{name} runs release {release:?}, but the backbone needs {backbone} or newer; upgrade {name}"
    )]
    TooOld {
        /// The node or controller.
        name: String,
        /// What it announces.
        release: String,
        /// The backbone's version.
        backbone: Version,
    },
    /// The backbone has not reached the version that a request needs.
    #[error(
        "{what} needs backbone version {needed}, but the backbone has {backbone}; `longspan version` shows what holds it back"
    )]
    NotYet {
        /// What was requested.
        what: String,
        /// The version that introduced it.
        needed: Version,
        /// The backbone's version.
        backbone: Version,
    },
}

impl Version {
    /// The version `major.minor`.
    pub const fn new(major: u16, minor: u16) -> Version {
        Version { major, minor }
    }

    /// Whether a binary that announces `release` can be part of a backbone of this version.
    pub fn is_reached_by(self, release: &str) -> bool {
        release
            .parse()
            .is_ok_and(|version: Version| version >= self)
    }

    /// Refuses the node or controller `name` if its release is older than this version of the backbone.
    pub fn admit(self, name: &str, release: &str) -> Result<(), Error> {
        if self.is_reached_by(release) {
            return Ok(());
        }
        Err(Error::TooOld {
            name: name.to_owned(),
            release: release.to_owned(),
            backbone: self,
        })
    }

    /// Refuses `what`, which the version `needed` introduced, if this version of the backbone is lower.
    pub fn require(self, needed: Version, what: &str) -> Result<(), Error> {
        if self >= needed {
            return Ok(());
        }
        Err(Error::NotYet {
            what: what.to_owned(),
            needed,
            backbone: self,
        })
    }

    /// The number in directories and snapshots.
    pub fn to_wire(self) -> u32 {
        (u32::from(self.major) << 16) | u32::from(self.minor)
    }

    /// Reads the number in a directory or snapshot. A leader of release 0.9.0 sends 0.
    pub fn from_wire(number: u32) -> Version {
        Version::new((number >> 16) as u16, number as u16).max(PREVIOUS)
    }
}

/// Accepts a version, or a release such as `0.10.2`.
impl FromStr for Version {
    type Err = Error;

    fn from_str(text: &str) -> Result<Version, Error> {
        let mut numbers = text.split('.').map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Ok(Version { major, minor }),
            _ => Err(Error::Invalid(text.to_owned())),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl From<Version> for String {
    fn from(version: Version) -> String {
        version.to_string()
    }
}

impl TryFrom<String> for Version {
    type Error = Error;

    fn try_from(text: String) -> Result<Version, Error> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_version_is_that_of_the_package() {
        assert_eq!(RELEASE.parse(), Ok(CURRENT));
        assert!(PREVIOUS < CURRENT);
    }

    #[test]
    fn a_release_below_the_backbone_is_refused_by_name() {
        for release in ["0.9.0", "0.9.7", "0.10.0-beta.1", "1.0.0"] {
            assert_eq!(PREVIOUS.admit("hk-edge-1", release), Ok(()));
        }
        for release in ["0.8.9", "0.1.0", "", "next", "9"] {
            assert!(!PREVIOUS.is_reached_by(release), "{release}");
        }
        assert_eq!(
            CURRENT.admit("hk-edge-1", "0.9.0").unwrap_err().to_string(),
            "hk-edge-1 runs release \"0.9.0\", but the backbone needs 0.10 or newer; upgrade hk-edge-1"
        );
    }

    #[test]
    fn what_is_new_needs_its_version() {
        assert_eq!(CURRENT.require(CURRENT, "a booking"), Ok(()));
        let error = PREVIOUS.require(CURRENT, "a booking").unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("a booking needs backbone version 0.10")
        );
    }

    #[test]
    fn the_wire_number_is_stable_and_zero_means_the_previous_release() {
        assert_eq!(CURRENT.to_wire(), 10);
        assert_eq!(Version::from_wire(0x1_0002), Version::new(1, 2));
        assert_eq!(Version::from_wire(0), PREVIOUS);
    }
}
