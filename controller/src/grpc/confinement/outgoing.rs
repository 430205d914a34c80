//! What a tenant's edge is sent.

use std::collections::BTreeSet;

use bytes::Bytes;
use longspan_proto::{
    control::{
        Confirm, Directory, DirectoryChange, Keyring, Loads, Node, Query, RecordsQuery, Revoked,
        RoomControl, RoomState, RoomUsage, Snapshot, StreamState, Table, ToNode, Usage, UsageQuery,
        query::Request, to_node::Message, user_key::Material,
    },
    directory,
    wire::envelope::Envelope,
};

/// A message with these fields of another one. All others have their defaults.
macro_rules! only {
    ($type:ident { $($field:ident),* } of $from:expr) => {{
        let (from, mut only) = ($from, $type::default());
        $(only.$field = from.$field;)*
        only
    }};
}

/// Filters the messages of one session.
pub struct Outgoing {
    tenant: String,
    /// The nodes in the directory that the edge holds.
    visible: BTreeSet<String>,
}

impl Outgoing {
    pub fn new(tenant: String) -> Outgoing {
        let visible = BTreeSet::new();
        Outgoing { tenant, visible }
    }

    /// The part of a message that the edge may have.
    pub fn pass(&mut self, message: ToNode) -> Option<ToNode> {
        let message = match message.message? {
            Message::Welcome(it) => Message::Welcome(it),
            Message::Pace(it) => Message::Pace(it),
            Message::Store(it) => Message::Store(it),
            Message::Snapshot(snapshot) => Message::Snapshot(
                only!(Snapshot { revision, max_age_ms, is_whole, backbone_version } of snapshot),
            ),
            Message::Directory(it) => {
                self.visible.clear();
                Message::Directory(self.directory(it))
            }
            Message::EncodedDirectory(it) => {
                self.visible.clear();
                Message::Directory(self.directory(directory::decode(it).ok()?))
            }
            Message::DirectoryChange(it) => {
                let change = self.change(directory::decode_change(it).ok()?)?;
                Message::DirectoryChange(directory::encode_change(&change))
            }
            Message::Table(it) => Message::Table(only!(Table {
                version, base, nodes, nets, neighbours, classes, full, classes_gone, capacities, cordoned,
                extra, extra_numbers
            } of it)),
            Message::Room(it) if it.tenant == self.tenant => Message::Room(room(it)),
            Message::Ticket(it) if it.tenant == self.tenant => Message::Ticket(it),
            // A trace of no room asks whether the node is there.
            Message::Trace(it) if it.tenant == self.tenant || it.tenant.is_empty() => {
                Message::Trace(it)
            }
            Message::Keyring(it) => Message::Keyring(keyring(&self.tenant, it)),
            // The edge answers a query without a request with an error, so that nobody waits.
            Message::Query(Query { id, request }) => Message::Query(Query {
                id,
                request: request.and_then(|it| self.request(it)),
            }),
            _ => return None,
        };
        let message = Some(message);
        Some(ToNode { message })
    }

    /// Relays, public edges and the tenant's own edges. The digest is left out: it depends on what is hidden.
    fn directory(&mut self, mut all: Directory) -> Directory {
        let is_visible =
            |it: &Node| (it.tenant_edge.as_ref()).is_none_or(|it| it.tenant == self.tenant);
        all.nodes = all.nodes.into_iter().filter(is_visible).map(node).collect();
        let revoked = all.revoked.into_iter();
        all.revoked = (revoked.map(|it| only!(Revoked { node, accepted_key } of it))).collect();
        self.visible
            .extend(all.nodes.iter().map(|it| it.id.clone()));
        only!(Directory { nodes, ticket_keys, revoked, controllers, backbone_version, is_subset } of all)
    }

    fn change(&mut self, change: DirectoryChange) -> Option<DirectoryChange> {
        let (all, mut gone) = (change.changed?, change.gone);
        // A name may have passed to another tenant's edge.
        gone.extend(all.nodes.iter().map(|it| it.id.clone()));
        gone.retain(|it| self.visible.remove(it));
        let changed = Some(self.directory(all));
        gone.retain(|it| !self.visible.contains(it));
        Some(DirectoryChange {
            base: 0,
            changed,
            gone,
            gone_entries: Vec::new(),
        })
    }

