//! Checks a room's residency against the countries where relays are.

use std::collections::BTreeSet;

use longspan_topology::graph::Country;

/// What people write for a country, and its code (ISO 3166-1).
const MISTAKEN: [(&Country, &Country); 8] = [
    (b"UK", b"GB"),
    (b"EN", b"GB"),
    (b"EL", b"GR"),
    (b"CH", b"CN"),
    (b"JA", b"JP"),
    (b"KO", b"KR"),
    (b"SP", b"ES"),
    (b"VI", b"VN"),
];

/// Why a residency is most likely a mistake: no relay could carry the room's tracks, or a country is misnamed.
/// `relays`: the countries of all relays; none: there are no relays yet, so nothing can be said.
pub fn mistake(
    residency: &BTreeSet<Country>,
    relays: Option<&BTreeSet<Country>>,
) -> Option<String> {
    let relays = relays?;
    let absent: Vec<&Country> = residency.difference(relays).collect();
    let meant = absent.iter().find_map(|country| {
        let mut known = MISTAKEN.iter().filter(|(mistaken, _)| mistaken == country);
        known.find(|(_, meant)| relays.contains(*meant))
    });
    if let Some((mistaken, meant)) = meant {
        let (mistaken, meant) = (list([*mistaken]), list([*meant]));
        return Some(format!("no relay is in {mistaken}; did you mean {meant}?"));
    }
    if residency.is_empty() || absent.len() < residency.len() {
        return None;
    }
    let there = match relays.is_empty() {
        true => "no relay has a country configured (node.country)".to_owned(),
        false => format!("relays are in {}", list(relays)),
    };
    let absent = list(absent);
    Some(format!(
        "no relay is in {absent}, so the room's streams could not be delivered; {there}"
    ))
}

fn list<'a>(countries: impl IntoIterator<Item = &'a Country>) -> String {
    let texts = countries
        .into_iter()
        .map(|country| String::from_utf8_lossy(country));
    texts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(residency: &[&Country], relays: &[&Country]) -> Option<String> {
        let set = |countries: &[&Country]| countries.iter().map(|country| **country).collect();
        mistake(&set(residency), Some(&set(relays)))
    }

    #[test]
    fn a_residency_without_any_relay_is_a_mistake() {
        let told = found(&[b"UK"], &[b"GB", b"CN"]).expect("a mistake");
        assert_eq!(told, "no relay is in UK; did you mean GB?");
        assert!(
            found(&[b"CN", b"UK"], &[b"GB", b"CN"]).is_some(),
            "misnamed beside a right one"
        );
        let told = found(&[b"FR"], &[b"GB", b"CN"]).expect("a mistake");
        assert!(told.contains("in FR") && told.contains("CN, GB"), "{told}");
        assert!(
            found(&[b"FR"], &[])
                .expect("a mistake")
                .contains("node.country")
        );
    }

    #[test]
    fn one_relay_in_one_of_the_countries_is_enough() {
        assert_eq!(found(&[b"CN", b"MO"], &[b"CN", b"GB"]), None);
        assert_eq!(found(&[], &[b"CN"]), None);
        assert_eq!(mistake(&BTreeSet::from([*b"FR"]), None), None);
    }
}
