//! Taking a machine in: the token is checked and used, a name is chosen, a certificate signed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{SystemTime, UNIX_EPOCH},
};

use futures_util::future::BoxFuture;
use longspan_api::Event;
use longspan_proto::{
    ids::NodeId,
    join_token::{JoinToken, Role},
    text::hex,
};
use longspan_store::{Stored, Transaction};
use longspan_tls::authority::key_hash;
use serde::de::DeserializeOwned;

use super::{
    Enrolment, Error, Members,
    resource::{self, Ephemeral, Member, Place, Refused, Token},
};
use longspan_core::state::{
    key::Key,
    query,
    resource::{self as stored, Revocation},
};
use longspan_store::{self as store, Compare, Entry, ROOT, Store, Txn, Write, decode, encode};

/// How often a commit is tried while others change the same resources.
const TRIES: usize = 8;

/// What a machine brings.
pub struct Request {
    /// The operator's token.
    pub token: JoinToken,
    /// PKCS #10, DER.
    pub certificate_request: Vec<u8>,
    /// The name it wants; the next free one of its kind if it wants none.
    pub name: Option<NodeId>,
    /// No node of that name is connected, or on its way to a new leader.
    pub is_name_down: bool,
    /// Names and addresses under which nodes reach it; for a controller.
    pub hosts: Vec<String>,
    /// The IP address that it comes from.
    pub address: String,
}

/// What it gets.
#[derive(Debug)]
pub struct Enrolled {
    /// Its name.
    pub node: NodeId,
    /// What it is.
    pub role: Role,
    /// The tenant to which it is confined.
    pub tenant: Option<String>,
    /// Where it stands.
    pub place: Place,
    /// Its certificate, PEM.
    pub certificate: String,
    /// All controllers' gRPC addresses.
    pub controllers: Vec<String>,
}

impl Members {
    /// Accepts a machine. The same machine may ask again with the same token if it has missed the answer.
    pub fn enrol<'a>(
        &'a self,
        enrolment: &'a Enrolment,
        request: &'a Request,
        now: SystemTime,
    ) -> BoxFuture<'a, Result<Enrolled, Error>> {
        Box::pin(async move {
            let now_ms = now
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis() as u64;
            let (store, token_id) = (self.cx.leader.store(), request.token.id_text());
            let unusable = |error| Error::Invalid(format!("invalid certificate request: {error}"));
            let key_bytes = key_hash(&request.certificate_request).map_err(unusable)?;
            let key = hex(&key_bytes);
            let loss = self.cx.backbone.inspect(query::view_store_loss).await?;
            let has_loss = loss.is_some();
            for _ in 0..TRIES {
                drop(self.tokens.read().await?);
                let Stored::<Token> {
                    value: token,
                    revision,
                    ..
                } = store.fetch(&token_id).await?.ok_or(Refused::Unknown)?;
                let mut tx = Transaction::default();
                token.check(&request.token, now_ms)?;
                if token.kind.role() == Role::Edge && has_loss {
                    return Err(Error::StoreLoss);
                }
                let entries = read_entries(store, "members/").await?;
                let members: BTreeMap<NodeId, Member> = decode_all(&entries);
                let announced = read_all(store, "controllers/").await?;
                let again = token.used_by.iter().find_map(|id| {
                    let member = members.get(id).filter(|member| member.key == key)?;
                    Some((id.clone(), member.clone()))
                });
                let (node, member) = match again {
                    Some((node, member)) => {
                        let revoked = read_entries(store, "revoked/").await?;
                        let revocation = revoked.get(&node);
                        let revocation =
                            revocation.and_then(|entry| decode::<Revocation>(&entry.value));
                        if let Some(revocation) =
                            revocation.filter(|it| !it.accepts(Some(key_bytes)))
                        {
                            return Err(Error::Revoked(node, revocation.reason));
                        }
                        (node, member)
                    }
                    None => {
                        let names = Names {
                            running: read_all(store, "nodes/").await?,
                            known: read_all(store, "known/").await?,
                            revoked: read_entries(store, "revoked/").await?,
                            members: &members,
                            controllers: &announced,
                        };
                        let node = name(enrolment, request, &key, &token, &names)?;
                        let is_same = members.get(&node).is_some_and(|old| old.key == key);
                        // Any machine with a copy of the key would be accepted as well.
                        if is_same && names.is_revoked(&node) {
                            let why = "this machine still has the revoked key; remove its key.pem";
                            return Err(Error::Revoked(node, why.to_owned()));
                        }
                        let member = Member {
                            kind: token.kind.clone(),
                            place: token.place.clone(),
                            key: key.clone(),
                            joined_ms: now_ms,
                            url: url(token.kind.role(), &request.hosts),
                            ephemeral: token.remove_after_s.map(|remove_after_s| Ephemeral {
                                remove_after_s,
                                removed_ms: None,
                            }),
                        };
                        self.tokens.expect(&mut tx, &token_id, Some(revision));
                        self.tokens
                            .put(&mut tx, &token_id, &Token::clone(&token).used(&node)?)?;
                        self.members.put(&mut tx, &node, &member)?;
                        let revocation = names.revoked.get(&node);
                        match entries.get(&node) {
                            Some(old) => self.members.expect(&mut tx, &node, Some(old.revision)),
                            None => self.members.expect(&mut tx, &node, None),
                        }
                        if revocation.is_some() || (entries.contains_key(&node) && !is_same) {
                            let replaced = Revocation {
                                reason: "another machine has joined under its name".into(),
                                owner: format!("join token {token_id}"),
                                since_ms: now_ms,
                                accepted_key: None,
                            };
                            tx.include(accept_key(&node, revocation, replaced, &member));
                        }
                        (node, member)
                    }
                };
                let event = Event::NodeEnrolled {
                    node: node.to_string(),
                    role: member.kind.role().name().into(),
                    token: token_id.clone(),
                    address: request.address.clone(),
                };
                tx.audit_event(format!("controller {}", enrolment.id), event);
                match self.cx.leader.commit(tx).await {
                    Err(store::Error::Conflict) => continue,
                    committed => committed?,
                };
                self.refusals.lock().remove(&node);
                // Only a controller is known by its hosts: a relay that brought a controller's would be taken for it.
                let hosts: &[String] = match member.kind.role() {
                    Role::Controller => &request.hosts,
                    Role::Relay | Role::Edge => &[],
                };
                let names: Vec<String> = [node.to_string()].iter().chain(hosts).cloned().collect();
                // Without the CA's key the machine has its request signed elsewhere.
                let certificate = match enrolment.authority.can_sign() {
                    false => String::new(),
                    true => enrolment
                        .sign(&request.certificate_request, &names, &member.kind, now)
                        .map_err(unusable)?,
                };
                let mut controllers = controllers(enrolment, &members, &announced);
                controllers.extend(member.url.filter(|url| !controllers.contains(url)));
                return Ok(Enrolled {
                    node,
                    role: member.kind.role(),
                    tenant: member.kind.scope().map(|scope| scope.tenant),
                    place: member.place,
                    certificate,
                    controllers,
                });
            }
            Err(store::Error::Conflict.into())
        })
    }
}

