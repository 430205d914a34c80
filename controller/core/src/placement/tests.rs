use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::{NodeId, Region};
use longspan_topology::graph::Country;
use proptest::prelude::*;

use super::*;
use crate::state::resource::{Group, Member};

const ANYWHERE: &BTreeSet<Country> = &BTreeSet::new();

fn name(id: &str) -> NodeId {
    NodeId::new(id).unwrap()
}

fn region(name: &str) -> Region {
    Region::new(name).unwrap()
}

/// `hk-a-1` is a relay in zone `a` of `hk`.
fn site(id: &str) -> Site {
    let parts: Vec<&str> = id.split('-').collect();
    let (lat, lon) = match parts[0] {
        "bj" => (40.0, 116.0),
        "gz" => (23.0, 113.0),
        "hk" => (22.0, 114.0),
        "sg" => (1.0, 104.0),
        _ => (50.0, 8.0),
    };
    Site {
        id: name(id),
        region: region(parts[0]),
        zone: parts[1].parse().unwrap(),
        country: None,
        lat,
        lon,
        usable_disk: Some(7),
    }
}

fn created(sites: Vec<Site>, of: &str, count: usize) -> Vec<Vec<String>> {
    created_with(sites, of, count, |_, _| None)
}

fn created_with(
    sites: Vec<Site>,
    of: &str,
    count: usize,
    rtt: impl Fn(&NodeId, &NodeId) -> Option<u64>,
) -> Vec<Vec<String>> {
    let requirements = Requirements {
        region: &region(of),
        residency: ANYWHERE,
    };
    let backbone = Backbone::new(sites, rtt);
    let groups = create(&backbone, requirements, count, &mut Loads::new());
    let names = |group: Vec<(NodeId, u64)>| group.iter().map(|(n, _)| n.to_string()).collect();
    groups.into_iter().map(names).collect()
}

#[test]
fn members_come_from_other_zones_then_the_region_then_the_nearest_region() {
    let sites = |ids: &[&str]| ids.iter().map(|id| site(id)).collect::<Vec<_>>();
    let zones = sites(&["hk-a-1", "hk-a-2", "hk-b-1", "hk-c-1", "sg-a-1"]);
    assert_eq!(created(zones, "hk", 1), [["hk-a-1", "hk-b-1", "hk-c-1"]]);
    let one_zone = sites(&["hk-a-1", "hk-a-2", "hk-a-3", "sg-b-1"]);
    assert_eq!(created(one_zone, "hk", 1), [["hk-a-1", "hk-a-2", "hk-a-3"]]);
    // By distance Beijing is nearer to Hong Kong than Singapore is.
    let thin = || sites(&["hk-a-1", "bj-a-1", "sg-a-1", "sg-b-1", "de-a-1"]);
    assert_eq!(created(thin(), "hk", 1), [["hk-a-1", "bj-a-1", "sg-a-1"]]);
    // A measured round trip counts more.
    let measured =
        |a: &NodeId, b: &NodeId| (a.starts_with("hk") && b.starts_with("sg")).then_some(12_000_u64);
    let groups = created_with(thin(), "hk", 1, measured);
    assert_eq!(groups, [["hk-a-1", "sg-a-1", "sg-b-1"]]);
}

/// `gz` is next to `hk`, and in the country of `bj`.
fn with_countries(ids: &[&str]) -> Vec<Site> {
    let one = |id: &&str| {
        let mut site = site(id);
        site.country = Some(match &id[..2] {
            "hk" => *b"HK",
            "sg" => *b"SG",
            _ => *b"CN",
        });
        site
    };
    ids.iter().map(one).collect()
}

