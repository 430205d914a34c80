//! The description of an emulated network: the nodes' addresses and regions, the links between
//! regions on each net, and the present faults.
//!
//! Only [`World::read`], [`World::write`] and [`LiveWorld`] do I/O. A simulation uses a [`World`],
//! one [`EmulatedLink`] for each direction, and a [`Player`] of a [`Schedule`]. The file is JSON
//! and may be replaced while nodes run; see [`LiveWorld`].

mod change;
mod link;
mod live;
mod schedule;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use longspan_files::Readers;
use longspan_proto::{
    ids::{Net, NodeId, Region, Zone},
    text,
};
use serde::{Deserialize, Serialize};

pub use change::{Change, ChangeError, Effect, MAX_FAULTS};
pub use link::{Counts, EmulatedLink};
pub use live::{LiveLink, LiveWorld, POLL};
pub use schedule::{Action, MAX_STEPS, Player, Schedule, ScheduleError, Step};

use crate::{
    matrix::{Matrix, Split},
    wan::{Profile, ProfileError, profile_millis},
};

/// One-way delay between two nodes of one region: a city's network.
pub const SAME_REGION: Duration = Duration::from_micros(250);

/// One-way delay between two nodes of one zone: a data centre's network.
pub const SAME_ZONE: Duration = Duration::from_micros(50);

/// An emulated network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct World {
    /// The seed of all random numbers.
    pub seed: u64,
    /// The nodes and their addresses.
    pub nodes: BTreeMap<NodeId, Placement>,
    /// One entry for each direction between two regions on each net.
    #[serde(rename = "ways")]
    pub links: Vec<RegionLink>,
    /// Present faults. The last one that matches a direction applies.
    #[serde(default)]
    pub faults: Vec<Fault>,
}

/// A node's location and addresses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Placement {
    /// Its region.
    pub region: Region,
    /// Its zone, if the region has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// Its addresses on the internet, UDP or TCP.
    pub addrs: Vec<SocketAddr>,
    /// Its addresses on other nets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lines: BTreeMap<Net, Vec<SocketAddr>>,
}

/// One direction between two regions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegionLink {
    /// The sending region.
    pub from: Region,
    /// The receiving region.
    pub to: Region,
    /// The net.
    #[serde(default = "Net::internet")]
    pub net: Net,
    /// One-way delay without jitter.
    #[serde(rename = "one_way_ms", with = "profile_millis")]
    pub one_way: Duration,
    /// Jitter, loss and rate.
    pub profile: Profile,
}

/// A temporary change of one direction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// A node, a zone (`region/zone`) or a region.
    pub from: String,
    /// A node, a zone or a region.
    pub to: String,
    /// The net; `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub net: Option<Net>,
    /// Its effect.
    pub effect: Effect,
}

/// One end of a link.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// The node, if known.
    pub node: Option<NodeId>,
    /// Its region.
    pub region: Region,
    /// Its zone, if known.
    pub zone: Option<Zone>,
}

/// Why a world file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read or written.
    #[error("cannot use the world file {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// The content is invalid.
    #[error("invalid world file {}: {why}", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
}

/// The link profiles of a whole network.
#[derive(Debug, Clone, PartialEq)]
pub enum Everywhere {
    /// The same profile for all links.
    Same(Profile),
    /// [`Profile::china_inbound`] from other countries into China, [`Profile::internet`] elsewhere.
    ChinaInbound,
}

impl Everywhere {
    /// The choice with this profile name.
    pub fn named(name: &str) -> Result<Everywhere, ProfileError> {
        if name == "china-inbound" {
            return Ok(Everywhere::ChinaInbound);
        }
        Profile::named(name).map(Everywhere::Same)
    }

    fn between(&self, from_country: &str, to_country: &str) -> Profile {
        match self {
            Everywhere::Same(profile) => profile.clone(),
            Everywhere::ChinaInbound if from_country != "CN" && to_country == "CN" => {
                Profile::china_inbound()
            }
            Everywhere::ChinaInbound => Profile::internet(),
        }
    }
}

impl World {
    /// A world of `nodes` with the matrix's delays between their regions. `split` divides round
    /// trips into two directions. Regions that are missing in the matrix are treated as one region.
    pub fn new(
        matrix: &Matrix,
        split: Split,
        everywhere: &Everywhere,
        nodes: BTreeMap<NodeId, Placement>,
        seed: u64,
    ) -> World {
        let regions: BTreeSet<&Region> = nodes.values().map(|placed| &placed.region).collect();
        let links = region_links(matrix, split, everywhere, regions);
        World {
            seed,
            nodes,
            links,
            faults: Vec::new(),
        }
    }

