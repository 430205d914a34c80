//! The tracks, speakers and data packets of a room's participants: at this edge, and at the edges that it follows.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, Weak},
    time::Instant,
};

use livekit_protocol::{
    DisconnectReason, MuteRoomTrackRequest, SpeakerInfo, UpdateParticipantRequest,
    UpdateSubscriptionsRequest,
};
use longspan_proto::ids::{NodeId, RoomName};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    backlog::Backlog,
    socket::Socket,
    view::{self, Participants},
    wire::{Packet, Record, Status, Update},
};

/// Each is told about all others.
// limit: LiveKit participants of a room at an edge | room | `too_many_participants`
pub(crate) const MAX_PARTICIPANTS: usize = 2_000;

/// What waits for a session's task: the largest bursts of two senders.
// limit: data packets waiting for a LiveKit session | connection | The client is told to reconnect
const MAX_MAIL: usize = 8_192;

/// The loudest speakers that clients are told of.
const SPEAKERS: usize = 16;

/// The latest leaves, whose reasons are known.
const REASONS: usize = 128;

/// What a session gets from others.
pub(crate) enum Mail {
    Packet(Arc<Packet>),
    /// Its client has connected again.
    Resume(Socket),
    /// Answered with the participant afterwards, or with why not.
    Command(Box<Command>, oneshot::Sender<Result<Record, String>>),
}

/// A call of the server API.
pub(crate) enum Command {
    Mute(MuteRoomTrackRequest),
    Change(UpdateParticipantRequest),
    Subscribe(UpdateSubscriptionsRequest),
}

/// See the [module](self).
pub(crate) struct Meeting {
    pub room: RoomName,
    /// Identifies the backlog.
    pub epoch: u64,
    state: Mutex<State>,
    /// Something is new for the edges that follow this one.
    pub changed: watch::Sender<()>,
    pub view: watch::Sender<Arc<Participants>>,
    /// The loudest first.
    pub speakers: watch::Sender<Arc<[SpeakerInfo]>>,
    /// Whether every other edge of the room has answered or failed once.
    pub is_complete: watch::Sender<bool>,
    /// The task that follows them, while a session is here.
    following: Mutex<Weak<AbortOnDropHandle<()>>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// By participant ID.
    sessions: BTreeMap<String, Local>,
    /// The room's members and publishers here that use other protocols.
    others: Vec<Arc<Record>>,
    /// Counts the changes of both.
    pub revision: u64,
    pub backlog: Backlog,
    speakers: BTreeMap<String, f32>,
    edges: HashMap<NodeId, Remote>,
    /// The controllers have named the edges.
    is_listed: bool,
    /// Why participants have left any edge: their IDs with a `DisconnectReason`, the latest first.
    reasons: VecDeque<(String, i32)>,
}

struct Local {
    record: Arc<Record>,
    mail: mpsc::Sender<Mail>,
    overrun: CancellationToken,
}

#[derive(Default)]
struct Remote {
    records: BTreeMap<String, Arc<Record>>,
    /// `None` while the edge does not answer.
    status: Option<Status>,
    is_tried: bool,
}

/// A session's place in a meeting, until it is dropped.
pub(crate) struct Seat {
    pub meeting: Arc<Meeting>,
    sid: String,
    pub mail: mpsc::Receiver<Mail>,
    /// It has lost a reliable packet.
    pub overrun: CancellationToken,
    _following: Arc<AbortOnDropHandle<()>>,
}

impl State {
    /// The participants at this edge.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.sessions
            .values()
            .map(|local| &local.record)
            .chain(&self.others)
    }

    /// Those among them who speak.
    pub fn speakers(&self) -> Vec<SpeakerInfo> {
        let speaker = |(sid, level): (&String, &f32)| SpeakerInfo {
            sid: sid.clone(),
            level: *level,
            active: true,
        };
        self.speakers.iter().map(speaker).collect()
    }

    /// Why a participant has just left.
    pub fn reason(&self, sid: &str) -> Option<i32> {
        Some(self.reasons.iter().find(|(it, _)| it == sid)?.1)
    }

    fn set_reason(&mut self, sid: String, reason: i32) {
        self.reasons.push_front((sid, reason));
        self.reasons.truncate(REASONS);
    }

    fn deliver(&self, packet: Packet, sender: &str) {
        let packet = Arc::new(packet);
        for (sid, local) in &self.sessions {
            let is_recipient =
                sid != sender && packet.is_for(&local.record.info) && !local.overrun.is_cancelled();
            if is_recipient
                && local.mail.try_send(Mail::Packet(packet.clone())).is_err()
                && packet.is_reliable
            {
                local.overrun.cancel();
            }
        }
    }
}

