//! Ranks edges for a user, by residency, load and place. Pure.

use std::{
    collections::{HashMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    net::IpAddr,
    time::Duration,
};

use ipnet::IpNet;
use longspan_proto::{
    control::{EdgeLoad, Loads},
    ids::{Region, Tenant},
    time::Time,
};
use longspan_relay::node::{Directory, NodeInfo};

use crate::drain::alternatives::keeps_tls;

/// From here on an edge gets new users only if all others are busy, too. The rest is for users whom other edges send
/// before the next report.
const BUSY_PERCENT: u64 = 90;
/// A viewer who was sent to an edge and is not in a report after this time has not arrived, or has left.
const REPORT_LAG: Duration = Duration::from_secs(30);
/// Without a report it counts for this long: a burst that overloads an edge can also cut that off from the controller.
const MAX_UNREPORTED: Duration = Duration::from_secs(300);
/// Edges whose distances differ by less share the users: 2.5 ms of round trip in fibre.
const BAND_KM: f64 = 250.0;
/// Routes across a border are rarely direct: 10 ms of round trip.
const BORDER_KM: f64 = 1_000.0;

/// Where a user is.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Place {
    /// In a network for which the operator prefers these regions, in this order.
    Regions(Vec<Region>),
    /// At a latitude and longitude, in a country that is empty if unknown.
    Position((f64, f64), String),
    /// Somewhere in a country.
    Country(String),
    /// Taken to be near the edge that it has asked.
    Unknown,
}

/// A user who needs an edge.
pub(super) struct User<'a> {
    pub place: Place,
    /// The countries in which the edge must be; empty: all.
    pub residency: &'a [String],
    /// Tells users apart, so that each keeps its edge among equal ones.
    pub key: u64,
}

/// Whether an edge should get another user, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Availability {
    Free,
    Busy,
    Cordoned,
    /// Full if all viewers arrive who were sent there.
    Booked,
    Full,
}

/// The edges that users may be sent to, by name.
#[derive(Default)]
pub(super) struct Edges(HashMap<String, Known>);

#[derive(Default)]
struct Known {
    load: EdgeLoad,
    /// When viewers were sent there who are not in `load` yet; at most its limit of them.
    sent: VecDeque<Time>,
}

impl Edges {
    /// Takes a controller's message.
    pub fn update(&mut self, now: Time, loads: Loads) {
        if loads.whole {
            self.0.retain(|edge, _| loads.changed.contains_key(edge));
        }
        for edge in loads.gone {
            self.0.remove(&edge);
        }
        for (edge, load) in loads.changed {
            let known = self.0.entry(edge).or_default();
            let arrived = load.viewers.saturating_sub(known.load.viewers) as usize;
            if load.viewers != known.load.viewers {
                let settled = arrived.max(known.older(now, REPORT_LAG));
                known.sent.drain(..settled.min(known.sent.len()));
            }
            known.load = load;
        }
    }

    /// The edges that are full, overloaded or about to stop.
    pub fn full(&self) -> impl Iterator<Item = &String> {
        let full = self
            .0
            .iter()
            .filter(|(_, it)| it.load.viewers >= it.load.max_viewers);
        full.map(|(edge, _)| edge)
    }

    /// Whether an edge's load is known.
    pub fn contains(&self, edge: &str) -> bool {
        self.0.contains_key(edge)
    }

    /// Counts a viewer who is sent to an edge, because reports lag behind a burst.
    pub fn count_viewer(&mut self, now: Time, edge: &NodeInfo) {
        if let Some(known) = self.0.get_mut(edge.id.as_str()) {
            known.sent.push_back(now);
            let excess = (known.sent.len()).saturating_sub(known.load.max_viewers as usize);
            known
                .sent
                .drain(..known.older(now, MAX_UNREPORTED).max(excess));
        }
    }