#[test]
fn the_majority_is_at_home_or_else_in_no_other_country() {
    let group = |ids: &[&str]| created(with_countries(ids), &ids[0][..2], 1)[0].join(" ");
    assert_eq!(
        group(&["gz-a-1", "hk-a-1", "hk-b-1", "bj-a-1"]),
        "gz-a-1 bj-a-1 hk-a-1"
    );
    assert_eq!(
        group(&["hk-a-1", "gz-a-1", "bj-a-1", "sg-a-1"]),
        "hk-a-1 gz-a-1 sg-a-1"
    );
    assert_eq!(
        group(&["hk-a-1", "gz-a-1", "bj-a-1"]),
        "hk-a-1 gz-a-1 bj-a-1"
    );
}

#[test]
fn a_majority_abroad_is_corrected_once_and_within_the_residency() {
    // The first three are the members.
    let corrected = |ids: &[&str], residency: &BTreeSet<Country>| {
        let mut group = World::new().resource;
        for (member, id) in group.members.iter_mut().zip(ids) {
            member.node = name(id);
        }
        let facts = GroupFacts {
            group: &group,
            member_state: &|_| MemberState::Present,
            report: None,
            backbone: &Backbone::new(with_countries(ids), |_, _| None),
            loads: &Loads::new(),
        };
        let region = &group.region;
        match correct_majority(&facts, Requirements { region, residency }) {
            Step::Change(new, _) => format!("{} for {}", new.members[2].node, new.leaving[0].node),
            _ => "unchanged".into(),
        }
    };
    let abroad = ["hk-a-1", "gz-a-1", "bj-a-1", "sg-a-1"];
    assert_eq!(corrected(&abroad, ANYWHERE), "sg-a-1 for bj-a-1");
    assert_eq!(corrected(&abroad, &[*b"HK", *b"CN"].into()), "unchanged");
    let spread = ["hk-a-1", "gz-a-1", "sg-a-1", "bj-a-1", "hk-b-1"];
    assert_eq!(corrected(&spread[..4], ANYWHERE), "unchanged");
    assert_eq!(corrected(&spread, ANYWHERE), "hk-b-1 for sg-a-1");
    let home = ["hk-a-1", "gz-a-1", "hk-b-1", "hk-c-1"];
    assert_eq!(corrected(&home, ANYWHERE), "unchanged");
}

#[test]
fn only_allowed_relays_are_chosen() {
    assert_eq!(created(Vec::new(), "hk", 4), Vec::<Vec<String>>::new());
    assert_eq!(created(vec![site("hk-a-1")], "hk", 1), [["hk-a-1"]]);
    let mut taken = vec![site("hk-a-1"), site("hk-b-1")];
    taken[0].usable_disk = None;
    assert_eq!(created(taken, "hk", 1), [["hk-b-1"]]);
    let mut sites = vec![site("hk-a-1"), site("hk-b-1"), site("sg-a-1")];
    sites[0].country = Some(*b"HK");
    sites[2].country = Some(*b"SG");
    let backbone = Backbone::new(sites, |_, _| None);
    let requirements = Requirements {
        region: &region("hk"),
        residency: &[*b"SG"].into(),
    };
    let groups = create(&backbone, requirements, 1, &mut Loads::new());
    assert_eq!(
        groups,
        [[(name("sg-a-1"), 7)]],
        "an unknown country is in no set"
    );
}

fn any_sites() -> impl Strategy<Value = Vec<Site>> {
    let one = (0..3_usize, 0..3_usize, 0..8_u32, any::<bool>(), 0..4_u32);
    proptest::collection::vec(one, 0..24).prop_map(|all| {
        let mut sites: BTreeMap<NodeId, Site> = BTreeMap::new();
        for (region, zone, number, usable, _) in all {
            let id = format!(
                "{}-{}-{number}",
                ["bj", "hk", "sg"][region],
                ["a", "b", "c"][zone]
            );
            let mut site = site(&id);
            site.usable_disk = usable.then_some(u64::from(number) + 1);
            sites.insert(site.id.clone(), site);
        }
        sites.into_values().collect()
    })
}

