//! Neighbours that cannot use the usual path: several nets, other ports, TCP, dialing in reverse, and tunnels to a controller.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use longspan_proto::{ids::Net, wire::Start};
use longspan_relay::{
    forward::LocalEvent,
    node::{Fixed, NetConfig, NetInfo, Publisher, Sampler, Subscription},
    tls::Identity,
};
use longspan_tests::{controller::Controller, eventually, nodes::Ca};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tonic::transport::{self, Server, ServerTlsConfig};

use super::{
    control::free,
    world::{World, chain_routes, frame, id, next, track},
};

const PAIR: [&str; 2] = ["a", "b"];

/// Tells `a` and `b` of each other. Only `listener` has addresses. The tables prefer the first net.
fn tell(world: &World, listener: &str, nets: &[(Net, SocketAddr)]) {
    let mut directory = world.directory(&PAIR);
    for name in PAIR {
        let on_net = |(net, address): &(Net, SocketAddr)| NetInfo {
            net: net.clone(),
            addresses: Vec::from_iter((name == listener).then(|| address.to_string())),
            tcp: true,
        };
        directory.nodes.get_mut(&id(name)).unwrap().nets = nets.iter().map(on_net).collect();
    }
    for (at, name) in PAIR.into_iter().enumerate() {
        let (directory, mut routes) = (directory.clone(), chain_routes(&PAIR, at));
        for path in routes.paths.values_mut().flatten() {
            Arc::make_mut(&mut path.hops)[0].net = nets[0].0.clone();
        }
        world.handle(name).set_world(Fixed { directory, routes });
    }
}

/// A track from `a` to `b`.
struct Video {
    publisher: Publisher,
    subscription: Subscription,
}

impl Video {
    fn start(world: &World) -> Video {
        let publisher = world.handle("a").publish(track("video"));
        publisher.group(0, 0, 0);
        let subscription =
            world
                .handle("b")
                .subscribe(track("video"), id("a"), Start::Latest, Duration::ZERO);
        Video {
            publisher,
            subscription,
        }
    }

    /// Publishes a frame, which must be the next to arrive.
    async fn deliver(&mut self, sent: u64) {
        self.publisher.frame(frame(0, sent, 20_000));
        loop {
            if let LocalEvent::Frame {
                index, frame: got, ..
            } = next(&mut self.subscription).await
            {
                return assert_eq!((index, got.payload), (sent, frame(0, sent, 20_000).payload));
            }
        }
    }
}

