//! Requests of the leading controller to this node (`Query` in `queries.proto`).

use longspan_autonomy::rooms::Rooms;
use longspan_proto::control::{Answer, FromNode, Query, answer::Reply, from_node, query::Request};
use tokio::sync::mpsc::{self, error::TrySendError};

/// Queries that wait for the node's service. Further ones are answered with an error.
pub(crate) const QUEUE: usize = 1_024;

/// Whether a service answers a request.
pub(crate) type Wanted = fn(&Request) -> bool;

/// A request that waits for its reply. The controller gives up after a few seconds.
#[derive(Debug)]
pub struct IncomingQuery {
    /// What the controller requests.
    pub request: Request,
    /// Sends the reply.
    pub responder: Responder,
}

/// Replies to one query.
#[derive(Debug)]
pub struct Responder {
    id: u64,
    session: mpsc::WeakSender<FromNode>,
}

impl Responder {
    /// The reply is lost if the session has ended or is congested. It must be smaller than 1 MB.
    pub fn reply(self, reply: Reply) {
        let (id, reply) = (self.id, Some(reply));
        let message = Some(from_node::Message::Answer(Answer { id, reply }));
        if let Some(session) = self.session.upgrade() {
            let _ = session.try_send(FromNode { message });
        }
    }
}

/// Answers a query, or passes it to the node's service.
pub(super) fn receive(
    query: Query,
    rooms: &Rooms,
    service: Option<&mpsc::Sender<IncomingQuery>>,
    session: &mpsc::Sender<FromNode>,
) {
    let responder = Responder {
        id: query.id,
        session: session.downgrade(),
    };
    let refuse = |responder: Responder, why: &str| responder.reply(Reply::Error(why.to_owned()));
    match query.request {
        None => refuse(responder, "its version does not support the request"),
        Some(Request::Confirm(confirm)) => {
            rooms.set_control(confirm);
            responder.reply(Reply::Done(Default::default()));
        }
        Some(request) => match service {
            None => refuse(responder, "it does not serve such requests"),
            Some(service) => match service.try_send(IncomingQuery { request, responder }) {
                Ok(()) => {}
                Err(TrySendError::Full(query)) => refuse(query.responder, "it is overloaded"),
                Err(TrySendError::Closed(query)) => refuse(query.responder, "it is stopping"),
            },
        },
    }
}
