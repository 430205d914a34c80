use longspan_proto::ids::Net;
use longspan_topology::routes::Hop;

use super::*;
use crate::test_nodes::info;

const SECOND: Duration = Duration::from_secs(1);

fn id(name: &str) -> NodeId {
    name.parse().unwrap()
}

fn directory(names: &str) -> control::Directory {
    control::Directory {
        nodes: Vec::from_iter(names.split(' ').map(|name| info(name).to_control())),
        ..control::Directory::default()
    }
}

/// The node `me` has a link to `near`, and reaches `far` over it. The controller is `abroad`.
struct Node {
    omissions: Omissions,
    held: Directory,
    linked: &'static str,
    now: Time,
}

impl Node {
    fn new(linked: &'static str) -> Node {
        Node {
            omissions: Omissions::default(),
            held: Directory::from_control(directory("abroad far me near")),
            linked,
            now: Time::ZERO,
        }
    }

    fn partitioned() -> Node {
        let mut node = Node::new("near");
        node.receive(directory("abroad me"));
        node
    }

    fn receive(&mut self, mut received: control::Directory) {
        let is_linked = |node: &NodeId| node.as_str() == self.linked;
        (self.omissions).handle_directory(self.now, &received, &self.held, is_linked);
        self.omissions.complete_directory(&mut received);
        self.held = Directory::from_control(received);
    }

    fn kept_after(&mut self, time: Duration) -> Vec<&str> {
        self.now = self.now + time;
        (self.omissions).expire(self.now, |node| node.as_str() == self.linked);
        self.omissions.unlisted().map(NodeId::as_str).collect()
    }
}

#[test]
fn a_node_that_dies_during_a_session_is_dropped_at_once() {
    let mut node = Node::new("near");
    node.omissions.handle_session(node.now);
    node.omissions.handle_table();
    node.receive(directory("abroad me near"));
    assert!(node.omissions.is_empty());
}

#[test]
fn one_working_link_keeps_the_nodes_behind_it_for_a_day() {
    let mut node = Node::partitioned();
    assert_eq!(node.held.nodes.len(), 4);
    assert_eq!(node.kept_after(LONGEST - SECOND), ["far", "near"]);
    node.receive(directory("abroad me new"));
    assert_eq!(node.kept_after(REJOIN), ["near"]);
    node.linked = "";
    assert_eq!(node.kept_after(REJOIN - SECOND), ["near"]);
    assert!(node.kept_after(SECOND).is_empty());
}

#[test]
fn each_opening_of_the_border_gives_the_others_time_to_rejoin() {
    let mut node = Node::new("");
    for _ in 0..3 {
        node.now = node.now + 10 * REJOIN;
        node.omissions.handle_session(node.now);
        node.receive(directory("abroad me near"));
        assert_eq!(node.kept_after(REJOIN - SECOND), ["far"]);
    }
    assert!(node.kept_after(SECOND).is_empty());
}

#[test]
fn a_node_that_expires_later_behind_the_same_border_is_kept_too() {
    let mut node = Node::new("near");
    node.receive(directory("abroad far me"));
    node.receive(directory("abroad me"));
    assert_eq!(node.kept_after(2 * REJOIN), ["far", "near"]);
}

#[test]
fn a_revoked_node_is_not_kept() {
    for mut node in [Node::new("near"), Node::partitioned()] {
        let mut received = directory("abroad me");
        received.revoked.push(control::Revoked {
            node: "far".into(),
            ..control::Revoked::default()
        });
        node.receive(received);
        assert_eq!(node.kept_after(SECOND), ["near"]);
    }
}

#[test]
fn a_table_regains_only_missing_paths_over_omitted_nodes() {
    let to = |nodes: &[&str]| {
        let hops = nodes.iter().map(|node| Hop {
            node: id(node),
            net: Net::internet(),
        });
        let (hops, cost_us) = (hops.collect(), 1);
        (id(nodes[nodes.len() - 1]), vec![Path { hops, cost_us }])
    };
    let confined = BTreeMap::from([to(&["near", "far"])]);
    let held = Routes {
        neighbours: vec![id("abroad"), id("near")],
        paths: [to(&["near"]), to(&["near", "abroad"]), to(&["gone", "far"])].into(),
        classes: [
            (1, confined.clone()),
            (2, [to(&["abroad"])].into()),
            (Extra::Audio.of(1), confined.clone()),
        ]
        .into(),
        ..Routes::default()
    };
    let mut table = Routes {
        paths: [to(&["abroad"])].into(),
        ..Routes::default()
    };
    let node = Node::partitioned();
    node.omissions.complete_table(&mut table, &held, &node.held);
    assert_eq!(table.neighbours, [id("near")]);
    assert_eq!(table.paths, [to(&["near"]), to(&["abroad"])].into());
    assert_eq!(table.classes, [(1, confined)].into());
}

#[test]
fn a_stream_stays_under_the_new_policy_until_its_edge_is_back_without_it() {
    let room = |policy: &'static str, streams: &[(&str, &str)]| control::RoomState {
        media_ticket: policy.into(),
        streams: Vec::from_iter(streams.iter().map(|(name, origin)| control::StreamState {
            stream: name.to_string(),
            origin: origin.to_string(),
            ticket: policy.into(),
            ..control::StreamState::default()
        })),
        ..control::RoomState::default()
    };
    let held = [("ended", "abroad"), ("kept", "far"), ("moved", "far")];
    let (held, received) = (room("old", &held), room("new", &[("moved", "me")]));
    let whole = Some(room("new", &[("kept", "far"), ("moved", "me")]));
    let mut node = Node::partitioned();
    assert_eq!(node.omissions.complete_room(&received, &held), whole);
    node.receive(directory("abroad far me"));
    assert_eq!(node.kept_after(CATCH_UP - SECOND), ["near"]);
    assert_eq!(node.omissions.complete_room(&received, &held), whole);
    node.kept_after(SECOND);
    assert_eq!(node.omissions.complete_room(&received, &held), None);
}
