//! Encoding of route tables as `control::Table` messages: whole tables, and changes to an earlier
//! one.
//!
//! A message has each name once and refers to it by number. With 256 relays that makes a table a
//! quarter as large, and a change of some paths a few hundred bytes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use longspan_proto::{
    control,
    ids::{NameError, Net, NodeId},
};

use crate::{
    policy::MAX_CLASSES,
    routes::{Extra, Hop, Path, Routes, Version},
};

/// The policy class of rooms without a policy.
const DEFAULT_CLASS: u32 = 0;

/// The paths to each destination.
type PathsByDestination = BTreeMap<NodeId, Vec<Path>>;

/// Capacities in bit/s, by receiver and net.
type Capacities = BTreeMap<(NodeId, Net), u64>;

/// Why a table could not be decoded. The text is sent to the controller (`TableNack`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The table has no version.
    #[error("it has no version")]
    NoVersion,
    /// The message changes another table than the one in use.
    #[error(
        "it is a delta against table {base:?}, but {held:?} is in use; send the complete table"
    )]
    OtherBase {
        /// The version that it changes.
        base: Version,
        /// The version in use.
        held: Version,
    },
    /// A name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A number without a name.
    #[error("{what} {number} is undefined; only {named} are defined")]
    Number {
        /// `node` or `net`.
        what: &'static str,
        /// The number.
        number: u32,
        /// The number of names.
        named: usize,
    },
    /// A path has more or fewer nets than nodes.
    #[error("a path to {destination} has {nodes} nodes and {nets} nets")]
    Uneven {
        /// The path's destination.
        destination: NodeId,
        /// The number of its nodes.
        nodes: usize,
        /// The number of its nets.
        nets: usize,
    },
    /// A policy class has a number above the limit.
    #[error("it has paths of policy class {number}; the limit is {limit}")]
    Class {
        /// The class's number.
        number: u32,
        /// [`MAX_CLASSES`]; class numbers are below it.
        limit: usize,
    },
    /// A destination occurs twice.
    #[error("destination {0} is listed twice")]
    Twice(NodeId),
}

/// The message for a version.
pub fn encode_version(version: Version) -> control::TableVersion {
    control::TableVersion {
        era: version.era,
        election: version.election,
        n: version.n,
    }
}

/// The version in a message.
pub fn decode_version(message: control::TableVersion) -> Version {
    Version {
        era: message.era,
        election: message.election,
        n: message.n,
    }
}

/// The message for a whole table. [`Routes::attached`] is not part of it: it follows from the
/// directory.
pub fn encode(routes: &Routes) -> control::Table {
    let mut names = Names::default();
    let neighbours = names.neighbours(&routes.neighbours);
    let default = names.class(DEFAULT_CLASS, None, &routes.paths);
    let others = routes.classes.iter();
    let others = others.filter_map(|(class, paths)| names.class((*class).into(), None, paths));
    let (extra, classes) = default.into_iter().chain(others).partition(is_extra);
    control::Table {
        version: Some(encode_version(routes.version)),
        base: None,
        neighbours: Some(neighbours),
        classes,
        extra,
        extra_numbers: extra_numbers(routes),
        full: names.full(&routes.full),
        classes_gone: Vec::new(),
        capacities: names.capacities(&BTreeMap::new(), &routes.capacities),
        cordoned: names.cordoned(&routes.cordoned),
        nodes: names.nodes.list,
        nets: names.nets.list,
    }
}

/// The message that changes the table `base` into `routes`.
pub fn encode_change(base: &Routes, routes: &Routes) -> control::Table {
    let mut names = Names::default();
    let is_changed = base.neighbours != routes.neighbours;
    let neighbours = is_changed.then(|| names.neighbours(&routes.neighbours));
    let default = names.class(DEFAULT_CLASS, Some(&base.paths), &routes.paths);
    let others = routes.classes.iter();
    let others = others
        .filter_map(|(class, paths)| names.class((*class).into(), base.classes.get(class), paths));
    let (extra, classes) = default.into_iter().chain(others).partition(is_extra);
    let removed = base.classes.keys();
    let removed = removed.filter(|it| !routes.classes.contains_key(it) && !Extra::has_number(**it));
    control::Table {
        version: Some(encode_version(routes.version)),
        base: Some(encode_version(base.version)),
        neighbours,
        classes,
        extra,
        extra_numbers: extra_numbers(routes),
        full: names.full(&routes.full),
        classes_gone: removed.map(|class| (*class).into()).collect(),
        capacities: names.capacities(&base.capacities, &routes.capacities),
        cordoned: names.cordoned(&routes.cordoned),
        nodes: names.nodes.list,
        nets: names.nets.list,
    }
}

fn is_extra(routes: &control::ClassRoutes) -> bool {
    routes.class as usize >= MAX_CLASSES
}

