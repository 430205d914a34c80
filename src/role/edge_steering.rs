//! How an edge steers users, from `[steering]` and `[proxy]`.

use std::ops::RangeInclusive;

use longspan_command::{Failure, Outcome};
use longspan_edge::steering::{Config, Locator, Proxies};

use super::range::check_range;
use crate::config;

const CAPACITY_MBPS: RangeInclusive<f64> = 0.001..=10_000_000.0;

/// Reads no file.
pub fn parse(config: &config::Edge) -> Outcome<Config> {
    let (steering, proxy) = (&config.steering, &config.proxy);
    let invalid = |key: &'static str| move |why: String| Failure::usage(format!("{key}: {why}"));
    if let Some(mbps) = steering.capacity_mbps {
        check_range("steering.capacity_mbps", mbps, &CAPACITY_MBPS)?;
    }
    let header = proxy.header.as_deref().map(str::parse).transpose();
    let header = header.map_err(invalid("proxy.header"))?.unwrap_or_default();
    Ok(Config {
        locator: Locator::new(&steering.rules).map_err(invalid("steering.rules"))?,
        proxies: Proxies::new(&proxy.trusted, header).map_err(invalid("proxy.trusted"))?,
        capacity_bps: steering.capacity_mbps.map(|mbps| (mbps * 1e6) as u64),
        check_url: steering.check_url.unwrap_or(true),
    })
}

/// The same with the database of `steering.mmdb`.
pub fn load(config: &config::Edge) -> Outcome<Config> {
    let mut steering = parse(config)?;
    if let Some(file) = &config.steering.mmdb {
        let bytes = std::fs::read(file).map_err(|error| error.to_string());
        let loaded = bytes.and_then(|bytes| steering.locator.set_database(bytes));
        loaded.map_err(|why| {
            Failure::failed(format!(
                "cannot read steering.mmdb {}: {why}",
                file.display()
            ))
        })?;
    }
    Ok(steering)
}
