//! Names the classes that a change of paths has moved.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::Switch;

use crate::state::DeliveryMut;

/// The rooms that one event names.
const MAX_NAMED: usize = 20;

impl DeliveryMut<'_> {
    /// Gives each switch the classes that receive a stream over its path. An edge with derived paths has those of its relay.
    pub(super) fn with_classes(&self, mut switches: Vec<Switch>) -> Vec<Switch> {
        let receivers = BTreeSet::from_iter(switches.iter().map(|it| it.from.clone()));
        let mut moved = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, edge) in self.nodes.iter().filter(|_| !receivers.is_empty()) {
            let receiver = match self.delivery.gets_subsets(edge) && !receivers.contains(id) {
                true => edge
                    .info
                    .attached
                    .first()
                    .filter(|it| receivers.contains(*it)),
                false => receivers.get(id),
            };
            let Some(receiver) = receiver else { continue };
            for name in &edge.rooms {
                let streams = self
                    .rooms
                    .get(name)
                    .into_iter()
                    .flat_map(|it| it.streams.values());
                for stream in streams.map(|it| &it.resource).filter(|it| it.origin != *id) {
                    let sender = self
                        .nodes
                        .get(&stream.origin)
                        .and_then(|it| it.info.attached.first());
                    let class = (self.policies).stream_class(
                        self.store,
                        self.rooms,
                        self.groups,
                        name,
                        stream,
                    );
                    moved
                        .entry((receiver.clone(), sender.cloned(), class))
                        .or_default()
                        .insert(name);
                }
            }
        }
        for it in &mut switches {
            if let Some(rooms) = moved.get(&(it.from.clone(), Some(it.to.clone()), it.class)) {
                it.classes = rooms.len();
                it.rooms = rooms
                    .iter()
                    .take(MAX_NAMED)
                    .map(ToString::to_string)
                    .collect();
            }
        }
        switches
    }
}
