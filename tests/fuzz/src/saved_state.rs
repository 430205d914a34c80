//! What a node keeps on its disk for an outage. The input is a file, and also the message in one.

use std::{sync::Arc, time::Duration};

use longspan_autonomy::{Autonomy, Now, Saved};
use longspan_proto::{
    control::{RoomActions, SealedParts, Snapshot, StoredEvents},
    ids::NodeId,
    safeguards::Seal,
};
use longspan_relay::decode_file;
use longspan_roomlog::journal::Reporter;
use prost::Message;

pub fn run(input: &[u8]) {
    let (now, node) = (Now::default(), NodeId::new("node").expect("a name"));
    let actions = decode_file(input).or_else(|_| RoomActions::decode(input));
    let saved = Saved {
        snapshot: Snapshot::decode(input).ok().map(|it| (it, Duration::ZERO)),
        actions: actions.unwrap_or_default().actions,
    };
    let restart =
        |saved| Autonomy::new(now, node.clone(), Arc::default(), saved).saved(now.time, None);
    let once = restart(saved);
    assert_eq!(restart(once.clone()), once);

    for part in SealedParts::decode(input).unwrap_or_default().parts {
        assert_eq!(Seal::new([&b"secret"[..]]).open(&part), None);
    }
    if let Ok(stored) = StoredEvents::decode(input) {
        Reporter::restore(node, stored).request();
    }
}