    /// A world of regions without nodes, for users that know both ends of each link, such as a
    /// simulation.
    pub fn of_regions(
        matrix: &Matrix,
        split: Split,
        everywhere: &Everywhere,
        regions: &[Region],
        seed: u64,
    ) -> World {
        World {
            seed,
            nodes: BTreeMap::new(),
            links: region_links(matrix, split, everywhere, regions.iter().collect()),
            faults: Vec::new(),
        }
    }

    /// Adds a leased line between two regions: both directions on a separate net.
    pub fn lease(
        &mut self,
        net: &Net,
        between: [&Region; 2],
        one_way: Duration,
        profile: &Profile,
    ) {
        let [a, b] = between;
        self.links
            .extend([(a, b), (b, a)].map(|(from, to)| RegionLink {
                from: from.clone(),
                to: to.clone(),
                net: net.clone(),
                one_way,
                profile: profile.clone(),
            }));
    }

    /// Adds a net between all regions, with the matrix's delays, and these nodes' addresses on it.
    pub fn add_net(
        &mut self,
        net: &Net,
        matrix: &Matrix,
        everywhere: &Everywhere,
        addrs: &BTreeMap<NodeId, SocketAddr>,
    ) {
        let regions = self.nodes.values().map(|placed| &placed.region).collect();
        for link in region_links(matrix, Split::Half, everywhere, regions) {
            self.links.push(RegionLink {
                net: net.clone(),
                ..link
            });
        }
        for (node, placed) in &mut self.nodes {
            placed
                .lines
                .extend(addrs.get(node).map(|addr| (net.clone(), vec![*addr])));
        }
    }

    /// Whether a link or a node is on this net.
    pub fn has_net(&self, net: &Net) -> bool {
        *net == Net::internet()
            || self.links.iter().any(|link| link.net == *net)
            || self
                .nodes
                .values()
                .any(|placed| placed.lines.contains_key(net))
    }

    /// Reads and checks a world file.
    pub fn read(path: &Path) -> Result<World, Error> {
        let read = || -> io::Result<String> { Ok(text::decode(&fs::read(path)?)?) };
        let text = read().map_err(|source| Error::Io {
            path: path.to_owned(),
            source,
        })?;
        let parse = |why| Error::Parse {
            path: path.to_owned(),
            why,
        };
        let world: World = serde_json::from_str(&text).map_err(|error| parse(error.to_string()))?;
        world.check().map_err(parse)?;
        Ok(world)
    }