/// Forwards the datagrams that `passes` by their sender and length, between `server` and the last other sender.
async fn forward_udp(
    socket: Arc<UdpSocket>,
    server: SocketAddr,
    passes: impl Fn(SocketAddr, usize) -> bool,
) {
    let (mut buffer, mut client) = (vec![0; 1 << 16], server);
    while let Ok((len, from)) = socket.recv_from(&mut buffer).await {
        if !passes(from, len) {
            continue;
        } else if from != server {
            client = from;
        }
        let to = if from == server { client } else { server };
        let _ = socket.send_to(&buffer[..len], to).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_track_moves_to_another_net_when_its_own_is_cut() {
    let line = Net::new("line").unwrap();
    let world = World::unconnected(&PAIR, |mut config| {
        let net = NetConfig {
            tcp: false,
            ..NetConfig::new(free())
        };
        config.nets.insert(line.clone(), net);
        config
    })
    .await;
    let (b, cable) = (
        world.handle("b"),
        Arc::new(UdpSocket::bind(free()).await.unwrap()),
    );
    let forwarding = tokio::spawn(forward_udp(
        cable.clone(),
        b.address_on(&line).unwrap(),
        |_, _| true,
    ));
    tell(
        &world,
        "b",
        &[
            (line, cable.local_addr().unwrap()),
            (Net::internet(), b.address()),
        ],
    );
    let peers = |name| {
        world.handle(name).debug()["peers"]
            .as_array()
            .unwrap()
            .clone()
    };
    eventually("both nets are connected", async || {
        PAIR.iter().all(|name| peers(name).len() == 2)
    })
    .await;

    let mut video = Video::start(&world);
    video.deliver(0).await;
    let on_line = peers("a")
        .into_iter()
        .find(|peer| peer["net"] == "line")
        .unwrap();
    assert!(
        on_line["quic"]["sent_bytes"].as_u64() > Some(20_000),
        "{on_line}"
    );
    forwarding.abort();
    forwarding.await.unwrap_err();
    video.deliver(1).await;
    video.deliver(2).await;
}

/// `a` and `b`, connected only through a filter that applies from when the returned flag is set. It is given whether a
/// datagram is from the port on which `a` listens, and its length.
async fn behind_filter(passes: fn(bool, usize) -> bool) -> (World, Arc<AtomicBool>) {
    let world = World::unconnected(&PAIR, |config| config).await;
    let cable = Arc::new(UdpSocket::bind(free()).await.unwrap());
    tell(
        &world,
        "b",
        &[(Net::internet(), cable.local_addr().unwrap())],
    );
    let [a, b] = PAIR.map(|name| world.handle(name).address());
    let is_filtered = Arc::new(AtomicBool::new(false));
    let flag = is_filtered.clone();
    tokio::spawn(forward_udp(cable, b, move |from, len| {
        !flag.load(Relaxed) || passes(from == a, len)
    }));
    world.connected("a", "b").await;
    (world, is_filtered)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_whose_port_pair_is_blocked_connects_from_another_port() {
    let (world, is_filtered) = behind_filter(|is_own_port, _| !is_own_port).await;
    let life = || world.nodes["b"].peer("a").map(|peer| peer["life"].clone());
    is_filtered.store(true, Relaxed);
    for state in ["down", "up"] {
        let what = format!("the link is {state}");
        eventually(&what, async || life().is_some_and(|life| life == state)).await;
    }
    Video::start(&world).deliver(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_drops_large_packets_is_reported_until_they_pass_again() {
    let (world, is_filtered) = behind_filter(|_, len| len <= 1_000).await;
    let sampler = Mutex::new(Sampler::new(world.handle("b").clone()));
    let is_reported = || {
        let links = sampler.lock().unwrap().links();
        links
            .iter()
            .any(|link| link.state == "small_mtu" && !link.up)
    };
    let mut video = Video::start(&world);
    video.deliver(0).await;
    is_filtered.store(true, Relaxed);
    let sent = AtomicU64::new(1);
    eventually("the cause is reported", async || {
        video
            .publisher
            .frame(frame(0, sent.fetch_add(1, Relaxed), 20_000));
        is_reported()
    })
    .await;
    is_filtered.store(false, Relaxed);
    eventually("the link is back", async || !is_reported()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_without_udp_is_reached_over_tcp() {
    let world = World::unconnected(&PAIR, |config| config).await;
    let (_unread, firewall) = loop {
        let udp = UdpSocket::bind(free()).await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            break (udp, tcp);
        }
    };
    tell(
        &world,
        "b",
        &[(Net::internet(), firewall.local_addr().unwrap())],
    );
    let b = world.handle("b").address();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = firewall.accept().await {
            let mut to = TcpStream::connect(b).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
        }
    });
    world.connected("a", "b").await;
    Video::start(&world).deliver(0).await;
    assert_eq!(world.nodes["b"].peer("a").unwrap()["transport"], "tcp");
    let warnings = world.handle("b").warnings();
    assert!(
        warnings[0].starts_with("UDP is blocked to a;"),
        "{warnings:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_that_cannot_be_dialed_dials_itself() {
    let world = World::unconnected(&PAIR, |config| config).await;
    tell(
        &world,
        "a",
        &[(Net::internet(), world.handle("a").address())],
    );
    world.connected("a", "b").await;
    Video::start(&world).deliver(0).await;
    assert_eq!(world.nodes["b"].peer("a").unwrap()["dialed"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_without_a_direct_connection_reaches_the_controller_through_its_relay() {
    let ca = Ca::default();
    let Identity::Pem {
        ca: root,
        cert,
        key,
    } = ca.identity("127.0.0.1")
    else {
        unreachable!()
    };
    let tls = ServerTlsConfig::new()
        .identity(transport::Identity::from_pem(cert, key))
        .client_ca_root(transport::Certificate::from_pem(root));
    let mut controller = Controller::manual_on(0, Server::builder().tls_config(tls).unwrap());
    let names = ["edge-1", "a"];
    let world = World::chain_with(&names, |mut config| {
        config.controllers = vec![format!("https://{}", controller.address)];
        config.controller_tls = Some(ca.identity(&config.node));
        if config.node == id("edge-1") {
            // Each direct connection ends at once.
            config.hooks.connect = Some(Arc::new(|_| Box::new(tokio::io::duplex(1).0)));
        }
        config
    })
    .await;

    let mut sessions = Vec::new();
    for name in ["a", "edge-1"] {
        let mut session = controller.session().await;
        assert_eq!(session.welcome(7).await.node.unwrap().id, name);
        sessions.push(session);
    }
    eventually("the edge warns", async || {
        world.handle("edge-1").warnings()
            == ["no direct connection to a controller; connected through a"]
    })
    .await;
}
