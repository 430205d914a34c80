//! What follows from changes of placement groups, and the placement of rooms in them.

use longspan_proto::ids::RoomName;
use longspan_store::Error;

use crate::state::{
    MoveStarted, Output, RecoveryRequest, RequestId, State, key::GroupId,
    query::recovery::plan_recovery, store::commit::refusal,
};

/// How often a placement is repeated because the store has changed.
const MAX_RETRIES: u32 = 5;

impl State {
    /// Repairs and creates groups, and sends what changed to relays and rooms.
    pub(crate) fn reconcile_groups(&mut self) {
        self.groups_mut().repair_and_create();
        let changed = self.groups_mut().take_member_changes();
        self.delivery_mut().notify_member_changes(&changed);
        if let Some(peers) = self.groups.take_group_peers() {
            self.router.set_required_links(self.cx.now.time, peers);
        }
        self.delivery_mut().push_groups();
        self.policies_mut().push_soon();
        self.delivery_mut().push_moves();
    }

    pub(crate) fn recover_group(
        &mut self,
        id: RequestId,
        group: GroupId,
        request: &RecoveryRequest,
    ) {
        match plan_recovery(self, group) {
            Ok((plan, resource)) => self
                .groups_mut()
                .commit_recovery(id, request, group, plan, &resource),
            Err(why) => self.cx.output(Output::AnswerChange(id, Err(why))),
        }
    }

    /// Places all rooms that have no resource or no group.
    pub(crate) fn place_rooms(&mut self) {
        for name in self.rooms.all_unplaced(&self.store) {
            self.place_room(&name);
        }
        self.rooms_mut().queue_all_homeless();
    }

    /// A room whose home has no working group is tried again when groups are created, and at each sweep.
    pub(crate) fn place_at_homes(&mut self) {
        while let Some(name) = self.rooms_mut().next_homeless() {
            if let Some(group) = self.groups_mut().group_at_home(&name) {
                self.rooms_mut().place_at_home(name, group);
            }
        }
    }

    /// Tries again to place the rooms that could not be placed, without looking at all others.
    pub(super) fn place_waiting_rooms(&mut self) {
        if self.store.is_up() && !self.grace.is_running() {
            for name in self.rooms.take_unplaced() {
                self.place_room(&name);
            }
        }
    }

    /// Creates the resource of a room in use if there is none, and places the room in a group if it is in
    /// none. Where groups are missing, they are requested; the room is placed when they exist.
    pub(super) fn place_room(&mut self, name: &RoomName) {
        self.try_to_place(name, 0);
    }

    fn try_to_place(&mut self, name: &RoomName, attempt: u32) {
        if self.rooms_mut().begin_placement(name) {
            let group = self.groups_mut().choose_group(name);
            self.rooms_mut().commit_placement(name, group, attempt);
        }
    }

    pub(super) fn placement_committed(
        &mut self,
        name: &RoomName,
        attempt: u32,
        result: Result<(), Error>,
    ) {
        self.rooms.commit_ended(name);
        self.rooms_mut().continue_homes();
        match result {
            Ok(()) => {
                self.delivery_mut().notify_room(name);
                // A room without a group may find one by now.
                self.place_room(name);
            }
            Err(Error::Conflict) if attempt < MAX_RETRIES => {
                self.try_to_place(name, attempt + 1);
            }
            // Repeated when the store is back, or at the next sweep.
            Err(_) => {}
        }
    }

    /// `started`: the operator who waits for the start of the move; none: nobody does.
    pub(super) fn move_committed(
        &mut self,
        name: &RoomName,
        started: Option<(RequestId, MoveStarted)>,
        result: Result<(), Error>,
    ) {
        self.rooms_mut()
            .move_commit_ended(name, started.is_some(), result.is_ok());
        if result.is_ok() {
            self.delivery_mut().notify_room(name);
            self.delivery_mut().push_moves();
        }
        if let Some((id, started)) = started {
            let answer = result.map(|()| started);
            let answer = answer.map_err(|why| refusal(why, name, "was moved"));
            self.cx.output(Output::AnswerMove(id, answer));
        }
    }

    /// Has the groups created that requests for moves wait for.
    pub(crate) fn request_move_targets(&mut self) {
        for (pool, tenant) in self.rooms.take_move_targets() {
            self.groups_mut().request(&pool, &tenant);
        }
    }
}
