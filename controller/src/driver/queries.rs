//! Requests to single nodes over their sessions (`Query` in `queries.proto`).

use longspan_platform::backbone::Replier;
use longspan_proto::{
    control::{Answer, Query, ToNode, query::Request, to_node},
    ids::NodeId,
};

use super::term::Term;
use longspan_core::state::{Conn, query};

impl Term<'_> {
    pub(super) fn query(&mut self, node: &NodeId, request: Request, reply: Replier) {
        let conn = match query::conn_for_queries(&self.state, node) {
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
