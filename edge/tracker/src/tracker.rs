//! The swarms of an edge.
//!
//! Contract: call [`Tracker::connect`], [`Tracker::receive`] or [`Tracker::disconnect`], then [`Tracker::poll_output`]
//! until it is empty. The driver disconnects a client after an error, or after [`IDLE_TIMEOUT`] without a message.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use longspan_proto::{
    hash::mix64,
    ids::{RoomName, Stream},
    time::Time,
};
use serde_json::{Value, json};

use crate::{
    network::Network,
    wire::{Action, Announce, Error, Id},
};

/// How often clients announce themselves.
const INTERVAL: Duration = Duration::from_secs(20);

/// A client that sends nothing for this long is gone. Browsers may run the timers of a hidden page once a minute.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The most peers in the swarm to which one has been introduced. Where subnets are isolated, few introductions lead
/// to a connection.
pub const MAX_INTRODUCTIONS: usize = 64;

/// The most messages of a client per interval: an answer for each introduction, and its announcements.
const MAX_MESSAGES: u32 = 2 * MAX_INTRODUCTIONS as u32;

/// The most connections of a swarm, and of one identity in a swarm. Further viewers use HTTP.
// limit: peers of a swarm | room | Further viewers use HTTP
const MAX_SWARM: usize = 1_000;
// limit: peers of one identity in a swarm | room | Further viewers use HTTP
const MAX_PER_IDENTITY: usize = 4;

/// Who may meet. The edge determines it; nothing that a client sends can widen it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Swarm {
    /// The room, with its tenant.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// Where the viewers are.
    pub network: Network,
}

/// A client's connection. Never used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(u64);

/// A limit on connections is reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the limit of {limit} peers per {scope} is reached")]
pub struct Full {
    /// The limit.
    pub limit: usize,
    /// What it applies to.
    pub scope: &'static str,
}

/// See the [crate](crate).
#[derive(Debug, Default)]
pub struct Tracker {
    peers: BTreeMap<ConnectionId, Peer>,
    swarms: BTreeMap<Swarm, BTreeSet<ConnectionId>>,
    connections: u64,
    outputs: VecDeque<(ConnectionId, String)>,
}

#[derive(Debug)]
struct Peer {
    swarm: Swarm,
    identity: String,
    /// From its first announcement.
    name: Option<Name>,
    /// Two peers are introduced once, so one that was dropped for wrong bytes stays dropped.
    introduced: BTreeSet<ConnectionId>,
    /// The peers whose offers it may answer.
    offered_by: BTreeSet<ConnectionId>,
    /// The messages since a time.
    messages: (Time, u32),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Name {
    info_hash: Id,
    peer_id: Id,
}

impl Tracker {
    /// Adds a viewer. `identity` is empty for an anonymous one.
    pub fn connect(&mut self, swarm: Swarm, identity: &str) -> Result<ConnectionId, Full> {
        let members = || self.members(&swarm);
        let own = members().filter(|(_, it)| !identity.is_empty() && it.identity == identity);
        for (count, limit, scope) in [
            (members().count(), MAX_SWARM, "swarm"),
            (own.count(), MAX_PER_IDENTITY, "identity"),
        ] {
            if count >= limit {
                return Err(Full { limit, scope });
            }
        }
        self.connections += 1;
        let id = ConnectionId(self.connections);
        self.swarms.entry(swarm.clone()).or_default().insert(id);
        let peer = Peer {
            swarm,
            identity: identity.to_owned(),
            name: None,
            introduced: BTreeSet::new(),
            offered_by: BTreeSet::new(),
            messages: (Time::ZERO, 0),
        };
        self.peers.insert(id, peer);
        Ok(id)
    }

    /// Handles a client's message.
    pub fn receive(&mut self, now: Time, id: ConnectionId, text: &str) -> Result<(), Error> {
        let peer = self.peers.get_mut(&id).ok_or(Error::Left)?;
        peer.count_message(now)?;
        let Announce {
            action: Action::Announce,
            info_hash,
            peer_id,
            event,
            offers,
            answer,
            to_peer_id,
            offer_id,
        } = Announce::parse(text)?;
        let name = Name { info_hash, peer_id };
        self.set_name(id, &name)?;
        if event.as_deref() == Some("stopped") {
            self.disconnect(id);
        } else if let (Some(answer), Some(to)) = (answer, to_peer_id) {
            if let Some(to) = self.take_offer(id, &to) {
                let answer = json!({"type": "answer", "sdp": answer.sdp});
                let fields =
                    json!({"peer_id": name.peer_id, "offer_id": offer_id, "answer": answer});
                self.send(to, &name, fields);
            }
        } else {
            let candidates = self.candidates(id, &name);
            let mut status = self.status(id);
            if offers.is_empty() {
                status["candidates"] = candidates.len().into();
            }
            self.send(id, &name, status);
            for (to, offer) in candidates.into_iter().zip(offers) {
                self.introduce(id, to);
                let description = json!({"type": "offer", "sdp": offer.offer.sdp});
                let fields = json!({"peer_id": name.peer_id, "offer_id": offer.offer_id, "offer": description});
                self.send(to, &name, fields);
            }
        }
        Ok(())
    }

