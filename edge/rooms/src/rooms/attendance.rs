//! Admits participants within a room's limit and its tenant's quotas, and reports them to the controller.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
};

use longspan_access::{
    auth::{Access, Denied},
    control::Marks,
};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{self, RoomControl, RoomUsage, answer::Reply, query::Request},
    ids::{RoomName, Tenant},
    wire::roster::MAX_NAMES,
};

use super::Rooms;
use crate::{
    permit::Permit,
    room::{Attendance, Room},
    roster::{Change, Elsewhere, Roster, Session},
};

/// The identities in one reply to the controller, which must stay below 1 MB. Beyond them a participant at two edges
/// counts twice.
const MAX_HASHES: usize = 50_000;
/// The longest page: identities, names and streams have at most some hundred bytes.
const MAX_PAGE: usize = 1_001;
/// Over HTTP/2 they need few connections, and would use up the requests that may wait for a stream.
// limit: HLS requests at once of one user | room | `too_many_connections`
const MAX_HLS_REQUESTS: usize = 3_000;

/// Is told of joins and leaves, in their order per room. It runs under the room's lock, so it must only queue them.
pub type Observer = Box<dyn Fn(&Arc<Room>, Change) + Send + Sync>;

/// Is told that a room's members have changed. Nothing is locked while it runs.
pub type MemberObserver = Box<dyn Fn(&Arc<Room>) + Send + Sync>;

impl Room {
    /// Calls `read` with its roster, which is locked meanwhile.
    pub fn with_roster<T>(&self, read: impl FnOnce(&Roster) -> T) -> T {
        read(&self.roster.lock())
    }

    /// Whether it has so many members, at all edges, that they are counted instead of named.
    pub fn is_large(&self) -> bool {
        self.is_large.load(Ordering::Relaxed)
            || self.with_roster(|it| it.member_counts().present) > MAX_NAMES as u64
    }

    /// Takes what the room's log says about [that](Room::is_large).
    pub fn set_large(&self, is_large: bool) {
        self.is_large.store(is_large, Ordering::Relaxed);
    }

    /// Calls `change` with the locked roster, and the room's control once its state is known.
    fn change_roster<T>(&self, change: impl FnOnce(&mut Roster, Option<&RoomControl>) -> T) -> T {
        let is_known = self.state().borrow().is_some();
        self.with_control(|control| change(&mut self.roster.lock(), is_known.then_some(control)))
    }

    /// The participants at all edges when this one joined; for anybody else, their number now.
    pub(crate) fn participants_before(&self, identity: &str) -> u32 {
        self.roster.lock().before(identity)
    }

    /// Keeps a participant whose next HLS request comes only at `due_ms`.
    pub(crate) fn expect_hls_request(&self, identity: &str, due_ms: u64) {
        self.roster.lock().expect_hls_request(identity, due_ms);
    }

    /// Calls `read` with the room's control, which is empty until a controller has sent one.
    pub fn with_control<T>(&self, read: impl FnOnce(&RoomControl) -> T) -> T {
        let state = self.state().borrow().clone();
        match state.as_ref().and_then(|it| it.control.as_ref()) {
            Some(control) => read(control),
            None => read(&RoomControl::default()),
        }
    }
}

impl Rooms {
    /// Sets the observer. Only the first call has an effect.
    pub fn observe(&self, observer: Observer) {
        let _ = self.observer.set(observer);
    }

    /// Sets the observer of members. Without one, nobody is [listed](Rooms::list).
    pub fn observe_members(&self, observer: MemberObserver) {
        let _ = self.member_observer.set(observer);
    }

    /// Shows a permit's user to the others in its room, under its identity or else a guest's random one.
    pub fn list(&self, permit: &Permit, identity: &str) -> Option<Attendance> {
        let (observer, room) = (self.member_observer.get()?, self.find(&permit.access.room)?);
        // A session that is about to be closed must not join the next class.
        let marks = |it: &_| Marks::new(it, &permit.access.identity, permit.published(), unix_ms());
        if let Some(began) = permit.marks {
            began.check(room.with_control(marks)).ok()?;
        }
        let session = Session {
            protocol: permit.protocol.name,
            published: None,
            is_listed: true,
            is_guest: permit.access.identity.is_empty(),
            ..Session::default()
        };
        let attendance = self.enter(&room, (identity, &permit.access.name), session);
        observer(&room);
        Some(attendance)
    }

    fn enter(&self, room: &Arc<Room>, user: (&str, &str), session: Session) -> Attendance {
        Attendance {
            room: room.clone(),
            identity: user.0.to_owned(),
            session: room.change_roster(|roster, control| {
                roster.open(user, session, control, unix_ms(), |it| {
                    self.notify(room, it)
                })
            }),
        }
    }

    /// Tells the observer, once the room's class has started.
    pub fn notify(&self, room: &Arc<Room>, change: Change) {
        self.notify_due(room, Some(change));
    }

    fn notify_due(&self, room: &Arc<Room>, change: Option<Change>) {
        if let Some(observer) = self.observer.get() {
            let notify = |change| observer(room, change);
            room.with_control(|control| {
                (room.early_changes.lock()).pass(control, change, unix_ms(), notify)
            });
        }
    }

    fn all(&self) -> Vec<Arc<Room>> {
        self.open
            .lock()
            .values()
            .map(|it| it.room.clone())
            .collect()
    }

