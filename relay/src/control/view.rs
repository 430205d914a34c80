//! Gives the node the controller's directory, table and rooms, completed by [`Omissions`].

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::{
    control,
    ids::{NodeId, RoomName},
};
use longspan_topology::routes::Routes;

use super::omissions::Omissions;
use crate::{directory::Directory, rooms, shared::Shared};

/// What the controller has sent, where the node may be using more.
#[derive(Default)]
pub(super) struct View {
    omissions: Omissions,
    table: Option<Arc<Routes>>,
    /// Only rooms that were completed.
    rooms: BTreeMap<RoomName, control::RoomState>,
}

impl View {
    pub fn begin_session(&mut self, shared: &Shared) {
        self.omissions.handle_session(shared.engine.clock().now());
    }

    /// The table to which the controller's changes apply.
    pub fn table(&self, shared: &Shared) -> Arc<Routes> {
        (self.table.clone()).unwrap_or_else(|| shared.routes.borrow().clone())
    }

    pub fn set_directory(&mut self, shared: &Shared, directory: control::Directory) {
        let (now, held) = (
            shared.engine.clock().now(),
            shared.directory.borrow().clone(),
        );
        let was_completed = !self.omissions.is_empty();
        (self.omissions).handle_directory(now, &directory, &held, |node| is_linked(shared, node));
        self.publish_directory(shared, directory);
        if was_completed {
            self.complete_again(shared);
        }
    }

    pub fn set_table(&mut self, shared: &Shared, table: Routes) {
        self.omissions.handle_table();
        self.table = Some(Arc::new(table));
        self.publish_table(shared);
    }

    pub fn set_room(&mut self, shared: &Shared, room: control::RoomState) {
        if let Some(name) = rooms::name(&room.tenant, &room.room) {
            self.rooms.remove(&name);
            let held = shared.rooms.get(&name);
            if let Some(whole) = held.and_then(|held| self.omissions.complete_room(&room, &held)) {
                self.rooms.insert(name, room);
                return shared.set_room(whole);
            }
        }
        shared.set_room(room);
    }

    /// Drops the nodes that have not rejoined in time.
    pub fn expire(&mut self, shared: &Shared) {
        let (now, directory) = (shared.engine.clock().now(), &shared.control.directory);
        // After an invalid change there is none until the controller sends a whole one.
        let has_directory = !directory.lock().nodes.is_empty();
        if has_directory && self.omissions.expire(now, |node| is_linked(shared, node)) {
            let directory = directory.lock().clone();
            self.publish_directory(shared, directory);
            self.complete_again(shared);
        }
        let linked = (self.omissions.unlisted()).find(|node| is_linked(shared, node));
        let warning = linked.map(|node| {
            format!("the controller has lost {node}, but the link to it works and stays in use")
        });
        shared.set_warning("omissions", warning);
    }

    fn complete_again(&mut self, shared: &Shared) {
        self.publish_table(shared);
        for room in std::mem::take(&mut self.rooms).into_values() {
            self.set_room(shared, room);
        }
    }

    fn publish_directory(&self, shared: &Shared, mut directory: control::Directory) {
        self.omissions.complete_directory(&mut directory);
        shared.control.last_good.keep_directory(&directory);
        let directory = Directory::from_control(directory);
        shared.directory.send_replace(Arc::new(directory));
    }

    fn publish_table(&self, shared: &Shared) {
        let Some(mut table) = self.table.clone() else {
            return;
        };
        if !self.omissions.is_empty() {
            let held = shared.routes.borrow().clone();
            let directory = shared.directory.borrow().clone();
            (self.omissions).complete_table(Arc::make_mut(&mut table), &held, &directory);
        }
        shared.control.last_good.keep_table(&table);
        shared.routes.send_replace(table);
    }
}

fn is_linked(shared: &Shared, node: &NodeId) -> bool {
    let peer = shared.peers.get(node);
    peer.is_some_and(|peer| peer.works() && !peer.is_leaving())
}
