//! Fragments and parity between real nodes, over links that begin to lose packets under a track.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_lab::{
    matrix::{Matrix, Split},
    shim::Shim,
    wan::{Loss, Profile},
    world::{self as lab, Everywhere, LiveWorld, Placement},
};
use longspan_proto::{
    ids::{Net, Region},
    wire::{Frame, Priority, Start},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Arrival, Publisher, Subscription, Verb},
    repair::policy::Mode,
};
use longspan_tests::{eventually, within};
use longspan_topology::routes::{Hop, Path};
use serde_json::Value;
use tempfile::TempDir;

use super::{
    calls,
    world::{World, frame, id, next, track},
};

/// Each in the region of its name.
const NAMES: [&str; 3] = ["hk", "sg", "cn-beijing"];
const LOSSY: Loss = Loss::Bernoulli { mean: 0.1 };
/// Frames that are sent together, and how often at most until something has to be true.
const BURST: u64 = 20;
const MAX_BURSTS: u64 = 150;

/// Three relays in a row; the first publishes one endless group, and the last receives it.
struct Lesson {
    world: World,
    folder: TempDir,
    publisher: Publisher,
    subscription: Subscription,
    sent: u64,
}

impl Lesson {
    async fn begin(forced: Option<Mode>) -> Lesson {
        let folder = tempfile::tempdir().unwrap();
        write_network(&folder, None, Loss::None);
        let live = LiveWorld::open(&file(&folder)).unwrap();
        let world = World::unconnected(&NAMES, |mut config| {
            let shim = Shim::new(
                live.clone(),
                config.node.clone(),
                Region::new(&config.node).unwrap(),
            );
            config.hooks.socket = Some(Arc::new(move |socket| shim.socket(socket)));
            config.repair.forced = forced;
            config.repair.deadline = Duration::from_millis(200);
            config.threads = 3;
            config
        })
        .await;
        write_network(&folder, Some(&world), Loss::None);
        let is_placed = || live.world().at(world.handle("hk").address()).is_some();
        eventually("the network knows the nodes", async || is_placed()).await;
        world.connect(&NAMES).await;
        let publisher = world.handle("hk").publish(track("lesson"));
        publisher.group(0, 0, 0);
        let subscription = world.handle("cn-beijing").subscribe(
            track("lesson"),
            id("hk"),
            Start::Latest,
            Duration::ZERO,
        );
        Lesson {
            world,
            folder,
            publisher,
            subscription,
            sent: 0,
        }
    }

    fn lose(&self, loss: Loss) {
        write_network(&self.folder, Some(&self.world), loss);
    }

    /// Sends frames and checks that each arrives in its turn, until this holds.
    async fn until(&mut self, priority: Priority, len: usize, holds: impl Fn(&Lesson) -> bool) {
        let nth = |index| Frame {
            priority,
            ..frame(0, index, len)
        };
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        for _ in 0..MAX_BURSTS {
            ticks.tick().await;
            let end = self.sent + BURST;
            (self.sent..end).for_each(|index| self.publisher.frame(nth(index)));
            while self.sent < end {
                match next(&mut self.subscription).await {
                    LocalEvent::Frame { index, frame, .. } => {
                        assert_eq!((index, frame.payload), (self.sent, nth(self.sent).payload));
                        self.sent += 1;
                    }
                    LocalEvent::Group(_) | LocalEvent::Path(_) => {}
                    other => panic!("{other:?} at frame {}", self.sent),
                }
            }
            if holds(self) {
                return;
            }
        }
        panic!(
            "not after {} frames: {}",
            self.sent,
            self.world.handle("sg").debug()["peers"]
        );
    }

    /// A figure of a node's link.
    fn of(&self, node: &str, peer: &str, pointer: &str) -> Value {
        let peer = self.world.nodes[node].peer(peer).unwrap_or_default();
        peer.pointer(pointer).cloned().unwrap_or_default()
    }
}

fn file(folder: &TempDir) -> PathBuf {
    folder.path().join("world.json")
}

