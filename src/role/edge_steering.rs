//! How an edge steers users and works with a load balancer, from `[steering]` and `[proxy]`.

use std::{ops::RangeInclusive, time::Duration};

use longspan_command::{Failure, Outcome};
use longspan_edge::{
    Balancer,
    steering::{Config, Locator, Proxies},
};

use super::range::{check_count, check_range};
use crate::config;

const CAPACITY_MBPS: RangeInclusive<f64> = 0.001..=10_000_000.0;
const IDLE_S: RangeInclusive<f64> = 1.0..=86_400.0;
/// systemd gives an edge 90 s to stop.
const DRAIN_DELAY_S: RangeInclusive<f64> = 0.0..=60.0;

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
        capacity_participants: steering
            .capacity_participants
            .map(|count| check_count("steering.capacity_participants", count, &(1.0..=1e6)))
            .transpose()?,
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

pub fn balancer(proxy: &config::Proxy) -> Outcome<Balancer> {
    let mut names = proxy.protocol.iter();
    if let Some(name) = names.find(|it| !Balancer::LISTENERS.contains(&it.as_str())) {
        return Err(Failure::usage(format!(
            "proxy.protocol: {name:?} is not a listener; expected {}",
            Balancer::LISTENERS.join(", ")
        )));
    }
    if !proxy.protocol.is_empty() && proxy.trusted.is_empty() {
        return Err(Failure::usage(
            "proxy.protocol needs the load balancer's addresses in proxy.trusted",
        ));
    }
    let seconds = |key, value: Option<f64>, range, default| match value {
        Some(value) => check_range(key, value, &range).map(|()| Duration::from_secs_f64(value)),
        None => Ok(default),
    };
    let default = Balancer::default();
    Ok(Balancer {
        proxy_protocol: proxy.protocol.clone(),
        idle: seconds(
            "proxy.idle_timeout_s",
            proxy.idle_timeout_s,
            IDLE_S,
            default.idle,
        )?,
        drain_delay: seconds(
            "proxy.drain_delay_s",
            proxy.drain_delay_s,
            DRAIN_DELAY_S,
            default.drain_delay,
        )?,
    })
}