    fn request(&self, request: Request) -> Option<Request> {
        let tenant = &self.tenant;
        Some(match request {
            Request::Confirm(it) if it == Confirm::default() => Request::Confirm(it),
            Request::Confirm(mut it) if it.tenant == *tenant => {
                it.control = it.control.map(control);
                Request::Confirm(only!(Confirm { tenant, room, revision, control } of it))
            }
            Request::Participants(it) if it.tenant == *tenant => Request::Participants(it),
            Request::Reported(it) if it.tenant == *tenant => Request::Reported(it),
            Request::Usage(it) => Request::Usage(UsageQuery {
                elsewhere: it.elsewhere.map(|it| usage(tenant, it)),
            }),
            Request::Direct(it) if is_envelope_of(tenant, &it) => Request::Direct(it),
            Request::Loads(mut it) => {
                it.changed.retain(|edge, _| self.visible.contains(edge));
                it.gone.retain(|edge| self.visible.contains(edge));
                Request::Loads(only!(Loads { whole, changed, gone } of it))
            }
            Request::Records(it) if it.tenant == *tenant || names_nobody(&it) => {
                // They may be the rooms of several tenants.
                let rooms = Vec::new();
                Request::Records(RecordsQuery { rooms, ..it })
            }
            Request::Backlog(it) => Request::Backlog(it),
            Request::EraseRecords(ref all) | Request::EraseViews(ref all)
                if all.erasures.iter().all(|erasure| erasure.tenant == *tenant) =>
            {
                request
            }
            _ => return None,
        })
    }
}

/// A node without the URL of its private listener.
pub fn node(node: Node) -> Node {
    only!(Node {
        id, role, boot_id, region, zone, country, city, latitude, longitude, quic_addresses, http_url, rtmp_url,
        attached, draining, cordoned, drain_left_ms, nets, features, tenant_edge
    } of node)
}

/// The tenant's public keys.
pub fn keyring(tenant: &str, mut all: Keyring) -> Keyring {
    (all.keys).retain(|it| it.tenant == tenant && matches!(it.material, Some(Material::Jwk(_))));
    let keys = &all.keys;
    (all.created_after_loss).retain(|id| keys.iter().any(|key| key.id == *id));
    only!(Keyring { keys, has_key_sets, created_after_loss } of all)
}

/// The counts of the tenant's rooms.
pub(super) fn usage(tenant: &str, all: Usage) -> Usage {
    let rooms = all.rooms.into_iter().filter(|it| it.tenant == tenant);
    let rooms =
        rooms.map(|it| only!(RoomUsage { tenant, room, participants, bps, identities } of it));
    Usage {
        rooms: rooms.collect(),
    }
}

fn room(mut room: RoomState) -> RoomState {
    let stream = |it: StreamState| only!(StreamState { stream, origin, generation, hls_base, claimed_ms, ticket } of it);
    room.streams = room.streams.into_iter().map(stream).collect();
    room.control = room.control.map(control);
    only!(RoomState {
        tenant, room, revision, streams, edges, group, members, moved, keep, control, residency, media_ticket,
        messages_ticket, digest
    } of room)
}

fn control(control: RoomControl) -> RoomControl {
    only!(RoomControl {
        ended_ms, closed_until_ms, max_participants, metadata, restrictions, stopped, quota_viewers, quota_bps,
        exceeded_quota_rooms, recording, is_recording_interrupted, starts_ms, livekit_refresh, livekit_chat,
        empty_timeout_s, departure_timeout_s, decided_ms, lifted, keeps_state, inherits_ms, schedule
    } of control)
}

fn is_envelope_of(tenant: &str, encoded: &Bytes) -> bool {
    Envelope::decode(encoded.clone()).is_ok_and(|it| *it.room.tenant == *tenant)
}

fn names_nobody(query: &RecordsQuery) -> bool {
    query.tenant.is_empty() && query.room.is_empty() && query.member.is_empty()
}
