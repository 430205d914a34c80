//! Where a client's address is: by the operator's rules, else by a MaxMind DB file.

use std::{cmp::Reverse, net::IpAddr};

use ipnet::IpNet;
use longspan_proto::ids::Region;
use maxminddb::{Reader, path};

use super::{choice::Place, proxies::network};

/// Finds where a user is.
#[derive(Default)]
pub struct Locator {
    /// The longest prefix first.
    rules: Vec<(IpNet, Vec<Region>)>,
    database: Option<Reader<Vec<u8>>>,
}

impl Locator {
    /// Each rule is `CIDR = REGION REGION…`.
    pub fn new(rules: &[String]) -> Result<Locator, String> {
        let rules = rules.iter().map(|it| rule(it));
        let mut rules: Vec<_> = rules.collect::<Result<_, _>>()?;
        rules.sort_by_key(|(network, _)| Reverse(network.prefix_len()));
        Ok(Locator {
            rules,
            database: None,
        })
    }

    /// Sets the content of a MaxMind DB file.
    pub fn set_database(&mut self, bytes: Vec<u8>) -> Result<(), String> {
        self.database = Some(Reader::from_source(bytes).map_err(|error| error.to_string())?);
        Ok(())
    }

    pub(super) fn locate(&self, address: IpAddr) -> Place {
        if let Some((_, regions)) = self.rules.iter().find(|it| it.0.contains(&address)) {
            return Place::Regions(regions.clone());
        }
        let Some(record) = self
            .database
            .as_ref()
            .and_then(|it| it.lookup(address).ok())
        else {
            return Place::Unknown;
        };
        let degrees = |name: &str| record.decode_path(&path!["location", name]).ok()?;
        let country = record.decode_path::<String>(&path!["country", "iso_code"]);
        match (
            degrees("latitude").zip(degrees("longitude")),
            country.ok().flatten(),
        ) {
            (Some(position), country) => Place::Position(position, country.unwrap_or_default()),
            (None, Some(country)) => Place::Country(country),
            (None, None) => Place::Unknown,
        }
    }
}

fn rule(text: &str) -> Result<(IpNet, Vec<Region>), String> {
    let parts = text.split_once('=').filter(|it| !it.1.trim().is_empty());
    let (block, regions) = parts.ok_or_else(|| format!("{text:?} is not \"CIDR = REGION\""))?;
    let regions = regions.split_whitespace().map(Region::new);
    let regions = regions.collect::<Result<_, _>>();
    Ok((
        network(block.trim())?,
        regions.map_err(|error| error.to_string())?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An IPv4 database of one node (MaxMind DB File Format 2.0): 0.0.0.0/1 has a location, 128.0.0.0/1 only a country.
    fn database() -> Vec<u8> {
        let text = |text: &str| [&[0x40 | text.len() as u8], text.as_bytes()].concat();
        let double = |number: f64| [&[0x68], &number.to_be_bytes()[..]].concat();
        let map = |entries: &[(&str, Vec<u8>)]| {
            let pairs = entries
                .iter()
                .flat_map(|(key, value)| [text(key), value.clone()]);
            [vec![0xe0 | entries.len() as u8], pairs.flatten().collect()].concat()
        };
        let country = |code| ("country", map(&[("iso_code", text(code))]));
        let location = map(&[("latitude", double(1.35)), ("longitude", double(103.82))]);
        let first = map(&[country("SG"), ("location", location)]);
        let metadata = map(&[
            ("binary_format_major_version", vec![0xa1, 2]),
            ("binary_format_minor_version", vec![0xa0]),
            ("build_epoch", vec![0x01, 0x02, 1]),
            ("database_type", text("Test")),
            ("description", map(&[("en", text("Test"))])),
            ("ip_version", vec![0xa1, 4]),
            ("languages", [vec![0x01, 0x04], text("en")].concat()),
            ("node_count", vec![0xc1, 1]),
            ("record_size", vec![0xa1, 24]),
        ]);
        let tree = vec![0, 0, 17, 0, 0, 17 + first.len() as u8];
        let marker = b"\xab\xcd\xefMaxMind.com".to_vec();
        [
            tree,
            vec![0; 16],
            first,
            map(&[country("DE")]),
            marker,
            metadata,
        ]
        .concat()
    }

    #[test]
    fn the_longest_rule_applies_and_then_the_database() {
        let rules = ["10.0.0.0/8 = hk sg", "10.1.0.0/16=sg"].map(String::from);
        let mut locator = Locator::new(&rules).unwrap();
        assert!(locator.set_database(b"no database".to_vec()).is_err());
        locator.set_database(database()).unwrap();
        let locate = |address: &str| locator.locate(address.parse().unwrap());
        let regions =
            |names: &[&str]| Place::Regions(names.iter().map(|it| it.parse().unwrap()).collect());
        assert_eq!(locate("10.2.0.1"), regions(&["hk", "sg"]));
        assert_eq!(locate("10.1.0.1"), regions(&["sg"]));
        assert_eq!(
            locate("100.64.0.1"),
            Place::Position((1.35, 103.82), "SG".into())
        );
        assert_eq!(locate("192.0.2.1"), Place::Country("DE".into()));
        assert_eq!(locate("2001:db8::1"), Place::Unknown);
    }

    #[test]
    fn a_malformed_rule_is_refused() {
        for rule in [
            "10.0.0.0/8",
            "10.0.0.0/8 =",
            "10.0.0.0/33 = hk",
            "10.0.0.0/8 = h/k",
        ] {
            assert!(Locator::new(&[rule.to_owned()]).is_err(), "{rule}");
        }
    }
}
