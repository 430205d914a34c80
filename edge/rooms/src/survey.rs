//! Both ends of the call `participants`, by which an edge asks a room's edges what a controller otherwise would.

use std::{collections::BTreeSet, error::Error, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use longspan_api::UnreachedEdge;
use longspan_proto::{
    control::{Participant, ParticipantsQuery, answer::Reply, query::Request},
    ids::{Generation, NodeId, RoomName},
    wire::call::{Open, Verb},
};
use longspan_relay::node::IncomingCall;
use prost::Message;
use tokio::{task::JoinSet, time::timeout};

use crate::{
    room::Room,
    rooms::Rooms,
    roster::{Standing, Target},
};

/// How long an edge has to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Calls that are answered at once.
// limit: questions of other edges about participants at once | node: none | Further ones wait, and the caller reports this edge as unreached after 2 s
const MAX_SERVED: usize = 256;

type Failure = Box<dyn Error + Send + Sync>;

/// The caller's only message.
#[derive(Clone, Message)]
pub struct Question {
    /// Only identities after this one.
    #[prost(string, tag = 1)]
    pub after: String,
    /// The most participants in the answer.
    #[prost(uint32, tag = 2)]
    pub limit: u32,
    /// The answer waits until the room action with this ID is in effect; empty: it does not wait.
    #[prost(string, tag = 3)]
    pub action: String,
    /// The answer has the standing of this one.
    #[prost(oneof = "Target", tags = "4, 5")]
    pub target: Option<Target>,
}

/// Who is in the room at one edge.
#[derive(Clone, Message)]
pub struct Answer {
    /// Ordered by identity.
    #[prost(message, repeated, tag = 1)]
    pub participants: Vec<Participant>,
    /// The number of viewers.
    #[prost(uint32, tag = 2)]
    pub viewers: u32,
    /// The number of members.
    #[prost(uint32, tag = 3)]
    pub members: u32,
    /// The edge does not record the room.
    #[prost(bool, tag = 4)]
    pub is_no_recorder: bool,
    /// Of the question's target.
    #[prost(message, optional, tag = 5)]
    pub standing: Option<Standing>,
    /// The edge has a session with a controller, and so admits users without waiting for the relays' actions.
    #[prost(bool, tag = 6)]
    pub has_controller: bool,
}

/// The answers by edge.
pub type Answers = Vec<(NodeId, Answer)>;

impl Rooms {
    /// Asks all edges that are known to serve a room, also this one. Returns their answers, and those that gave none.
    pub fn survey<'a>(
        &'a self,
        room: &'a Room,
        question: &'a Question,
    ) -> BoxFuture<'a, (Answers, Vec<UnreachedEdge>)> {
        let edges = self.node.audience(room.name(), false).asked;
        Box::pin(self.ask_all(edges, room, question))
    }

    pub(crate) async fn ask_all(
        &self,
        edges: BTreeSet<NodeId>,
        room: &Room,
        question: &Question,
    ) -> (Answers, Vec<UnreachedEdge>) {
        let mut asked = Vec::new();
        for edge in &edges {
            asked.push(timeout(TIMEOUT, self.ask(edge, room.name(), question)));
        }
        let results = join_all(asked).await;
        let (mut answers, mut unreached) = (Vec::new(), Vec::new());
        for (edge, result) in edges.into_iter().zip(results) {
            match result.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}").into())) {
                Ok(answer) => answers.push((edge, answer)),
                Err(why) => unreached.push(UnreachedEdge {
                    edge: edge.into(),
                    reason: why.to_string(),
                }),
            }
        }
        (answers, unreached)
    }

    async fn ask(
        &self,
        edge: &NodeId,
        room: &RoomName,
        question: &Question,
    ) -> Result<Answer, Failure> {
        if edge == self.node.id() {
            return Ok(self.own_answer(room, question));
        }
        let open = Open {
            verb: Verb::Participants,
            path: Vec::new(),
            crossed: Vec::new(),
            room: room.clone(),
            generation: Generation(0),
            ticket: Default::default(),
            group: 0,
        };
        let mut call = self.node.call(edge, open).await?;
        call.send(question.encode_to_vec().into()).await?;
        Ok(Answer::decode(
            call.recv().await?.ok_or("it has ended the call")?,
        )?)
    }

    /// Answers other edges, until the edge stops.
    pub fn serve_surveys(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut calls, mut served) = (self.node.serve(Verb::Participants), JoinSet::new());
            loop {
                let call = tokio::select! {
                    Some(call) = calls.recv(), if served.len() < MAX_SERVED => call,
                    Some(_) = served.join_next() => continue,
                    () = self.stop.cancelled() => return,
                };
                let rooms = self.clone();
                served.spawn(async move {
                    if let Ok(Err(why)) = timeout(TIMEOUT, rooms.serve_survey(call)).await {
                        tracing::debug!(%why, "cannot tell an edge of a room's participants");
                    }
                });
            }
        })
    }

    async fn serve_survey(&self, call: IncomingCall) -> Result<(), Failure> {
        let name = call.open().room.clone();
        let mut call = call.accept().await?;
        let question = Question::decode(call.recv().await?.ok_or("it has ended the call")?)?;
        if let Some(room) = self.find(&name).filter(|_| !question.action.is_empty()) {
            let mut state = room.state();
            while !(self.node.actions(&name).iter()).any(|it| it.id == question.action) {
                state.changed().await?;
            }
        }
        let answer = Answer {
            has_controller: self.node.has_controller(),
            ..self.own_answer(&name, &question)
        };
        Ok(call.send(answer.encode_to_vec().into()).await?)
    }

    fn own_answer(&self, name: &RoomName, question: &Question) -> Answer {
        let reply = self.answer(Request::Participants(ParticipantsQuery {
            tenant: name.tenant.to_string(),
            room: name.room.to_string(),
            after: question.after.clone(),
            limit: question.limit,
        }));
        match (self.find(name), reply) {
            (Some(room), Reply::Participants(page)) => Answer {
                participants: page.participants,
                viewers: room.viewers(),
                members: room.members(),
                is_no_recorder: Arc::strong_count(&room.recorders) == 1,
                standing: (question.target.as_ref()).map(|it| room.roster.lock().standing(it)),
                ..Answer::default()
            },
            _ => Answer {
                is_no_recorder: true,
                ..Answer::default()
            },
        }
    }
}
