//! A restarted node answers packets of its old connections with a stateless reset (RFC 9000 §10.3).

use std::{net::SocketAddr, time::Duration};

use longspan_proto::{ids::Net, wire::probe::is_probe};
use longspan_relay::node::{Directory, Fixed};
use longspan_tests::{eventually, nodes::Ca, within};
use longspan_topology::routes::{Hop, Path, Routes};
use quinn::ConnectionError;
use tokio::{net::UdpSocket, time::interval};

use super::{
    logs::Relay,
    stranger::{dial, greet, hello},
    wire::Wire,
    world::{config, counted, id, info, metrics},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_resets_the_old_connections_of_its_neighbours() {
    metrics();
    const NAMES: [&str; 2] = ["twin-1", "twin-2"];
    let ca = Ca::default();
    let one = Relay::start(config(NAMES[0], ca.identity(NAMES[0]))).await;
    let mut two = Relay::start(config(NAMES[1], ca.identity(NAMES[1]))).await;
    let mut directory = Directory::default();
    directory
        .nodes
        .insert(id(NAMES[1]), info(NAMES[1], two.handle().address()));
    let hops = [Hop {
        node: id(NAMES[1]),
        net: Net::internet(),
    }];
    let path = Path {
        hops: hops.into(),
        cost_us: 1_000,
    };
    let mut routes = Routes {
        neighbours: vec![id(NAMES[1])],
        ..Routes::default()
    };
    routes.paths.insert(id(NAMES[1]), vec![path]);
    one.handle().set_world(Fixed {
        directory: directory.clone(),
        routes,
    });
    let peers = |relay: &Relay| relay.handle().debug()["peers"].as_array().map(Vec::len);
    eventually("they are connected", async || peers(&one) == Some(1)).await;
    // It does not dial again, as a new connection would also end the old one.
    one.handle().set_world(Fixed {
        directory,
        routes: Routes::default(),
    });

    two.kill();
    two.restart().await;
    eventually("the old connection is gone", async || {
        peers(&one) == Some(0)
    })
    .await;
    let ended = |cause: &str| {
        let series = format!(
            r#"longspan_disconnects_total{{peer="{}",cause="{cause}"}}"#,
            NAMES[1]
        );
        counted(&series)
    };
    assert_eq!((ended("reset"), ended("timeout")), (1.0, 0.0));
}

/// Sends a datagram repeatedly until another one arrives.
async fn answer(socket: &UdpSocket, to: SocketAddr, datagram: &[u8]) -> Vec<u8> {
    // A node sends at most one reset each 20 ms.
    let mut ticks = interval(Duration::from_millis(25));
    let mut got = vec![0; 2_000];
    let answered = async {
        loop {
            tokio::select! {
                _ = ticks.tick() => drop(socket.send_to(datagram, to).await.unwrap()),
                len = socket.recv(&mut got) => return len.unwrap(),
            }
        }
    };
    let len = within("an answer", answered).await;
    got.truncate(len);
    got
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_is_shorter_than_its_packet_and_gets_no_answer() {
    let ca = Ca::default();
    let mut relay = Relay::start(config("m", ca.identity("m"))).await;
    let wire = Wire::to(relay.handle().address()).await;
    let (_endpoint, conn) = dial(&ca.identity("k"), b"longspan/1", wire.address(), "m")
        .await
        .unwrap();
    let (_said, mut heard) = greet(&conn, hello("k")).await;
    // Its hello shows that the handshake is complete; before, the peer would only repeat its own flight.
    let greeting = within("a hello", heard.read_chunk(1 << 16, true)).await;
    assert!(greeting.unwrap().is_some());
    let to = relay.handle().address();
    relay.kill();
    // Until then it would acknowledge what follows, and nothing would be left to send.
    eventually("it is gone", async || std::net::UdpSocket::bind(to).is_ok()).await;
    let (mut stream, _) = conn.open_bi().await.unwrap();
    stream.write_all(&[7; 500]).await.unwrap();
    let is_data = || wire.newest().len() > 500 && wire.newest()[0] & 0x80 == 0;
    eventually("something is on its way", async || is_data()).await;
    let old = wire.newest();
    relay.restart().await;
    assert_eq!(
        within("its end", conn.closed()).await,
        ConnectionError::Reset
    );

    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let reset = answer(&socket, to, &old).await;
    assert!(reset.len() < old.len());
    assert!(!is_probe(&reset));
    // Another restarted node would get it and have no such connection either. It stays silent, so the next datagram
    // answers the old packet, with the token of its connection.
    let mut ticks = interval(Duration::from_millis(25));
    for _ in 0..4 {
        ticks.tick().await;
        socket.send_to(&reset, to).await.unwrap();
    }
    let token = |reset: &[u8]| reset[reset.len() - 16..].to_vec();
    let again = answer(&socket, to, &old).await;
    assert_eq!(token(&again), token(&reset));
}
