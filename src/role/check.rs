//! What would keep a role from starting, or from its work, without starting it: `longspan config validate`.

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
};

use longspan_command::{Failure, Outcome, Role, jwt_keys};
use longspan_edge::auth::Auth;
use longspan_lab::world::World;
use longspan_proto::wire;
use rustix::{
    fs::{Access, access},
    net::netdevice,
};

use super::{controller, edge, node, public_tls::PublicTls, relay};
use crate::{
    config::{self, Document, values::overlap},
    log,
};

/// Checks the values of a configuration, but not the files that it names.
pub fn check_values(document: &Document) -> Outcome {
    let node = |config: config::Relay, role| {
        log::parse(&config.log.level)?;
        super::monitor::check_telemetry(&config.records)?;
        node::convert(config, role, String::new()).map(drop)
    };
    let tolerated = document.check_values()?;
    match document.role() {
        Role::Relay => node(document.parse()?, wire::Role::Relay)?,
        Role::Edge => {
            let config: config::Edge = document.parse()?;
            edge::webhook(&config.auth)?;
            super::edge_limits::limits(&config)?;
            super::edge_steering::parse(&config)?;
            super::edge_steering::balancer(&config.proxy)?;
            edge::recording(&config)?;
            super::edge_ice::ice_servers(&config.webrtc)?;
            node(config.relay, wire::Role::Edge)?;
        }
        Role::Controller => {
            let config: config::Controller = document.parse()?;
            log::parse(&config.log.level)?;
            controller::capacities(&config.links)?;
            controller::shared(&config)?;
            controller::snapshot_max_age(&config)?;
            config.tls.as_ref().map(controller::lifetime).transpose()?;
        }
    }
    tolerated.into_iter().next().map_or(Ok(()), Err)
}

/// Checks a configuration with the files that it names. Returns what may be wrong.
pub async fn check(document: &Document) -> Outcome<Vec<String>> {
    check_values(document)?;
    let mut warnings = Document::misspelt(std::env::vars_os());
    warnings.extend(check_role(document).await?);
    Ok(warnings)
}

async fn check_role(document: &Document) -> Outcome<Vec<String>> {
    match document.role() {
        Role::Relay => {
            let config: config::Relay = document.parse()?;
            let mut warnings = check_node(&config, wire::Role::Relay).await?;
            warnings.extend(relay::lacks_disk(config.data.dir.as_deref()));
            Ok(warnings)
        }
        Role::Edge => {
            let config: config::Edge = document.parse()?;
            let mut warnings = check_node(&config.relay, wire::Role::Edge).await?;
            warnings.extend(edge::lacks_url(&config));
            Auth::new(&edge::auth(&config.auth)?).map_err(Failure::failed)?;
            super::edge_steering::load(&config)?;
            let transcoding = edge::transcoding(&config.transcoding)?;
            if transcoding.jobs > 0 && !transcoding.is_optional {
                warnings.extend(lacks_sandbox());
            }
            PublicTls::open(&config)?;
            if let Some(file) = config.sample.and_then(|sample| sample.file) {
                readable("sample.file", &file)?;
            }
            let secure = [
                ("http.tls_listen", config.http.tls_listen),
                ("rtmp.tls_listen", config.rtmp.tls_listen),
            ];
            let secure = secure.into_iter().filter_map(|(key, at)| Some((key, at?)));
            let listeners = [
                ("http.listen", config.http.listen),
                ("rtmp.listen", config.rtmp.listen),
            ];
            let public: Vec<_> = listeners.into_iter().chain(secure).collect();
            let webrtc = config.webrtc.listen.map(|at| ("webrtc.listen", at));
            node_listeners(&config.relay, &public, webrtc.as_slice())?;
            Ok(warnings)
        }
        Role::Controller => {
            let config: config::Controller = document.parse()?;
            if let Some(file) = &config.auth.jwt_keys {
                jwt_keys::read(file)?;
            }
            let mut listeners = vec![
                ("controller.grpc_listen", config.controller.grpc_listen),
                ("controller.http_listen", config.controller.http_listen),
                ("admin.listen", config.admin.listen),
            ];
            let https = config.controller.https_listen;
            listeners.extend(https.map(|at| ("controller.https_listen", at)));
            tcp(&listeners)?;
            if let config::Store::Embedded { path, .. } = &config.store {
                if path.exists() {
                    readable("store.path", path)?;
                }
                let folder = Path::new(".").join(path);
                let folder = folder.parent().filter(|folder| !folder.is_dir());
                if let Some(folder) = folder {
                    let folder = folder.display();
                    return Err(Failure::failed(format!(
                        "store.path: directory {folder} does not exist"
                    )));
                }
            }
            controller::check(config)
        }
    }
}

async fn check_node(config: &config::Relay, role: wire::Role) -> Outcome<Vec<String>> {
    node_listeners(config, &[], &[])?;
    for (name, net) in &config.nets {
        if let Some(device) = net.device.as_ref().filter(|it| !has_device(it)) {
            return Err(Failure::failed(format!(
                "nets.{name}.device = {device}: this machine has no such network interface"
            )));
        }
    }
    if let Some(dir) = &config.data.dir {
        writable("data.dir", dir)?;
    }
    if let Some(world) = config.lab.as_ref().and_then(|lab| lab.world.as_ref()) {
        World::read(world).map_err(Failure::failed)?;
    }
    let converted = node::convert(config.clone(), role, String::new())?;
    let mut warnings = converted.check().await.map_err(Failure::failed)?;
    warnings.extend(advertises_only_ipv6(
        "quic",
        config.quic.listen,
        &config.quic.advertise,
    ));
    warnings.extend(config.nets.iter().filter_map(|(name, net)| {
        advertises_only_ipv6(&format!("nets.{name}"), net.listen, &net.advertise)
    }));
    Ok(warnings)
}

