//! The rules of moderation requests. Edges apply them too.

use std::{fmt::Display, ops::RangeInclusive, time::Duration};

use longspan_proto::control;

use crate::room_control::Permissions;

/// How long an ended room stays closed by default: longer than clients keep reconnecting.
pub const CLOSED_FOR: Duration = Duration::from_secs(3_600);
/// How long a stopped stream stays stopped by default.
pub const STOPPED_FOR: Duration = Duration::from_secs(60);
/// The longest ban, and the longest that a room stays closed.
pub const YEAR: Duration = Duration::from_secs(366 * 24 * 3_600);
/// The longest identity, in bytes, as in users' tokens.
pub const MAX_IDENTITY: usize = 256;
/// A reason for the audit log, in bytes.
const MAX_REASON: usize = 512;

impl From<control::Permissions> for Permissions {
    fn from(
        control::Permissions {
            audio,
            video,
            messages,
        }: control::Permissions,
    ) -> Permissions {
        Permissions {
            audio,
            video,
            messages,
        }
    }
}

/// The value, or the message for one that is out of range.
pub fn within<T: PartialOrd + Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    if range.contains(&value) {
        return Ok(value);
    }
    let (min, max) = range.into_inner();
    Err(format!(
        "{name} must be between {min} and {max}, not {value}"
    ))
}

/// The same for a number of seconds.
pub fn seconds(name: &str, value: f64, min: Duration, max: Duration) -> Result<Duration, String> {
    within(name, value, min.as_secs_f64()..=max.as_secs_f64()).map(Duration::from_secs_f64)
}

/// Checks the length of an identity.
pub fn check_identity(identity: &str) -> Result<(), String> {
    within("the length of identity", identity.len(), 1..=MAX_IDENTITY).map(drop)
}

/// The reason for the audit log.
pub fn reason(reason: &str) -> Result<String, String> {
    one_line("reason", reason.trim(), MAX_REASON).map(str::to_owned)
}

/// The text, if it has at most `limit` bytes and no control character.
pub fn one_line<'a>(name: &str, text: &'a str, limit: usize) -> Result<&'a str, String> {
    let len = text.len();
    if len > limit {
        return Err(format!("{name} is {len} bytes long; the limit is {limit}"));
    }
    match text.chars().find(|c| c.is_control()) {
        Some(found) => Err(format!("{name} contains the control character {found:?}")),
        None => Ok(text),
    }
}
