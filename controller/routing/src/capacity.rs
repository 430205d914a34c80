//! Configured link capacities: a default, and rules for nets, regions and single links. The most
//! specific rule applies.

use std::collections::BTreeMap;

use longspan_proto::ids::{NameError, Net, NodeId, Region};

/// Default capacity in Mbit/s. The nodes' congestion control assumes the same.
const DEFAULT_MBPS: f64 = 200.0;
/// Lowest valid capacity in Mbit/s: less cannot carry one audio track with its overhead.
const MIN_MBPS: f64 = 0.1;
/// Highest valid capacity in Mbit/s: five of the fastest network cards (800 Gbit/s).
const MAX_MBPS: f64 = 4_000_000.0;

/// Capacities in bit/s, for each direction of a link.
#[derive(Debug, Clone, PartialEq)]
pub struct Capacities {
    default: u64,
    nets: BTreeMap<Net, u64>,
    /// For links that begin or end in a region.
    regions: BTreeMap<Region, u64>,
    /// By sender, receiver and net; without a net for all nets.
    links: BTreeMap<(NodeId, NodeId, Option<Net>), u64>,
}

/// Why a configured capacity is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum BadCapacity {
    /// The syntax of a rule is wrong.
    #[error(
        "{rule:?}: expected \"link FROM TO = MBPS\", \"link FROM TO over NET = MBPS\", \"net NAME = MBPS\" or \
         \"region NAME = MBPS\""
    )]
    NoRule {
        /// The rule as written.
        rule: String,
    },
    /// A name in a rule is invalid.
    #[error("{rule:?}: {why}")]
    Name {
        /// The rule as written.
        rule: String,
        /// The error.
        why: NameError,
    },
    /// The capacity is out of range.
    #[error("{mbps} Mbit/s is out of range ({MIN_MBPS} to {MAX_MBPS})")]
    Range {
        /// The configured value.
        mbps: f64,
    },
    /// Two rules have the same subject.
    #[error("{rule:?}: another rule already sets the capacity of {subject:?}")]
    Twice {
        /// The second rule as written.
        rule: String,
        /// Their subject.
        subject: String,
    },
}

impl Default for Capacities {
    fn default() -> Capacities {
        Capacities {
            default: (DEFAULT_MBPS * 1e6) as u64,
            nets: BTreeMap::new(),
            regions: BTreeMap::new(),
            links: BTreeMap::new(),
        }
    }
}

impl Capacities {
    /// Parses the configuration: the default in Mbit/s, and rules with the syntax in
    /// [`BadCapacity::NoRule`].
    pub fn read(default_mbps: Option<f64>, rules: &[String]) -> Result<Capacities, BadCapacity> {
        let mut read = Capacities {
            default: bps(default_mbps.unwrap_or(DEFAULT_MBPS))?,
            ..Capacities::default()
        };
        for rule in rules {
            read.rule(rule)?;
        }
        Ok(read)
    }

    fn rule(&mut self, rule: &str) -> Result<(), BadCapacity> {
        let no_rule = || BadCapacity::NoRule { rule: rule.into() };
        let name = |why| BadCapacity::Name {
            rule: rule.into(),
            why,
        };
        let (subject, mbps) = rule.split_once('=').ok_or_else(no_rule)?;
        let capacity = bps(mbps.trim().parse().map_err(|_| no_rule())?)?;
        let words: Vec<&str> = subject.split_whitespace().collect();
        let before = match words[..] {
            ["net", net] => self.nets.insert(net.parse().map_err(name)?, capacity),
            ["region", region] => {
                let region = region.parse().map_err(name)?;
                self.regions.insert(region, capacity)
            }
            ["link", from, to, ref over @ ..] => {
                let net = match over {
                    [] => None,
                    ["over", net] => Some(net.parse().map_err(name)?),
                    _ => return Err(no_rule()),
                };
                let ends = (from.parse().map_err(name)?, to.parse().map_err(name)?);
                self.links.insert((ends.0, ends.1, net), capacity)
            }
            _ => return Err(no_rule()),
        };
        match before {
            None => Ok(()),
            Some(_) => Err(BadCapacity::Twice {
                rule: rule.into(),
                subject: words.join(" "),
            }),
        }
    }

    /// Whether there is any rule.
    pub fn has_rules(&self) -> bool {
        !(self.links.is_empty() && self.nets.is_empty() && self.regions.is_empty())
    }

    /// The default capacity in bit/s.
    pub fn default_bps(&self) -> u64 {
        self.default
    }

