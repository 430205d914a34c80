//! The P2P tracker: each line is a message from the viewer that its first byte selects. None reaches another swarm.

use longspan_proto::{
    ids::{RoomName, Tenant},
    time::Time,
};
use longspan_tracker::{Network, Swarm, Tracker};

const VIEWERS: usize = 6;

pub fn run(data: &[u8]) {
    let mut tracker = Tracker::default();
    let mut viewers: [_; VIEWERS] =
        std::array::from_fn(|i| tracker.connect(swarm(i), "").expect("no limit is reached"));
    for line in data.split(|byte| *byte == b'\n') {
        let Some((from, text)) = line.split_first() else {
            continue;
        };
        let from = usize::from(*from) % VIEWERS;
        let text = String::from_utf8_lossy(text);
        if tracker.receive(Time::ZERO, viewers[from], &text).is_err() {
            tracker.disconnect(viewers[from]);
            viewers[from] = tracker
                .connect(swarm(from), "")
                .expect("no limit is reached");
        }
        while let Some((to, text)) = tracker.poll_output() {
            let to = viewers
                .iter()
                .position(|it| *it == to)
                .expect("a connected viewer");
            assert_eq!(swarm(to), swarm(from));
            serde_json::from_str::<serde_json::Value>(&text).expect("JSON");
        }
    }
}

fn swarm(viewer: usize) -> Swarm {
    Swarm {
        room: RoomName {
            tenant: Tenant::default_tenant(),
            room: "math".parse().expect("a valid name"),
        },
        stream: "teacher".parse().expect("a valid name"),
        network: Network::public([192, 0, 2, viewer as u8 % 2].into()).expect("a public address"),
    }
}
