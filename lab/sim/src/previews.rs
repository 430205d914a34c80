//! Compares the dry run of each kind of override, and of its removal, with the paths that frames then take.

use std::time::Duration;

use longspan_core::state::{
    OverrideAction::{self, Clear, Set},
    OverrideRequest,
    key::{Link, Scope, Target},
    query,
    resource::OverrideKind,
};
use longspan_lab::wan::Profile;
use longspan_proto::ids::NodeId;

use crate::{Layout, Rng, Setup, Tables, World};

/// Most tracks have moved within this time, and new measurements have not yet moved others.
const MOVING: Duration = Duration::from_secs(5);
/// Links are measured and edges have attached within this time.
const SETTLING: Duration = Duration::from_secs(25);
const REGIONS: usize = 5;

/// An override that was set or removed, and what that did to each viewer's stream.
#[derive(Debug)]
pub struct Trial {
    /// Its kind, below [`KINDS`].
    pub kind: usize,
    /// What was requested.
    pub request: OverrideRequest,
    /// The paths of the streams.
    pub paths: Vec<Paths>,
}

impl Trial {
    /// The relay, if it is about a drain, and whether that begins.
    pub fn drained(&self) -> Option<(&NodeId, bool)> {
        match &self.request.target {
            Target::Node(relay) if self.kind == KINDS - 1 => {
                Some((relay, matches!(self.request.action, Set(_))))
            }
            _ => None,
        }
    }
}

/// The paths of one stream to one edge.
#[derive(Debug)]
pub struct Paths {
    /// Before the request.
    pub before: Vec<NodeId>,
    /// By the dry run. None: it does not list the stream.
    pub foreseen: Option<Vec<NodeId>>,
    /// Soon after the request.
    pub soon: Vec<NodeId>,
    /// When everything has settled.
    pub taken: Vec<NodeId>,
    /// One of its edges has changed its relays, by measurements that the dry run could not have.
    pub is_reattached: bool,
}

/// Runs a class from each edge to all others, and sets and removes one override after another on a random path.
pub fn trials(seed: u64) -> Vec<Trial> {
    let mut rng = Rng::new(seed);
    let relays = REGIONS + rng.below(4) as usize;
    let layout = Layout::drawn_with(REGIONS, relays, &Profile::clean(), &mut rng);
    // Clocks that drift change the measured delays, and so move paths by themselves.
    let setup = Setup {
        clocks: false,
        ..Setup::new(rng.any(), Tables::Controllers(1))
    };
    let mut world = World::new(layout, setup);
    world.run(SETTLING);
    let edges = relays..relays + REGIONS;
    for origin in edges.clone() {
        let stream = world.add_stream(origin, false);
        world.publish(stream);
        for edge in edges.clone().filter(|edge| *edge != origin) {
            world.view(edge, stream, 0);
        }
    }
    world.run(SETTLING);
    let mut trials = Vec::new();
    for kind in 0..KINDS {
        let path = world.viewers[rng.below(world.viewers.len() as u64) as usize]
            .seen
            .path
            .clone();
        let (target, set) = override_of(&world, kind, &path, &mut rng);
        trials.extend(
            [Set(set), Clear].map(|action| apply(&mut world, kind, target.clone(), action)),
        );
    }
    trials
}

/// The number of overrides that [`trials`] applies.
pub const KINDS: usize = 10;

/// `path` leads from one edge to another.
fn override_of(
    world: &World,
    kind: usize,
    path: &[NodeId],
    rng: &mut Rng,
) -> (Target, OverrideKind) {
    let region = |id: &NodeId| world.layout.nodes[world.layout.index(id)].region.clone();
    let (first, last, edge) = (&path[1], &path[path.len() - 2], &path[path.len() - 1]);
    let relays = world.layout.nodes[..world.layout.relays].iter();
    let elsewhere =
        Vec::from_iter(relays.filter(|it| it.region != region(first) && it.region != region(last)));
    let other = &elsewhere[rng.below(elsewhere.len() as u64) as usize].name;
    let [node, of_region]: [&dyn Fn(&NodeId) -> Scope; 2] =
        [&|id| Scope::Node(id.clone()), &|id| {
            Scope::Region(region(id))
        }];
    let link = |scope: &dyn Fn(&NodeId) -> Scope| Link {
        from: scope(first),
        to: scope(&path[2]),
        net: None,
    };
    let pin = |scope: &dyn Fn(&NodeId) -> Scope, from, nodes: &[&NodeId]| {
        let nodes = nodes.iter().map(|id| scope(id)).collect();
        (
            Target::Pin(scope(from), scope(first)),
            OverrideKind::Pin { nodes },
        )
    };
    let drain = OverrideKind::Drain { deadline_ms: 0 };
    match kind {
        0 => (Target::Cordon(link(node)), OverrideKind::Cordon),
        1 => (Target::Cordon(link(of_region)), OverrideKind::Cordon),
        2 => (
            Target::Cost(link(node)),
            OverrideKind::CostAdded { added_us: 500_000 },
        ),
        3 => (
            Target::Cost(link(of_region)),
            OverrideKind::CostFactor { factor: 20.0 },
        ),
        4 => (
            Target::Price(link(node)),
            OverrideKind::Price { price: 1.0 },
        ),
        5 => pin(node, last, &[other, first]),
        6 => pin(node, edge, &[last, other, first]),
        7 => pin(of_region, last, &[other, first]),
        8 => (Target::Node(path[2].clone()), OverrideKind::Cordon),
        _ => (Target::Node(last.clone()), drain),
    }
}

/// A request that is refused moves nothing.
fn apply(world: &mut World, kind: usize, target: Target, action: OverrideAction) -> Trial {
    let request = OverrideRequest {
        target,
        action,
        reason: "a trial".into(),
        owner: "operator".into(),
        ttl: None,
        force: true,
        both: false,
    };
    let state = world.leader_state().expect("no controller fails");
    let foreseen = match (&request.target, &request.action) {
        (Target::Node(relay), Set(OverrideKind::Drain { .. })) => {
            query::view_drain(state, relay).map(|it| it.streams)
        }
        _ => query::preview_override(state, &request).map(|it| it.streams),
    };
    let foreseen = foreseen.map_or(Vec::new(), |it| it.streams);
    let before = Vec::from_iter(world.viewers.iter().map(|it| it.seen.path.clone()));
    let relays = |world: &World| {
        let edges = world.layout.relays..world.layout.nodes.len();
        Vec::from_iter(edges.map(|edge| world.attached(edge)))
    };
    let attached = relays(world);
    world.ask_for_override(&request);
    world.run(MOVING);
    let soon = Vec::from_iter(world.viewers.iter().map(|it| it.seen.path.clone()));
    world.run(SETTLING);
    let now_attached = relays(world);
    let is_reattached = |edge: &NodeId| {
        let at = world.layout.index(edge) - world.layout.relays;
        attached[at] != now_attached[at]
    };
    let paths = world.viewers.iter().zip(before).zip(soon);
    let paths = paths.map(|((viewer, before), soon)| {
        let (stream, edge) = (
            &world.streams[viewer.stream].name,
            world.layout.name(viewer.node),
        );
        let change = foreseen
            .iter()
            .find(|it| it.stream == *stream && it.edge == *edge);
        Paths {
            is_reattached: is_reattached(&before[0]) || is_reattached(edge),
            before,
            foreseen: change.map(|it| it.after.clone()),
            soon,
            taken: viewer.seen.path.clone(),
        }
    });
    Trial {
        kind,
        paths: paths.collect(),
        request,
    }
}
