//! Starts an edge from its configuration, and the sample lesson if there is one.

use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use longspan_command::{Failure, Outcome, jwt_keys, open_files};
use longspan_edge::{
    Config, Edge, Handle, Tls, WebRtc, WebRtcAddresses, auth, recording, sample, transcoding,
    webhook,
};
use longspan_proto::{
    ids::{RoomName, Tenant},
    wire,
};
use longspan_task::essential;
use tokio::net::lookup_host;
use tokio_util::sync::CancellationToken;

use super::{
    BoundRole, edge_ice, edge_limits::limits, edge_steering, monitor, node, old_key_file,
    public_tls::PublicTls,
};
use crate::config;

/// Where browsers publish and watch, unless the configuration says otherwise.
const WEBRTC_PORT: u16 = 8189;

/// The sample lesson: H.264 and AAC, a loop of 16 s (lab/sample/README.md).
const SAMPLE_LESSON: &[u8] = include_bytes!("../../lab/sample/sample-lesson.flv");

pub async fn bind(
    config: config::Edge,
    admin_url: String,
    is_trial: bool,
    shutdown: CancellationToken,
) -> Outcome<BoundRole> {
    let public = PublicTls::open(&config)?;
    let limits = limits(&config)?;
    let steering = edge_steering::load(&config)?;
    let balancer = edge_steering::balancer(&config.proxy)?;
    // An operator who sets the delay has a load balancer, which may make no health checks.
    let assumed_delay = config.proxy.drain_delay_s.map(|_| balancer.drain_delay);
    let recording = recording(&config)?;
    let transcoding = transcoding(&config.transcoding)?;
    let warnings = lacks_url(&config);
    let old_keys = old_key_file::find(&config);
    let webrtc = webrtc(&config).await;
    let external_ice = edge_ice::ice_servers(&config.webrtc)?;
    let records = config.relay.records.clone();
    let full_addresses = records.full_addresses;
    let overload = monitor::overload(&config.relay.overload, wire::Role::Edge)?;
    let mut node = node::prepare(config.relay, wire::Role::Edge, admin_url)?;
    let mut telemetry = monitor::telemetry(&records, &node)?;
    let base = |url: Option<String>| url.unwrap_or_default().trim_end_matches('/').to_owned();
    node.http_url = base(config.http.public_url);
    node.rtmp_url = base(config.rtmp.public_url);
    if let Some(why) = open_files::shortfall(limits.http_connections + limits.rtmp_connections) {
        tracing::warn!("{why}");
    }
    warnings.iter().for_each(|why| tracing::warn!("{why}"));
    let edge = Edge::bind(Config {
        node,
        http: config.http.listen,
        rtmp: config.rtmp.listen,
        tls: public.as_ref().map(|public| Tls {
            certificate: public.certificate.clone(),
            http: config.http.tls_listen,
            rtmp: config.rtmp.tls_listen,
            allows_plain_http: config.http.allow_plain,
            allows_plain_rtmp: config.rtmp.allow_plain,
        }),
        webrtc: Some(webrtc),
        external_ice,
        auth: auth(&config.auth)?,
        webhook: webhook(&config.auth)?,
        steering,
        balancer,
        recording,
        transcoding,
        limits,
    })
    .await
    .map_err(Failure::failed)?;
    let handle = edge.handle();
    if is_trial {
        handle.stay_out_of_service().await;
    } else if let Some(delay) = assumed_delay {
        handle.streams().rooms.admission.assume_balancer(delay);
    }
    if let Some(file) = old_keys {
        let delete = old_key_file::delete(file, handle.node().clone());
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(delete));
    }
    let recorded = handle.clone();
    telemetry.sources.push(Box::new(move |at_ms, span_ms| {
        let streams = recorded.streams();
        let (quality, sessions) = (&streams.quality, &streams.rooms.sessions);
        let mut all = quality.take_rows(sessions, at_ms, span_ms, full_addresses);
        recorded.node().set_delivery(quality.delivery(sessions));
        all.extend(streams.rooms.take_rows(at_ms, span_ms));
        all
    }));
    let counted = telemetry.hand_over();
    handle.streams().jobs.report_last(
        "usage",
        Box::pin(async move {
            counted.await;
            true
        }),
    );
    let limited = handle.clone();
    overload.start(&shutdown, handle.node().clone(), move |it| {
        limited.streams().set_headroom(it)
    });
    let (ready, state, reloaded) = (handle.clone(), handle.clone(), handle.clone());
    let (certificate, controllers) = (handle.clone(), handle.clone());
    tracing::info!(quic = %handle.node().address(), http = %edge.addresses().http, rtmp = %edge.addresses().rtmp, "listening");
    if let Some(lesson) = config.sample {
        play_sample(handle, lesson, shutdown.clone()).await?;
    }
    let acme = public.as_ref().and_then(PublicTls::acme);
    if let Some(acme) = acme.clone() {
        let keep = essential("ACME", acme.keep());
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(keep));
    }
    let rooms = ready.streams().rooms.clone();
    let (ready, acme_state) = (node::ready(ready.node().clone(), warnings), acme.clone());
    let run = telemetry.during(state.node().clone(), edge.run(shutdown));
    let (run, stopped) = (run.map_err(Failure::failed)?, state.clone());
    Ok(BoundRole {
        run: Box::pin(async move {
            run.await;
            match stopped.streams().jobs.is_unfinished() {
                true => Err(Failure::failed(
                    "stopped with unfinished jobs; keep this edge's disk, which may have the only copy of recordings, attendance, usage or bans",
                )),
                false => Ok(()),
            }
        }),
        ready: Arc::new(move || {
            let mut warnings = ready()?;
            rooms.ready()?;
            warnings.extend(acme.as_ref().and_then(|acme| acme.warning()));
            Ok(warnings)
        }),
        debug: Box::new(move || {
            let mut debug = state.node().debug();
            debug["usage"] = serde_json::json!(state.streams().rooms.usage());
            if let Some(acme) = &acme_state {
                debug["acme"] =
                    serde_json::json!({ "pending": acme.is_pending(), "warning": acme.warning() });
            }
            debug
        }),
        reload: Box::new(move |document| {
            let config: config::Edge = document.parse()?;
            let auth = auth(&config.auth)?;
            let webhook = webhook(&config.auth)?;
            reloaded
                .change_auth(&auth, webhook)
                .map_err(Failure::failed)
        }),
        certificate: Some(Box::new(move || {
            certificate
                .node()
                .reload_certificate()
                .map_err(Failure::failed)
        })),
        public_certificate: public.and_then(PublicTls::watched),
        node: Some(controllers.node().clone()),
    })
}

