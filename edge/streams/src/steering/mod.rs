//! Chooses the edge for a user (docs/steering.md).
//!
//! Pure: `choice` (the order of edges), `credential` (what a redirect carries), `proxies` (the client's address) and
//! `locator` (its place). `load` measures what this edge reports to the controller, which sends it to all others.

mod choice;
mod credential;
mod load;
mod locator;
mod proxies;

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    net::IpAddr,
    time::Duration,
};

use longspan_proto::{control::Loads, ids::NodeId};
use longspan_relay::node::{Handle, NodeInfo};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use self::{
    choice::{Availability, Edges, User},
    credential::{Content, Credentials, LIFETIME_S},
};
pub use self::{
    credential::is_redirect_credential,
    locator::Locator,
    proxies::{Proxies, ProxyHeader},
};
use crate::{
    auth::Denied,
    authorize::{Action, Credential},
    clock::{Clock, wall_seconds},
    streams::Streams,
};

/// How long a credential waits for the key at an edge that has just started.
const KEY_WAIT: Duration = Duration::from_secs(2);

/// How an edge steers users.
#[derive(Default)]
pub struct Config {
    /// Where clients are.
    pub locator: Locator,
    /// Who may name a client's address.
    pub proxies: Proxies,
    /// The bitrate to and from users that this edge can carry.
    pub capacity_bps: Option<u64>,
    /// Whether users are sent here only while the edge reaches its own public URL.
    pub check_url: bool,
}

/// What an edge knows for steering.
pub struct Steering {
    /// Who may name a client's address.
    pub proxies: Proxies,
    locator: Locator,
    capacity_bps: Option<u64>,
    check_url: bool,
    node: Handle,
    clock: Clock,
    edges: Mutex<Edges>,
    credentials: Mutex<Credentials>,
    updated: Notify,
}

/// A user for whom an edge is chosen.
pub struct Choice<'a> {
    steering: &'a Steering,
    address: IpAddr,
    identity: String,
    /// `None` while the room's state is unknown.
    residency: Option<Vec<String>>,
    action: Action,
    /// Its token or stream key, unless it came with the credential of a redirect.
    secret: Option<String>,
    /// The content of that credential.
    opened: Option<Content>,
}

/// Where a user is sent.
pub struct Destination {
    /// The edge's public URL.
    pub url: String,
    /// What to present there in place of the token, if the user has one.
    pub credential: Option<String>,
}

impl Streams {
    /// Checks a user like [`authorize`](Streams::authorize), but leaves the webhook and the room's limits to the edge
    /// that will serve it.
    pub async fn steer(
        &self,
        credential: Credential<'_>,
        action: Action,
    ) -> Result<Choice<'_>, Denied> {
        let secret = credential.secret.filter(|it| !it.is_empty());
        let opened = self.steering.open(secret, &action).await?;
        let permit = self.authenticate(credential, action.clone()).await?;
        let state = permit.room.and_then(|room| room.state().borrow().clone());
        Ok(Choice {
            steering: &self.steering,
            address: credential.address,
            identity: permit.access.identity,
            residency: state.map(|it| it.residency.clone()),
            action,
            secret: secret.filter(|_| opened.is_none()).map(str::to_owned),
            opened,
        })
    }
}

impl Steering {
    pub(crate) fn new(node: Handle, config: Config) -> Steering {
        Steering {
            proxies: config.proxies,
            locator: config.locator,
            capacity_bps: config.capacity_bps,
            check_url: config.check_url,
            node,
            clock: Clock::default(),
            edges: Mutex::default(),
            credentials: Mutex::default(),
            updated: Notify::new(),
        }
    }

    /// Takes a controller's message.
    pub(crate) fn update(&self, loads: Loads) {
        self.credentials.lock().set_key(&loads.key);
        self.edges.lock().update(loads);
        self.updated.notify_waiters();
    }

