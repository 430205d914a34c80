//! What is kept of join tokens and of the nodes that joined with them. Pure.
//!
//! A token is kept until a day after it has expired. A member is kept until the node is removed: a name is never given
//! to a second machine while the first may come back.

use longspan_proto::{
    ids::{NodeId, Tenant},
    join_token::{JoinToken, Role},
};
use longspan_store::{Limit, Resource};
use longspan_tls::TenantScope;
use serde::{Deserialize, Serialize};

use crate::secrets::has_hash;

/// A token is kept for so long after it has expired, so that a machine that comes late learns why it is refused. In ms.
const KEPT_MS: u64 = 24 * 3_600_000;
pub use longspan_api::Place;

/// A join token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the secret, in hex.
    pub secret: String,
    /// What the node becomes.
    #[serde(rename = "role")]
    pub kind: Kind,
    /// Where it stands.
    pub place: Place,
    /// After this it opens nothing; Unix ms.
    pub ends_ms: u64,
    /// How many machines may still use it.
    pub uses_left: u32,
    /// Who has used it.
    #[serde(default)]
    pub used_by: Vec<NodeId>,
    /// Set if the edges that join with it are ephemeral.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove_after_s: Option<u64>,
}

impl Resource for Token {
    const KIND: &str = "join token";
    const KEYS: &[&str] = &["join-tokens/{}"];
    const LIMIT: Limit = Limit::total(1_000, "join tokens", "revoke unused ones");
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        self.kind.scope()?.tenant.parse().ok()
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        self.ends_ms + KEPT_MS < now_ms
    }
}

/// A node or controller that has joined with a token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// What it is.
    #[serde(rename = "role")]
    pub kind: Kind,
    /// Where it stands.
    pub place: Place,
    /// SHA-256 of its public key, in hex: the same machine may ask again with the same token.
    pub key: String,
    /// When it joined, Unix ms.
    pub joined_ms: u64,
    /// A controller's gRPC address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Set if it is removed when it is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ephemeral: Option<Ephemeral>,
}

impl Resource for Member {
    const KIND: &str = "member";
    const KEYS: &[&str] = &["members/{}"];
    /// The state has them, and followers read them to renew certificates.
    const IS_CACHED: bool = false;
    type Id = NodeId;
}

/// What a machine joins as.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Kind {
    /// A node or controller of the operator.
    Role(Role),
    /// An edge that is confined to a tenant. It is stored in place of the role, so that a controller of an earlier
    /// release cannot read the resource, and signs no certificate for an ordinary edge by it.
    TenantEdge {
        /// The tenant.
        tenant: String,
        /// The CIDR blocks whose users are sent to it.
        serves: Vec<String>,
    },
}

impl Kind {
    /// Its role in the backbone.
    pub fn role(&self) -> Role {
        match self {
            Kind::Role(role) => *role,
            Kind::TenantEdge { .. } => Role::Edge,
        }
    }

    /// What confines it.
    pub fn scope(&self) -> Option<TenantScope> {
        match self.clone() {
            Kind::Role(_) => None,
            Kind::TenantEdge { tenant, serves } => Some(TenantScope { tenant, serves }),
        }
    }
}

/// When an ephemeral edge is removed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Ephemeral {
    /// It leaves the node list when it has been down for this many seconds.
    pub remove_after_s: u64,
    /// When it last left the list, Unix ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_ms: Option<u64>,
}

/// Why a token opens nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Never made, revoked, or ended long ago.
    #[error("unknown join token; create a new one with longspan token create")]
    Unknown,
    /// The id is right, the secret is not.
    #[error("invalid join token; copy the whole command again")]
    Secret,
    /// Its time is over.
    #[error("this join token expired {0} s ago; create a new one with longspan token create")]
    Ended(u64),
    /// As many machines as allowed have used it.
    #[error("this join token was already used by {0}; create a new one with longspan token create")]
    Used(String),
}

