//! Bans and ends of rooms, by teachers and operators. It replaces the waiting in `edge/rooms/src/moderation.rs`,
//! `controller/src/grpc/actions.rs` and `controller/platform/src/{actions,rooms}`, and runs their decisions.

use std::{collections::BTreeSet, time::Duration};

use longspan_autonomy::Input;
use longspan_core::state::query;
use longspan_platform::rooms::tables::Tables;
use longspan_proto::{
    control::{self, Query, RoomAction, room_action::Change, to_node},
    ids::{NodeId, RoomName},
};
use longspan_room::{Request, is_overtaken};
use longspan_store::ROOT;

use crate::{
    World,
    autonomy::REQUEST_TIMEOUT,
    control_plane::{FromNode, ToNode},
    hub::HubEvent,
    logs::room_name,
    records::{Ban, Moderation, Round},
};

/// A ban, and a room's end, outlast the world.
const LASTS: Duration = Duration::from_hours(1);
/// How long a controller waits for edges, and an edge for others.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

impl World {
    /// An operator creates a room for its next class. Without a leader nothing happens.
    pub(crate) fn create_room(&mut self, room: RoomName) {
        let Some(c) = self.leading() else { return };
        let (tables, now_ms) = (self.tables(), self.control_time().unix_ms);
        self.log(format_args!("{room} is created"));
        self.transact(|tx| tables.create(tx, &room, now_ms, |_, _| Ok(())))
            .expect("few rooms");
        self.send_changes(c);
        self.records.created.insert(room, self.now);
    }

    /// Bans an identity, or without one ends the room: as a teacher at an edge, or else as an operator.
    pub(crate) fn moderate(&mut self, room: RoomName, banned: Option<String>, edge: Option<usize>) {
        let request = banned.clone().map_or(Request::End(LASTS), |identity| {
            Request::Ban(identity, LASTS)
        });
        self.next_local += 1;
        let (number, id) = (self.next_local, format!("action-{}", self.next_local));
        let is_accepted = match (edge, self.leading()) {
            (Some(edge), _) if self.runs(edge) => {
                let (now, hub) = (self.node_time(edge), self.nodes[edge].hub.as_mut());
                hub.is_some_and(|hub| {
                    hub.core
                        .moderate(now, id.clone(), &room, "teacher", request.clone(), "")
                        .is_ok()
                })
            }
            (None, Some(c)) => {
                let (tables, now_ms) = (self.tables(), self.control_time().unix_ms);
                self.transact(|tx| tables.decide(tx, &room, request.clone(), now_ms))
                    .expect("few bans");
                self.send_changes(c);
                true
            }
            _ => false,
        };
        if !is_accepted {
            return;
        } else if banned.is_none() {
            self.records.ended.insert(room.clone(), self.now);
        }
        self.log(format_args!(
            "request {number} at {edge:?} in {room}: {request:?}"
        ));
        let moderation = Moderation {
            room: room.clone(),
            banned,
            teacher: edge.map(|edge| (edge, id.clone())),
            recorded_by: edge.map(|_| self.now + REQUEST_TIMEOUT),
            confirmation: None,
            survey: None,
        };
        self.records.requests.insert(number, moderation);
        match edge.zip(edge.and_then(|edge| self.nodes[edge].hub.as_ref())) {
            Some((edge, hub)) => {
                let actions = hub.core.undelivered(&room, Some(&id));
                self.review_users(edge);
                self.wake_hub(edge, self.now);
                self.send_actions(edge, number, actions);
            }
            None => self.ask_to_confirm(self.leading().expect("it has decided"), number),
        }
    }

    /// A node delivers the actions that no user waits for.
    pub(crate) fn deliver_actions(&mut self, node: usize, actions: Vec<RoomAction>) {
        self.next_local += 1;
        let number = self.next_local;
        self.nodes[node].hub.as_mut().expect("it runs").delivery = Some(number);
        self.schedule_hub(node, self.now + REQUEST_TIMEOUT, HubEvent::Timeout(number));
        self.send_actions(node, number, actions);
    }

    fn send_actions(&mut self, node: usize, number: u64, actions: Vec<RoomAction>) {
        match self.nodes[node].control.welcomed {
            true => self.send_to_controller(node, FromNode::Actions(number, actions)),
            false => self.actions_answered(node, number, None),
        }
    }

    /// A controller gets a delivery.
    pub(crate) fn record_actions(
        &mut self,
        c: usize,
        node: usize,
        number: u64,
        actions: &[RoomAction],
    ) {
        if self.leading() != Some(c) {
            return self.answer_actions(node, number, None);
        }
        let applies = Vec::from_iter(actions.iter().map(|action| self.record_action(c, action)));
        match (self.records.requests.contains_key(&number), applies.last()) {
            (true, Some(true)) => self.ask_to_confirm(c, number),
            _ => self.answer_actions(node, number, Some(BTreeSet::new())),
        }
    }