fn extra_numbers(routes: &Routes) -> Vec<u32> {
    let numbers = routes.classes.keys().filter(|it| Extra::has_number(**it));
    numbers.map(|number| (*number).into()).collect()
}

/// The table in a message; a change is applied to `held`, the table in use. The result must pass
/// [`check`](crate::tables::check) before it is used.
pub fn decode(message: &control::Table, held: &Routes) -> Result<Routes, DecodeError> {
    let version = decode_version(message.version.ok_or(DecodeError::NoVersion)?);
    let base = message.base.map(decode_version);
    if let Some(base) = base.filter(|base| *base != held.version) {
        let held = held.version;
        return Err(DecodeError::OtherBase { base, held });
    }
    let names = NameTable {
        nodes: parse_all(&message.nodes)?,
        nets: parse_all(&message.nets)?,
    };
    let neighbours = match (&message.neighbours, base) {
        (Some(neighbours), _) => names.nodes(&neighbours.nodes)?,
        (None, Some(_)) => held.neighbours.clone(),
        (None, None) => Vec::new(),
    };
    let (mut paths, mut classes) = match base {
        Some(_) => (held.paths.clone(), held.classes.clone()),
        None => Default::default(),
    };
    classes.retain(|class, _| match Extra::has_number(*class) {
        true => message.extra_numbers.contains(&(*class).into()),
        false => !message.classes_gone.contains(&(*class).into()),
    });
    let mut seen = HashSet::new();
    let of_classes = message.classes.iter().map(|it| (it, MAX_CLASSES));
    for (changes, limit) in of_classes.chain(message.extra.iter().map(|it| (it, 1 << u8::BITS))) {
        let class = decode_class(changes.class, limit)?;
        let paths = match changes.class {
            DEFAULT_CLASS => &mut paths,
            _ => classes.entry(class).or_default(),
        };
        names.apply_class(changes, &mut seen, paths)?;
    }
    let capacities = match (&message.capacities, base) {
        (Some(capacities), _) => names.capacities(capacities)?,
        (None, Some(_)) => held.capacities.clone(),
        (None, None) => BTreeMap::new(),
    };
    let full = message.full.iter();
    let full = full.map(|link| Ok((names.node(link.from)?, names.node(link.to)?)));
    let cordoned = message.cordoned.iter();
    let cordoned = cordoned.map(|link| Ok((names.node(link.from)?, names.net(link.net)?)));
    Ok(Routes {
        version,
        neighbours,
        paths,
        classes,
        full: full.collect::<Result<_, DecodeError>>()?,
        capacities,
        cordoned: cordoned.collect::<Result<_, DecodeError>>()?,
        ..Routes::default()
    })
}

fn decode_class(number: u32, limit: usize) -> Result<u8, DecodeError> {
    let class = u8::try_from(number).ok();
    let class = class.filter(|class| usize::from(*class) < limit);
    class.ok_or(DecodeError::Class { number, limit })
}

/// The names in a message, by number.
struct NameTable {
    nodes: Vec<NodeId>,
    nets: Vec<Net>,
}

impl NameTable {
    fn node(&self, number: u32) -> Result<NodeId, DecodeError> {
        lookup("node", &self.nodes, number)
    }

    fn net(&self, number: u32) -> Result<Net, DecodeError> {
        lookup("net", &self.nets, number)
    }

    fn nodes(&self, numbers: &[u32]) -> Result<Vec<NodeId>, DecodeError> {
        numbers.iter().map(|number| self.node(*number)).collect()
    }

    fn capacities(&self, message: &control::Capacities) -> Result<Capacities, DecodeError> {
        let links = message.links.iter().map(|link| {
            let net = self.net(link.net)?;
            Ok(((self.node(link.to)?, net), link.bps))
        });
        links.collect()
    }

    /// Applies a class's changes to its paths. `seen` has the destinations of the whole message.
    fn apply_class(
        &self,
        changes: &control::ClassRoutes,
        seen: &mut HashSet<(u32, u32)>,
        paths: &mut PathsByDestination,
    ) -> Result<(), DecodeError> {
        for number in &changes.gone {
            paths.remove(&self.node(*number)?);
        }
        for route in &changes.routes {
            let to = self.node(route.destination)?;
            if !seen.insert((changes.class, route.destination)) {
                return Err(DecodeError::Twice(to));
            }
            let new_paths = route.paths.iter().map(|path| self.path(&to, path));
            let new_paths = new_paths.collect::<Result<_, _>>()?;
            paths.insert(to, new_paths);
        }
        Ok(())
    }