    /// A link's capacity in bit/s by the rules; `None` if no rule applies. `regions` are those of
    /// its ends, if known.
    pub fn of(
        &self,
        from: &NodeId,
        to: &NodeId,
        net: &Net,
        regions: [Option<&Region>; 2],
    ) -> Option<u64> {
        let of_link = |net: Option<&Net>| {
            let key = (from.clone(), to.clone(), net.cloned());
            self.links.get(&key).copied()
        };
        let named = !self.links.is_empty();
        let of_link = named.then(|| of_link(Some(net)).or_else(|| of_link(None)));
        let of_regions = regions.into_iter().flatten();
        let of_regions = of_regions.filter_map(|region| self.regions.get(region));
        of_link
            .flatten()
            .or_else(|| self.nets.get(net).copied())
            // The lower one of the two ends' regions.
            .or_else(|| of_regions.min().copied())
    }
}

fn bps(mbps: f64) -> Result<u64, BadCapacity> {
    match (MIN_MBPS..=MAX_MBPS).contains(&mbps) {
        true => Ok((mbps * 1e6) as u64),
        false => Err(BadCapacity::Range { mbps }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(default: Option<f64>, rules: &[&str]) -> Result<Capacities, String> {
        let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
        Capacities::read(default, &rules).map_err(|why| why.to_string())
    }

    #[test]
    fn the_most_particular_rule_counts() {
        let rules = [
            "region cn-beijing = 100",
            "region hk = 50",
            "net leased-1 = 1000",
            "link a b = 20",
            "link a b over leased-1 = 2.5",
        ];
        let read = read(Some(300.0), &rules).unwrap();
        let region = |name: &str| name.parse::<Region>().unwrap();
        let (hk, bj, sg) = (region("hk"), region("cn-beijing"), region("sg"));
        let of = |from: &str, to: &str, net: &str, regions: [Option<&Region>; 2]| {
            let node = |name: &str| NodeId::new(name).unwrap();
            let net = Net::new(net).unwrap();
            let rule = read.of(&node(from), &node(to), &net, regions);
            rule.map(|bps| bps as f64 / 1e6)
        };
        let ends = [Some(&hk), Some(&bj)];
        assert_eq!(of("a", "b", "leased-1", ends), Some(2.5));
        assert_eq!(of("a", "b", "internet", ends), Some(20.0));
        assert_eq!(
            of("b", "a", "leased-1", ends),
            Some(1_000.0),
            "the other direction"
        );
        assert_eq!(
            of("b", "a", "internet", ends),
            Some(50.0),
            "the smaller one"
        );
        assert_eq!(
            of("b", "c", "internet", [Some(&sg), Some(&bj)]),
            Some(100.0)
        );
        assert_eq!(of("b", "c", "internet", [Some(&sg), None]), None);
        assert_eq!(read.default, 300_000_000);
        let plain = Capacities::read(None, &[]).unwrap();
        assert_eq!(plain, Capacities::default());
    }

    #[test]
    fn invalid_rules_are_refused_with_the_rule() {
        let how = "expected \"link FROM TO = MBPS\", \"link FROM TO over NET = MBPS\", \"net NAME \
                   = MBPS\" or \"region NAME = MBPS\"";
        for rule in [
            "hk = 5",
            "net leased-1 5",
            "net leased-1 = fast",
            "link a = 5",
            "link a b via x = 5",
            "zone x = 5",
            "",
        ] {
            assert_eq!(read(None, &[rule]).unwrap_err(), format!("{rule:?}: {how}"));
        }
        for (mbps, shown) in [
            ("0", "0"),
            ("-3", "-3"),
            ("NaN", "NaN"),
            ("1e9", "1000000000"),
        ] {
            let rule = format!("net leased-1 = {mbps}");
            let refused = read(None, &[&rule]).unwrap_err();
            assert_eq!(
                refused,
                format!("{shown} Mbit/s is out of range (0.1 to 4000000)")
            );
        }
        assert_eq!(
            read(Some(0.0), &[]).unwrap_err(),
            "0 Mbit/s is out of range (0.1 to 4000000)"
        );
        assert_eq!(
            read(None, &["link a  b = 5", "link a b = 6"]).unwrap_err(),
            "\"link a b = 6\": another rule already sets the capacity of \"link a b\""
        );
        let bad = read(None, &["region HongKong! = 5"]).unwrap_err();
        assert!(bad.starts_with("\"region HongKong! = 5\": "), "{bad}");
    }
}
