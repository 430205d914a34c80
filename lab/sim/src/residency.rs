//! Rooms whose tracks may cross some countries only.

use std::collections::BTreeSet;

use longspan_controller::{
    state::{
        key::Key,
        record::{self, PathPolicy, PolicyClass, Retention},
    },
    store::{Txn, Write},
};
use longspan_proto::ids::{Generation, RoomName};

use crate::World;

impl World {
    /// An operator restricts a stream's room to these countries, from the next claim on.
    pub fn keep_within(&mut self, stream: usize, countries: BTreeSet<String>) {
        let of = PolicyClass {
            residency: countries,
            ..PolicyClass::default()
        };
        let known = self.classes.iter().position(|class| *class == of);
        let at = known.unwrap_or(self.classes.len());
        if known.is_none() {
            self.classes.push(of.clone());
        }
        // 0 is the default class.
        let class = u8::try_from(at + 1).expect("few classes");
        let policy = record::Policy {
            version: Generation(1),
            retention: Retention::default(),
            paths: Some(PathPolicy {
                number: class,
                class: of.clone(),
            }),
            reason: "data residency".into(),
            owner: "sim".into(),
            since_ms: 0,
        };
        let room = self.streams[stream].room.clone();
        let put = |key: Key, value| Write::Put {
            key: key.to_string(),
            value,
            lease: None,
        };
        let writes = vec![
            put(Key::Class(class), record::write(&of)),
            put(Key::Policy(room.clone()), record::write(&policy)),
        ];
        let txn = Txn {
            compares: Vec::new(),
            writes,
        };
        self.control_plane
            .engine
            .commit(&txn)
            .expect("no conditions");
        self.store_changed();
        self.restricted.insert(room, of);
    }

    /// Whether a room is restricted.
    pub(crate) fn is_restricted(&self, room: &RoomName) -> bool {
        self.restricted.contains_key(room)
    }

    /// Whether a node may carry a room's tracks. Edges always may.
    pub(crate) fn may_carry(&self, node: usize, room: &RoomName) -> bool {
        let within = self.restricted.get(room).map(|class| &class.residency);
        let country = &self.layout.nodes[node].country;
        self.layout.is_edge(node) || within.is_none_or(|within| within.contains(country))
    }
}
