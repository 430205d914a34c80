//! Steers one request: checks its user, chooses an edge, and creates the credential for it.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    net::IpAddr,
};

use longspan_access::{
    RECONNECT_WAIT,
    auth::Denied,
    redirect::{Content, LIFETIME_S},
};
use longspan_clock::unix_seconds;
use longspan_proto::ids::{NodeId, RoomName};
use longspan_relay::node::NodeInfo;

use super::{
    choice::{Availability, Edges, User},
    state::Steering,
};
use crate::{
    authorize::{Action, Credential},
    rooms::Rooms,
};

/// A user for whom an edge is chosen.
pub struct Choice<'a> {
    steering: &'a Steering,
    address: IpAddr,
    room: RoomName,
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

impl Rooms {
    /// Checks a user like [`authorize`](Rooms::authorize), but leaves the webhook and the room's limits to the edge
    /// that will serve it.
    pub async fn steer(
        &self,
        credential: Credential<'_>,
        action: Action,
    ) -> Result<Choice<'_>, Denied> {
        let secret = credential.secret.filter(|it| !it.is_empty());
        let opened = self
            .steering
            .open(secret, |edge| action.scope(edge))
            .await?;
        let permit = self.authenticate(credential, action.clone()).await?;
        let state = permit.room.and_then(|room| room.state().borrow().clone());
        Ok(Choice {
            steering: &self.steering,
            address: credential.address,
            room: permit.access.room,
            identity: permit.access.identity,
            residency: state.map(|it| it.residency.clone()),
            action,
            secret: secret.filter(|_| opened.is_none()).map(str::to_owned),
            opened,
        })
    }

    /// The same for a list without a fallback: it waits a short time for the loads and for the room's residency.
    pub async fn steer_when_known(
        &self,
        credential: Credential<'_>,
        action: Action,
    ) -> Result<Choice<'_>, Denied> {
        let mut choice = self.steer(credential, action.clone()).await?;
        if let (None, Ok(room)) = (&choice.residency, self.get(&choice.room)) {
            room.settings(RECONNECT_WAIT).await;
            choice = self.steer(credential, action).await?;
        }
        self.steering.wait_for_loads().await;
        Ok(choice)
    }
}

impl Choice<'_> {
    /// The room that the user may enter.
    pub fn room(&self) -> &RoomName {
        &self.room
    }

    /// At most `count` public edges, the best first. None is busier than the first: a race compares only round trips.
    pub fn best(&self, count: usize) -> Vec<NodeInfo> {
        let mut first = None;
        let is_as_free =
            |availability, _: &NodeInfo| *first.get_or_insert(availability) == availability;
        self.rank(&self.steering.edges.lock(), count, is_as_free)
    }

    /// The edges of the user's tenant that serve its address, the best first. The user may be unable to reach them.
    pub fn local(&self) -> Vec<NodeInfo> {
        self.rank_local(&self.steering.edges.lock())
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
        // A tenant's edge takes only the token itself, which the holder of a credential must not learn.
        let mut local = self.rank_local(&edges).into_iter();
        let local = local.find(|it| self.opened.is_none() && is_wanted(Availability::Free, it));
        let edge = local.or_else(|| self.rank(&edges, 1, is_wanted).pop())?;
        let is_local =
            |id: &NodeId| (steering.node.directory().borrow().tenant_edges).contains_key(id);
        let (scope, nonce) = (self.action.scope(&edge.id), rand::random());
        let credential = match self.content(is_for_hls) {
            // It has no key for credentials.
            _ if is_local(&edge.id) || is_local(steering.node.id()) => self.secret.clone(),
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
        let expires = unix_seconds() + LIFETIME_S;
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

    fn rank_local(&self, edges: &Edges) -> Vec<NodeInfo> {
        let Steering { node, clock, .. } = self.steering;
        let directory = node.directory().borrow().clone();
        let Some((user, asked)) = self.user().zip(directory.get(node.id())) else {
            return Vec::new();
        };
        let user = (&user, &self.room.tenant, self.address);
        edges.rank_local(clock.now(), &directory, asked, user)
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
        let best = Vec::from_iter(wanted.take(count).map(|(_, edge)| edge.clone()));
        if best.first().is_some_and(|it| it.region != asked.region) {
            self.steering.remote_users.lock().count(clock.now());
        }
        best
    }
}
