//! Gives the node the controller's directory, table, rooms and keys, completed by [`Omissions`] and [`Safeguards`].

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use longspan_autonomy::{
    directory::Directory,
    rooms::{self, Rooms},
};
use longspan_proto::{
    control::{self, StoreState, query::Request, to_node::Message},
    ids::{NodeId, RoomName},
    time::Time,
};
use longspan_topology::routes::Routes;

use super::{omissions::Omissions, output::Output, safeguards::Safeguards};

/// What a node uses, and finds on its disk after a restart.
#[derive(Debug, Clone, Default)]
pub struct Saved {
    /// The nodes.
    pub directory: Arc<Directory>,
    /// The route table.
    pub table: Arc<Routes>,
    /// The revoked nodes.
    pub revoked: Vec<control::Revoked>,
}

/// What the controller has sent, and what the node uses.
#[derive(Default)]
pub(super) struct View {
    pub outputs: VecDeque<Output>,
    pub used: Saved,
    /// The controller's changes apply to this.
    pub sent_directory: control::Directory,
    directory_received: Time,
    sent_table: Option<Arc<Routes>>,
    /// Only rooms that were completed.
    sent_rooms: BTreeMap<RoomName, control::RoomState>,
    rooms: Arc<Rooms>,
    omissions: Omissions,
    safeguards: Safeguards,
}

impl View {
    pub fn new(rooms: Arc<Rooms>, used: Saved) -> View {
        View {
            rooms,
            used,
            ..View::default()
        }
    }

    pub fn restore(&mut self, store: Option<StoreState>, keys: Option<control::Keyring>) {
        (self.safeguards.store, self.safeguards.keyring) = (store, keys);
    }

    pub fn begin_session(&mut self, now: Time, store: Option<StoreState>) {
        self.omissions.handle_session(now);
        self.set_store(now, store);
    }

    /// The table to which the controller's changes apply.
    pub fn sent_table(&self) -> &Routes {
        self.sent_table.as_ref().unwrap_or(&self.used.table)
    }

    pub fn store(&self) -> Option<StoreState> {
        self.safeguards.store
    }

    /// After an acceptance the controller sends the keys again.
    pub fn set_store(&mut self, now: Time, store: Option<StoreState>) {
        if self
            .safeguards
            .handle_store(store, &self.used.revoked, || self.rooms.states())
        {
            self.publish_directory(now);
            self.complete_again();
        }
    }

    pub fn set_directory(
        &mut self,
        now: Time,
        directory: control::Directory,
        is_linked: impl Fn(&NodeId) -> bool,
    ) {
        let was_completed = !self.omissions.is_empty();
        (self.omissions).handle_directory(now, &directory, &self.used.directory, is_linked);
        (self.sent_directory, self.directory_received) = (directory, now);
        self.publish_directory(now);
        if was_completed {
            self.complete_again();
        }
    }

    pub fn set_table(&mut self, table: Routes) {
        self.omissions.handle_table();
        self.sent_table = Some(Arc::new(table));
        self.publish_table();
    }

    /// Completes a message, and passes it on.
    pub fn apply(&mut self, mut message: Message) {
        match &mut message {
            Message::Room(room) => self.complete_room(room),
            Message::Keyring(keyring) => self.safeguards.complete_keys(keyring),
            Message::Query(query) => {
                if let Some(Request::Confirm(confirm)) = &mut query.request
                    && let Some(name) = rooms::name(&confirm.tenant, &confirm.room)
                {
                    self.safeguards
                        .complete_control(&name, &mut confirm.control);
                }
            }
            _ => {}
        }
        self.outputs.push_back(Output::Apply(message.into()));
    }

    /// Drops the nodes that have not rejoined in time, and updates the warnings.
    pub fn expire(&mut self, now: Time, is_linked: impl Fn(&NodeId) -> bool) {
        if self.has_directory() && self.omissions.expire(now, &is_linked) {
            self.publish_directory(now);
            self.complete_again();
        }
        let linked = self.omissions.unlisted().find(|node| is_linked(node));
        let omitted = linked.map(|node| {
            format!("the controller has lost {node}, but the link to it works and stays in use")
        });
        let kept = self
            .safeguards
            .warning(&self.sent_directory.revoked, &self.sent_rooms);
        self.outputs.extend([
            Output::Warning("omissions", omitted),
            Output::Warning("safeguards", kept),
        ]);
    }

    /// After an invalid change there is none until the controller sends a whole one.
    fn has_directory(&self) -> bool {
        self.sent_directory != control::Directory::default()
    }

    fn complete_room(&mut self, room: &mut control::RoomState) {
        let Some(name) = rooms::name(&room.tenant, &room.room) else {
            return;
        };
        let guarded = self.safeguards.complete_room(&name, room);
        let held = self.rooms.sent(&name);
        let whole = held.and_then(|held| {
            self.omissions
                .complete_room(guarded.as_ref().unwrap_or(room), &held)
        });
        match whole.or(guarded) {
            Some(whole) => self.sent_rooms.insert(name, std::mem::replace(room, whole)),
            None => self.sent_rooms.remove(&name),
        };
    }

    fn complete_again(&mut self) {
        self.publish_table();
        for room in std::mem::take(&mut self.sent_rooms).into_values() {
            self.apply(Message::Room(room));
        }
    }

    fn publish_directory(&mut self, now: Time) {
        if !self.has_directory() {
            return;
        }
        let mut message = self.sent_directory.clone();
        let age_ms = u32::try_from(now.saturating_since(self.directory_received).as_millis())
            .unwrap_or(u32::MAX);
        for node in &mut message.nodes {
            node.drain_left_ms = node.drain_left_ms.saturating_sub(age_ms);
        }
        self.omissions.complete_directory(&mut message);
        self.safeguards.complete_revoked(&mut message.revoked);
        self.used.revoked.clone_from(&message.revoked);
        self.used.directory = Arc::new(Directory::from_control(message.clone()));
        self.outputs
            .push_back(Output::Directory(message, self.used.directory.clone()));
    }

    fn publish_table(&mut self) {
        let Some(mut table) = self.sent_table.clone() else {
            return;
        };
        if !self.omissions.is_empty() {
            (self.omissions).complete_table(
                Arc::make_mut(&mut table),
                &self.used.table,
                &self.used.directory,
            );
        }
        self.used.table = table.clone();
        self.outputs.push_back(Output::Table(table));
    }
}