proptest! {
    #[test]
    fn new_groups_are_spread_over_usable_relays_and_zones(sites in any_sites(), count in 1..20_usize) {
        let groups = created(sites.clone(), "hk", count);
        let free: Vec<&Site> = sites.iter().filter(|s| s.usable_disk.is_some()).collect();
        let here: Vec<&&Site> = free.iter().filter(|s| *s.region == *"hk").collect();
        let zones: BTreeSet<_> = here.iter().map(|s| &s.zone).collect();
        let size = free.len().min(MEMBERS);
        prop_assert_eq!(groups.len(), if size == 0 { 0 } else { count });
        let mut loads: BTreeMap<&str, usize> = BTreeMap::new();
        for group in &groups {
            let members: BTreeSet<&str> = group.iter().map(|id| &**id).collect();
            prop_assert_eq!(members.len(), size, "{:?}", group);
            let of = |id: &str| free.iter().find(|s| *s.id == *id).copied();
            let chosen: Vec<&Site> = members.iter().filter_map(|id| of(id)).collect();
            prop_assert_eq!(chosen.len(), size, "all are usable");
            let local: Vec<&&Site> = chosen.iter().filter(|s| *s.region == *"hk").collect();
            prop_assert_eq!(local.len(), here.len().min(MEMBERS), "its own region first");
            let theirs: BTreeSet<_> = local.iter().map(|s| &s.zone).collect();
            prop_assert_eq!(theirs.len(), zones.len().min(local.len()), "zones apart");
            for id in members {
                *loads.entry(id).or_default() += 1;
            }
        }
        // With a single zone, the loads of the region's relays differ by at most one.
        if zones.len() == 1 && here.len() >= MEMBERS {
            let parts: Vec<usize> =
                here.iter().map(|s| loads.get(&*s.id).copied().unwrap_or(0)).collect();
            let (least, most) = (parts.iter().min().unwrap(), parts.iter().max().unwrap());
            prop_assert!(most - least <= 1, "{:?}", parts);
        }
        let mut turned = sites;
        turned.reverse();
        prop_assert_eq!(created(turned, "hk", count), groups, "the same in whatever order");
    }
}

/// An event around one group.
#[derive(Debug, Clone)]
enum Op {
    Die(usize),
    /// The relay returns, with its own disk if `true`, else with a new one.
    Return(usize, bool),
    Drain(usize, bool),
    /// The leader receives the newest resource.
    Deliver,
    /// The group changes one member if it can.
    ChangeMember,
    /// The leader reports to the controller.
    Report,
    /// The controller decides the next step.
    Decide,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        2 => (0..6_usize).prop_map(Op::Die),
        3 => (0..6_usize, any::<bool>()).prop_map(|(r, b)| Op::Return(r, b)),
        1 => (0..6_usize, any::<bool>()).prop_map(|(r, b)| Op::Drain(r, b)),
        4 => Just(Op::Deliver),
        6 => Just(Op::ChangeMember),
        4 => Just(Op::Report),
        6 => Just(Op::Decide),
    ]
}

#[derive(Debug, Clone)]
struct Relay {
    up: bool,
    disk: u64,
    draining: bool,
}

/// A model of a group that changes its members as `roomlog/src/group` does, of relays that come and go, and of
/// the controller.
struct World {
    relays: BTreeMap<NodeId, Relay>,
    resource: Group,
    /// All members that the group ever had.
    all_members: BTreeMap<u64, Member>,
    voters: BTreeSet<u64>,
    learners: BTreeSet<u64>,
    /// The members in the newest resource that the leader has.
    wanted: Vec<u64>,
    reported: Option<LeaderReport>,
    last_disk: u64,
}

const RELAYS: [&str; 6] = ["hk-a-1", "hk-a-2", "hk-b-1", "hk-c-1", "sg-a-1", "bj-a-1"];