impl Meeting {
    pub fn new(room: RoomName) -> Meeting {
        Meeting {
            room,
            epoch: rand::random::<u64>().max(1),
            state: Mutex::default(),
            changed: watch::Sender::default(),
            view: watch::Sender::default(),
            speakers: watch::Sender::default(),
            is_complete: watch::Sender::new(false),
            following: Mutex::default(),
        }
    }

    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.lock())
    }

    /// Adds a session. The first one calls `follow`. `None` at the limit.
    pub fn join(
        self: &Arc<Self>,
        record: Record,
        follow: impl FnOnce() -> AbortOnDropHandle<()>,
    ) -> Option<Seat> {
        let (sid, overrun) = (record.info.sid.clone(), CancellationToken::new());
        let (sender, mail) = mpsc::channel(MAX_MAIL);
        let mut state = self.state.lock();
        if state.sessions.len() >= MAX_PARTICIPANTS {
            return None;
        }
        let mut known = self.following.lock();
        let following = known.upgrade().unwrap_or_else(|| {
            (state.edges, state.is_listed) = Default::default();
            Arc::new(follow())
        });
        *known = Arc::downgrade(&following);
        let local = Local {
            record: Arc::new(record),
            mail: sender,
            overrun: overrun.clone(),
        };
        state.sessions.insert(sid.clone(), local);
        self.local_changed(&mut state);
        Some(Seat {
            meeting: self.clone(),
            sid,
            mail,
            overrun,
            _following: following,
        })
    }

    /// The mailbox of an identity's newest session here, or of the one with this ID.
    pub fn mailbox(&self, identity: &str, sid: Option<&str>) -> Option<mpsc::Sender<Mail>> {
        let state = self.state.lock();
        let own = state.sessions.values().filter(|local| {
            local.record.info.identity == identity
                && sid.is_none_or(|sid| local.record.info.sid == sid)
        });
        Some(
            own.max_by_key(|local| local.record.info.joined_at_ms)?
                .mail
                .clone(),
        )
    }

    /// Sends a packet of the server API, or of the room's chat, to the participants at this edge.
    pub fn deliver(&self, packet: Packet) {
        self.state.lock().deliver(packet, "");
    }

    /// To be called several times a second.
    pub fn refresh(&self, others: Vec<Record>) {
        let mut state = self.state.lock();
        state.backlog.expire(Instant::now());
        if !state.others.iter().map(|it| &**it).eq(&others) {
            state.others = others.into_iter().map(Arc::new).collect();
            self.local_changed(&mut state);
        }
    }

    /// Sets the room's other edges. Returns them with those that still have participants: the controllers omit an edge
    /// that has lost only them.
    pub fn set_edges(&self, listed: &[NodeId]) -> Vec<NodeId> {
        let mut state = self.state.lock();
        state.is_listed = true;
        state
            .edges
            .retain(|edge, remote| listed.contains(edge) || !remote.records.is_empty());
        for edge in listed {
            state.edges.entry(edge.clone()).or_default();
        }
        self.check_complete(&state);
        state.edges.keys().cloned().collect()
    }

    /// Takes an update of another edge. Returns `false` if that has too many participants.
    pub fn apply(&self, edge: &NodeId, update: Update) -> bool {
        let mut state = self.state.lock();
        let Some(mut remote) = state.edges.remove(edge) else {
            return true;
        };
        let is_changed = !update.records.is_empty() || update.present.is_some();
        let records = update.records.into_iter();
        remote
            .records
            .extend(records.map(|record| (record.info.sid.clone(), Arc::new(record))));
        if let Some(mut present) = update.present {
            for (sid, reason) in present.reasons {
                if remote.records.contains_key(&sid) {
                    state.set_reason(sid, reason);
                }
            }
            present.sids.sort_unstable();
            remote
                .records
                .retain(|sid, _| present.sids.binary_search(sid).is_ok());
            remote.is_tried = true;
        }
        let (has_status, count) = (update.status.is_some(), remote.records.len());
        remote.status = update.status.or(remote.status);
        state.edges.insert(edge.clone(), remote);
        if is_changed {
            self.view_changed(&state);
        }
        if has_status {
            self.speakers_changed(&state);
        }
        update
            .packets
            .into_iter()
            .for_each(|packet| state.deliver(packet, ""));
        // It may have as many users of other protocols.
        count <= 2 * MAX_PARTICIPANTS
    }

    /// The call to another edge has failed. If it `is_lost`, its participants leave.
    pub fn interrupt(&self, edge: &NodeId, is_lost: bool) {
        let mut state = self.state.lock();
        let Some(remote) = state.edges.get_mut(edge) else {
            return;
        };
        (remote.status, remote.is_tried) = (None, true);
        if is_lost && !std::mem::take(&mut remote.records).is_empty() {
            self.view_changed(&state);
        }
        self.check_complete(&state);
        self.speakers_changed(&state);
    }

    /// The height at which other edges need a stream, if any reads it; and whether all of them have said so.
    pub fn wanted_height(&self, stream: &str) -> (Option<u32>, bool) {
        let state = self.state.lock();
        let statuses = || state.edges.values().map(|remote| remote.status.as_ref());
        let height = statuses()
            .filter_map(|status| status?.heights.get(stream).copied())
            .max();
        (height, statuses().all(|status| status.is_some()))
    }

    fn local_changed(&self, state: &mut State) {
        state.revision += 1;
        self.changed.send_replace(());
        self.view_changed(state);
    }

    fn view_changed(&self, state: &State) {
        let remote = state
            .edges
            .values()
            .flat_map(|remote| remote.records.values());
        self.view
            .send_replace(Arc::new(view::merge(state.records().chain(remote))));
        self.check_complete(state);
    }

    fn check_complete(&self, state: &State) {
        let is_complete = state.is_listed && state.edges.values().all(|remote| remote.is_tried);
        self.is_complete
            .send_if_modified(|known| std::mem::replace(known, is_complete) != is_complete);
    }

    fn speakers_changed(&self, state: &State) {
        let remote = state
            .edges
            .values()
            .flat_map(|remote| &remote.status)
            .flat_map(|it| &it.speakers);
        let mut all = Vec::from_iter(state.speakers().into_iter().chain(remote.cloned()));
        all.sort_by(|a, b| b.level.total_cmp(&a.level).then(a.sid.cmp(&b.sid)));
        all.truncate(SPEAKERS);
        self.speakers
            .send_if_modified(|known| *std::mem::replace(known, all.as_slice().into()) != *all);
    }
}

