//! Where the nodes are, and what they measure of their links. Relays have the lowest numbers.

use std::time::Duration;

use longspan_lab::matrix::Matrix;
use longspan_proto::{
    control::{self, LinkReport, NodeNet, Role},
    ids::{Net, Region},
    version,
};

/// A region has at least this many relays, so that its placement groups are complete.
const RELAYS_PER_REGION: usize = 3;

pub struct Layout {
    pub relays: usize,
    pub edges: usize,
    matrix: Matrix,
    regions: Vec<Region>,
}

impl Layout {
    pub fn new(relays: usize, edges: usize) -> Layout {
        let matrix = Matrix::bundled();
        let regions = matrix.places().keys().take(relays / RELAYS_PER_REGION);
        Layout {
            relays,
            edges,
            regions: regions.cloned().collect(),
            matrix,
        }
    }

    /// An edge is in the region of its best relay.
    fn region(&self, node: usize) -> &Region {
        &self.regions[node % self.relays % self.regions.len()]
    }

    fn name(&self, node: usize) -> String {
        let role = if node < self.relays { "relay" } else { "edge" };
        format!("{}-{role}-{node}", self.region(node))
    }

    pub fn number(name: &str) -> Option<usize> {
        name.rsplit('-').next()?.parse().ok()
    }

    /// The relays of an edge: two of its region.
    fn attached(&self, edge: usize) -> [usize; 2] {
        let (best, regions) = (edge % self.relays, self.regions.len());
        let next = Some(best + regions).filter(|it| *it < self.relays);
        [best, next.unwrap_or(best % regions)]
    }

    /// The relays of an edge, or the edges of a relay.
    pub fn attachments(&self, node: usize) -> Vec<usize> {
        if node >= self.relays {
            return self.attached(node).into();
        }
        let edges = self.relays..self.relays + self.edges;
        edges
            .filter(|it| self.attached(*it).contains(&node))
            .collect()
    }

    /// Nothing connects to its addresses.
    pub fn node(&self, node: usize) -> control::Node {
        let (id, region) = (self.name(node), self.region(node));
        let place = &self.matrix.places()[region];
        let mut info = control::Node {
            boot_id: node as u64 + 1,
            region: region.to_string(),
            zone: region.to_string(),
            country: place.country.clone(),
            city: place.city.clone(),
            latitude: place.lat,
            longitude: place.lon,
            admin_url: "http://127.0.0.1:9090".into(),
            version: version::RELEASE.into(),
            ..control::Node::default()
        };
        if node < self.relays {
            info.set_role(Role::Relay);
            info.quic_addresses = vec!["192.0.2.1:7443".into()];
        } else {
            info.set_role(Role::Edge);
            info.http_url = format!("https://{id}.example.com");
            info.rtmp_url = format!("rtmp://{id}.example.com");
            info.attached = self.attached(node).map(|it| self.name(it)).into();
        }
        info.nets = vec![NodeNet {
            net: Net::internet().to_string(),
            addresses: info.quic_addresses.clone(),
            tcp: true,
        }];
        control::Node { id, ..info }
    }

    /// The round trip of a pair is up to 30 % longer than the mean of its regions.
    pub fn link(&self, from: usize, to: usize) -> LinkReport {
        let mean = self.matrix.rtt(self.region(from), self.region(to));
        let percent = 100 + ((from + 1) * (to + 1) % 31) as u32;
        let rtt = (mean.unwrap_or_default() + Duration::from_millis(1)) * percent / 100;
        let rtt_us = rtt.as_micros() as u64;
        LinkReport {
            from: self.name(from),
            net: Net::internet().to_string(),
            up: true,
            raw_delay_us: rtt_us as i64 / 2,
            rtt_us,
            jitter_p95_us: rtt_us / 50,
            sends_by: "streams".into(),
            state: "ok".into(),
            transport: "udp".into(),
            ..LinkReport::default()
        }
    }
}