impl World {
    fn new() -> World {
        let relay = |n: usize| Relay {
            up: true,
            disk: n as u64 + 1,
            draining: false,
        };
        let names = RELAYS.iter().enumerate();
        let members: Vec<Member> = [0, 2, 3]
            .into_iter()
            .zip(1..)
            .map(|(relay, number)| Member {
                number,
                node: name(RELAYS[relay]),
                disk: relay as u64 + 1,
            })
            .collect();
        World {
            relays: names.map(|(n, id)| (name(id), relay(n))).collect(),
            all_members: members.iter().map(|m| (m.number, m.clone())).collect(),
            resource: Group {
                tenant: None,
                residency: BTreeSet::new(),
                region: region("hk"),
                era: 1,
                revision: 1,
                members,
                born: vec![1, 2, 3],
                leaving: Vec::new(),
                next: 4,
            },
            voters: [1, 2, 3].into(),
            learners: BTreeSet::new(),
            wanted: vec![1, 2, 3],
            reported: None,
            last_disk: 100,
        }
    }

    fn is_alive(&self, number: u64) -> bool {
        let member = &self.all_members[&number];
        let relay = &self.relays[&member.node];
        relay.up && relay.disk == member.disk
    }

    fn has_quorum(&self) -> bool {
        let alive = self.voters.iter().filter(|n| self.is_alive(**n));
        alive.count() * 2 > self.voters.len()
    }

    fn apply(&mut self, op: &Op) {
        match *op {
            Op::Die(relay) => self.relay(relay).up = false,
            Op::Return(at, same) => {
                self.last_disk += 1;
                let disk = self.last_disk;
                let relay = self.relay(at);
                if !relay.up {
                    relay.up = true;
                    relay.disk = if same { relay.disk } else { disk };
                }
            }
            Op::Drain(relay, draining) => self.relay(relay).draining = draining,
            Op::Deliver => self.wanted = self.resource.members.iter().map(|m| m.number).collect(),
            Op::ChangeMember => self.change_member(),
            Op::Report => self.report(),
            Op::Decide => self.decide(),
        }
    }

    fn relay(&mut self, at: usize) -> &mut Relay {
        self.relays.get_mut(&name(RELAYS[at])).unwrap()
    }

    fn change_member(&mut self) {
        if !self.has_quorum() {
            return;
        }
        let is_wanted = |n: &u64| self.wanted.contains(n);
        if let Some(learner) = self.learners.iter().find(|n| !is_wanted(n)).copied() {
            self.learners.remove(&learner);
            return;
        }
        let belongs = |n: &&u64| self.voters.contains(n) || self.learners.contains(n);
        if let Some(new) = self.wanted.iter().find(|n| !belongs(n)).copied() {
            self.learners.insert(new);
            return;
        }
        let spare = self.voters.iter().find(|n| !is_wanted(n)).copied();
        let ready = self.learners.iter().find(|n| self.is_alive(**n)).copied();
        match (ready, spare) {
            (Some(new), _) => {
                self.learners.remove(&new);
                self.voters.insert(new);
            }
            (None, Some(spare)) if self.learners.is_empty() => {
                // The group must keep a majority.
                let rest = self.voters.iter().filter(|n| **n != spare);
                if rest.filter(|n| self.is_alive(**n)).count() * 2 < self.voters.len() {
                    return;
                }
            }
            _ => return,
        }
        if let Some(spare) = spare {
            self.voters.remove(&spare);
        }
    }

    fn report(&mut self) {
        let leader = self.voters.iter().find(|n| self.is_alive(**n)).copied();
        self.reported = leader
            .filter(|_| self.has_quorum())
            .map(|leader| LeaderReport {
                leader,
                voters: self.voters.clone(),
                learners: self.learners.clone(),
            });
    }