impl Seat {
    pub fn set_record(&self, record: &Record) {
        let mut state = self.meeting.state.lock();
        if let Some(local) = state
            .sessions
            .get_mut(&self.sid)
            .filter(|local| *local.record != *record)
        {
            local.record = Arc::new(record.clone());
            self.meeting.local_changed(&mut state);
        }
    }

    /// What the others are told when it is dropped.
    pub fn set_reason(&self, reason: DisconnectReason) {
        self.meeting
            .state
            .lock()
            .set_reason(self.sid.clone(), reason.into());
    }

    /// 0: it does not speak.
    pub fn set_level(&self, level: f32) {
        let mut state = self.meeting.state.lock();
        let before = match level > 0.0 {
            true => state.speakers.insert(self.sid.clone(), level),
            false => state.speakers.remove(&self.sid),
        };
        if before.unwrap_or(0.0) != level {
            self.meeting.changed.send_replace(());
            self.meeting.speakers_changed(&state);
        }
    }

    /// Sends a packet of its client. An addressed one goes to the edges of its recipients, and to those whose
    /// participants are not known at the moment.
    pub fn send(&self, packet: Packet) {
        let mut state = self.meeting.state.lock();
        let edges = (state.is_listed && !packet.to.is_empty()).then(|| {
            let may_have_recipient = |remote: &Remote| {
                remote.status.is_none() || remote.records.values().any(|it| packet.is_for(&it.info))
            };
            let edges = state
                .edges
                .iter()
                .filter(|(_, remote)| may_have_recipient(remote));
            Vec::from_iter(edges.map(|(edge, _)| edge.clone()))
        });
        if edges.as_ref().is_none_or(|edges| !edges.is_empty()) {
            state.backlog.push(Instant::now(), packet.clone(), edges);
            self.meeting.changed.send_replace(());
        }
        state.deliver(packet, &self.sid);
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.set_level(0.0);
        let mut state = self.meeting.state.lock();
        state.sessions.remove(&self.sid);
        self.meeting.local_changed(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::tests::session;

    #[tokio::test]
    async fn an_addressed_packet_skips_only_edges_that_are_known_to_lack_its_recipient() {
        let meeting = Arc::new(Meeting::new(RoomName {
            tenant: "school".parse().unwrap(),
            room: "math".parse().unwrap(),
        }));
        let follow = || AbortOnDropHandle::new(tokio::spawn(async {}));
        let seat = meeting
            .join((*session("anna", "a", 0)).clone(), follow)
            .unwrap();
        let edges = ["near", "far"].map(|name| NodeId::new(name).unwrap());
        let receivers = || {
            let before = meeting.read(|state| state.backlog.end());
            seat.send(Packet {
                is_reliable: true,
                to: vec!["ben".into()],
                ..Packet::default()
            });
            edges.each_ref().map(|edge| {
                let read = |state: &State| {
                    state
                        .backlog
                        .read(Instant::now(), edge, &mut before.clone(), 1)
                };
                meeting.read(read).unwrap().len()
            })
        };
        assert_eq!(receivers(), [1, 1]);
        meeting.set_edges(&edges);
        let update = |identity| Update {
            records: vec![(*session(identity, identity, 0)).clone()],
            status: Some(Status::default()),
            ..Update::default()
        };
        meeting.apply(&edges[0], update("chen"));
        assert_eq!(receivers(), [0, 1]);
        meeting.apply(&edges[1], update("ben"));
        assert_eq!(receivers(), [0, 1]);
    }
}
