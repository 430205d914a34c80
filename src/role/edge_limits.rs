//! An edge's limits, from `[limits]` and `[messages]`.

use std::{ops::RangeInclusive, time::Duration};

use longspan_command::{Failure, Outcome};
use longspan_edge::Limits;

use super::range::{check_count, check_range};
use crate::config;

/// Of keys that count something.
const COUNTS: RangeInclusive<f64> = 0.0..=10_000_000.0;

/// Of keys in seconds.
const SECONDS: RangeInclusive<f64> = 0.1..=86_400.0;

pub fn limits(config: &config::Edge) -> Outcome<Limits> {
    let seconds = config.messages.goaway_seconds;
    let goaway = Duration::try_from_secs_f64(seconds).map_err(|error| {
        Failure::failed(format!("messages.goaway_seconds = {seconds}: {error}"))
    })?;
    let mut limits = Limits::default();
    limits.messages.presence = config.messages.presence;
    limits.messages.goaway = goaway;
    for (name, value) in &config.limits {
        set(&mut limits, name, *value)?;
    }
    Ok(limits)
}

fn set(limits: &mut Limits, name: &str, value: f64) -> Outcome {
    let key = format!("limits.{name}");
    let seconds = || check_range(&key, value, &SECONDS).map(|()| Duration::from_secs_f64(value));
    let count = || check_count(&key, value, &COUNTS);
    match name {
        "viewers" => limits.streams.viewers = count()? as usize,
        "streams" => limits.streams.streams = count()? as usize,
        "rooms" => limits.streams.rooms = count()? as usize,
        "publishers" => limits.streams.publishers = count()? as usize,
        "transcodes" => limits.streams.transcodes = count()? as usize,
        "members" => limits.messages.members = count()? as usize,
        "http_connections" => limits.http_connections = count()? as usize,
        "rtmp_connections" => limits.rtmp_connections = count()? as usize,
        "webrtc_connecting" => limits.webrtc_connecting = count()? as usize,
        "webrtc_audience_cpu_percent" => limits.streams.webrtc_audience_cpu_percent = count()?,
        "voices" => limits.streams.voices = count()? as usize,
        "turn_allocations" => limits.turn.allocations = count()? as usize,
        "turn_allocations_per_user" => limits.turn.per_user = count()? as usize,
        "member_rate" => limits.messages.member.rate = count()?,
        "member_burst" => limits.messages.member.burst = count()?,
        "room_rate" => limits.messages.room_rate = count()?,
        "room_burst" => limits.messages.room_burst = count()?,
        "frame_age_s" => limits.streams.budget = seconds()?,
        "viewer_lag_s" => limits.streams.ring.lag = seconds()?,
        "first_frame_s" => limits.streams.first_frame = seconds()?,
        "publisher_grace_s" => limits.streams.publisher_grace = seconds()?,
        "publisher_idle_s" => limits.streams.publisher_idle = seconds()?,
        "stream_key_check_s" => limits.streams.stream_key_check = seconds()?,
        "request_timeout_s" => limits.streams.setup = seconds()?,
        "write_timeout_s" => limits.streams.stall = seconds()?,
        "linger_s" => limits.streams.linger = seconds()?,
        "hls_linger_s" => limits.streams.hls_linger = seconds()?,
        _ => return Err(Failure::usage(format!("unknown key {key}"))),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_sets_its_own_limit_and_documents_the_default() {
        let mut changed = vec![Limits::default()];
        for key in config::keys::KEYS {
            let Some(name) = key.path.strip_prefix("limits.") else {
                continue;
            };
            let mut limits = Limits::default();
            if let Some(default) = key.default {
                set(&mut limits, name, default.parse().unwrap()).unwrap();
                assert_eq!(limits, Limits::default(), "{name}");
            }
            set(&mut limits, name, 777.0).unwrap();
            assert!(!changed.contains(&limits), "{name}");
            changed.push(limits);
        }
        assert!(changed.len() > 20);
    }

    #[test]
    fn invalid_values_name_their_key() {
        for (name, value) in [
            ("viewers", -1.0),
            ("viewers", 1.5),
            ("rooms", 1e18),
            ("linger_s", 0.0),
            ("linger_s", f64::NAN),
        ] {
            let error = set(&mut Limits::default(), name, value).unwrap_err();
            assert!(
                error.to_string().contains(&format!("limits.{name}")),
                "{error}"
            );
        }
    }
}
