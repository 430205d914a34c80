//! Checks that a configured number is within its range.

use std::ops::RangeInclusive;

use longspan_command::{Failure, Outcome};

pub fn check_range(key: &str, value: f64, range: &RangeInclusive<f64>) -> Outcome<()> {
    if range.contains(&value) {
        return Ok(());
    }
    let (least, most) = (range.start(), range.end());
    Err(Failure::usage(format!(
        "{key} = {value}: it must be between {least} and {most}"
    )))
}

/// The same for a whole number.
pub fn check_count(key: &str, value: f64, range: &RangeInclusive<f64>) -> Outcome<u32> {
    check_range(key, value, range)?;
    match value.fract() == 0.0 {
        true => Ok(value as u32),
        false => Err(Failure::usage(format!(
            "{key} = {value} must be a whole number"
        ))),
    }
}
