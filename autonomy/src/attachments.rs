//! The relays of other edges as those register them, where the directory is outdated or lacks the edge.
//!
//! The directory also lacks the relays behind a border that was closed when the last controller stopped. Their country
//! counts as unknown, so no room with a residency crosses them.

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::{control::Registration, ids::NodeId, wire::Role};

use super::{context::Context, io::Output};
use crate::directory::{Directory, NodeInfo};

/// An edge may register any name, so a relay that is not listed is added only to a shorter list.
const MAX_RELAYS: usize = 16;

#[derive(Default)]
pub(super) struct Attachments {
    by_edge: BTreeMap<NodeId, Vec<NodeId>>,
    /// A directory, and the same with these attachments.
    completed: Option<(Arc<Directory>, Arc<Directory>)>,
}

impl Attachments {
    pub fn note(&mut self, cx: &mut Context, edge: &str, registration: &Registration) {
        let Some(edge) = NodeId::new(edge).ok().filter(|edge| *edge != cx.me) else {
            return;
        };
        let listed = cx.directory.get(&edge).map(|it| &it.attached);
        if cx.contact.is_steady(cx.now.time)
            && (listed.is_some() || registration.streams.is_empty())
        {
            return;
        }
        // Rooms learn of a change one after another, so no relay is removed. The edge's present ones come first.
        let known = self
            .by_edge
            .get(&edge)
            .or(listed)
            .cloned()
            .unwrap_or_default();
        let mut relays = known.clone();
        for relay in
            (registration.attached.iter().rev()).filter_map(|relay| NodeId::new(relay).ok())
        {
            let is_relay = match cx.directory.get(&relay) {
                Some(listed) => listed.role == Role::Relay,
                None => relays.contains(&relay) || (relays.len() < MAX_RELAYS && relay != edge),
            };
            if is_relay {
                relays.retain(|it| *it != relay);
                relays.insert(0, relay);
            }
        }
        let has_unlisted = relays.iter().any(|it| cx.directory.get(it).is_none());
        if relays != known || (has_unlisted && !self.by_edge.contains_key(&edge)) {
            self.by_edge.insert(edge, relays);
            self.changed(cx);
        }
    }

    /// Forgets them once the directory is up to date. Returns whether there were any.
    pub fn expire(&mut self, cx: &mut Context) -> bool {
        let has_expired =
            cx.contact.is_steady(cx.now.time) && !std::mem::take(&mut self.by_edge).is_empty();
        if has_expired {
            self.changed(cx);
        }
        has_expired
    }

    pub fn complete(&mut self, directory: Arc<Directory>) -> Arc<Directory> {
        if self.by_edge.is_empty() {
            return directory;
        }
        self.completed
            .take_if(|(of, _)| !Arc::ptr_eq(of, &directory));
        let (_, completed) = self.completed.get_or_insert_with(|| {
            let mut completed = Directory::clone(&directory);
            if let Some(any) = directory.nodes.values().next() {
                for relay in self.by_edge.values().flatten() {
                    let unlisted = || NodeInfo {
                        id: relay.clone(),
                        role: Role::Relay,
                        country: String::new(),
                        ..any.clone()
                    };
                    completed
                        .nodes
                        .entry(relay.clone())
                        .or_insert_with(unlisted);
                }
            }
            for (edge, relays) in &self.by_edge {
                // An edge that is not listed counts as being where its first listed relay is.
                if let Some(site) = std::iter::once(edge)
                    .chain(relays)
                    .find_map(|node| directory.get(node))
                    .or_else(|| completed.get(relays.first()?))
                {
                    let info = NodeInfo {
                        id: edge.clone(),
                        role: Role::Edge,
                        attached: relays.clone(),
                        ..site.clone()
                    };
                    completed.nodes.insert(edge.clone(), info);
                }
            }
            (directory, Arc::new(completed))
        });
        completed.clone()
    }

    fn changed(&mut self, cx: &mut Context) {
        self.completed = None;
        cx.outputs.push_back(Output::Routes);
    }
}
