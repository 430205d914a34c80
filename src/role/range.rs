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
