//! Converts `[overload]` and `[records]`, the configuration of a node's monitors.

use std::{ops::RangeInclusive, path::Path, time::Duration};

use hyper::Uri;
use longspan_command::{Failure, Outcome};
use longspan_monitor::{
    overload::{Load, Monitor},
    telemetry::{Collector, Telemetry},
};
use longspan_proto::wire::Role;
use longspan_relay::node;
use longspan_telemetry::Config;

use super::range::check_range;
use crate::config;

const CPU_PERCENT: RangeInclusive<f64> = 0.0..=100.0;
const DELAY_MS: RangeInclusive<f64> = 0.0..=10_000.0;
/// The defaults. Measured frames begin to be late at about three times these delays.
const EDGE_DELAY_MS: f64 = 50.0;
const RELAY_DELAY_MS: f64 = 6.0;

const RETENTION_DAYS: RangeInclusive<f64> = 0.0..=3_650.0;
const SIZE_MB: RangeInclusive<f64> = 1.0..=16_000_000.0;

pub fn overload(config: &config::Overload, role: Role) -> Outcome<Monitor> {
    let delay_ms = config.delay_ms.unwrap_or(match role {
        Role::Edge => EDGE_DELAY_MS,
        Role::Relay => RELAY_DELAY_MS,
    });
    check_range("overload.cpu_percent", config.cpu_percent, &CPU_PERCENT)?;
    check_range("overload.delay_ms", delay_ms, &DELAY_MS)?;
    let limit = Load {
        cpu: config.cpu_percent / 100.0,
        delay: Duration::from_secs_f64(delay_ms / 1e3),
    };
    Ok(Monitor::new(limit, role))
}

pub fn telemetry(config: &config::Records, node: &node::Config) -> Outcome<Telemetry> {
    let collector = collector(config)?;
    let files = files(config, node.data_dir.as_deref())?;
    Ok(Telemetry::new(node, files, collector))
}

/// Checks the values of `[records]`.
pub fn check_telemetry(config: &config::Records) -> Outcome {
    files(config, None)?;
    collector(config).map(drop)
}

/// `None`: the node keeps no files.
fn files(config: &config::Records, data_dir: Option<&Path>) -> Outcome<Option<Config>> {
    check_range(
        "records.retention_days",
        config.retention_days,
        &RETENTION_DAYS,
    )?;
    check_range("records.size_mb", config.size_mb, &SIZE_MB)?;
    let data_dir = data_dir.filter(|_| config.retention_days > 0.0);
    Ok(data_dir.map(|dir| Config {
        dir: dir.join("records"),
        retention: Duration::from_secs_f64(config.retention_days * 86_400.0),
        max_bytes: (config.size_mb * 1e6) as u64,
    }))
}

/// `None` if there is none in the configuration.
fn collector(config: &config::Records) -> Outcome<Option<Collector>> {
    let Some(url) = &config.otlp_url else {
        return Ok(None);
    };
    let is_http = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https"));
    let url = url.parse().ok().filter(is_http).ok_or_else(|| {
        Failure::usage(format!(
            "records.otlp_url = {url:?}: it must be an http:// or https:// URL"
        ))
    })?;
    let authorization = config
        .otlp_authorization
        .as_deref()
        .map(str::parse)
        .transpose();
    let authorization = authorization
        .map_err(|_| Failure::usage("records.otlp_authorization is not a valid header value"))?;
    Ok(Some(Collector { url, authorization }))
}
