//! An edge with two tenants, and a token in each state.

use std::sync::Arc;

use longspan_clock::{unix_ms, unix_seconds};
use longspan_edge::Limits;
use longspan_proto::{
    control::{
        Keyring, Loads, Permissions, Query, Restriction, RoomControl, RoomState, UserKey,
        query::Request, to_node::Message, user_key::Material,
    },
    ids::RoomName,
    user_token::LEEWAY,
};
use longspan_rooms::Room;
use longspan_tests::TIMEOUT;
use serde_json::json;

use crate::{
    backbone::{Backbone, auth_config},
    client::{SECRET, claims, sign},
    secure::{Identity, edge_with, identity},
};

/// The other tenant, and the ID of its key.
const SOUTH: &str = "south";
const REVOKED: &str = "revoked";

/// How a token differs from that of a teacher in the default tenant's room `math`. Its name is the token's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Valid,
    Missing,
    /// An operator's token, which is no JWT.
    ApiToken,
    Forged,
    Expired,
    /// Also beyond the longer leeway that servers have.
    LongExpired,
    Removed,
    Banned,
    Muted,
    /// Without `canPublish` and `roomAdmin`.
    Student,
    /// The role `student` with `canPublish`, which allows only its own names.
    PublishingStudent,
    /// Its `canPublishSources` allows only a screen share.
    OnlyScreen,
    UnknownRole,
    /// Signed with a key of the edge's file that is revoked.
    RevokedKey,
    OtherRoom,
    /// Signed with the other tenant's key, but names this tenant.
    OtherTenant,
    /// For the other tenant's room `math`. The user is banned only there, which shows the room that a request reaches.
    BannedAtOtherTenant,
}

impl State {
    pub const ALL: &[State] = &[
        State::Valid,
        State::Missing,
        State::ApiToken,
        State::Forged,
        State::Expired,
        State::LongExpired,
        State::Removed,
        State::Banned,
        State::Muted,
        State::Student,
        State::PublishingStudent,
        State::OnlyScreen,
        State::UnknownRole,
        State::RevokedKey,
        State::OtherRoom,
        State::OtherTenant,
        State::BannedAtOtherTenant,
    ];

    /// Empty if it is missing.
    pub fn token(self) -> String {
        let (mut claims, now) = (claims(&format!("{self:?}")), unix_seconds());
        claims["iat"] = json!(now - 3_600);
        claims["exp"] = json!(now + 3_600);
        claims["video"]["roomAdmin"] = json!(self != State::Student);
        match self {
            State::Missing => return String::new(),
            State::ApiToken => return "lsa_admin_0123456789abcdef".to_owned(),
            State::Forged => return sign(&claims) + "AAAAA",
            State::Expired => claims["exp"] = json!(now - LEEWAY),
            State::LongExpired => claims["exp"] = json!(now - 60),
            State::Student => claims["video"]["canPublish"] = json!(false),
            State::PublishingStudent => {
                claims["video"] = json!({"room": "math", "role": "student", "canPublish": true});
            }
            State::OnlyScreen => claims["video"]["canPublishSources"] = json!(["screen_share"]),
            State::UnknownRole => claims["video"]["role"] = json!("Teacher"),
            State::RevokedKey => claims["iss"] = json!(REVOKED),
            State::OtherRoom => claims["video"]["room"] = json!("art"),
            State::OtherTenant => {
                claims["iss"] = json!(SOUTH);
                claims["tenant"] = json!("default");
            }
            State::BannedAtOtherTenant => claims["iss"] = json!(SOUTH),
            State::Valid | State::Removed | State::Banned | State::Muted => {}
        }
        sign(&claims)
    }

    fn restriction(self) -> Restriction {
        let mut restriction = Restriction {
            identity: format!("{self:?}"),
            ..Restriction::default()
        };
        match self {
            State::Removed => restriction.removed_ms = unix_ms(),
            State::Banned | State::BannedAtOtherTenant => restriction.banned_until_ms = u64::MAX,
            State::Muted => {
                restriction.permissions = Some(Permissions {
                    audio: Some(false),
                    video: Some(false),
                    messages: Some(false),
                });
            }
            _ => {}
        }
        restriction
    }
}

/// An edge that requires tokens. It has TLS too, for HTTP/2.
pub struct School {
    pub edge: Backbone,
    pub tls: Identity,
}

impl School {
    pub async fn start(limits: Limits) -> School {
        let tls = identity();
        let (edge, _) = edge_with(&tls, limits).await;
        let mut auth = auth_config(false);
        auth.jwt_keys.insert(REVOKED.into(), SECRET.into());
        edge.edge.change_auth(&auth, None).unwrap();
        edge.controller.send(Message::Keyring(Keyring {
            keys: vec![UserKey {
                id: SOUTH.into(),
                tenant: SOUTH.into(),
                material: Some(Material::Secret(SECRET.into())),
                server_api: false,
            }],
            superseded: vec![REVOKED.into()],
            ..Keyring::default()
        }));
        let loads = Loads {
            changed: [(edge.edge.node().id().to_string(), Default::default())].into(),
            key: vec![7; 32].into(),
            ..Loads::default()
        };
        edge.controller.send(Message::Query(Query {
            id: 1,
            request: Some(Request::Loads(loads)),
        }));
        edge.edge.streams().rooms.steering.wait_for_loads().await;
        School { edge, tls }
    }

    /// Bans, mutes and removes users. Returns the other tenant's room, whose state lasts while it is in use.
    pub async fn moderate(&self) -> Arc<Room> {
        let control = |states: &[State]| RoomControl {
            restrictions: states.iter().map(|state| state.restriction()).collect(),
            p2p: true,
            ..RoomControl::default()
        };
        let name = RoomName {
            tenant: SOUTH.parse().unwrap(),
            room: "math".parse().unwrap(),
        };
        let room = self.edge.edge.streams().rooms.get(&name).unwrap();
        let controller = &self.edge.controller;
        controller.send(Message::Room(RoomState {
            tenant: name.tenant.to_string(),
            room: name.room.to_string(),
            revision: u64::MAX,
            control: Some(control(&[State::BannedAtOtherTenant])),
            ..RoomState::default()
        }));
        room.known(TIMEOUT).await.expect("the room's state");
        // Restrictions are sorted by identity.
        controller.send_control(control(&[State::Banned, State::Muted, State::Removed]));
        room
    }
}