/// What users cannot be told, because the edge listens on all addresses of its machine.
pub fn lacks_url(config: &config::Edge) -> Vec<String> {
    let listeners = [("http", &config.http), ("rtmp", &config.rtmp)];
    let unknown = listeners.iter().filter(|(_, public)| {
        // With TLS the certificate tells the host.
        let is_known = public.public_url.is_some() || public.tls_listen.is_some();
        !is_known && public.listen.ip().is_unspecified()
    });
    unknown
        .map(|(name, public)| {
            format!(
                "{name}.public_url is not set: users are redirected to this edge as {name}://{}, which is unreachable",
                public.listen
            )
        })
        .collect()
}

/// ICE candidates need IP addresses.
async fn resolve(advertised: &[String]) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for name in advertised {
        match lookup_host(name).await {
            Ok(found) => addresses.extend(found.map(|it| it.ip())),
            Err(error) => {
                tracing::warn!(%error, name, "cannot resolve quic.advertise; WebRTC clients are not offered this address")
            }
        }
    }
    addresses
}

async fn webrtc(edge: &config::Edge) -> WebRtc {
    let config = &edge.webrtc;
    let default = SocketAddr::new(config::wildcard(), WEBRTC_PORT);
    WebRtc {
        listen: config.listen.unwrap_or(default),
        required: config.listen.is_some(),
        addresses: match config.addresses.is_empty() {
            true => WebRtcAddresses::WithInterfaces(resolve(&edge.relay.quic.advertise).await),
            false => WebRtcAddresses::Only(config.addresses.clone()),
        },
    }
}

/// The range of `recording.spool_mb`, and its default.
const SPOOL_MB: RangeInclusive<f64> = 2.0..=1e9;
const DEFAULT_SPOOL_MB: f64 = 10_000.0;
/// Twelve minutes of one stream at 2.5 Mbit/s.
const DEFAULT_REPLAY_CACHE_MB: f64 = 256.0;

