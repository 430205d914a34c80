//! Chooses the relays of a group.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::{NodeId, Region};
use longspan_topology::graph::Country;

use super::{Backbone, Loads, MEMBERS, Site};

/// What a group's relays have to meet.
#[derive(Debug, Clone, Copy)]
pub struct Requirements<'a> {
    /// The region whose rooms are placed in the group.
    pub region: &'a Region,
    /// The countries in which their logs may be kept; empty: all.
    pub residency: &'a BTreeSet<Country>,
}

impl Requirements<'_> {
    /// Where countries are restricted, a relay of unknown country is excluded.
    pub(super) fn allow(&self, site: &Site) -> bool {
        let is_allowed = |country| self.residency.contains(&country);
        site.usable_disk.is_some()
            && (self.residency.is_empty() || site.country.is_some_and(is_allowed))
    }
}

/// Where most members of a group are, the best first. A closed border stops the group for all who are on the other side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Majority {
    /// In the country of its region, or that country is unknown.
    Home,
    /// In no single country.
    Spread,
    /// In one other country.
    Foreign,
}

impl Majority {
    pub(super) fn of<'a>(
        members: impl Iterator<Item = &'a Site> + Clone,
        home: Option<Country>,
    ) -> Majority {
        let countries = members.filter_map(|site| site.country);
        let has_most =
            |country: &Country| countries.clone().filter(|it| it == country).count() > MEMBERS / 2;
        match countries.clone().find(has_most) {
            most if home.is_none() || most == home => Majority::Home,
            None => Majority::Spread,
            Some(_) => Majority::Foreign,
        }
    }
}

/// The best relay to join `others`: one of the region and in another zone, else of the region, else of the nearest
/// region among those that put the majority in the region's country, or failing that in no other one.
/// Among equals it is the one in the fewest groups, then the first by name.
/// Relays in `excluded` are not chosen.
pub fn choose<'b>(
    backbone: &'b Backbone<'_>,
    requirements: Requirements<'_>,
    others: &[NodeId],
    excluded: &[NodeId],
    loads: &Loads,
) -> Option<&'b Site> {
    let members = Vec::from_iter(others.iter().filter_map(|id| backbone.site(id)));
    let zones = BTreeSet::from_iter(members.iter().map(|site| (&site.region, &site.zone)));
    let home = backbone.country(requirements.region);
    let mut rtts: BTreeMap<&Region, u64> = BTreeMap::new();
    let candidates = backbone
        .sites()
        .iter()
        .filter(|site| requirements.allow(site))
        .filter(|site| !others.contains(&site.id) && !excluded.contains(&site.id));
    candidates.min_by_key(|site| {
        let is_abroad = site.region != *requirements.region;
        let rtt_us = *rtts.entry(&site.region).or_insert_with(|| match is_abroad {
            true => backbone.region_rtt_us(requirements.region, &site.region),
            false => 0,
        });
        // Orders two regions of the same distance.
        let region = is_abroad.then_some(&site.region);
        let is_same_zone = zones.contains(&(&site.region, &site.zone));
        let load = loads.get(&site.id).copied().unwrap_or_default();
        let majority = Majority::of(members.iter().copied().chain([*site]), home);
        (
            is_abroad,
            majority,
            rtt_us,
            region,
            is_same_zone,
            load,
            &site.id,
        )
    })
}

/// The members of `count` new groups: three each, or as many as there are relays. `loads` is updated.
pub fn create(
    backbone: &Backbone<'_>,
    requirements: Requirements<'_>,
    count: usize,
    loads: &mut Loads,
) -> Vec<Vec<(NodeId, u64)>> {
    let mut groups = Vec::new();
    for _ in 0..count {
        let (mut names, mut members) = (Vec::new(), Vec::new());
        while members.len() < MEMBERS
            && let Some(site) = choose(backbone, requirements, &names, &[], loads)
            && let Some(disk) = site.usable_disk
        {
            *loads.entry(site.id.clone()).or_default() += 1;
            names.push(site.id.clone());
            members.push((site.id.clone(), disk));
        }
        if members.is_empty() {
            break;
        }
        groups.push(members);
    }
    groups
}