/// All resources below a prefix that this program can read, by the node that they are about.
async fn read_all<T: DeserializeOwned>(
    store: &dyn Store,
    below: &str,
) -> Result<BTreeMap<NodeId, T>, Error> {
    Ok(decode_all(&read_entries(store, below).await?))
}

fn decode_all<T: DeserializeOwned>(entries: &BTreeMap<NodeId, Entry>) -> BTreeMap<NodeId, T> {
    let decoded = |(id, entry): (&NodeId, &Entry)| Some((id.clone(), decode(&entry.value)?));
    entries.iter().filter_map(decoded).collect()
}

pub(super) async fn read_entries(
    store: &dyn Store,
    below: &str,
) -> Result<BTreeMap<NodeId, Entry>, Error> {
    let below = format!("{ROOT}{below}");
    let snapshot = store.read(&below, None).await?;
    let entries = snapshot.entries.into_iter().filter_map(|entry| {
        let id = NodeId::new(entry.key.strip_prefix(&*below)?).ok()?;
        Some((id, entry))
    });
    Ok(entries.collect())
}

/// The gRPC addresses of all controllers that are known, the one that answers first.
pub async fn known_controllers(
    enrolment: &Enrolment,
    store: &dyn Store,
) -> Result<Vec<String>, Error> {
    let members = read_all(store, "members/").await?;
    let announced = read_all(store, "controllers/").await?;
    Ok(controllers(enrolment, &members, &announced))
}

/// The gRPC addresses of all controllers, the one that answers first.
fn controllers(
    enrolment: &Enrolment,
    members: &BTreeMap<NodeId, Member>,
    announced: &BTreeMap<NodeId, stored::Controller>,
) -> Vec<String> {
    // The address that a controller joined with counts only until it announces its current one.
    let joined = members
        .iter()
        .filter(|(id, _)| !announced.contains_key(*id));
    let joined = joined.filter_map(|(_, member)| member.url.clone());
    let announced = announced.values().map(|controller| controller.url.clone());
    let others: BTreeSet<String> = joined.chain(announced).collect();
    let others = others.into_iter().filter(|url| *url != enrolment.url);
    [enrolment.url.clone()].into_iter().chain(others).collect()
}