impl Token {
    /// Whether a machine that brings `token` may join now.
    pub fn check(&self, token: &JoinToken, now_ms: u64) -> Result<(), Refused> {
        let is_secret = has_hash(&token.secret, &self.secret);
        // A machine that takes itself for something else would not work.
        if !is_secret || token.role != self.kind.role() {
            return Err(Refused::Secret);
        }
        if now_ms > self.ends_ms {
            return Err(Refused::Ended((now_ms - self.ends_ms).div_ceil(1_000)));
        }
        Ok(())
    }

    /// Takes one use for `node`.
    pub fn used(mut self, node: &NodeId) -> Result<Token, Refused> {
        if self.uses_left == 0 {
            let names: Vec<&str> = self.used_by.iter().map(NodeId::as_str).collect();
            return Err(Refused::Used(names.join(", ")));
        }
        self.uses_left -= 1;
        self.used_by.push(node.clone());
        Ok(self)
    }
}

/// The first name of the kind `sg-relay-1` that `is_taken` does not know.
pub fn free_name(region: &str, role: Role, is_taken: impl Fn(&str) -> bool) -> Option<NodeId> {
    (1..=10_000)
        .map(|n| format!("{region}-{}-{n}", role.name()))
        .find(|name| !is_taken(name))
        .and_then(|name| NodeId::new(&name).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::secret_hash;

    const NOW: u64 = 1_000_000;

    fn token() -> (JoinToken, Token) {
        let token = JoinToken {
            role: Role::Relay,
            id: [1; 4],
            secret: [2; 16],
            ca: [3; 32],
        };
        let place = Place {
            region: "sg".into(),
            country: "SG".into(),
            city: "Singapore".into(),
            lat: 1.35,
            lon: 103.82,
        };
        let resource = Token {
            secret: secret_hash(&token.secret),
            kind: Kind::Role(Role::Relay),
            place,
            ends_ms: NOW + 1_000,
            uses_left: 1,
            used_by: Vec::new(),
            remove_after_s: None,
        };
        (token, resource)
    }

    #[test]
    fn a_token_opens_once_and_in_time() {
        let (token, resource) = token();
        assert_eq!(resource.check(&token, NOW), Ok(()));
        assert_eq!(resource.check(&token, NOW + 1_000), Ok(()));
        assert_eq!(resource.check(&token, NOW + 1_001), Err(Refused::Ended(1)));
        let wrong = JoinToken {
            secret: [9; 16],
            ..token
        };
        assert_eq!(resource.check(&wrong, NOW), Err(Refused::Secret));
        let first = NodeId::new("sg-relay-1").unwrap();
        let used = resource.used(&first).unwrap();
        assert_eq!(used.used_by, std::slice::from_ref(&first));
        assert_eq!(used.used(&first), Err(Refused::Used("sg-relay-1".into())));
    }

    #[test]
    fn earlier_releases_cannot_read_the_resources_of_a_tenants_edge() {
        use longspan_store::decode;
        #[derive(Deserialize)]
        struct Earlier {
            #[serde(rename = "role")]
            _role: Role,
        }
        let stored = |role: &str| {
            let place = r#"{"region":"sg","country":"SG","city":"","lat":1.0,"lon":103.0}"#;
            format!(r#"{{"v":1,"role":{role},"place":{place},"key":"00","joined_ms":1}}"#)
        };
        let plain = stored(r#""edge""#);
        assert_eq!(
            decode::<Member>(&plain).unwrap().kind,
            Kind::Role(Role::Edge)
        );
        assert!(decode::<Earlier>(&plain).is_some());
        let confined = stored(r#"{"tenant":"north","serves":["203.0.113.0/24"]}"#);
        let scope = decode::<Member>(&confined).unwrap().kind.scope().unwrap();
        assert_eq!(scope.tenant, "north");
        assert!(decode::<Earlier>(&confined).is_none());
    }

    #[test]
    fn names_are_counted_and_never_given_twice() {
        let taken = ["sg-relay-1", "sg-relay-2"];
        let name = free_name("sg", Role::Relay, |name| taken.contains(&name));
        assert_eq!(name.unwrap().as_str(), "sg-relay-3");
        let name = free_name("sg", Role::Edge, |name| taken.contains(&name));
        assert_eq!(name.unwrap().as_str(), "sg-edge-1");
    }
}