/// Where the edge keeps recordings.
pub fn recording(edge: &config::Edge) -> Outcome<recording::Config> {
    let config = &edge.recording;
    let spool_mb = config.spool_mb.unwrap_or(DEFAULT_SPOOL_MB);
    super::range::check_range("recording.spool_mb", spool_mb, &SPOOL_MB)?;
    let cache_mb = config.cache_mb.unwrap_or(DEFAULT_REPLAY_CACHE_MB);
    super::range::check_range("recording.cache_mb", cache_mb, &(0.0..=1_000_000.0))?;
    let in_data = |name: &str| Some(edge.relay.data.dir.as_ref()?.join(name));
    Ok(recording::Config {
        directory: config.directory.clone().or_else(|| in_data("recordings")),
        mount_file: in_data("recording-mount"),
        cache_bytes: (cache_mb * 1e6) as u64,
        spool: in_data("spool").filter(|_| config.enabled != Some(false)),
        spool_bytes: (spool_mb * 1e6) as u64,
        scratch: in_data("exports"),
    })
}

/// Whether and how the edge transcodes video.
pub fn transcoding(config: &config::Transcoding) -> Outcome<transcoding::Config> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = config.jobs.unwrap_or(cores.min(1_000) as f64);
    super::range::check_range("transcoding.jobs", jobs, &(0.0..=1_000.0))?;
    if jobs.fract() != 0.0 {
        return Err(Failure::usage(format!(
            "transcoding.jobs is {jobs}; expected a whole number"
        )));
    }
    let encoder = config.encoder.as_deref().map(str::parse).transpose();
    let encoder = encoder.map_err(|why| Failure::usage(format!("transcoding.encoder: {why}")))?;
    Ok(transcoding::Config {
        jobs: jobs as u32,
        is_optional: config.jobs.is_none(),
        ffmpeg: transcoding::Ffmpeg {
            program: config.ffmpeg.clone(),
            encoder: encoder.unwrap_or_default(),
        },
    })
}

pub fn auth(auth: &config::Auth) -> Outcome<auth::Config> {
    let jwt_keys = match &auth.jwt_keys {
        Some(file) if !auth.renew => jwt_keys::read(file)?,
        _ => Default::default(),
    };
    let encryption_key = auth.encryption_key.as_ref().map(|file| {
        std::fs::read(file).map_err(|why| {
            Failure::failed(format!(
                "cannot read auth.encryption_key {}: {why}",
                file.display()
            ))
        })
    });
    Ok(auth::Config {
        open: auth.open,
        jwt_keys,
        has_key_file: auth.renew || auth.jwt_keys.as_ref().is_some_and(|file| file.exists()),
        streams_end: auth.streams_end,
        tenant: auth.tenant.clone(),
        secrets_in_memory: !auth.save_secrets,
        encryption_key: encryption_key.transpose()?,
    })
}

/// How long the application may take to answer, in seconds: a user waits for it.
const WEBHOOK_TIMEOUT: RangeInclusive<f64> = 0.05..=10.0;

/// Whom the edge asks.
pub fn webhook(auth: &config::Auth) -> Outcome<Option<webhook::Config>> {
    let Some(url) = &auth.webhook else {
        return Ok(None);
    };
    let seconds = auth.webhook_timeout_s;
    super::range::check_range("auth.webhook_timeout_s", seconds, &WEBHOOK_TIMEOUT)?;
    let no_url = |_| Failure::usage(webhook::ConfigError::Url(url.clone()));
    Ok(Some(webhook::Config {
        url: url.parse().map_err(no_url)?,
        timeout: Duration::from_secs_f64(seconds),
        allow_unanswered: auth.webhook_allow_unanswered,
    }))
}

async fn play_sample(
    handle: Handle,
    lesson: config::Sample,
    shutdown: CancellationToken,
) -> Outcome {
    let flv = match &lesson.file {
        Some(file) => tokio::fs::read(file)
            .await
            .map(Bytes::from)
            .map_err(|error| {
                Failure::failed(format!(
                    "cannot read sample.file {}: {error}",
                    file.display()
                ))
            })?,
        None => Bytes::from_static(SAMPLE_LESSON),
    };
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: lesson.room,
    };
    tokio::spawn(async move {
        if let Err(error) = sample::run(handle, room, lesson.stream, flv, shutdown).await {
            tracing::error!(%error, "cannot play the sample");
        }
    });
    Ok(())
}
