//! The common configuration of relays and edges: their forwarding node.

use std::{
    fs::{self, File, TryLockError},
    ops::RangeInclusive,
    path::Path,
    sync::Arc,
    time::Duration,
};

use longspan_command::{Failure, Outcome};
use longspan_lab::{shim::Shim, world::LiveWorld};
use longspan_proto::{ids::Zone, wire};
use longspan_relay::{
    forward::CacheConfig,
    node::{Config, Handle, Hooks, NetConfig},
    quic::transport::Transport,
    repair,
    tls::Identity,
};
use longspan_telemetry::memory_bytes;

use super::{monitor, range::check_range};
use crate::{admin::Ready, config};

/// Limit for `lab.clock_ahead_s`: 100 years.
const CLOCK_AHEAD_S: RangeInclusive<f64> = 0.0..=100.0 * 365.0 * 86_400.0;

/// Range of link capacities in Mbit/s, the same as in the controller (`longspan_routing::Capacities`).
const LINK_MBPS: RangeInclusive<f64> = 0.1..=4_000_000.0;

/// Range of `quic.threads`.
const THREADS: RangeInclusive<f64> = 1.0..=256.0;

/// Range of `quic.deadline_ms`: up to the age of the oldest cached frames.
const DEADLINE_MS: RangeInclusive<f64> = 50.0..=10_000.0;

/// Range of the cache size in MB: from the maximum of one stream to more than machines have.
const CACHE_MB: RangeInclusive<f64> = 17.0..=16_000_000.0;

/// Creates the data directory and locks it until the result is dropped. None: its disk is full or has no locks.
pub fn lock_data_dir(dir: &Path) -> Outcome<Option<File>> {
    let name = dir.display();
    fs::create_dir_all(dir)
        .map_err(|error| Failure::failed(format!("cannot create data.dir {name}: {error}")))?;
    // Whoever replaces a file locks the directory itself.
    let path = dir.join("lock");
    let opened = File::create(&path).or_else(|_| File::open(&path));
    let locked = opened.map_err(TryLockError::Error);
    match locked.and_then(|file| file.try_lock().map(|()| file)) {
        Ok(file) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(Failure::failed(format!(
            "data.dir {name} is in use by another node; stop that node, or give each its own data.dir \
             (LONGSPAN_DATA_DIR overrides the configuration file, so unset it)"
        ))),
        Err(TryLockError::Error(error)) => {
            tracing::warn!(%error, "cannot lock data.dir {name}; make sure that no other node uses it");
            Ok(None)
        }
    }
}

/// Converts the configuration, and connects the node to the emulated network if there is one.
pub fn prepare(config: config::Relay, role: wire::Role, admin_url: String) -> Outcome<Config> {
    let world = config.lab.as_ref().and_then(|lab| lab.world.clone());
    let config = convert(config, role, admin_url)?;
    let hooks = match world {
        Some(world) => {
            let live = LiveWorld::open(&world).map_err(Failure::failed)?;
            hooks(Shim::new(live, config.node.clone(), config.region.clone()))
        }
        None => Hooks::default(),
    };
    Ok(Config { hooks, ..config })
}

