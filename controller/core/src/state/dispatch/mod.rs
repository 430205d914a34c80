//! Passes each input to the parts that it concerns, in order. Each part is lent what it may read.

mod groups;
mod nodes;
mod policies;
mod rooms;
mod store;

use super::{
    ClaimsMut, DeliveryMut, GroupsMut, NodesMut, OverridesMut, PoliciesMut, RoomsMut, State,
    StoreMut, TracesMut,
};

impl State {
    pub(super) fn store_mut(&mut self) -> StoreMut<'_> {
        StoreMut {
            store: &mut self.store,
            cx: &mut self.cx,
            grace: &self.grace,
            nodes: &self.nodes,
        }
    }

    pub(super) fn nodes_mut(&mut self) -> NodesMut<'_> {
        NodesMut {
            nodes: &mut self.nodes,
            cx: &mut self.cx,
            store: &self.store,
            rooms: &self.rooms,
        }
    }

    pub(super) fn rooms_mut(&mut self) -> RoomsMut<'_> {
        RoomsMut {
            rooms: &mut self.rooms,
            cx: &mut self.cx,
            store: &self.store,
            grace: &self.grace,
            nodes: &self.nodes,
            groups: &self.groups,
            policies: &self.policies,
        }
    }

    pub(super) fn claims_mut(&mut self) -> ClaimsMut<'_> {
        ClaimsMut {
            claims: &mut self.claims,
            cx: &mut self.cx,
            store: &self.store,
            nodes: &self.nodes,
            rooms: &self.rooms,
            policies: &self.policies,
        }
    }

    pub(super) fn groups_mut(&mut self) -> GroupsMut<'_> {
        GroupsMut {
            groups: &mut self.groups,
            cx: &mut self.cx,
            store: &self.store,
            nodes: &self.nodes,
            rooms: &self.rooms,
            overrides: &self.overrides,
            policies: &self.policies,
            router: &self.router,
        }
    }

    pub(super) fn overrides_mut(&mut self) -> OverridesMut<'_> {
        OverridesMut {
            overrides: &mut self.overrides,
            cx: &mut self.cx,
            store: &self.store,
            nodes: &self.nodes,
        }
    }

    pub(super) fn policies_mut(&mut self) -> PoliciesMut<'_> {
        PoliciesMut {
            policies: &mut self.policies,
            cx: &mut self.cx,
            store: &self.store,
            grace: &self.grace,
            nodes: &self.nodes,
            rooms: &self.rooms,
            groups: &self.groups,
            overrides: &self.overrides,
            router: &self.router,
        }
    }

    pub(super) fn delivery_mut(&mut self) -> DeliveryMut<'_> {
        DeliveryMut {
            delivery: &mut self.delivery,
            cx: &mut self.cx,
            store: &self.store,
            grace: &self.grace,
            nodes: &self.nodes,
            rooms: &self.rooms,
            groups: &self.groups,
            overrides: &self.overrides,
            policies: &self.policies,
            versions: &self.versions,
            router: &mut self.router,
        }
    }

    pub(super) fn traces_mut(&mut self) -> TracesMut<'_> {
        TracesMut {
            traces: &mut self.traces,
            cx: &mut self.cx,
            store: &self.store,
            nodes: &self.nodes,
            rooms: &self.rooms,
            groups: &self.groups,
            policies: &self.policies,
            router: &self.router,
        }
    }
}
