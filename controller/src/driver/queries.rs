//! Requests to single nodes over their sessions (`Query` in `control.proto`).

use std::time::Duration;

use longspan_proto::{
    control::{Answer, Query, ToNode, answer::Reply, query::Request, to_node},
    ids::NodeId,
};
use tokio::time::timeout;

use super::{Handle, Message, Replier, term::Term};
use crate::state::Conn;

impl Handle {
    /// Sends a request to a node and waits at most `wait` for its reply. The error says why there is none.
    pub async fn query(
        &self,
        node: &NodeId,
        request: Request,
        wait: Duration,
    ) -> Result<Reply, String> {
        let query = self.request(|reply| Message::Query(node.clone(), Box::new(request), reply));
        match timeout(wait, query).await {
            Ok(Some(Ok(Reply::Error(why)))) => Err(why),
            Ok(Some(reply)) => reply,
            Ok(None) => Err("this controller is no longer the leader".into()),
            Err(_) => Err(format!("no response within {wait:?}")),
        }
    }
}

impl Term<'_> {
    pub(super) fn query(&mut self, node: &NodeId, request: Request, reply: Replier) {
        let conn = match self.state.conn_for_queries(node) {
            Ok(conn) => conn,
            Err(why) => return drop(reply.send(Err(why.into()))),
        };
        let id = self.next_id();
        self.queries.insert(id, (conn, reply));
        let request = Some(request);
        let message = Some(to_node::Message::Query(Query { id, request }));
        self.push(conn, |to| to.push(ToNode { message }));
    }

    pub(super) fn answered(&mut self, conn: Conn, answer: Answer) {
        // A node can only answer what it was asked.
        if self
            .queries
            .get(&answer.id)
            .is_some_and(|(to, _)| *to == conn)
            && let Some((_, reply)) = self.queries.remove(&answer.id)
        {
            let _ = reply.send(answer.reply.ok_or_else(|| "its reply is unknown".into()));
        }
    }
}