    /// Checks the values and references. The error names the wrong one.
    pub fn check(&self) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for link in &self.links {
            let RegionLink { from, to, net, .. } = link;
            let refused = |why: &dyn std::fmt::Display| format!("{from} → {to} ({net}): {why}");
            link.profile.check().map_err(|error| refused(&error))?;
            if !seen.insert((from, to, net)) {
                return Err(refused(&"is listed twice"));
            }
        }
        for link in &self.links {
            if !seen.contains(&(&link.to, &link.from, &link.net)) {
                return Err(format!(
                    "link {} → {} ({}) is missing, but its reverse direction is listed",
                    link.to, link.from, link.net
                ));
            }
        }
        let regions: BTreeSet<_> = self.nodes.values().map(|placed| &placed.region).collect();
        let internet = Net::internet();
        for (from, to) in regions
            .iter()
            .flat_map(|a| regions.iter().map(move |b| (*a, *b)))
        {
            if from != to && !seen.contains(&(from, to, &internet)) {
                return Err(format!(
                    "{from} and {to} have nodes, but no link between them ({internet})"
                ));
            }
        }
        for fault in &self.faults {
            let Fault { from, to, .. } = fault;
            if let Some(name) = [from, to].into_iter().find(|name| !self.knows(name)) {
                let unknown = ChangeError::Unknown(name.clone());
                return Err(format!("fault {from} → {to}: {unknown}"));
            }
            let effect = fault.effect.check();
            effect.map_err(|error| format!("fault {from} → {to}: {error}"))?;
        }
        Ok(())
    }

    /// Replaces the file atomically.
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        let error = |source| Error::Io {
            path: path.to_owned(),
            source,
        };
        let text = serde_json::to_vec_pretty(self).map_err(|why| error(why.into()))?;
        longspan_files::replace(path, &text, Readers::Usual).map_err(error)
    }

    /// The node with this address, and the address's net.
    pub fn at(&self, addr: SocketAddr) -> Option<(Endpoint, Net)> {
        self.nodes.iter().find_map(|(node, placed)| {
            let net = if placed.addrs.contains(&addr) {
                Net::internet()
            } else {
                let line = placed.lines.iter().find(|(_, addrs)| addrs.contains(&addr));
                line?.0.clone()
            };
            Some((placed.endpoint(node), net))
        })
    }

    /// One-way delay without jitter, and profile, between two endpoints over a net. Within a region
    /// all nets are local. Between two regions a leased line only carries packets if it connects
    /// them.
    pub fn between(&self, from: &Endpoint, to: &Endpoint, net: &Net) -> (Duration, Profile) {
        let link = self
            .links
            .iter()
            .find(|link| link.from == from.region && link.to == to.region && link.net == *net);
        let is_local = from.region == to.region || *net == Net::internet();
        let (one_way, profile) = match link {
            Some(link) => (link.one_way, link.profile.clone()),
            None if is_local && from.shares_zone(to) => (SAME_ZONE, Profile::default()),
            None if is_local => (SAME_REGION, Profile::default()),
            None => (SAME_REGION, Profile::blackhole()),
        };
        let fault = self.faults.iter().rev().find(|fault| {
            let matches_net = fault.net.as_ref().is_none_or(|of| of == net);
            matches_net && from.is(&fault.from) && to.is(&fault.to)
        });
        match fault {
            Some(fault) => fault.effect.over(one_way, profile),
            None => (one_way, profile),
        }
    }

    /// Whether a node, a zone or a region has this name.
    pub fn knows(&self, name: &str) -> bool {
        self.names().contains(name)
    }

    /// The names of all regions, zones and nodes.
    pub fn names(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for link in &self.links {
            names.extend([link.from.to_string(), link.to.to_string()]);
        }
        for (node, placed) in &self.nodes {
            names.extend([node.to_string(), placed.region.to_string()]);
            names.extend(placed.endpoint(node).zone_name());
        }
        names
    }
}

/// The links between all of `regions` on the internet.
fn region_links(
    matrix: &Matrix,
    split: Split,
    everywhere: &Everywhere,
    regions: BTreeSet<&Region>,
) -> Vec<RegionLink> {
    let pairs = regions
        .iter()
        .flat_map(|from| regions.iter().map(move |to| (*from, *to)))
        .filter(|(from, to)| from != to);
    let links = pairs.filter_map(|(from, to)| {
        let country = |region: &Region| matrix.places()[region].country.as_str();
        Some(RegionLink {
            one_way: matrix.one_way(from, to, split)?,
            profile: everywhere.between(country(from), country(to)),
            net: Net::internet(),
            from: from.clone(),
            to: to.clone(),
        })
    });
    links.collect()
}

impl Placement {
    /// A node in a region that is only on the internet.
    pub fn new(region: Region, addrs: Vec<SocketAddr>) -> Placement {
        Placement {
            region,
            zone: None,
            addrs,
            lines: BTreeMap::new(),
        }
    }

    /// The node as an endpoint.
    pub fn endpoint(&self, node: &NodeId) -> Endpoint {
        Endpoint {
            node: Some(node.clone()),
            region: self.region.clone(),
            zone: self.zone.clone(),
        }
    }
}

impl Endpoint {
    /// An endpoint of which only the region is known.
    pub fn in_region(region: Region) -> Endpoint {
        Endpoint {
            node: None,
            region,
            zone: None,
        }
    }

    /// Whether `name` is this node, its zone or its region.
    pub fn is(&self, name: &str) -> bool {
        self.region.as_str() == name
            || self.node.as_deref() == Some(name)
            || self.zone_name().is_some_and(|zone| zone == name)
    }

    fn shares_zone(&self, other: &Endpoint) -> bool {
        self.region == other.region && self.zone.is_some() && self.zone == other.zone
    }

    fn zone_name(&self) -> Option<String> {
        let zone = self.zone.as_ref()?;
        Some(format!("{}/{zone}", self.region))
    }
}

#[cfg(test)]
mod tests;
