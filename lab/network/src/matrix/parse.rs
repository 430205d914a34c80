//! Parses the two tables of a matrix.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::ids::Region;

use super::cells::{Row, Table};

/// Longest valid round trip; a higher value is probably in a wrong unit. The highest one of the
/// bundled matrix is 444 ms, and a geostationary satellite has about 600 ms.
pub const MAX_RTT: Duration = Duration::from_secs(10);

/// The location of a region.
#[derive(Debug, Clone, PartialEq)]
pub struct Place {
    /// ISO 3166-1 alpha-2.
    pub country: String,
    /// The city's name.
    pub city: String,
    /// Degrees north.
    pub lat: f64,
    /// Degrees east.
    pub lon: f64,
}

/// Why a table is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The header is missing.
    #[error(
        "{table}: missing header; add a first line that starts with {wanted:?} above {found:?}"
    )]
    Header {
        /// The table.
        table: &'static str,
        /// The first line.
        found: String,
        /// The beginning of the header.
        wanted: &'static str,
    },
    /// A line has too few or too many fields.
    #[error(
        "{table}, line {line}: {found} fields, expected {wanted} (in comma-separated files write 12.5, not 12,5)"
    )]
    Fields {
        /// The table.
        table: &'static str,
        /// The line, counted from 1.
        line: usize,
        /// Their number.
        found: usize,
        /// The required number.
        wanted: usize,
    },
    /// A field is invalid.
    #[error("{table}, line {line}: {what} {value:?} {why}")]
    Value {
        /// The table.
        table: &'static str,
        /// The line, counted from 1.
        line: usize,
        /// The field.
        what: String,
        /// Its value.
        value: String,
        /// The reason.
        why: String,
    },
    /// A region occurs twice.
    #[error("{table}, line {line}: region {region} is listed twice")]
    Twice {
        /// The table.
        table: &'static str,
        /// The line, counted from 1.
        line: usize,
        /// The region.
        region: Region,
    },
    /// A region has no location.
    #[error("{table}, line {line}: unknown region {region:?}; known regions: {known}")]
    Unknown {
        /// The table.
        table: &'static str,
        /// The line, counted from 1.
        line: usize,
        /// The region.
        region: String,
        /// All known regions.
        known: String,
    },
    /// A round trip is missing.
    #[error("rtt: the pair {from} – {to} is missing")]
    Missing {
        /// The first region.
        from: Region,
        /// The second region.
        to: Region,
    },
    /// The two figures of a pair differ.
    #[error("rtt: {from} – {to} is {there} ms in one direction and {back} ms in the other")]
    Asymmetric {
        /// The first region.
        from: Region,
        /// The second region.
        to: Region,
        /// The figure in the row of `from`.
        there: String,
        /// The figure in the row of `to`.
        back: String,
    },
}

pub(super) fn region_named<'a>(
    places: &'a BTreeMap<Region, Place>,
    name: &str,
) -> Option<&'a Region> {
    let name = name.trim().to_ascii_lowercase();
    places
        .get_key_value(name.as_str())
        .map(|(region, _)| region)
}

/// Each region's place.
pub(super) fn places(text: &str) -> Result<BTreeMap<Region, Place>, Error> {
    const TABLE: &str = "regions";
    const HEADER: [&str; 5] = ["region", "country", "city", "lat", "lon"];
    let table = Table::read(text, |cells| cells == HEADER)
        .ok_or_else(|| no_header(TABLE, text, "region,country,city,lat,lon"))?;
    let mut places = BTreeMap::new();
    for Row { line, cells } in table.rows {
        let [region, country, city, lat, lon] = &cells[..] else {
            return Err(fields(TABLE, line, &cells, HEADER.len()));
        };
        let value = |what: &str, value: &str, why: String| Error::Value {
            table: TABLE,
            line,
            what: what.to_owned(),
            value: value.to_owned(),
            why,
        };
        let degrees = |what: &str, text: &str, limit: f64| match text.parse::<f64>() {
            Ok(degrees) if degrees.abs() <= limit => Ok(degrees),
            _ => Err(value(
                what,
                text,
                format!("is not a number of degrees up to {limit}"),
            )),
        };
        if country.len() != 2 || !country.bytes().all(|b| b.is_ascii_uppercase()) {
            return Err(value(
                "country",
                country,
                "is not two capital letters (ISO 3166-1)".to_owned(),
            ));
        }
        let place = Place {
            country: country.clone(),
            city: city.clone(),
            lat: degrees("lat", lat, 90.0)?,
            lon: degrees("lon", lon, 180.0)?,
        };
        let region = Region::new(region)
            .map_err(|error| value("region", region, format!("is not a valid name: {error}")))?;
        if places.insert(region.clone(), place).is_some() {
            return Err(Error::Twice {
                table: TABLE,
                line,
                region,
            });
        }
    }
    Ok(places)
}

