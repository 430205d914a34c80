//! Whom to reach: as the operator's API names them, or as a controller names them to a node.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use longspan_api::{Addresses, NodeNet};
use longspan_clock::unix_time;
use longspan_command::{Context, Failure, Outcome, Role};
use longspan_proto::{
    control::{self, PingReply, PingRequest, nodes_client::NodesClient},
    ids::Net,
};
use longspan_relay::tls::{read_certificates, read_key};
use tokio::{net::TcpStream, time::timeout};
use tonic::transport::Identity;

use crate::{
    channel::{connect, why},
    config::{self, Document},
};

/// A controller or relay that does not accept a connection within this is not reached.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// A relay as a controller names it.
#[derive(Debug, Clone, PartialEq)]
pub struct Relay {
    pub id: String,
    pub region: String,
    /// It has a session with a controller.
    pub up: bool,
    /// The nets to check.
    pub nets: Vec<NodeNet>,
    /// Where else it may be on `internet` if its advertised addresses are stale.
    pub other_ips: Vec<IpAddr>,
}

impl Relay {
    fn new(id: String, region: String, quic: Vec<String>, mut nets: Vec<NodeNet>) -> Relay {
        let addresses = quic
            .iter()
            .filter_map(|text| text.parse::<SocketAddr>().ok());
        let other_ips = addresses.map(|address| address.ip()).collect();
        if nets.is_empty() {
            nets.push(NodeNet {
                net: Net::internet(),
                addresses: quic,
                tcp: false,
            });
        }
        Relay {
            id,
            region,
            up: true,
            nets,
            other_ips,
        }
    }
}

/// A controller, and whether it is reached.
#[derive(Debug, Clone, PartialEq)]
pub struct Controller {
    pub url: String,
    /// The time of a round trip; else why there is none.
    pub reached: Result<Duration, String>,
    /// By how much its clock is ahead of this one.
    pub clock_ms: Option<f64>,
}

#[derive(Debug, Default)]
pub struct Targets {
    pub controllers: Vec<Controller>,
    pub relays: Vec<Relay>,
    /// The nets of the node that is checked, with its address on each; `None` if no node is.
    pub own_nets: Option<BTreeMap<Net, IpAddr>>,
}

/// With the operator's token. Nothing is asked of the controllers' gRPC but a TCP connection.
pub async fn from_api(context: &Context) -> Outcome<Targets> {
    let api = context.api()?.choose().await?;
    let asked = unix_time();
    let answer: Addresses = api.read("/addresses").await?;
    let answered = unix_time();
    let mut controllers = vec![Controller {
        url: api.base.trim_end_matches("/api/v1").to_owned(),
        reached: Ok(answered.saturating_sub(asked)),
        clock_ms: Some(ahead_ms(asked, answered, answer.unix_ms)),
    }];
    for url in answer.controllers {
        controllers.push(Controller {
            reached: open(&url).await,
            url,
            clock_ms: None,
        });
    }
    let relays = answer.relays.into_iter().map(|listed| {
        let mut relay = Relay::new(listed.id, listed.region, listed.quic, listed.nets);
        relay.up = listed.up;
        relay
            .other_ips
            .extend(listed.session_ip.and_then(|ip| ip.parse::<IpAddr>().ok()));
        relay
    });
    Ok(Targets {
        relays: relays.collect(),
        controllers,
        own_nets: None,
    })
}

/// The controller read its clock between the two times.
fn ahead_ms(asked: Duration, answered: Duration, controllers_ms: u64) -> f64 {
    controllers_ms as f64 - (asked + answered).as_secs_f64() * 500.0
}

async fn open(url: &str) -> Result<Duration, String> {
    let uri: hyper::Uri = url.parse().map_err(|error| format!("{error}"))?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(longspan_controller::GRPC_PORT);
    let began = tokio::time::Instant::now();
    match timeout(TIMEOUT, TcpStream::connect((host, port))).await {
        Ok(Ok(_)) => Ok(began.elapsed()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {} s", TIMEOUT.as_secs())),
    }
}

/// As the node with this configuration, with its certificate.
pub async fn from_node(file: &Path) -> Outcome<Targets> {
    let document = Document::load(file, None, &[])?;
    if document.role() == Role::Controller {
        return Err(Failure::usage(format!(
            "{} is a controller configuration; --config requires that of a relay or an edge",
            file.display()
        )));
    }
    let config: config::Relay = document.parse()?;
    let text = |pem: Vec<u8>| String::from_utf8_lossy(&pem).into_owned();
    let ca = text(read_certificates("CA certificate", &config.tls.ca).map_err(Failure::failed)?);
    let cert = read_certificates("certificate", &config.tls.cert).map_err(Failure::failed)?;
    let key = read_key(&config.tls.key).map_err(Failure::failed)?;
    let identity = Identity::from_pem(cert, key);
    let mut targets = Targets::default();
    let mut urls = config.controller.urls.clone();
    let mut next = 0;
    while let Some(url) = urls.get(next).cloned() {
        next += 1;
        let asked = ping(&url, &ca, identity.clone()).await;
        let (reached, clock_ms) = match asked {
            Ok((reply, took, clock_ms)) => {
                if !reply.leader.is_empty() && !urls.contains(&reply.leader) {
                    urls.push(reply.leader);
                }
                if targets.relays.is_empty() {
                    targets.relays = relays(reply.relays, &config);
                }
                (Ok(took), Some(clock_ms))
            }
            Err(why) => (Err(why), None),
        };
        targets.controllers.push(Controller {
            url,
            reached,
            clock_ms,
        });
    }
    let own_nets = config
        .nets
        .into_iter()
        .map(|(net, own)| (net, own.listen.ip()));
    targets.own_nets = Some(own_nets.collect());
    Ok(targets)
}

async fn ping(
    url: &str,
    ca: &str,
    identity: Identity,
) -> Result<(PingReply, Duration, f64), String> {
    let bare = |failure: Failure| {
        let text = failure.to_string();
        text.strip_prefix(&format!("{url}: "))
            .unwrap_or(&text)
            .to_owned()
    };
    let channel = connect(url, ca, Some(identity)).await.map_err(bare)?;
    let mut client = NodesClient::new(channel);
    let asked = unix_time();
    let request = PingRequest { with_relays: true };
    let reply = client.ping(request).await.map_err(|status| why(&status))?;
    let (reply, answered) = (reply.into_inner(), unix_time());
    let ahead = ahead_ms(asked, answered, reply.unix_ms);
    Ok((reply, answered.saturating_sub(asked), ahead))
}

/// The other relays, with the nets and transports that this node shares with them.
fn relays(found: Vec<control::Node>, own: &config::Relay) -> Vec<Relay> {
    let others = found.into_iter().filter(|relay| *relay.id != *own.node.id);
    let relays = others.map(|listed| {
        let nets = listed.nets.into_iter().filter_map(|it| {
            let (net, addresses, tcp) = (it.net.parse().ok()?, it.addresses, it.tcp);
            Some(NodeNet {
                net,
                addresses,
                tcp,
            })
        });
        let mut relay = Relay::new(
            listed.id,
            listed.region,
            listed.quic_addresses,
            nets.collect(),
        );
        relay.nets.retain_mut(|it| {
            let tcp = own.nets.get(&it.net).map(|own| own.tcp);
            let tcp = tcp.or((it.net == Net::internet()).then_some(own.quic.tcp));
            it.tcp &= tcp == Some(true);
            tcp.is_some()
        });
        relay
    });
    relays.collect()
}