    /// The content of `secret`, if that is the credential of a redirect.
    pub(crate) async fn open(
        &self,
        secret: Option<&str>,
        action: &Action,
    ) -> Result<Option<Content>, Denied> {
        let Some(sealed) = secret.filter(|it| is_redirect_credential(it)) else {
            return Ok(None);
        };
        let updated = self.updated.notified();
        if !self.credentials.lock().has_key() {
            let _ = timeout(KEY_WAIT, updated).await;
        }
        let scope = scope(self.node.id(), action);
        let content = self.credentials.lock().open(sealed, &scope, wall_seconds());
        content.map(Some)
    }
}

impl Choice<'_> {
    /// At most `count` edges, the best first. None is busier than the first: a race compares only round trips.
    pub fn best(&self, count: usize) -> Vec<NodeInfo> {
        let mut first = None;
        let is_as_free =
            |availability, _: &NodeInfo| *first.get_or_insert(availability) == availability;
        self.rank(&self.steering.edges.lock(), count, is_as_free)
    }

    /// Whether the room's residency allows the edge that the user has asked, as far as that is known.
    pub fn may_stay(&self) -> bool {
        let directory = self.steering.node.directory().borrow().clone();
        let asked = self.user().zip(directory.get(self.steering.node.id()));
        asked.is_none_or(|(user, asked)| user.may_use(asked))
    }

    /// Sends the user to the best edge; with `leaves`, to another one that is not full.
    pub fn send(&self, leaves: bool, is_for_hls: bool) -> Option<Destination> {
        let steering = self.steering;
        let mut edges = steering.edges.lock();
        let is_wanted = |availability, edge: &NodeInfo| {
            !leaves || (availability < Availability::Full && edge.id != *steering.node.id())
        };
        let edge = self.rank(&edges, 1, is_wanted).pop()?;
        let (scope, nonce) = (scope(&edge.id, &self.action), rand::random());
        let credential = match self.content(is_for_hls) {
            Some(content) => Some(steering.credentials.lock().seal(&content, &scope, nonce)?),
            None => None,
        };
        if matches!(self.action, Action::Watch(..)) && !is_for_hls {
            edges.count_viewer(steering.clock.now(), &edge);
        }
        let url = edge.http_url;
        Some(Destination { url, credential })
    }

    /// A further redirect does not prolong a credential, unless use does.
    fn content(&self, is_for_hls: bool) -> Option<Content> {
        let expires = wall_seconds() + LIFETIME_S;
        match self.opened.clone() {
            Some(opened) if opened.is_for_hls => Some(Content { expires, ..opened }),
            Some(opened) => Some(opened),
            None => Some(Content {
                secret: self.secret.clone()?,
                expires,
                is_for_hls,
            }),
        }
    }

    fn user(&self) -> Option<User<'_>> {
        let mut key = DefaultHasher::new();
        (self.address, &self.identity).hash(&mut key);
        Some(User {
            place: self.steering.locator.locate(self.address),
            residency: self.residency.as_deref()?,
            key: key.finish(),
        })
    }

    fn rank(
        &self,
        edges: &Edges,
        count: usize,
        mut is_wanted: impl FnMut(Availability, &NodeInfo) -> bool,
    ) -> Vec<NodeInfo> {
        let Steering { node, clock, .. } = self.steering;
        let directory = node.directory().borrow().clone();
        let Some((user, asked)) = self.user().zip(directory.get(node.id())) else {
            return Vec::new();
        };
        let ranked = edges
            .rank(clock.now(), &directory, asked, &user)
            .into_iter();
        let wanted = ranked.filter(|(availability, edge)| is_wanted(*availability, edge));
        wanted.take(count).map(|(_, edge)| edge.clone()).collect()
    }
}

/// What a credential is valid for. Names have no spaces.
fn scope(edge: &NodeId, action: &Action) -> String {
    match action {
        Action::Watch(room, stream) => format!("{edge} watch {room} {stream}"),
        Action::Publish(Some((room, stream))) => format!("{edge} publish {room} {stream}"),
        _ => format!("{edge} nothing"),
    }
}