    /// Returns whether it applies.
    fn record_action(&mut self, c: usize, action: &RoomAction) -> bool {
        let (room, now_ms) = (
            room_name(&action.tenant, &action.room),
            self.control_time().unix_ms,
        );
        let view = self
            .leader_state()
            .and_then(|state| query::view_room(state, &room));
        let streams = view.iter().flat_map(|it| &it.streams);
        let claims = Vec::from_iter(streams.map(|it| (it.stream.as_str(), it.claimed_ms)));
        let running_ms = self
            .records
            .journals
            .get(&room)
            .map_or(0, |it| it.journal.status(&room).started_ms);
        let is_over = matches!(action.change, Some(Change::End(_))) && running_ms > action.at_ms;
        let (tables, is_overtaken) = (
            self.tables(),
            is_overtaken(action, &claims, is_over, now_ms),
        );
        let recorded = self
            .transact(|tx| tables.record(tx, &room, action, action.at_ms, is_overtaken, now_ms));
        self.log(format_args!("{}: {recorded:?}", action.id));
        self.send_changes(c);
        recorded.expect("few bans").applies
    }

    fn tables(&self) -> Tables {
        let snapshot = self.control_plane.engine.read(ROOT, None);
        Tables::detached(&snapshot.expect("the newest revision").entries)
    }

    fn ask_to_confirm(&mut self, c: usize, number: u64) {
        let (state, room) = (
            self.leader_state().expect("it leads"),
            &self.records.requests[&number].room,
        );
        let (confirm, edges) = query::confirmation(state, room);
        let mut round = self.round(CONFIRMATION_TIMEOUT);
        round.snapshot = self.records.requests[&number]
            .banned
            .as_ref()
            .map(|_| query::snapshot_changes(state));
        self.ask(&mut round, number, &edges, &confirm);
        self.records
            .requests
            .entry(number)
            .and_modify(|it| it.confirmation = Some((c, round)));
        self.advance_moderation(number);
    }

    fn ask(
        &mut self,
        round: &mut Round,
        number: u64,
        nodes: &[NodeId],
        confirm: &control::Confirm,
    ) {
        for id in nodes {
            let node = self.layout.index(id);
            let Ok(conn) = query::conn_for_queries(self.leader_state().expect("it leads"), id)
            else {
                round.unreached.insert(node);
                continue;
            };
            let request = Some(control::query::Request::Confirm(confirm.clone()));
            let query = to_node::Message::Query(Query {
                id: number,
                request,
            });
            self.send_to_node(node, conn, ToNode::Message(query.into()));
            round.waiting.insert(node);
        }
    }

    /// A node gets a controller's question.
    pub(crate) fn confirm(&mut self, edge: usize, query: Query) {
        if let Some(control::query::Request::Confirm(confirm)) = query.request
            && edge >= self.layout.relays
        {
            let room = room_name(&confirm.tenant, &confirm.room);
            self.nodes[edge].rooms.set_control(confirm);
            self.wake_hub(edge, self.now);
            self.room_changed(edge, room);
        }
        self.send_to_controller(edge, FromNode::Confirmed(query.id));
    }

    /// The controller gets its answer.
    pub(crate) fn confirmed(&mut self, edge: usize, number: u64) {
        let request = self.records.requests.get_mut(&number);
        if let Some((_, round)) = request.and_then(|it| it.confirmation.as_mut()) {
            round.waiting.remove(&edge);
            round.confirmed.insert(edge);
            self.advance_moderation(number);
        }
    }

    /// `unreached` is none if the actions are not recorded.
    fn answer_actions(&mut self, node: usize, number: u64, unreached: Option<BTreeSet<usize>>) {
        self.send_to_node(
            node,
            self.nodes[node].control.conn,
            ToNode::Recorded(number, unreached),
        );
    }

    /// A node gets that answer, or gives up.
    pub(crate) fn actions_answered(
        &mut self,
        node: usize,
        number: u64,
        unreached: Option<BTreeSet<usize>>,
    ) {
        let (now, mut survey) = (self.node_time(node), self.round(SURVEY_TIMEOUT));
        let Some(hub) = &mut self.nodes[node].hub else {
            return;
        };
        if hub.delivery.take_if(|own| *own == number).is_some() {
            return self.hub_input(node, Input::Recorded(unreached.is_some()));
        }
        let Some(request) = self.records.requests.get_mut(&number) else {
            return;
        };
        let Some((_, (_, id))) = request.recorded_by.take().zip(request.teacher.clone()) else {
            return;
        };
        if let Some(unreached) = unreached {
            hub.core.delivered(now, &BTreeSet::from([id]));
            return self.answer_request(number, unreached);
        }
        let audience = hub.core.audience(&request.room, request.banned.is_some());
        let indexes = |edges: BTreeSet<NodeId>| {
            BTreeSet::from_iter(edges.iter().map(|it| self.layout.index(it)))
        };
        (survey.waiting, survey.unreached) =
            (indexes(audience.asked), indexes(audience.out_of_contact));
        let unknown = (self.layout.relays..self.nodes.len()).filter(|it| {
            self.nodes[node]
                .directory
                .get(self.layout.name(*it))
                .is_none()
        });
        survey
            .unreached
            .extend(unknown.filter(|_| audience.has_unknown));
        request.survey = Some(survey);
    }