/// Who has a name already.
struct Names<'a> {
    /// Nodes that run now.
    running: BTreeMap<NodeId, stored::Node>,
    /// Nodes that were here once. Those whose certificates were made by hand are no members.
    known: BTreeMap<NodeId, stored::KnownNode>,
    members: &'a BTreeMap<NodeId, Member>,
    controllers: &'a BTreeMap<NodeId, stored::Controller>,
    revoked: BTreeMap<NodeId, Entry>,
}

impl Names<'_> {
    fn is_taken(&self, name: &str) -> bool {
        self.members.contains_key(name)
            || self.running.contains_key(name)
            || self.known.contains_key(name)
    }

    /// The old certificates of a name are refused, and no machine has joined anew under it.
    fn is_revoked(&self, name: &str) -> bool {
        let revocation = self.revoked.get(name);
        let revocation = revocation.and_then(|entry| decode::<Revocation>(&entry.value));
        revocation.is_some_and(|revocation| revocation.accepted_key.is_none())
    }

    /// A machine with this key and token is the node of this name, or may take its place. Ephemeral edges come and go, and
    /// keep their names meanwhile.
    fn is_vacant(&self, name: &NodeId, key: &str, token: &Token, is_down: bool) -> bool {
        let is_lost = is_down && self.known.contains_key(name);
        let is_alike = |old: &Member| {
            (&old.kind, &old.place.region) == (&token.kind, &token.place.region)
                && old.kind.role() != Role::Controller
                && (old.key == key || (is_lost && old.ephemeral.is_none()))
        };
        self.members.get(name).is_some_and(is_alike)
    }

    /// Where the node of this name is or was reached.
    fn address(&self, name: &NodeId) -> String {
        let known = self.known.get(name).map(|known| &known.info);
        let node = self.running.get(name).or(known);
        let address = node.and_then(|node| node.quic.first());
        address.map_or_else(String::new, |address| format!(" at {address}"))
    }
}

fn name(
    enrolment: &Enrolment,
    request: &Request,
    key: &str,
    token: &Token,
    names: &Names,
) -> Result<NodeId, Error> {
    let controllers = controllers(enrolment, names.members, names.controllers);
    // Nodes would take the new one for a controller.
    let is_controller = |name: &str| {
        *enrolment.id == *name
            || names.controllers.contains_key(name)
            || controllers.iter().any(|url| has_host(url, name))
    };
    match &request.name {
        None => {
            let region = &token.place.region;
            // A revoked name is assigned only on request.
            let is_taken = |name: &str| {
                is_controller(name) || names.is_taken(name) || names.revoked.contains_key(name)
            };
            resource::free_name(region, token.kind.role(), is_taken).ok_or_else(|| {
                Error::Invalid(format!(
                    "no unused node name is left in {region}; set one with --name"
                ))
            })
        }
        Some(name) => {
            let is_free = !names.is_taken(name)
                || names.is_revoked(name)
                || names.is_vacant(name, key, token, request.is_name_down);
            match is_free && !is_controller(name) {
                true => Ok(name.clone()),
                false => Err(Error::NameTaken(name.clone(), names.address(name))),
            }
        }
    }
}

fn has_host(url: &str, host: &str) -> bool {
    url.parse::<http::Uri>()
        .is_ok_and(|url| url.host() == Some(host))
}

/// Where nodes reach a controller that joined.
fn url(role: Role, hosts: &[String]) -> Option<String> {
    let host = hosts.first().filter(|_| role == Role::Controller)?;
    let host = match host.contains(':') {
        true => format!("[{host}]"),
        false => host.clone(),
    };
    Some(format!("https://{host}:{}", super::GRPC_PORT))
}

/// Lets a new machine in under a name that another one had, whose certificates are refused: by the `stored` revocation, or
/// else by this new one.
fn accept_key(node: &NodeId, stored: Option<&Entry>, new: Revocation, member: &Member) -> Txn {
    let key = Key::Revoked(node.clone()).to_string();
    let revocation = Revocation {
        accepted_key: Some(member.key.clone()),
        ..stored.and_then(|entry| decode(&entry.value)).unwrap_or(new)
    };
    Txn {
        compares: vec![Compare::unchanged(
            key.clone(),
            stored.map(|entry| entry.revision),
        )],
        writes: vec![Write::put(key, encode(&revocation))],
    }
}