fn write_network(folder: &TempDir, nodes: Option<&World>, loss: Loss) {
    let placed = NAMES.map(|name| {
        let address = nodes.map(|world| world.handle(name).address());
        (
            id(name),
            Placement::new(Region::new(name).unwrap(), address.into_iter().collect()),
        )
    });
    let everywhere = Everywhere::Same(Profile {
        loss,
        ..Profile::default()
    });
    let mut network = lab::World::new(
        &Matrix::bundled(),
        Split::Half,
        &everywhere,
        placed.into(),
        1,
    );
    for link in &mut network.links {
        link.one_way = Duration::from_millis(25);
    }
    network.write(&file(folder)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_changes_to_fragments_on_each_link_without_a_missing_frame() {
    let mut lesson = Lesson::begin(None).await;
    lesson
        .until(Priority::VideoDelta, 3_000, |it| it.sent >= 100)
        .await;
    lesson.lose(LOSSY);
    let is_repaired = |it: &Lesson| {
        NAMES.windows(2).all(|link| {
            it.of(link[0], link[1], "/delivery/mode") == "fragments"
                && it.of(link[1], link[0], "/delivery/restored").as_u64() > Some(20)
        })
    };
    lesson.until(Priority::VideoDelta, 3_000, is_repaired).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn speech_overtakes_a_lost_frame_and_still_arrives_whole_and_in_order() {
    let lesson = Lesson::begin(None).await;
    let speech = lesson.world.handle("hk").publish(track("speech"));
    speech.group(0, 0, 0);
    let (listener, budget) = (lesson.world.handle("cn-beijing"), Duration::from_secs(60));
    let mut subscription = listener.subscribe(track("speech"), id("hk"), Start::Latest, budget);
    subscription.take_ahead();
    lesson.lose(LOSSY);
    let nth = |index| Frame {
        priority: Priority::Realtime,
        ..frame(0, index, 600)
    };
    let (mut in_turn, mut ahead) = (0, 0);
    for end in (1..=MAX_BURSTS).map(|burst| burst * BURST) {
        (in_turn..end).for_each(|index| speech.frame(nth(index)));
        while in_turn < end {
            match within("a frame", subscription.next_arrival())
                .await
                .unwrap()
            {
                Arrival::Ahead(position, frame) => {
                    assert!(position.frame >= in_turn);
                    assert_eq!(frame.payload, nth(position.frame).payload);
                    ahead += 1;
                }
                Arrival::InTurn(LocalEvent::Frame { index, .. }) => {
                    assert_eq!(index, in_turn);
                    in_turn += 1;
                }
                Arrival::InTurn(_) => {}
            }
        }
        if ahead >= BURST {
            return;
        }
    }
    panic!("only {ahead} of {in_turn} frames came ahead");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_repair_keeps_its_streams() {
    let mut lesson = Lesson::begin(Some(Mode::Streams)).await;
    lesson.lose(LOSSY);
    let has_lost = |it: &Lesson| it.of("hk", "sg", "/quic/lost_packets").as_u64() > Some(30);
    lesson.until(Priority::VideoDelta, 3_000, has_lost).await;
    assert_eq!(lesson.of("hk", "sg", "/delivery/fragment_bytes"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn sound_takes_a_second_path_and_arrives_once() {
    let mut lesson = Lesson::begin(Some(Mode::Duplicate)).await;
    lesson.world.tell_with(&NAMES, |name, routes| {
        routes.neighbours = NAMES
            .iter()
            .filter(|it| **it != name)
            .map(|it| id(it))
            .collect();
        if name == "hk" {
            let hops = ["cn-beijing", "sg"].map(|it| Hop {
                node: id(it),
                net: Net::internet(),
            });
            routes.paths.entry(id("sg")).or_default().push(Path {
                hops: hops.into(),
                cost_us: 50_000,
            });
        }
    });
    lesson.world.connected("hk", "cn-beijing").await;
    lesson.lose(LOSSY);
    let has_copies =
        |it: &Lesson| it.of("sg", "hk", "/delivery/copies_received").as_u64() > Some(100);
    lesson.until(Priority::Realtime, 160, has_copies).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_a_call_overtake_its_stream_and_arrive_once() {
    let lesson = Lesson::begin(None).await;
    calls::echo(lesson.world.handle("hk"));
    let (caller, callee) = (lesson.world.handle("cn-beijing"), id("hk"));
    let call = caller.call(&callee, calls::open(Verb::Publish));
    let mut call = within("the reply", call).await.unwrap();
    lesson.lose(LOSSY);
    let has_overtaken = |link: &[&str]| {
        let early = |node, peer| lesson.of(node, peer, "/delivery/early_stream_bytes");
        early(link[0], link[1]).as_u64() > Some(0) && early(link[1], link[0]).as_u64() > Some(0)
    };
    for _ in 0..MAX_BURSTS {
        let messages = (0..BURST as u8).map(|n| Bytes::from(vec![n; 100 * usize::from(n)]));
        for message in messages.clone() {
            call.send(message).await.unwrap();
        }
        for message in messages {
            let back = within("the echo", call.recv()).await.unwrap().unwrap();
            assert_eq!(back, message.repeat(2));
        }
        if NAMES.windows(2).all(has_overtaken) {
            return;
        }
    }
    panic!("no piece was first: {}", caller.debug()["peers"]);
}