/// Converts the configuration, and does nothing else.
pub fn convert(config: config::Relay, role: wire::Role, admin_url: String) -> Outcome<Config> {
    let identity = |tls: config::Tls| Identity::Files {
        ca: tls.ca,
        cert: tls.cert,
        key: tls.key,
    };
    let tls = identity(config.tls);
    let config::Node {
        id,
        region,
        zone,
        country,
        city,
        lat,
        lon,
    } = config.node;
    let lab = config.lab.unwrap_or_default();
    check_range("lab.clock_ahead_s", lab.clock_ahead_s, &CLOCK_AHEAD_S)?;
    let capacity_mbps = config.quic.link_capacity_mbps;
    check_range("quic.link_capacity_mbps", capacity_mbps, &LINK_MBPS)?;
    let cache_mb = config
        .cache
        .size_mb
        .unwrap_or_else(|| default_cache_mb(memory_bytes()));
    check_range("cache.size_mb", cache_mb, &CACHE_MB)?;
    monitor::overload(&config.overload, role)?;
    let transport = Transport {
        link_capacity: (capacity_mbps * 1e6) as u64,
        ..Transport::default()
    };
    let cache = CacheConfig {
        node_bytes: (cache_mb * 1e6) as usize,
        ..CacheConfig::default()
    };
    let zone = match zone {
        Some(zone) => zone,
        None => Zone::new(&region).map_err(Failure::usage)?,
    };
    let secure = config
        .controller
        .urls
        .iter()
        .any(|url| url.starts_with("https://"));
    let defaults = Config::new(id, role, region, config.quic.listen, tls.clone());
    let threads = config.quic.threads.unwrap_or(defaults.threads as f64);
    check_range("quic.threads", threads, &THREADS)?;
    check_range("quic.deadline_ms", config.quic.deadline_ms, &DEADLINE_MS)?;
    let uplink = |key: &str, mbps: Option<f64>| {
        mbps.map(|mbps| check_range(key, mbps, &LINK_MBPS).map(|()| (mbps * 1e6) as u64))
            .transpose()
    };
    let internet = NetConfig {
        listen: config.quic.listen,
        advertise: config.quic.advertise,
        device: None,
        uplink: uplink("quic.uplink_mbps", config.quic.uplink_mbps)?,
        tcp: config.quic.tcp,
    };
    let nets = config.nets.into_iter().map(|(name, net)| {
        let config::NetConfig {
            listen,
            advertise,
            device,
            capacity_mbps,
            tcp,
        } = net;
        let uplink = uplink(&format!("nets.{name}.capacity_mbps"), capacity_mbps)?;
        Ok((
            name,
            NetConfig {
                listen,
                advertise,
                device,
                uplink,
                tcp,
            },
        ))
    });
    let nets = nets.collect::<Outcome<_>>()?;
    Ok(Config {
        repair: repair::Config {
            deadline: Duration::from_millis(config.quic.deadline_ms as u64),
            forced: (!config.quic.repair).then_some(repair::policy::Mode::Streams),
        },
        threads: threads as usize,
        zone,
        country,
        city,
        lat,
        lon,
        internet,
        nets,
        detect_address: config.quic.detect_address,
        admin_url,
        controllers: config.controller.urls,
        controller_tls: secure.then_some(tls),
        data_dir: config.data.dir,
        clock_ahead: Duration::from_secs_f64(lab.clock_ahead_s),
        transport,
        cache,
        ..defaults
    })
}

/// An eighth of the memory: the rest is for connections, the edge's buffers, and the kernel's.
fn default_cache_mb(memory_bytes: Option<u64>) -> f64 {
    let bytes = memory_bytes.map_or(CacheConfig::default().node_bytes as u64, |it| it / 8);
    (bytes as f64 / 1e6).clamp(*CACHE_MB.start(), *CACHE_MB.end())
}

/// For `/readyz`. `warnings`: those of the configuration.
pub fn ready(node: Handle, warnings: Vec<String>) -> Ready {
    Arc::new(move || {
        node.ready()?;
        Ok(warnings.iter().cloned().chain(node.warnings()).collect())
    })
}

fn hooks(shim: Shim) -> Hooks {
    metrics::describe_counter!(
        "longspan_lab_sent_bytes_total",
        metrics::Unit::Bytes,
        "UDP payload that the node sent into an emulated network, including what was lost there."
    );
    let streams = shim.clone();
    Hooks {
        socket: Some(Arc::new(move |socket| shim.socket(socket))),
        connect: Some(Arc::new(move |stream| Box::new(streams.stream(stream)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_serves_one_node_at_a_time() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("shared");
        let _first = lock_data_dir(&dir).unwrap();
        File::open(&dir).unwrap().try_lock().unwrap();
        let refused = lock_data_dir(&dir).unwrap_err().to_string();
        assert!(refused.contains("shared is in use"), "{refused}");
        assert!(refused.contains("LONGSPAN_DATA_DIR"), "{refused}");
    }

    #[test]
    fn the_default_cache_follows_the_memory() {
        let sizes = [Some(100_000_000), Some(16_000_000_000), None].map(default_cache_mb);
        assert_eq!(sizes, [17.0, 2_000.0, 256.0]);
    }

    #[test]
    fn errors_show_the_allowed_range() {
        assert!(check_range("cache.size_mb", 17.0, &CACHE_MB).is_ok());
        for value in [0.0, 16.9, f64::NAN, f64::INFINITY] {
            let refused = check_range("cache.size_mb", value, &CACHE_MB).unwrap_err();
            let message = format!("cache.size_mb = {value}: it must be between 17 and 16000000");
            assert!(format!("{refused:?}").contains(&message), "{refused:?}");
        }
    }
}
