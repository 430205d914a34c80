//! Nodes, their places, and the links there can be.

use std::{collections::HashMap, time::Duration};

use longspan_lab::{matrix::Matrix, wan::Profile};
use longspan_proto::{
    ids::{Net, NodeId, Region, Zone},
    wire::Role,
};

use crate::Rng;

/// The round trip between zones of a region.
const ZONE_RTT: Duration = Duration::from_micros(1_500);
/// An edge has links to this many relays: the nearest ones.
const REACH: usize = 6;

/// A node and its place.
#[derive(Debug, Clone)]
pub struct Placed {
    /// Its name.
    pub name: NodeId,
    /// Relay or edge.
    pub role: Role,
    /// Its region.
    pub region: Region,
    /// Its IDC.
    pub zone: Zone,
    /// ISO 3166-1 alpha-2.
    pub country: String,
    /// Degrees north.
    pub lat: f64,
    /// Degrees east.
    pub lon: f64,
}

/// A possible connection between two nodes.
#[derive(Debug, Clone)]
pub struct Link {
    /// One end.
    pub a: usize,
    /// The other.
    pub b: usize,
    /// The delay without jitter, from `a` and from `b`.
    pub delay: [Duration; 2],
    /// Loss, jitter and rate of each direction.
    pub profile: Profile,
    /// Its net. Two nodes may have a link on each of several, if their tables are static.
    pub net: Net,
}

/// The nodes, relays first, and their links.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    /// All nodes.
    pub nodes: Vec<Placed>,
    /// The number of relays.
    pub relays: usize,
    /// All links there can be.
    pub links: Vec<Link>,
    by_name: HashMap<NodeId, usize>,
}

impl Layout {
    /// Nodes at one place and without links, for scenarios.
    pub fn plain(relays: usize, edges: usize) -> Layout {
        let mut layout = Layout::default();
        for n in 0..relays + edges {
            let (kind, n) = match n < relays {
                true => ("relay", n),
                false => ("edge", n - relays),
            };
            let region = Region::new("plain").expect("a slug");
            let role = if kind == "relay" {
                Role::Relay
            } else {
                Role::Edge
            };
            let zone = Zone::new("plain").expect("a slug");
            layout.add(Placed {
                name: NodeId::new(&format!("{kind}-{n}")).expect("a slug"),
                role,
                region,
                zone,
                country: "XX".into(),
                lat: 0.0,
                lon: 0.0,
            });
        }
        layout
    }

    /// Relays and edges, distributed over the regions of the bundled matrix. Relays of one region are in different
    /// zones. Each pair of relays has a link, and each edge has links to the nearest relays. How a round trip divides
    /// into its two directions is random.
    pub fn world(relays: usize, edges: usize, profile: &Profile, rng: &mut Rng) -> Layout {
        let matrix = Matrix::bundled();
        let regions: Vec<_> = matrix.places().keys().cloned().collect();
        Layout::over(&matrix, &regions, relays, edges, profile, rng)
    }

    /// One relay and one edge in each of so many random regions.
    pub fn drawn(regions: usize, profile: &Profile, rng: &mut Rng) -> Layout {
        let relays = regions.clamp(1, Matrix::bundled().places().len());
        Layout::drawn_with(regions, relays, profile, rng)
    }

    /// One edge in each of so many random regions, and so many relays in all.
    pub fn drawn_with(regions: usize, relays: usize, profile: &Profile, rng: &mut Rng) -> Layout {
        let matrix = Matrix::bundled();
        let mut from: Vec<Region> = matrix.places().keys().cloned().collect();
        while from.len() > regions.max(1) {
            from.swap_remove(rng.below(from.len() as u64) as usize);
        }
        from.sort();
        Layout::over(&matrix, &from, relays, from.len(), profile, rng)
    }

    /// Two regions in mainland China, Hong Kong and Singapore, each with an edge.
    pub(crate) fn border(relays: usize, profile: &Profile, rng: &mut Rng) -> Layout {
        let regions = ["cn-beijing", "cn-shanghai", "hk", "sg"]
            .map(|name| Region::new(name).expect("a slug"));
        Layout::over(
            &Matrix::bundled(),
            &regions,
            relays,
            regions.len(),
            profile,
            rng,
        )
    }

    fn over(
        matrix: &Matrix,
        regions: &[Region],
        relays: usize,
        edges: usize,
        profile: &Profile,
        rng: &mut Rng,
    ) -> Layout {
        let regions: Vec<_> = regions.iter().map(|r| (r, &matrix.places()[r])).collect();
        let mut layout = Layout::default();
        for n in 0..relays + edges {
            let (role, n) = match n < relays {
                true => (Role::Relay, n),
                false => (Role::Edge, n - relays),
            };
            let (region, place) = regions[n % regions.len()];
            let kind = if role == Role::Relay { "relay" } else { "edge" };
            let nth = n / regions.len();
            layout.add(Placed {
                name: NodeId::new(&format!("{region}-{kind}-{nth}")).expect("a slug"),
                role,
                region: region.clone(),
                zone: Zone::new(&format!("{region}-{}", nth % 3)).expect("a slug"),
                country: place.country.clone(),
                lat: place.lat,
                lon: place.lon,
            });
        }
        let rtt = |a: &Placed, b: &Placed| match matrix.rtt(&a.region, &b.region) {
            Some(rtt) if !rtt.is_zero() => rtt,
            _ => ZONE_RTT,
        };
        for a in 0..relays {
            for b in a + 1..relays {
                let rtt = rtt(&layout.nodes[a], &layout.nodes[b]);
                layout.link(a, b, split(rtt, rng), profile.clone());
            }
        }
        for edge in relays..relays + edges {
            let place = &layout.nodes[edge];
            let mut near: Vec<(Duration, usize)> = (0..relays)
                .map(|relay| (rtt(place, &layout.nodes[relay]), relay))
                .collect();
            near.sort();
            for (rtt, relay) in near.into_iter().take(REACH) {
                layout.link(relay, edge, split(rtt, rng), profile.clone());
            }
        }
        layout
    }

    fn add(&mut self, node: Placed) {
        if node.role == Role::Relay {
            self.relays += 1;
        }
        self.by_name.insert(node.name.clone(), self.nodes.len());
        self.nodes.push(node);
    }

    /// Adds a link; returns its number.
    pub fn link(&mut self, a: usize, b: usize, delay: [Duration; 2], profile: Profile) -> usize {
        self.links.push(Link {
            a,
            b,
            delay,
            profile,
            net: Net::internet(),
        });
        self.links.len() - 1
    }

    /// Whether a node is an edge.
    pub fn is_edge(&self, node: usize) -> bool {
        node >= self.relays
    }

    /// The node of this name.
    pub fn find(&self, name: &NodeId) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    /// The node of this name. Panics if there is none.
    pub fn index(&self, name: &NodeId) -> usize {
        self.find(name).expect("a node of the layout")
    }

    /// A node's name.
    pub fn name(&self, node: usize) -> &NodeId {
        &self.nodes[node].name
    }
}

/// Gives one direction 45 to 55 % of the round trip, the other one the rest.
fn split(rtt: Duration, rng: &mut Rng) -> [Duration; 2] {
    let there = rtt * (45 + rng.below(11) as u32) / 100;
    [there, rtt - there]
}
