//! What is believed of a tenant's edge.

use longspan_proto::{
    control::{Answer, answer::Reply},
    ids::Generation,
};
use longspan_tls::TenantScope;

use super::outgoing::usage;
use longspan_core::state::{
    Join, NodeMessage,
    resource::{self, NodeNet, TenantEdge},
};

/// Its first message. It restores nothing, because its generations and tables could exhaust the store's eras. The edge
/// claims a stream again whose key in the store was lost.
pub fn join(scope: &TenantScope, join: Join) -> Join {
    let TenantScope { tenant, serves } = scope.clone();
    let http = Some(join.node.http.clone()).filter(|it| is_http_url(it));
    let nets = join.node.nets.iter().map(|it| NodeNet {
        addresses: Vec::new(),
        ..it.clone()
    });
    Join {
        // Nothing of the operator's is to connect to an address that it names, such as Prometheus.
        node: resource::Node {
            quic: Vec::new(),
            nets: nets.collect(),
            http: String::new(),
            rtmp: String::new(),
            admin: String::new(),
            tenant_edge: Some(TenantEdge {
                tenant,
                serves,
                http: http.unwrap_or_default(),
            }),
            ..join.node
        },
        session: join.session,
        ttl: join.ttl,
        highest: Generation(0),
        revision: 0,
        table: None,
        held: None,
        streams: Vec::new(),
        carries: false,
        sealed: Vec::new(),
        snapshot: 0,
        store: None,
        disk: 0,
        groups: Vec::new(),
        caller: join.caller,
    }
}

/// The part of a later message that counts.
pub fn incoming(tenant: &str, message: NodeMessage) -> Option<NodeMessage> {
    match message {
        NodeMessage::Watch { ref room, .. } | NodeMessage::Unwatch(ref room) => {
            if *room.tenant != *tenant {
                metrics::counter!("longspan_rejected_total", "reason" => "tenant").increment(1);
                return None;
            }
            Some(message)
        }
        // The names of limits become labels of the operator's metrics, and keys can hold the backbone's version back.
        NodeMessage::Status(status, ..) => Some(NodeMessage::Status(
            longspan_api::NodeStatus {
                limits: Vec::new(),
                own_keys: Vec::new(),
                impaired: Vec::from_iter(
                    status
                        .impaired
                        .iter()
                        .filter(|it| it.room.split('/').next() == Some(tenant))
                        .cloned(),
                ),
                ..status
            },
            Vec::new(),
            Vec::new(),
            Vec::new(),
        )),
        NodeMessage::Answer(received) => Some(NodeMessage::Answer(Box::new(Answer {
            id: received.id,
            reply: received.reply.and_then(|reply| answer(tenant, reply)),
        }))),
        NodeMessage::Sealed(_) => None,
        // These are about itself and its own links, or answer what it was asked.
        NodeMessage::Heartbeat
        | NodeMessage::HandedOver
        | NodeMessage::Links(_)
        | NodeMessage::Ack(_)
        | NodeMessage::Nack { .. }
        | NodeMessage::Attached(_)
        | NodeMessage::Traced(..) => Some(message),
    }
}

fn answer(tenant: &str, reply: Reply) -> Option<Reply> {
    Some(match reply {
        Reply::Error(_) | Reply::Done(_) | Reply::Participants(_) | Reply::Connections(_) => reply,
        Reply::Usage(it) => Reply::Usage(usage(tenant, it)),
        // `longspan_platform::telemetry` checks each row as it decodes them.
        Reply::Records(_) => reply,
        // What it sends over its links is the tenant's cost, not the operator's.
        Reply::Backlog(mut backlog) => {
            for batch in &mut backlog.batches {
                (batch.rows).retain(|it| it.tenant == tenant && it.to.is_empty());
            }
            Reply::Backlog(backlog)
        }
        _ => return None,
    })
}

fn is_http_url(text: &str) -> bool {
    let url = text.parse::<http::Uri>();
    url.is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
}