    /// The edges of the user's tenant that serve its address and have room, the best first, with their URLs. The edge
    /// that was asked needs no address: the user has reached it.
    pub fn rank_local(
        &self,
        now: Time,
        directory: &Directory,
        asked: &NodeInfo,
        (user, tenant, address): (&User<'_>, &Tenant, IpAddr),
    ) -> Vec<NodeInfo> {
        let contains = |block: &String| block.parse().is_ok_and(|it: IpNet| it.contains(&address));
        let own = directory.tenant_edges.iter();
        let own = own.filter(|(_, it)| *it.tenant == **tenant && !it.http_url.is_empty());
        let near = own.filter(|(id, it)| **id == asked.id || it.serves.iter().any(contains));
        let ranked = near.filter_map(|(id, local)| {
            let edge = directory.get(id)?;
            let (availability, free) = self.0.get(id.as_str())?.availability(now, edge);
            let is_usable = availability <= Availability::Busy && !edge.draining;
            let edge = NodeInfo {
                http_url: local.http_url.clone(),
                ..edge.clone()
            };
            (is_usable && user.may_use(&edge) && keeps_tls(&asked.http_url, &edge.http_url))
                .then(|| (availability, user.draw(&edge) / free, edge))
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
        ranked.into_iter().map(|(_, _, edge)| edge).collect()
    }

    /// The public edges for a user who has asked the edge `asked`, the best first.
    pub fn rank<'a>(
        &self,
        now: Time,
        directory: &'a Directory,
        asked: &NodeInfo,
        user: &User<'_>,
    ) -> Vec<(Availability, &'a NodeInfo)> {
        let regions = match &user.place {
            Place::Regions(regions) => &regions[..],
            Place::Unknown => std::slice::from_ref(&asked.region),
            Place::Position(..) | Place::Country(_) => &[],
        };
        let is_public = |node: &&NodeInfo| !directory.tenant_edges.contains_key(&node.id);
        let nodes = || directory.nodes.values().filter(is_public);
        let anchor = regions
            .iter()
            .find_map(|it| nodes().find(|node| node.region == *it));
        let anchor = anchor.unwrap_or(asked);
        let (position, country, border_km) = match &user.place {
            Place::Position(position, country) => (*position, country, BORDER_KM),
            Place::Country(country) => ((asked.lat, asked.lon), country, 100.0 * BORDER_KM),
            _ => ((anchor.lat, anchor.lon), &anchor.country, BORDER_KM),
        };
        let allowed = nodes().filter(|edge| !edge.draining && user.may_use(edge));
        let allowed = allowed.filter(|edge| keeps_tls(&asked.http_url, &edge.http_url));
        let ranked = allowed.filter_map(|edge| {
            let (availability, free) = self.0.get(edge.id.as_str())?.availability(now, edge);
            let preference = regions.iter().position(|it| *it == edge.region);
            let border_km = if edge.country == *country {
                0.0
            } else {
                border_km
            };
            let band = ((edge.distance_km_to(position) + border_km) / BAND_KM) as u32;
            let order = (availability, preference.unwrap_or(usize::MAX), band);
            Some((order, user.draw(edge) / free, edge))
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
        ranked
            .into_iter()
            .map(|(order, _, edge)| (order.0, edge))
            .collect()
    }
}

impl Known {
    fn older(&self, now: Time, age: Duration) -> usize {
        self.sent.partition_point(|at| *at + age <= now)
    }

    /// With its spare capacity in viewers, which is positive.
    fn availability(&self, now: Time, edge: &NodeInfo) -> (Availability, f64) {
        let (load, limit) = (&self.load, u64::from(self.load.max_viewers));
        let viewers =
            u64::from(load.viewers) + (self.sent.len() - self.older(now, MAX_UNREPORTED)) as u64;
        let percent = (viewers * 100 / limit.max(1)).max(load.busy_percent.into());
        let availability = match () {
            () if load.viewers >= load.max_viewers => Availability::Full,
            () if viewers >= limit => Availability::Booked,
            () if edge.cordoned => Availability::Cordoned,
            () if percent >= BUSY_PERCENT => Availability::Busy,
            () => Availability::Free,
        };
        let free = limit.max(1) * (100 - percent.min(99));
        (availability, free as f64 / 100.0)
    }
}

impl User<'_> {
    /// Whether the residency allows this edge.
    pub fn may_use(&self, edge: &NodeInfo) -> bool {
        self.residency.is_empty() || self.residency.contains(&edge.country)
    }

    /// Exponentially distributed. Divided by a weight, the lowest wins in proportion to it (weighted rendezvous
    /// hashing), so edges that steer at the same time do not all choose the emptiest one.
    fn draw(&self, edge: &NodeInfo) -> f64 {
        let mut hasher = DefaultHasher::new();
        (self.key, edge.id.as_str()).hash(&mut hasher);
        -((hasher.finish() as f64 + 1.0) / u64::MAX as f64).ln()
    }
}

#[cfg(test)]
mod tests;