    pub(crate) fn advance_moderations(&mut self) {
        for number in Vec::from_iter(self.records.requests.keys().copied()) {
            self.advance_moderation(number);
        }
    }

    fn advance_moderation(&mut self, number: u64) {
        let Some(mut request) = self.records.requests.remove(&number) else {
            return;
        };
        let (room, teacher) = (
            request.room.clone(),
            request.teacher.clone().filter(|it| self.runs(it.0)),
        );
        if let Some((survey, (own, id))) = request.survey.as_mut().zip(teacher.as_ref()) {
            survey.waiting.retain(|edge| {
                let rooms = &self.nodes[*edge].rooms;
                let is_enforced =
                    !rooms.is_watched(&room) || rooms.actions(&room).iter().any(|it| it.id == *id);
                let has_answered = is_enforced && self.reaches(*own, *edge);
                let is_connected = edge != own && self.nodes[*edge].control.welcomed;
                if has_answered && is_connected && request.banned.is_some() {
                    survey.unreached.insert(*edge);
                }
                !has_answered
            });
        }
        if let Some((_, round)) = &mut request.confirmation
            && let Some((state, changes)) = self.leader_state().zip(round.snapshot)
            && let Some((_, relays)) = query::snapshot_holders(state, changes)
        {
            round.snapshot = None;
            self.ask(round, number, &relays, &control::Confirm::default());
        }
        let is_over = |round: &Round| {
            (round.waiting.is_empty() && round.snapshot.is_none()) || round.deadline <= self.now
        };
        let confirmed = request.confirmation.take_if(|(_, round)| is_over(round));
        let surveyed = request
            .survey
            .take_if(|round| is_over(round) && teacher.is_some());
        let has_waited = request
            .recorded_by
            .is_some_and(|deadline| deadline <= self.now);
        let (edge, is_ban) = (
            request.teacher.as_ref().map(|it| it.0),
            request.banned.is_some(),
        );
        self.records.requests.insert(number, request);
        if let Some((c, round)) = confirmed.filter(|(c, _)| self.leading() == Some(*c)) {
            // As the platform does, it also asks the edges that have returned meanwhile.
            let serving = query::serving(self.leader_state().expect("it leads"), &room);
            let asked = [&round.confirmed, &round.waiting, &round.unreached];
            let is_asked = |edge: usize| asked.iter().any(|edges| edges.contains(&edge));
            if !serving.iter().all(|edge| is_asked(self.layout.index(edge))) {
                return self.ask_to_confirm(c, number);
            }
            let relays = Vec::from_iter(
                round
                    .confirmed
                    .iter()
                    .map(|it| self.layout.name(*it).clone()),
            );
            let doubts = query::edges_in_doubt(
                self.leader_state().expect("it leads"),
                &room,
                is_ban.then_some(&relays),
            );
            let silent = round
                .waiting
                .into_iter()
                .chain(round.unreached)
                .filter(|it| *it >= self.layout.relays);
            let unreached = BTreeSet::from_iter(
                silent.chain(doubts.iter().map(|(edge, _)| self.layout.index(edge))),
            );
            match edge {
                Some(edge) => self.answer_actions(edge, number, Some(unreached)),
                None => self.answer_request(number, unreached),
            }
        } else if let Some(round) = surveyed {
            self.answer_request(number, &round.waiting | &round.unreached);
        } else if let Some((edge, _)) = teacher.filter(|_| has_waited) {
            self.actions_answered(edge, number, None);
        }
    }

    /// The moderator is told that her request has succeeded.
    fn answer_request(&mut self, number: u64, unreached: BTreeSet<usize>) {
        self.log(format_args!(
            "request {number} has succeeded; unreached: {unreached:?}"
        ));
        if let Some(Moderation {
            room,
            banned: Some(identity),
            ..
        }) = self.records.requests.remove(&number)
        {
            self.records.bans.push(Ban {
                room,
                identity,
                answered: self.now,
                unreached,
            });
        }
    }

    fn round(&self, timeout: Duration) -> Round {
        Round {
            waiting: BTreeSet::new(),
            unreached: BTreeSet::new(),
            deadline: self.now + timeout,
            snapshot: None,
            confirmed: BTreeSet::new(),
        }
    }
}