/// The round trip from each region of the table to each.
pub(super) fn round_trips(
    text: &str,
    places: &BTreeMap<Region, Place>,
) -> Result<BTreeMap<(Region, Region), Duration>, Error> {
    const TABLE: &str = "rtt";
    let is_corner = |cell: &String| cell.eq_ignore_ascii_case("region");
    let is_header = |cells: &[String]| {
        let filled: Vec<&String> = cells.iter().filter(|cell| !cell.is_empty()).collect();
        let known = |name: &&String| region_named(places, name).is_some();
        // Spreadsheets often leave the corner empty.
        filled.len() > 1 && (cells.iter().any(is_corner) || filled[1..].iter().all(known))
    };
    let Table {
        separator,
        mut header,
        mut rows,
    } = Table::read(text, is_header).ok_or_else(|| no_header(TABLE, text, "region,"))?;
    // The column of the rows' names may stand anywhere.
    if let Some(corner) = header.cells.iter().position(is_corner) {
        for row in [&mut header].into_iter().chain(&mut rows) {
            row.cells[..=corner].rotate_right(1);
        }
    }
    let region = |line: usize, name: &str| {
        region_named(places, name).ok_or_else(|| Error::Unknown {
            table: TABLE,
            line,
            region: name.to_owned(),
            known: places
                .keys()
                .map(Region::as_str)
                .collect::<Vec<_>>()
                .join(", "),
        })
    };
    let twice = |line: usize, region: &Region| Error::Twice {
        table: TABLE,
        line,
        region: region.clone(),
    };
    let names = header
        .cells
        .iter()
        .skip(1)
        .take_while(|name| !name.is_empty());
    let mut columns: Vec<&Region> = Vec::new();
    for name in names {
        let region = region(header.line, name)?;
        if columns.contains(&region) {
            return Err(twice(header.line, region));
        }
        columns.push(region);
    }
    let mut rtt = BTreeMap::new();
    for Row { line, cells } in rows {
        if cells
            .iter()
            .skip(columns.len() + 1)
            .any(|cell| !cell.is_empty())
        {
            return Err(fields(TABLE, line, &cells, columns.len() + 1));
        }
        let from = region(line, &cells[0])?;
        for (&to, cell) in columns.iter().zip(&cells[1..]) {
            let trip = round_trip(from, to, cell, separator).map_err(|why| match why {
                None => Error::Missing {
                    from: from.clone(),
                    to: to.clone(),
                },
                Some(why) => Error::Value {
                    table: TABLE,
                    line,
                    what: format!("{from} – {to}"),
                    value: cell.clone(),
                    why,
                },
            })?;
            if rtt.insert((from.clone(), to.clone()), trip).is_some() {
                return Err(twice(line, from));
            }
        }
    }
    check_symmetry(&columns, &rtt)?;
    Ok(rtt)
}

/// One cell; `Err` says what is wrong with it, or nothing where it is empty.
fn round_trip(
    from: &Region,
    to: &Region,
    cell: &str,
    separator: u8,
) -> Result<Duration, Option<String>> {
    let refused = |why: &str| Err(Some(why.to_owned()));
    match (cell, from == to) {
        ("" | "-", true) => return Ok(Duration::ZERO),
        ("", false) => return Err(None),
        _ => {}
    }
    let ms = milliseconds(cell, separator)?;
    if ms < 0.0 {
        return refused("is negative");
    }
    // NaN lies in no range.
    if !(0.0..=MAX_RTT.as_secs_f64() * 1_000.0).contains(&ms) {
        return refused("is longer than 10,000 ms");
    }
    if from == to && ms != 0.0 {
        return refused("must be 0 from a region to itself");
    }
    if from != to && ms == 0.0 {
        return refused("must not be 0 between different regions");
    }
    Ok(Duration::from_secs_f64(ms / 1_000.0))
}

/// `12.5`, `12,5` or `12.5 ms`.
fn milliseconds(cell: &str, separator: u8) -> Result<f64, String> {
    let lower = cell.to_ascii_lowercase();
    let number = lower.strip_suffix("ms").unwrap_or(&lower).trim_end();
    if let Some((whole, part)) = number.split_once(['.', ',']) {
        // Where commas separate cells, a point is no thousands separator.
        let is_decimal = separator == b',' && !number.contains(',');
        let thousands = whole.parse().is_ok_and(|n: u32| (1..=10).contains(&n))
            && part.len() == 3
            && part.bytes().all(|b| b.is_ascii_digit());
        if !is_decimal && thousands {
            return Err(format!(
                "may mean {whole}{part} or {whole}.{part} ms; write {whole}{part} or {whole}.{}",
                &part[..2]
            ));
        }
    }
    let number = number.replace(',', ".").parse();
    number.map_err(|_| "is not a number of milliseconds".to_owned())
}

fn check_symmetry(
    regions: &[&Region],
    rtt: &BTreeMap<(Region, Region), Duration>,
) -> Result<(), Error> {
    let ms = |duration: &Duration| format!("{}", duration.as_secs_f64() * 1_000.0);
    for &from in regions {
        for &to in regions {
            let there = rtt.get(&(from.clone(), to.clone()));
            let back = rtt.get(&(to.clone(), from.clone()));
            let (from, to) = (from.clone(), to.clone());
            match (there, back) {
                (Some(there), Some(back)) if there == back => {}
                (Some(there), Some(back)) => {
                    return Err(Error::Asymmetric {
                        from,
                        to,
                        there: ms(there),
                        back: ms(back),
                    });
                }
                _ => return Err(Error::Missing { from, to }),
            }
        }
    }
    Ok(())
}

fn no_header(table: &'static str, text: &str, wanted: &'static str) -> Error {
    let first = text.lines().find(|line| !line.trim().is_empty());
    Error::Header {
        table,
        found: first.unwrap_or_default().chars().take(60).collect(),
        wanted,
    }
}

fn fields(table: &'static str, line: usize, cells: &[String], wanted: usize) -> Error {
    let last = cells.iter().rposition(|cell| !cell.is_empty());
    Error::Fields {
        table,
        line,
        found: last.map_or(0, |last| last + 1),
        wanted,
    }
}