    fn path(&self, to: &NodeId, message: &control::Path) -> Result<Path, DecodeError> {
        let nodes = self.nodes(&message.nodes)?;
        let nets = match &message.nets[..] {
            [] if nodes.is_empty() => Vec::new(),
            [] => vec![self.net(0)?; nodes.len()],
            nets => nets
                .iter()
                .map(|net| self.net(*net))
                .collect::<Result<_, _>>()?,
        };
        if nets.len() != nodes.len() {
            return Err(DecodeError::Uneven {
                destination: to.clone(),
                nodes: nodes.len(),
                nets: nets.len(),
            });
        }
        let hops = nodes.into_iter().zip(nets);
        Ok(Path {
            hops: hops.map(|(node, net)| Hop { node, net }).collect(),
            cost_us: message.cost_us,
        })
    }
}

fn parse_all<T: std::str::FromStr<Err = NameError>>(names: &[String]) -> Result<Vec<T>, NameError> {
    names.iter().map(|name| name.parse()).collect()
}

fn lookup<T: Clone>(what: &'static str, names: &[T], number: u32) -> Result<T, DecodeError> {
    let found = names.get(number as usize).cloned();
    found.ok_or(DecodeError::Number {
        what,
        number,
        named: names.len(),
    })
}

/// Assigns numbers to names in the order of their first use.
#[derive(Default)]
struct Numbers {
    list: Vec<String>,
    known: HashMap<String, u32>,
}

impl Numbers {
    fn number_of(&mut self, name: &str) -> u32 {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        let number = self.list.len() as u32;
        self.list.push(name.to_owned());
        self.known.insert(name.to_owned(), number);
        number
    }
}

/// The names of a message that is being encoded.
#[derive(Default)]
struct Names {
    nodes: Numbers,
    nets: Numbers,
}

impl Names {
    fn neighbours(&mut self, nodes: &[NodeId]) -> control::Neighbours {
        let numbers = nodes.iter().map(|node| self.nodes.number_of(node));
        control::Neighbours {
            nodes: numbers.collect(),
        }
    }

    fn full(&mut self, links: &BTreeSet<(NodeId, NodeId)>) -> Vec<control::FullLink> {
        let link = |(from, to): &(NodeId, NodeId)| control::FullLink {
            from: self.nodes.number_of(from),
            to: self.nodes.number_of(to),
        };
        links.iter().map(link).collect()
    }

    fn cordoned(&mut self, links: &BTreeSet<(NodeId, Net)>) -> Vec<control::CordonedLink> {
        let link = |(from, net): &(NodeId, Net)| control::CordonedLink {
            from: self.nodes.number_of(from),
            net: self.nets.number_of(net),
        };
        links.iter().map(link).collect()
    }

    /// `None` if they have not changed.
    fn capacities(&mut self, base: &Capacities, now: &Capacities) -> Option<control::Capacities> {
        let link = |((to, net), bps): (&(NodeId, Net), &u64)| control::Capacity {
            to: self.nodes.number_of(to),
            net: self.nets.number_of(net),
            bps: *bps,
        };
        (base != now).then(|| control::Capacities {
            links: now.iter().map(link).collect(),
        })
    }

    /// A class's paths, or only the changes to those of `base`. `None` if there are no changes,
    /// except for a new class.
    fn class(
        &mut self,
        class: u32,
        base: Option<&PathsByDestination>,
        paths: &PathsByDestination,
    ) -> Option<control::ClassRoutes> {
        let before = |to: &NodeId| base.and_then(|base| base.get(to));
        let changed = paths.iter().filter(|(to, paths)| before(to) != Some(paths));
        let routes: Vec<_> = changed.map(|(to, paths)| self.route(to, paths)).collect();
        let removed = base.into_iter().flat_map(BTreeMap::keys);
        let removed = removed.filter(|to| !paths.contains_key(*to));
        let gone: Vec<u32> = removed.map(|to| self.nodes.number_of(to)).collect();
        let is_new = base.is_none() && class != DEFAULT_CLASS;
        let is_needed = is_new || !routes.is_empty() || !gone.is_empty();
        is_needed.then_some(control::ClassRoutes {
            class,
            routes,
            gone,
        })
    }

    fn route(&mut self, to: &NodeId, paths: &[Path]) -> control::Route {
        let destination = self.nodes.number_of(to);
        let paths = paths.iter().map(|path| self.path(path)).collect();
        control::Route { destination, paths }
    }

    fn path(&mut self, path: &Path) -> control::Path {
        let nodes = path.hops.iter().map(|hop| self.nodes.number_of(&hop.node));
        let nodes = nodes.collect();
        let mut nets: Vec<u32> = path
            .hops
            .iter()
            .map(|hop| self.nets.number_of(&hop.net))
            .collect();
        if nets.iter().all(|net| *net == 0) {
            nets.clear();
        }
        let cost_us = path.cost_us;
        control::Path {
            nodes,
            nets,
            cost_us,
        }
    }
}

#[cfg(test)]
mod tests;