    /// Counts a session, unless it adds a participant beyond a limit. Anonymous users are no participants.
    pub(crate) fn attend(
        &self,
        room: &Arc<Room>,
        control: &RoomControl,
        access: &Access,
        session: Session,
    ) -> Result<Option<Attendance>, Denied> {
        // One at a time, so that a burst cannot pass a quota together.
        let elsewhere = self.tenants_elsewhere.lock();
        if !room.roster.lock().contains(&access.identity) {
            if let Some(limit) = control.exceeded_quota_rooms {
                return Err(Denied::Quota {
                    name: "rooms",
                    limit: limit.to_string(),
                });
            }
            if !access.is_admin && session.published.is_none() {
                self.check_quotas(&room.name.tenant, control, &elsewhere)?;
            }
            let limit = control.max_participants;
            if !access.is_admin
                && !session.is_agent
                && limit > 0
                && room.roster.lock().total() >= limit
            {
                return Err(Denied::RoomFull { limit });
            }
        }
        if access.identity.is_empty() {
            return Ok(None);
        }
        let limit = MAX_HLS_REQUESTS;
        if session.protocol == "hls" && room.roster.lock().sessions(&access.identity) >= limit {
            return Err(Denied::TooManyConnections { limit });
        }
        Ok(Some(self.enter(
            room,
            (&access.identity, &access.name),
            session,
        )))
    }

    fn check_quotas(
        &self,
        tenant: &Tenant,
        control: &RoomControl,
        elsewhere: &HashMap<String, Elsewhere>,
    ) -> Result<(), Denied> {
        if control.quota_viewers.is_none() && control.quota_bps.is_none() {
            return Ok(());
        }
        let elsewhere = elsewhere.get(tenant.as_str());
        let (mut viewers, mut bps) = elsewhere.map_or((0, 0), |it| (it.participants, it.bps));
        for room in self.all().iter().filter(|it| it.name.tenant == *tenant) {
            viewers = viewers.saturating_add(room.roster.lock().count());
            bps = bps.saturating_add(room.bps.load(Ordering::Relaxed));
        }
        if let Some(limit) = control.quota_viewers.filter(|it| viewers >= *it) {
            return Err(Denied::Quota {
                name: "viewers",
                limit: limit.to_string(),
            });
        }
        match control.quota_bps.filter(|it| bps >= *it) {
            Some(limit) => Err(Denied::Quota {
                name: "mbps",
                limit: (limit as f64 / 1e6).to_string(),
            }),
            None => Ok(()),
        }
    }

    /// Removes the participants who have left.
    pub(super) fn sweep_participants(&self) {
        for room in self.all() {
            let has_changed = room.change_roster(|roster, control| {
                let before = roster.member_counts();
                roster.sweep(control, unix_ms(), |it| self.notify(&room, it));
                self.notify_due(&room, None);
                roster.member_counts() != before
            });
            if has_changed && let Some(observer) = self.member_observer.get() {
                observer(&room);
            }
        }
    }

    /// Answers a query of the controller.
    pub fn answer(&self, request: Request) -> Reply {
        match request {
            Request::Participants(query) => {
                let name = query.tenant.parse().ok().zip(query.room.parse().ok());
                let name = name.map(|(tenant, room)| RoomName { tenant, room });
                let room = name.and_then(|name| self.find(&name));
                let limit = MAX_PAGE.min(query.limit as usize);
                let participants = room.map(|room| {
                    room.with_control(|control| {
                        room.roster
                            .lock()
                            .page(control, &query.after, limit, unix_ms())
                    })
                });
                Reply::Participants(control::Participants {
                    participants: participants.unwrap_or_default(),
                })
            }
            Request::Direct(message) if let Some(send) = self.direct.get() => {
                Reply::Connections(send(message))
            }
            Request::Loads(loads) => {
                self.verifier.set_shared_key(&loads.key);
                self.steering.update(loads);
                *self.admission.full.lock() = self.steering.full_edges();
                Reply::Done(Default::default())
            }
            Request::Usage(query) => {
                if let Some(elsewhere) = query.elsewhere {
                    self.set_elsewhere(elsewhere);
                }
                Reply::Usage(self.own_usage())
            }
            _ => Reply::Error("an edge does not serve this request".into()),
        }
    }

    fn set_elsewhere(&self, usage: control::Usage) {
        let (mut tenants, mut rooms) = (HashMap::new(), HashMap::new());
        for it in usage.rooms {
            let elsewhere = Elsewhere {
                participants: it.participants,
                bps: it.bps,
                identities: it.identities.into_iter().collect(),
            };
            match it.room.is_empty() {
                true => tenants.insert(it.tenant, elsewhere),
                false => rooms.insert(format!("{}/{}", it.tenant, it.room), elsewhere),
            };
        }
        *self.tenants_elsewhere.lock() = tenants;
        for room in self.all() {
            let elsewhere = rooms.remove(&format!("{}/{}", room.name.tenant, room.name.room));
            room.roster
                .lock()
                .set_elsewhere(elsewhere.unwrap_or_default());
        }
    }

    fn own_usage(&self) -> control::Usage {
        let mut hashes_left = MAX_HASHES;
        let rooms = self.all().into_iter().filter_map(|room| {
            let is_limited = room.with_control(|it| {
                it.max_participants > 0 || it.quota_viewers.is_some() || it.quota_bps.is_some()
            });
            let (participants, bps) = (room.roster.lock(), room.bps.load(Ordering::Relaxed));
            let hashes = participants
                .hashes()
                .take(if is_limited { hashes_left } else { 0 });
            let identities: Vec<u64> = hashes.collect();
            hashes_left -= identities.len();
            (participants.count() > 0 || bps > 0).then(|| RoomUsage {
                tenant: room.name.tenant.to_string(),
                room: room.name.room.to_string(),
                participants: participants.count(),
                bps,
                identities,
            })
        });
        control::Usage {
            rooms: rooms.collect(),
        }
    }
}
