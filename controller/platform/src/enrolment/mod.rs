//! How a machine becomes a node: an operator makes a join token, the new machine brings it with a request for a
//! certificate.
//!
//! * [`resource`]: what is kept of tokens and members, and what they allow.
//! * `tokens`: creates, lists and revokes tokens. `enrol`: accepts a machine. `renewal`: certificates that stay valid.
//!   `ephemeral`: forgets edges that are gone.

mod enrol;
mod ephemeral;
mod renewal;
pub mod resource;
mod tokens;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

pub use enrol::{Enrolled, Request, known_controllers};

pub use ephemeral::forget_gone;
pub use renewal::{keep_own, renew, renew_own};
pub use tokens::NewToken;

use longspan_proto::{ids::NodeId, join_token};
use longspan_tls::{Role, authority::Authority};

use longspan_store::{Error as StoreError, etcd::EtcdConfig};

use longspan_store::Collection;

use crate::{context::Context, tenants::Tenants};

/// The default port of the gRPC listener.
pub const GRPC_PORT: u16 = 7440;

/// The join tokens, and the machines that have joined with them.
pub struct Members {
    cx: Context,
    tenants: Tenants,
    enrolment: Shared,
    pub(crate) tokens: Collection<resource::Token>,
    members: Collection<resource::Member>,
    /// Why expired certificates were not renewed.
    refusals: parking_lot::Mutex<std::collections::BTreeMap<NodeId, String>>,
}

impl Members {
    pub(crate) fn new(cx: &Context, tenants: &Tenants, enrolment: Shared) -> Members {
        Members {
            cx: cx.clone(),
            tenants: tenants.clone(),
            enrolment,
            tokens: cx.leader.collection(),
            members: cx.leader.collection(),
            refusals: Default::default(),
        }
    }
}

/// What the controller gives to machines that join.
pub struct Enrolment {
    /// Signs their certificates.
    pub authority: Authority,
    /// The authority's private key, PEM: for further controllers.
    pub authority_key: Option<String>,
    /// How long their certificates are valid.
    pub lifetime: Duration,
    /// The operator's token, for further controllers.
    pub admin_token: String,
    /// What room tickets are signed with, for further controllers.
    pub ticket_secret: Option<String>,
    /// The etcd that controllers share. `None`: the store is this controller's own.
    pub etcd: Option<EtcdConfig>,
    /// This controller's name.
    pub id: NodeId,
    /// Where nodes reach this controller.
    pub url: String,
    /// The names in this controller's own certificate, which it renews itself; empty: somebody else does.
    pub own_names: Vec<String>,
}

/// Why a machine was not taken in, or a token not made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The token opens nothing.
    #[error(transparent)]
    Token(#[from] resource::Refused),
    /// A name or an address cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// Another node or controller has the name.
    #[error(
        "{0} is already used by another node or controller{1}; choose another name. The name of a lost node is free once that is down, for a token of its role and region, or after longspan node rm"
    )]
    NameTaken(NodeId, String),
    /// The node's certificate is revoked.
    #[error("{0} is revoked: {1}")]
    Revoked(NodeId, String),
    /// An expired certificate is not renewed.
    #[error("{0}")]
    Expired(String),
    /// A new edge would have only the store's keys, including those whose revocation is lost.
    #[error(
        "no edge can join while the store has lost changes; see longspan store show, then run longspan store accept"
    )]
    StoreLoss,
    /// The embedded store serves one controller.
    #[error(
        "the embedded store supports only one controller; additional controllers require etcd (store.kind = \
         \"etcd\")"
    )]
    OneController,
    /// The CA's key is elsewhere.
    #[error(
        "the controllers do not sign certificates (tls.ca_key is not set); sign this one with the CA's key"
    )]
    NoKey,
    /// A file of the controller cannot be read.
    #[error("the controller cannot read {0}")]
    File(String),
    /// A service that it depends on has failed.
    #[error(transparent)]
    Platform(#[from] crate::Error),
    /// The store has failed, or the limit of tokens is reached.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Enrolment {
    /// A member's certificate, PEM. The first of the names is its own.
    fn sign(
        &self,
        request: &[u8],
        names: &[String],
        kind: &resource::Kind,
        now: SystemTime,
    ) -> Result<String, longspan_tls::Error> {
        let (authority, lifetime) = (&self.authority, self.lifetime);
        match kind.scope() {
            Some(scope) => authority.sign_tenant_edge(request, &names[0], &scope, now, lifetime),
            None => authority.sign(request, names, certified_role(kind.role()), now, lifetime),
        }
    }
}

/// The role that stands in the certificate.
fn certified_role(role: join_token::Role) -> Role {
    match role {
        join_token::Role::Relay => Role::Relay,
        join_token::Role::Edge => Role::Edge,
        join_token::Role::Controller => Role::Controller,
    }
}

/// Shared by the service and the operators' API.
pub type Shared = Option<Arc<Enrolment>>;