    fn decide(&mut self) {
        let member_state = |member: &Member| {
            let relay = &self.relays[&member.node];
            match relay {
                Relay { up: false, .. } => MemberState::Gone,
                relay if relay.disk != member.disk => MemberState::LostDisk,
                Relay { draining: true, .. } => MemberState::Draining,
                _ => MemberState::Present,
            }
        };
        let sites = self
            .relays
            .iter()
            .filter(|(_, relay)| relay.up)
            .map(|(id, relay)| Site {
                usable_disk: (!relay.draining).then_some(relay.disk),
                ..site(id)
            });
        let backbone = Backbone::new(sites, |_, _| None);
        let facts = GroupFacts {
            group: &self.resource,
            member_state: &member_state,
            report: self.reported.as_ref(),
            backbone: &backbone,
            loads: &Loads::new(),
        };
        let requirements = Requirements {
            region: &region("hk"),
            residency: ANYWHERE,
        };
        let Step::Change(after, why) = next_step(&facts, requirements) else {
            return;
        };
        let before = &self.resource;
        let reports = self
            .reported
            .as_ref()
            .expect("nothing is changed without a leader");
        assert_eq!(after.revision, before.revision + 1, "{why}");
        assert!(
            (1..=MEMBERS).contains(&after.members.len()),
            "{why}: {after:?}"
        );
        let new: Vec<&Member> = after
            .all()
            .filter(|m| !before.all().any(|b| b == *m))
            .collect();
        assert!(new.len() <= 1, "{why}");
        for member in new {
            assert!(
                !self.all_members.contains_key(&member.number),
                "{why}: {member:?} was there"
            );
            let relay = &self.relays[&member.node];
            assert!(
                relay.up && !relay.draining && relay.disk == member.disk,
                "{why}"
            );
        }
        let nodes: BTreeSet<&NodeId> = after.members.iter().map(|m| &m.node).collect();
        assert_eq!(
            nodes.len(),
            after.members.len(),
            "no relay twice: {after:?}"
        );
        // At most one present voter is leaving.
        let outgoing = after
            .leaving
            .iter()
            .filter(|m| reports.voters.contains(&m.number));
        assert!(outgoing.count() <= 1, "{why}: {after:?}, {reports:?}");
        // A member that may still vote stays in the resource.
        let all: BTreeSet<u64> = after.all().map(|m| m.number).collect();
        let lost = before.all().find(|m| !all.contains(&m.number));
        assert!(lost.is_none_or(|m| !reports.has(m.number)), "{why}");
        self.all_members
            .extend(after.members.iter().map(|m| (m.number, m.clone())));
        self.resource = *after;
    }

    /// Delivers everything repeatedly.
    fn settle(&mut self) {
        for _ in 0..60 {
            for op in [Op::Deliver, Op::ChangeMember, Op::Report, Op::Decide] {
                self.apply(&op);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// In any order of events no change costs the group its majority. Once everything is delivered and there are
    /// enough relays, exactly three live members vote.
    #[test]
    fn group_is_repaired_and_never_loses_its_majority(ops in proptest::collection::vec(op(), 0..120)) {
        let mut world = World::new();
        for op in &ops {
            let before = world.has_quorum();
            world.apply(op);
            if matches!(op, Op::ChangeMember | Op::Decide | Op::Report | Op::Deliver) {
                prop_assert!(!before || world.has_quorum(), "{:?} broke {:?}", op, world.resource);
            }
        }
        if world.has_quorum() {
            for relay in 0..RELAYS.len() {
                world.apply(&Op::Return(relay, true));
                world.apply(&Op::Drain(relay, relay == 1));
            }
            world.settle();
            let resource = &world.resource;
            let members: BTreeSet<u64> = resource.members.iter().map(|m| m.number).collect();
            prop_assert_eq!(&world.voters, &members, "{:?}", resource);
            prop_assert!(world.voters.iter().all(|n| world.is_alive(*n)));
            prop_assert_eq!(members.len(), MEMBERS);
            prop_assert!(resource.leaving.is_empty() && world.learners.is_empty());
            prop_assert!(resource.members.iter().all(|m| m.node != name(RELAYS[1])), "it drains");
        }
    }
}
