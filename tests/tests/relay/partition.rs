//! A node that reaches the controller while its neighbours do not.

use longspan_proto::control::{self, from_node, to_node::Message};
use longspan_relay::node::Fixed;
use longspan_tests::{
    controller::{Controller, Session},
    eventually,
    nodes::Ca,
};
use longspan_topology::{encoding, routes::Routes};

use super::{
    control::directory,
    world::{Running, chain_routes, config, id, room},
};

/// Sends a table, and waits until the node has taken it and all that came before.
async fn send_table(seen: &mut Session, table: control::Table) {
    seen.send(Message::Table(table)).await;
    loop {
        match seen.receive().await {
            from_node::Message::TableAck(_) => return,
            from_node::Message::TableNack(nack) => panic!("{}", nack.reason),
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_and_streams_that_the_controller_has_lost_stay_until_they_are_revoked() {
    let (ca, mut controller) = (Ca::default(), Controller::manual());
    let [mut a, mut b] = ["a", "b"].map(|name| config(name, ca.identity(name)));
    a.controllers = vec![format!("http://{}", controller.address)];
    b.fixed = Some(Fixed::default());
    let (a, b) = (Running::start(a).await, Running::start(b).await);
    let watch = a.handle.watch_room(room());
    let state = |revision, origin: Option<&str>| {
        Message::Room(control::RoomState {
            tenant: room().tenant.to_string(),
            room: room().room.to_string(),
            revision,
            streams: Vec::from_iter(origin.map(|origin| control::StreamState {
                stream: "teacher".into(),
                origin: origin.into(),
                ..control::StreamState::default()
            })),
            ..control::RoomState::default()
        })
    };
    let held = || {
        let room = watch.state().borrow().clone().unwrap();
        let nodes = a.handle.directory().borrow().nodes.len();
        (nodes, room.revision, room.streams.len())
    };
    let Message::Directory(mut listed) = directory(&["a", "b", "c"]) else {
        unreachable!()
    };
    listed.nodes[1].quic_addresses = vec![b.handle.address().to_string()];
    // No path of last resort leads to another region.
    listed.nodes[2].region = "sg".into();
    let whole = chain_routes(&["a", "b", "c"], 0);
    let mut empty = Routes {
        version: whole.version,
        ..Routes::default()
    };
    empty.version.n += 1;

    let mut seen = controller.session().await;
    seen.welcome(7).await;
    seen.send(Message::Directory(listed.clone())).await;
    seen.send(state(1, Some("c"))).await;
    send_table(&mut seen, encoding::encode(&whole)).await;
    eventually("a link", async || a.peer("b")).await;
    drop(seen);

    let mut seen = controller.session().await;
    seen.welcome(7).await;
    listed.nodes.truncate(1);
    seen.send(Message::Directory(listed.clone())).await;
    send_table(&mut seen, encoding::encode_change(&whole, &empty)).await;
    seen.send(state(2, None)).await;
    send_table(&mut seen, encoding::encode(&empty)).await;
    assert_eq!(held(), (3, 2, 1));
    assert_eq!(a.handle.paths(&id("c")), [[id("b"), id("c")]]);
    let warns = async || a.handle.warnings().join("; ").contains("has lost b");
    eventually("a warning", warns).await;

    listed.revoked.push(control::Revoked {
        node: "c".into(),
        ..control::Revoked::default()
    });
    seen.send(Message::Directory(listed)).await;
    send_table(&mut seen, encoding::encode(&empty)).await;
    assert_eq!(held(), (2, 2, 0));
    a.stop().await;
    b.stop().await;
}
