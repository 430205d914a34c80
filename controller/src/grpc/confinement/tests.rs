use longspan_proto::control::{
    self, Answer, AuthWebhook, Confirm, Directory, DirectoryChange, HeldStream, Jobs, Keyring,
    Loads, Node, ParticipantsQuery, Query, RecordsQuery, Revoked, RoomState, RoomTicket, RoomUsage,
    SnapshotEntry, TenantEdge, ToNode, Usage, UsageBacklog, UsageBatch, UsageQuery, UsageRow,
    UserKey, UserKeys, answer::Reply, query::Request, to_node::Message, user_key::Material,
};
use longspan_proto::directory::{Entry, Snapshot, encode_change};
use longspan_tls::TenantScope;

use super::*;
use longspan_core::parse;
use longspan_core::state::NodeMessage;

/// A message with these fields.
macro_rules! with {
    ($type:ident { $($field:ident: $value:expr),* }) => {
        $type { $($field: $value.into(),)* ..Default::default() }
    };
}

fn counts() -> Usage {
    let rooms = ["north", "south"].map(|it| with!(RoomUsage { tenant: it }));
    Usage {
        rooms: rooms.into(),
    }
}

#[test]
fn it_is_sent_no_secret_and_nothing_of_another_tenant() {
    let edge = |id: &str, tenant: &str| {
        with!(Node {
            id: id,
            tenant_edge: with!(TenantEdge { tenant: tenant })
        })
    };
    let key = |tenant: &str, material: Material| {
        with!(UserKey {
            tenant: tenant,
            material: material
        })
    };
    let query = |request: Request| Message::Query(with!(Query { request: request }));
    let loads = ["own-edge", "south-edge"].map(|it| (it.to_owned(), control::EdgeLoad::default()));
    let messages = [
        Message::Directory(with!(Directory {
            nodes: [
                with!(Node {
                    id: "relay",
                    admin_url: "secret"
                }),
                edge("own-edge", "north"),
                edge("south-edge", "south")
            ],
            revoked: [with!(Revoked {
                node: "stolen",
                reason: "secret"
            })]
        })),
        Message::Keyring(with!(Keyring {
            keys: [
                key("north", Material::Jwk("own-key".into())),
                key("north", Material::Secret("secret".into())),
                key("", Material::Secret("secret".into())),
                key("south", Material::Jwk(String::new()))
            ],
            superseded: ["south-key".to_owned()],
            created_after_loss: ["south-key".to_owned()],
            auth_webhook: with!(AuthWebhook { url: "secret" })
        })),
        Message::Snapshot(control::Snapshot {
            max_age_ms: 7,
            entries: vec![with!(SnapshotEntry { key: "south" })],
            ..Default::default()
        }),
        Message::UserKeys(with!(UserKeys { file: "secret" })),
        Message::Room(with!(RoomState {
            tenant: "north",
            room: "own-room"
        })),
        Message::Room(with!(RoomState { tenant: "south" })),
        Message::Ticket(with!(RoomTicket { tenant: "south" })),
        query(Request::Loads(with!(Loads {
            key: "secret",
            changed: loads
        }))),
        query(Request::Confirm(with!(Confirm { tenant: "south" }))),
        query(Request::Participants(with!(ParticipantsQuery {
            tenant: "south"
        }))),
        query(Request::Records(with!(RecordsQuery { member: "south" }))),
        query(Request::Direct("south".into())),
        query(Request::Jobs(Jobs::default())),
        query(Request::Usage(UsageQuery {
            elsewhere: Some(counts()),
        })),
    ];
    let mut filter = Outgoing::new("north".into());
    let sent = messages.map(|it| filter.pass(ToNode { message: Some(it) }));
    let sent = format!("{sent:?}");
    for hidden in ["secret", "south", "Jobs"] {
        assert!(!sent.contains(hidden), "{hidden} is in {sent}");
    }
    for needed in [
        "relay",
        "own-edge",
        "stolen",
        "own-key",
        "own-room",
        "max_age_ms: 7",
    ] {
        assert!(sent.contains(needed), "{needed} is not in {sent}");
    }
}