/// A warning if this machine cannot run ffmpeg in its sandbox.
pub fn lacks_sandbox() -> Option<String> {
    let why = longspan_sandbox::lacks_landlock()?;
    Some(format!(
        "this edge cannot transcode or export, so a class that publishes VP8 is recorded without video unless \
         another edge transcodes: {why}"
    ))
}

/// A warning if a section listens on IPv4 and advertises only IPv6 addresses. Host names may have both.
fn advertises_only_ipv6(section: &str, listen: SocketAddr, advertise: &[String]) -> Option<String> {
    let is_ipv6 = |address: &String| matches!(address.parse(), Ok(SocketAddr::V6(_)));
    (listen.is_ipv4() && !advertise.is_empty() && advertise.iter().all(is_ipv6)).then(|| {
        format!(
            "{section}.listen = {listen} accepts only IPv4, but {section}.advertise has only IPv6 addresses; \
             listen on [::]:{} or advertise an IPv4 address",
            listen.port()
        )
    })
}

/// Checks the listeners of a node together with further ones.
fn node_listeners(
    config: &config::Relay,
    more_tcp: &[(&str, SocketAddr)],
    more_udp: &[(&str, SocketAddr)],
) -> Outcome {
    let nets = config.nets.iter();
    let nets: Vec<_> = nets
        .map(|(name, net)| (format!("nets.{name}.listen"), net.listen, net.tcp))
        .chain([(
            "quic.listen".to_owned(),
            config.quic.listen,
            config.quic.tcp,
        )])
        .collect();
    let (mut on_tcp, mut on_udp) = (more_tcp.to_vec(), more_udp.to_vec());
    on_tcp.push(("admin.listen", config.admin.listen));
    for (key, listen, has_tcp) in &nets {
        on_udp.push((key, *listen));
        on_tcp.extend(has_tcp.then_some((key.as_str(), *listen)));
    }
    udp(&on_udp)?;
    tcp(&on_tcp)
}

fn tcp(all: &[(&str, SocketAddr)]) -> Outcome {
    listeners(all, |ip| TcpListener::bind((ip, 0)).map(drop))
}

fn udp(all: &[(&str, SocketAddr)]) -> Outcome {
    listeners(all, |ip| UdpSocket::bind((ip, 0)).map(drop))
}

/// Listeners must have addresses of this machine, and none twice. Whether a port is free changes from minute to
/// minute, and the role that is checked may run.
fn listeners(all: &[(&str, SocketAddr)], bind: impl Fn(IpAddr) -> io::Result<()>) -> Outcome {
    for (at, (key, listen)) in all.iter().enumerate() {
        bind(listen.ip()).map_err(|error| {
            Failure::failed(format!(
                "{key} = {listen}: cannot listen on this address: {error}"
            ))
        })?;
        if let Some((other, _)) = all[..at].iter().find(|(_, it)| overlap(*it, *listen)) {
            return Err(Failure::usage(format!(
                "{key} = {listen} conflicts with {other}: each listener needs its own port"
            )));
        }
    }
    Ok(())
}

/// Whether this machine has a network interface of this name.
pub fn has_device(name: &str) -> bool {
    let socket = UdpSocket::bind((config::wildcard(), 0));
    socket.is_ok_and(|socket| netdevice::name_to_index(socket, name).is_ok())
}

fn readable(key: &str, file: &Path) -> Outcome {
    let opened = File::open(file).and_then(|file| file.metadata());
    match opened {
        Ok(found) if found.is_file() => Ok(()),
        Ok(_) => Err(Failure::failed(format!(
            "{key} {}: not a file",
            file.display()
        ))),
        Err(error) => Err(Failure::failed(format!(
            "cannot read {key} {}: {error}",
            file.display()
        ))),
    }
}

/// A folder that is there and takes new files, or could be made.
fn writable(key: &str, folder: &Path) -> Outcome {
    let failed = |why: &dyn std::fmt::Display| {
        Failure::failed(format!("cannot use {key} {}: {why}", folder.display()))
    };
    let full: PathBuf = std::path::absolute(folder).map_err(|error| failed(&error))?;
    let found = full.ancestors().find(|path| path.exists());
    let found = found.unwrap_or(Path::new("/"));
    if !fs::metadata(found)
        .map_err(|error| failed(&error))?
        .is_dir()
    {
        return Err(failed(&format!("{} is not a directory", found.display())));
    }
    access(found, Access::WRITE_OK | Access::EXEC_OK)
        .map_err(|error| failed(&format!("{}: {error}", found.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv4_listener_with_only_ipv6_addresses_is_a_warning() {
        for (listen, advertise, warns) in [
            ("0.0.0.0:1", &["[2001:db8::7]:1"][..], true),
            (
                "0.0.0.0:1",
                &["[2001:db8::7]:1", "relay.example.org:1"],
                false,
            ),
            ("0.0.0.0:1", &[], false),
            ("[::]:1", &["[2001:db8::7]:1"], false),
        ] {
            let advertise: Vec<String> = advertise.iter().map(|it| (*it).to_owned()).collect();
            let warning = advertises_only_ipv6("quic", listen.parse().unwrap(), &advertise);
            assert_eq!(warning.is_some(), warns, "{listen} {advertise:?}");
        }
    }
}
