//! The terms of a room's policy on running tracks (WIRE.md, "Tickets").
//!
//! Terms of a higher version replace a track's own, and are passed to its upstreams and receivers. So they reach nodes
//! that have no controller, and a node that knows them sends the track to no node that they exclude.

use std::collections::BTreeSet;

use bytes::Bytes;
use longspan_autonomy::rooms::RoomTickets;
use longspan_proto::{
    ids::{NodeId, RoomName, TrackId},
    time::Time,
    wire::{EndReason, Message, Policy, Role, ticket::Terms},
};
use longspan_topology::graph::Country;

use super::{Forwarder, PeerKey, downstream::Refusal, receiver::To, track};

impl Forwarder {
    /// This node has got a room's policy from a controller.
    pub(super) fn set_policy(&mut self, now: Time, room: &RoomName, tickets: &RoomTickets) {
        let tracks = self.tracks.iter().filter(|(_, it)| it.id.room == *room);
        let tracks: Vec<TrackId> = tracks.map(|(_, track)| track.id.clone()).collect();
        for id in tracks {
            self.offer_terms(now, &id, tickets.of(&id), true);
        }
    }

    /// Applies a ticket's terms to a track if they are newer. `is_own`: the ticket was issued to this node.
    pub(super) fn offer_terms(&mut self, now: Time, id: &TrackId, ticket: &Bytes, is_own: bool) {
        let (Some(&key), Ok(terms)) = (self.by_id.get(id), Terms::read(ticket)) else {
            return;
        };
        let Some(request) = self.tracks.get_mut(key).map(|track| &mut track.request) else {
            return;
        };
        // An edge is admitted only with its own ticket, which may arrive after the terms.
        let takes_ticket = is_own || self.config.role == Role::Relay;
        let known = match is_own {
            true => Terms::read(&request.ticket).map_or(0, |held| held.version),
            false => request.terms.version,
        };
        if terms.version <= known || terms.version < request.terms.version {
            return;
        }
        request.terms = terms;
        request.hint.clear();
        if takes_ticket {
            request.ticket = ticket.clone();
            self.announce_terms(key);
        }
        self.enforce_terms(now, key);
    }

    /// The terms that apply to a subscription with this ticket, if they let this node and the subscriber have the track.
    pub(super) fn check_terms(
        &mut self,
        id: &TrackId,
        ticket: &Bytes,
        subscriber: Option<PeerKey>,
    ) -> Result<Terms, Refusal> {
        let malformed = |why| (EndReason::Forbidden, format!("malformed ticket: {why}"));
        let mut terms = Terms::read(ticket).map_err(malformed)?;
        let key = self.by_id.get(id).copied();
        if let Some((key, track)) = key.and_then(|key| Some((key, self.tracks.get(key)?)))
            && track.request.terms.version > terms.version
        {
            terms = track.request.terms.clone();
            self.send_terms(key, subscriber);
        }
        self.check_self(&terms)?;
        subscriber.map_or(Ok(()), |peer| self.check_peer(&terms, peer))?;
        Ok(terms)
    }

    fn check_self(&self, terms: &Terms) -> Result<(), Refusal> {
        let config = &self.config;
        check(terms, &config.node, config.role, config.country)
    }

    /// Terms without a version are checked only by the node that they concern.
    fn check_peer(&self, terms: &Terms, peer: PeerKey) -> Result<(), Refusal> {
        match self.peers.get(&peer).filter(|_| terms.version > 0) {
            Some(peer) => check(
                terms,
                &peer.node,
                peer.role,
                self.routes.country(&peer.node),
            ),
            None => Ok(()),
        }
    }

    fn announce_terms(&mut self, key: track::Key) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let receivers = track.receivers.iter();
        let below = receivers.filter_map(|receiver| match self.receivers.get(*receiver)?.to {
            To::Peer(peer, _) => Some(peer),
            To::Local(_) => None,
        });
        let above = track.upstreams.iter().map(|upstream| upstream.peer);
        self.send_terms(key, above.chain(below).collect::<BTreeSet<_>>());
    }

    fn send_terms(&mut self, key: track::Key, peers: impl IntoIterator<Item = PeerKey>) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let policy = Policy {
            track: track.id.clone(),
            ticket: track.request.ticket.clone(),
        };
        for peer in peers {
            self.send_to(peer, Message::Policy(policy.clone()));
        }
    }

    /// Ends the subscriptions that a track's terms exclude. An upstream that they exclude ends its own.
    fn enforce_terms(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let (terms, is_own) = (&track.request.terms, track.is_own());
        let here = self.check_self(terms);
        let excluded = track.receivers.iter().filter_map(|receiver| {
            let there = match self.receivers.get(*receiver)?.to {
                To::Peer(peer, _) => self.check_peer(terms, peer),
                To::Local(_) => Ok(()),
            };
            Some((*receiver, here.clone().and(there).err()?))
        });
        for (receiver, (reason, message)) in excluded.collect::<Vec<_>>() {
            self.end_receiver(now, receiver, reason, &message);
        }
        if here.is_err() && !is_own {
            self.drop_upstreams(now, key);
            self.forget(key);
        } else {
            self.path_changed(now, key);
            self.start_migrations(now);
        }
    }
}

fn check(terms: &Terms, node: &NodeId, role: Role, at: Option<Country>) -> Result<(), Refusal> {
    if terms.admit(role, at) {
        return Ok(());
    }
    let text = |country: &Country| String::from_utf8_lossy(country).into_owned();
    let allowed: Vec<String> = terms.residency.iter().map(text).collect();
    let why = format!(
        "{node} is in {}; the track may only cross {}",
        at.as_ref().map_or("an unknown country".into(), text),
        allowed.join(", ")
    );
    Err((EndReason::Forbidden, why))
}