#[test]
fn changes_of_the_directory_name_only_what_it_may_see() {
    let edge = |id: &str, tenant: &str| {
        with!(Node {
            id: id,
            tenant_edge: with!(TenantEdge { tenant: tenant })
        })
    };
    let mut filter = Outgoing::new("north".into());
    let mut pass = |it: Message| filter.pass(ToNode { message: Some(it) })?.message;
    let owners = [
        ("a", "north"),
        ("b", "north"),
        ("c", "north"),
        ("x", "south"),
    ];
    let nodes = owners.map(|(id, tenant)| edge(id, tenant));
    let whole = Snapshot::new(nodes.map(Entry::new).into(), Directory::default());
    let first = pass(Message::EncodedDirectory(whole.encoded()));
    assert!(matches!(&first, Some(Message::Directory(_))), "{first:?}");
    assert!(!format!("{first:?}").contains("south"), "{first:?}");
    let mut private = edge("a", "north");
    private.admin_url = "secret".into();
    let change = DirectoryChange {
        gone_entries: Vec::new(),
        base: 1,
        changed: with!(Directory {
            nodes: [private, edge("b", "south"), edge("y", "south")],
            digest: 2u64
        })
        .into(),
        gone: ["c", "x"].map(String::from).into(),
    };
    let expected = with!(DirectoryChange {
        changed: with!(Directory {
            nodes: [edge("a", "north")]
        }),
        gone: ["c", "b"].map(String::from)
    });
    assert_eq!(
        pass(Message::DirectoryChange(encode_change(&change))),
        Some(Message::DirectoryChange(encode_change(&expected)))
    );
}

#[test]
fn what_it_reports_of_another_tenant_is_dropped() {
    let rooms = ["north", "south"].map(|tenant| parse::room("", tenant, "math").unwrap());
    let rows = ["north", "south"].map(|it| with!(UsageRow { tenant: it }));
    let replies = [
        Reply::Usage(counts()),
        Reply::Backlog(with!(UsageBacklog {
            batches: [with!(UsageBatch { rows: rows })]
        })),
    ];
    for reply in replies {
        let answer = NodeMessage::Answer(with!(Answer { reply: reply }).into());
        let taken = format!("{:?}", incoming("north", answer));
        assert!(
            taken.contains("north") && !taken.contains("south"),
            "{taken}"
        );
    }
    let watch = |room| NodeMessage::Watch {
        held: None,
        room,
        viewers: 1,
        members: 0,
    };
    let taken = rooms.map(|it| incoming("north", watch(it)).is_some());
    assert_eq!(taken, [true, false]);
}

#[test]
fn its_join_restores_nothing_and_names_no_address() {
    let held = |tenant: &str| {
        with!(HeldStream {
            tenant: tenant,
            room: "math",
            stream: "teacher",
            generation: 1u64
        })
    };
    let node = with!(Node {
        id: "school",
        role: control::Role::Edge,
        region: "sg",
        zone: "sg",
        http_url: "https://edge.school.example",
        admin_url: "http://internal.example",
        tenant_edge: with!(TenantEdge { tenant: "south" })
    });
    let sent = control::Join {
        node: Some(node),
        streams: vec![held("north"), held("south")],
        highest_generation: u64::MAX,
        ..Default::default()
    };
    let scope = TenantScope {
        tenant: "north".into(),
        serves: Vec::new(),
    };
    let taken = join(&scope, parse::join(sent).unwrap());
    assert_eq!((taken.streams.len(), taken.highest.0), (0, 0));
    assert_eq!((&*taken.node.http, &*taken.node.admin), ("", ""));
    assert!(!format!("{taken:?}").contains("south"));
    let edge = taken.node.tenant_edge.unwrap();
    assert_eq!(edge.http, "https://edge.school.example");
}