    /// Removes a viewer. Its peers are notified and close their connections, so that it gets no more segments.
    pub fn disconnect(&mut self, id: ConnectionId) {
        let Some(peer) = self.peers.remove(&id) else {
            return;
        };
        let members = self.swarms.entry(peer.swarm.clone()).or_default();
        members.remove(&id);
        if members.is_empty() {
            self.swarms.remove(&peer.swarm);
        }
        let Some(name) = peer.name else { return };
        for other in peer.introduced {
            self.peers.entry(other).and_modify(|other| {
                other.introduced.remove(&id);
                other.offered_by.remove(&id);
            });
            self.send(other, &name, json!({"left": name.peer_id}));
        }
    }

    /// The next message, and its recipient.
    pub fn poll_output(&mut self) -> Option<(ConnectionId, String)> {
        self.outputs.pop_front()
    }

    fn members(&self, swarm: &Swarm) -> impl Iterator<Item = (ConnectionId, &Peer)> {
        let members = self.swarms.get(swarm).into_iter().flatten();
        members.map(|id| (*id, &self.peers[id]))
    }

    fn set_name(&mut self, id: ConnectionId, name: &Name) -> Result<(), Error> {
        let peer = &self.peers[&id];
        if let Some(known) = &peer.name {
            return (known == name).then_some(()).ok_or(Error::Changed);
        }
        if (self.members(&peer.swarm)).any(|(_, it)| it.name.as_ref() == Some(name)) {
            return Err(Error::DuplicatePeerId);
        }
        let peer = self.peers.entry(id);
        peer.and_modify(|peer| peer.name = Some(name.clone()));
        Ok(())
    }

    /// The peers to which `id` can be introduced. Each has another order, which spreads the connections.
    fn candidates(&self, id: ConnectionId, name: &Name) -> Vec<ConnectionId> {
        let peer = &self.peers[&id];
        let candidates = self.members(&peer.swarm).filter(|(other, it)| {
            *other != id
                && (it.name.as_ref()).is_some_and(|it| it.info_hash == name.info_hash)
                && it.introduced.len() < MAX_INTRODUCTIONS
                && !peer.introduced.contains(other)
        });
        let mut candidates: Vec<_> = candidates.map(|(other, _)| other).collect();
        candidates.sort_by_cached_key(|other| mix64(id.0.rotate_left(32) ^ other.0));
        candidates.truncate(MAX_INTRODUCTIONS - peer.introduced.len());
        candidates
    }

    fn introduce(&mut self, from: ConnectionId, to: ConnectionId) {
        self.peers.entry(from).and_modify(|peer| {
            peer.introduced.insert(to);
        });
        self.peers.entry(to).and_modify(|peer| {
            peer.introduced.insert(from);
            peer.offered_by.insert(from);
        });
    }

    /// The connection of the peer `from`, if `id` has an offer from it that it has not answered yet.
    fn take_offer(&mut self, id: ConnectionId, from: &Id) -> Option<ConnectionId> {
        let mut offering = self.peers[&id].offered_by.iter().copied();
        let is_from = |it: &Name| it.peer_id == *from;
        let found = offering.find(|it| self.peers[it].name.as_ref().is_some_and(is_from))?;
        self.peers.get_mut(&id)?.offered_by.take(&found)
    }

    /// Nobody has a complete live stream.
    fn status(&self, id: ConnectionId) -> Value {
        let size = self.members(&self.peers[&id].swarm).count();
        json!({"interval": INTERVAL.as_secs(), "complete": 0, "incomplete": size})
    }

    fn send(&mut self, to: ConnectionId, name: &Name, mut fields: Value) {
        fields["action"] = json!(Action::Announce);
        fields["info_hash"] = json!(name.info_hash);
        self.outputs.push_back((to, fields.to_string()));
    }
}

impl Peer {
    fn count_message(&mut self, now: Time) -> Result<(), Error> {
        if now.saturating_since(self.messages.0) >= INTERVAL {
            self.messages = (now, 0);
        }
        self.messages.1 += 1;
        let error = Error::TooManyMessages {
            limit: MAX_MESSAGES,
            seconds: INTERVAL.as_secs(),
        };
        (self.messages.1 <= MAX_MESSAGES).then_some(()).ok_or(error)
    }
}

#[cfg(test)]
mod tests;
