//! Starts a controller from its configuration.

use std::{
    fmt,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use longspan_clock::unix_time;
use longspan_command::{Failure, Outcome};
use longspan_controller::{
    self as controller, EnrolmentConfig, Limits, SharedSettings, Snapshots, StoreConfig, Tls,
};
use longspan_relay::tls;
use longspan_routing::Capacities;
use longspan_tls::Certificate;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{BoundRole, certificate::Reread, read_token};
use crate::config::{self, Store};

pub async fn bind(config: config::Controller, shutdown: CancellationToken) -> Outcome<BoundRole> {
    let files = config.tls.clone();
    let mut warnings = warnings(&config);
    let https_listen = config.controller.https_listen;
    let config = convert(config)?;
    let id = config.id.clone();
    let controller = controller::Controller::bind(config)
        .await
        .map_err(Failure::failed)?;
    let (grpc, http) = (controller.grpc_addr(), controller.http_addr());
    let https = controller.https_addr();
    if let (Some(at), None) = (https_listen, https) {
        warnings.push(format!(
            "the operator API is not served over HTTPS: controller.https_listen = {at} is in use; set another port \
             and restart"
        ));
    }
    warnings.iter().for_each(|why| tracing::warn!("{why}"));
    tracing::info!(%grpc, %http, https = https.map(tracing::field::display), "listening");
    let ready = controller.ready();
    let shown = controller.certificate().zip(files.clone());
    let certificate = controller
        .certificate()
        .zip(files)
        .map(|(own, files)| -> Reread {
            Box::new(move || {
                let tls = read_tls(&files)?;
                own.replace(&tls.chain(), &tls.key).map_err(Failure::failed)
            })
        });
    Ok(BoundRole {
        run: Box::pin(async {
            controller.run(shutdown).await;
            Ok(())
        }),
        ready: Arc::new(move || {
            ready.check()?;
            if let Some((own, files)) = &shown {
                in_time(own, files)?;
            }
            Ok(warnings.clone())
        }),
        debug: Box::new(
            move || json!({ "id": id, "grpc": grpc.to_string(), "http": http.to_string(), "https": https }),
        ),
        reload: Box::new(|_| Ok(())),
        certificate,
        public_certificate: None,
        node: None,
    })
}

/// Converts the configuration, and reads the files that it names.
pub fn convert(config: config::Controller) -> Outcome<controller::Config> {
    let shared = shared(&config)?;
    let snapshot_max_age = snapshot_max_age(&config)?;
    let snapshots = snapshots(&config.store)?;
    let token_file = config.admin.token_file.unwrap_or_default();
    let history_file = match &config.store {
        Store::Embedded {
            history_file, path, ..
        } => (history_file.clone()).unwrap_or_else(|| path.with_file_name("history.redb")),
        Store::Etcd(etcd) => etcd.history_file.clone().unwrap_or_else(|| {
            token_file.with_file_name(format!("history-{}.redb", config.controller.id))
        }),
    };
    let (store, clear_leases) = match config.store {
        Store::Embedded {
            path, clear_leases, ..
        } => (StoreConfig::Embedded { path }, clear_leases),
        Store::Etcd(etcd) => {
            let clear_leases = etcd.clear_leases;
            (StoreConfig::Etcd(super::etcd::convert(etcd)), clear_leases)
        }
    };
    let capacities = capacities(&config.links)?;
    Ok(controller::Config {
        id: config.controller.id,
        grpc_listen: config.controller.grpc_listen,
        grpc_url: config.controller.grpc_url,
        http_listen: config.controller.http_listen,
        http_url: config.controller.http_url,
        https_listen: config.controller.https_listen,
        store,
        snapshots,
        history_file,
        enrolment: match &config.tls {
            Some(tls) => enrolment(tls, config.auth.jwt_keys.clone())?,
            None => None,
        },
        tls: config.tls.map(|tls| read_tls(&tls)).transpose()?,
        admin_token: read_token(&token_file)?,
        ticket_secret: match &config.controller.ticket_secret {
            Some(file) => Some(read_token(file)?),
            None => None,
        },
        encryption_key: config
            .controller
            .encryption_key
            .as_deref()
            .map(read_token)
            .transpose()?,
        shared,
        clear_leases,
        limits: Limits {
            capacities,
            large_backbone: large_backbone(config.controller.large_backbone)?,
            snapshot_max_age,
            ..Limits::default()
        },
    })
}

fn snapshots(store: &Store) -> Outcome<Option<Snapshots>> {
    /// A week: long enough to notice damage, and short enough for erased data.
    const DEFAULT: f64 = 7.0;
    let Store::Embedded {
        path,
        snapshots,
        snapshot_dir,
        ..
    } = store
    else {
        return Ok(None);
    };
    let count = snapshots.unwrap_or(DEFAULT);
    Ok(Some(Snapshots {
        directory: snapshot_dir
            .clone()
            .unwrap_or_else(|| path.with_file_name("snapshots")),
        count: super::range::check_count("store.snapshots", count, &(0.0..=366.0))? as usize,
    }))
}

fn large_backbone(nodes: Option<f64>) -> Outcome<usize> {
    let nodes = nodes.unwrap_or(Limits::default().large_backbone as f64);
    Ok(super::range::check_count("controller.large_backbone", nodes, &(0.0..=1e6))? as usize)
}

pub fn snapshot_max_age(config: &config::Controller) -> Outcome<Duration> {
    let age = match config.controller.snapshot_max_age.as_deref() {
        None => Ok(Limits::default().snapshot_max_age),
        Some("0" | "0s") => Ok(Duration::ZERO),
        Some(text) => longspan_command::output::duration(text).and_then(|age| {
            let is_valid = (1..=365 * 86_400).contains(&age.as_secs());
            is_valid
                .then_some(age)
                .ok_or_else(|| format!("{text} is neither 0s nor between 1s and 365d"))
        }),
    };
    age.map_err(|why| Failure::usage(format!("controller.snapshot_max_age: {why}")))
}

/// The keys that the controllers share, as far as this one sets them.
pub fn shared(config: &config::Controller) -> Outcome<SharedSettings> {
    let (own, links) = (&config.controller, &config.links);
    if let Some(entries) = &own.outbound_allow {
        controller::AllowList::parse(entries)
            .map_err(|why| Failure::usage(format!("controller.outbound_allow: {why}")))?;
    }
    let renew_expired_days = config.tls.as_ref().and_then(|tls| tls.renew_expired_days);
    for (key, value, most) in [
        ("tls.renew_expired_days", renew_expired_days, 3_650.0),
        (
            "controller.retention_hold_hours",
            own.retention_hold_hours,
            8_760.0,
        ),
    ] {
        super::range::check_range(key, value.unwrap_or(0.0), &(0.0..=most))?;
    }
    Ok(SharedSettings {
        outbound_allow: own.outbound_allow.clone(),
        retention_hold_hours: own.retention_hold_hours,
        renew_expired_days,
        link_capacity_mbps: links.capacity_mbps,
        link_capacities: Some(links.capacities.clone()).filter(|rules| !rules.is_empty()),
    })
}

pub fn capacities(links: &config::Links) -> Outcome<Capacities> {
    let read = |key, rules: &[String]| {
        Capacities::read(links.capacity_mbps, rules)
            .map_err(|why| Failure::usage(format!("{key}: {why}")))
    };
    read("links.capacity_mbps", &[])?;
    read("links.capacities", &links.capacities)
}

/// How long a certificate may be valid, in hours: from half a minute to ten years.
const LIFETIME: RangeInclusive<f64> = 0.008..=87_600.0;

pub fn lifetime(tls: &config::Tls) -> Outcome<Duration> {
    super::range::check_range("tls.lifetime_hours", tls.lifetime_hours, &LIFETIME)?;
    Ok(Duration::from_secs_f64(tls.lifetime_hours * 3_600.0))
}

fn enrolment(tls: &config::Tls, user_keys: Option<PathBuf>) -> Outcome<Option<EnrolmentConfig>> {
    let ca_key = tls.ca_key.as_deref().map(tls::read_key).transpose();
    let ca_key = ca_key.map_err(Failure::failed)?;
    Ok(Some(EnrolmentConfig {
        ca_key: ca_key.map(|key| String::from_utf8_lossy(&key).into_owned()),
        lifetime: lifetime(tls)?,
        user_keys,
        renew_own: tls.renew,
    }))
}

fn read_tls(files: &config::Tls) -> Outcome<Tls> {
    let certificates =
        |what, file: &Path| tls::read_certificates(what, file).map_err(Failure::failed);
    let tls = Tls {
        ca: certificates("CA certificate", &files.ca)?,
        cert: certificates("certificate", &files.cert)?,
        key: tls::read_key(&files.key).map_err(Failure::failed)?,
    };
    own(&tls, files)?;
    Ok(tls)
}

fn own(tls: &Tls, files: &config::Tls) -> Outcome<Arc<Certificate>> {
    Certificate::new(&tls.chain(), &tls.key).map_err(|why| {
        let why = format!("{why}; its key is {}", files.key.display());
        Failure::failed(unusable(files, &why))
    })
}

fn unusable(files: &config::Tls, why: &dyn fmt::Display) -> String {
    format!("invalid certificate {}: {why}", files.cert.display())
}

/// Nodes refuse a certificate that has ended.
fn in_time(own: &Certificate, files: &config::Tls) -> Result<(), String> {
    own.check_time(unix_time())
        .map_err(|why| unusable(files, &why))
}

/// Checks a configuration with the files that it names. Returns what may be wrong.
pub fn check(config: config::Controller) -> Outcome<Vec<String>> {
    let files = config.tls.clone();
    let mut warnings = warnings(&config);
    let config = convert(config)?;
    config.check().map_err(Failure::failed)?;
    let (Some(files), Some(tls)) = (files, &config.tls) else {
        return Ok(warnings);
    };
    // One that the controller signs itself is new at each start.
    if files.renew && files.ca_key.is_some() {
        return Ok(warnings);
    }
    let own = own(tls, &files)?;
    in_time(&own, &files).map_err(Failure::failed)?;
    let url = config
        .grpc_url
        .as_ref()
        .and_then(|url| url.parse::<hyper::Uri>().ok());
    let host = url.as_ref().and_then(hyper::Uri::host).unwrap_or_default();
    let host = host.trim_matches(['[', ']']);
    let wrong = own.check_name(host).err().filter(|_| !host.is_empty());
    let wrong = wrong.map(|why| {
        format!(
            "nodes that use controller.grpc_url will reject the certificate {}, which is not valid for {host}: {why}",
            files.cert.display()
        )
    });
    warnings.extend(wrong);
    Ok(warnings)
}

fn warnings(config: &config::Controller) -> Vec<String> {
    let http = config.controller.http_listen;
    let exposed = (!http.ip().to_canonical().is_loopback()).then(|| {
        format!(
            "controller.http_listen = {http} is not on loopback, so tokens and secrets cross the network \
             unencrypted; use controller.https_listen"
        )
    });
    lacks_url(config).into_iter().chain(exposed).collect()
}

/// What nodes cannot be told, because the controller listens on all addresses of its machine. It matters where there
/// can be others.
fn lacks_url(config: &config::Controller) -> Option<String> {
    let config::ControllerNode {
        grpc_listen,
        grpc_url,
        ..
    } = &config.controller;
    let is_one_of_several = matches!(config.store, Store::Etcd { .. });
    let is_unknown = grpc_url.is_none() && grpc_listen.ip().is_unspecified();
    (is_one_of_several && is_unknown).then(|| {
        format!(
            "controller.grpc_url is not set: while this controller is the leader, followers redirect nodes to \
             {grpc_listen}, which is unreachable"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_embedded_store_keeps_a_week_of_snapshots_by_default() {
        let store = json!({"kind": "embedded", "path": "/data/store.redb"});
        let kept = snapshots(&serde_json::from_value(store).unwrap());
        let Snapshots { directory, count } = kept.unwrap().unwrap();
        assert_eq!((directory, count), ("/data/snapshots".into(), 7));
    }
}
