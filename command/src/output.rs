//! Prints responses as JSON or as tables, and parses values of options.

pub use longspan_api::text::{counted, with_net};
use std::{
    borrow::Borrow,
    fmt::Display,
    io::{ErrorKind, Write, stdout},
    time::Duration,
};

use clap::ValueEnum;
use longspan_api::HopNets;
use longspan_proto::ids::NodeId;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Tables and text
    #[default]
    Table,
    /// JSON, for scripts
    Json,
}

/// A column: its heading, and the JSON pointer (RFC 6901) of its values.
pub type Column = (&'static str, &'static str);

/// Formats a table with a row for each item: `table! { node in &nodes; "ID" => node.id, … }`.
#[macro_export]
macro_rules! table {
    ($item:pat in $items:expr; $($heading:literal => $cell:expr,)+) => {{
        let mut rows = vec![vec![$($heading.to_owned()),+]];
        for $item in $items {
            rows.push(vec![$($crate::output::text(&$cell)),+]);
        }
        $crate::output::table(&rows)
    }};
}

/// Formats labelled values, one per line: `fields! { "ID" => node.id, … }`.
#[macro_export]
macro_rules! fields {
    ($($label:literal => $value:expr,)+) => {
        $crate::output::table(&[$(vec![concat!($label, ":").to_owned(), $crate::output::text(&$value)]),+])
    };
}

/// Prints a response. JSON is passed on unchanged, with the fields that this version does not know.
pub fn show<T: DeserializeOwned>(
    format: Format,
    response: &Value,
    render: impl FnOnce(T) -> String,
) -> Outcome {
    match format {
        Format::Json => json(response),
        Format::Table => print(&render(decode(response)?)),
    }
}

/// Reads a response as its type.
pub fn decode<T: DeserializeOwned>(response: &Value) -> Outcome<T> {
    T::deserialize(response)
        .map_err(|why| Failure::failed(format!("unexpected response from the controller: {why}")))
}

/// Prints to standard output. A closed pipe (`| head`) is not an error.
pub fn print(text: &str) -> Outcome {
    match stdout().lock().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(Failure::failed(format!(
            "cannot write to standard output: {error}"
        ))),
        _ => Ok(()),
    }
}

/// Prints a list of objects.
pub fn list(format: Format, items: &[Value], columns: &[Column]) -> Outcome {
    if format == Format::Json {
        return json(&Value::Array(items.to_vec()));
    }
    let mut rows = vec![columns.iter().map(|(name, _)| (*name).to_owned()).collect()];
    rows.extend(items.iter().map(|item| {
        let cells = columns.iter();
        cells
            .map(|(_, pointer)| cell(item.pointer(pointer)))
            .collect::<Vec<String>>()
    }));
    print(&table(&rows))
}

/// Prints one object: as JSON, or as a table with a line for each value.
pub fn object(format: Format, item: &Value) -> Outcome {
    if format == Format::Json {
        return json(item);
    }
    let mut rows = Vec::new();
    flatten("", item, &mut rows);
    print(&table(&rows))
}

/// Prints formatted JSON.
pub fn json(value: &Value) -> Outcome {
    let text = serde_json::to_string_pretty(value).map_err(Failure::failed)?;
    print(&format!("{text}\n"))
}

/// The items of an answer, which is an array or has one.
pub fn items(answer: Value) -> Vec<Value> {
    match answer {
        Value::Array(items) => items,
        Value::Object(fields) => fields
            .into_iter()
            .find_map(|(_, value)| match value {
                Value::Array(items) => Some(items),
                _ => None,
            })
            .unwrap_or_default(),
        _ => Vec::new(),
    }
}

/// Formats any value for a table.
pub fn text(value: &impl Serialize) -> String {
    cell(Some(&json!(value)))
}

/// Formats a JSON value for a table.
pub fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) if text.is_empty() => "-".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Bool(yes)) => if *yes { "yes" } else { "no" }.to_owned(),
        Some(Value::Number(number)) => match number.as_f64() {
            Some(float) if number.is_f64() => {
                let text = format!("{float:.3}");
                text.trim_end_matches('0').trim_end_matches('.').to_owned()
            }
            _ => number.to_string(),
        },
        Some(Value::Array(items)) if items.is_empty() => "-".to_owned(),
        Some(Value::Array(items)) if items.iter().all(|item| !item.is_object()) => {
            let cells: Vec<String> = items.iter().map(|item| cell(Some(item))).collect();
            cells.join(", ")
        }
        Some(Value::Array(items)) => items.len().to_string(),
        Some(other) => other.to_string(),
    }
}

/// Formats items with a separator between them.
pub fn join(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(separator)
}

/// Formats a path in the given order.
pub fn join_path(nodes: &[NodeId]) -> String {
    match nodes {
        [] => "no path".to_owned(),
        nodes => nodes.join(" → "),
    }
}

/// Formats a path in the direction of the frames. The API lists nodes from the one next to `receiver` to the
/// publisher.
pub fn frame_path(nodes: &[NodeId], receiver: &str) -> String {
    frame_path_over(nodes, receiver, &HopNets::new())
}

/// [`frame_path`] with the networks of its hops.
pub fn frame_path_over(nodes: &[NodeId], receiver: &str, nets: &HopNets) -> String {
    let mut names: Vec<&str> = nodes.iter().rev().map(NodeId::as_str).collect();
    if names.last().is_some_and(|last| *last != receiver) {
        names.push(receiver);
    }
    join_path_over(&names, nets)
}

/// [`join_path`] with the networks of its hops: `a → b (line) → c` if a sends to b over `line`.
pub fn join_path_over(nodes: &[impl Borrow<str>], nets: &HopNets) -> String {
    let Some(first) = nodes.first() else {
        return join_path(&[]);
    };
    let hops = nodes.windows(2).map(|hop| {
        let net = nets.get(hop[0].borrow());
        format!(
            " → {}",
            with_net(hop[1].borrow(), net.map_or("internet", String::as_str))
        )
    });
    first.borrow().to_owned() + &hops.collect::<String>()
}

/// Formats a ratio as a percentage, without the sign.
pub fn percent(ratio: f64) -> String {
    format!("{:.1}", ratio * 100.0)
}

/// Formats a Unix time in ms as UTC (RFC 3339).
pub fn utc_time(unix_ms: u64) -> String {
    longspan_proto::time::Utc(unix_ms).to_string()
}

/// Parses a duration with its unit: 300ms, 90s, 1.5s, 30m, 8h, 90d.
pub fn duration(text: &str) -> Result<Duration, String> {
    let split = text.find(|c: char| c != '.' && !c.is_ascii_digit());
    let (number, unit) = text.split_at(split.unwrap_or(text.len()));
    let seconds = match unit {
        "ms" => 0.001,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3_600.0,
        "d" => 86_400.0,
        _ => {
            return Err(
                "expected a number with a unit, such as 300ms, 90s, 30m, 8h or 90d".to_owned(),
            );
        }
    };
    number
        .parse::<f64>()
        .ok()
        .and_then(|number| Duration::try_from_secs_f64(number * seconds).ok())
        .ok_or_else(|| format!("{number:?} is not a number"))
}

/// Parses a finite number, as JSON has no others.
pub fn number(text: &str) -> Result<f64, String> {
    let number = text.parse().ok();
    let number = number.filter(|number: &f64| number.is_finite());
    number.ok_or_else(|| format!("{text:?} is not a number"))
}

/// Formats a duration for [`duration`], in the largest unit without a fraction.
pub fn short_duration(ms: u64) -> String {
    let units = [(3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let fits = units
        .iter()
        .find(|(unit, _)| ms > 0 && ms.is_multiple_of(*unit));
    fits.map_or_else(
        || format!("{ms}ms"),
        |(unit, name)| format!("{}{name}", ms / unit),
    )
}

/// Parses a number of bytes with an optional binary unit: 65536, 64k, 2M, 1G.
pub fn size(text: &str) -> Result<u64, String> {
    let split = text.find(|c: char| !c.is_ascii_digit());
    let (number, unit) = text.split_at(split.unwrap_or(text.len()));
    let shift = match unit {
        "" => 0,
        "k" | "K" => 10,
        "m" | "M" => 20,
        "g" | "G" => 30,
        _ => return Err("expected a size such as 65536, 64k, 2M or 1G".to_owned()),
    };
    let number = number.parse::<u64>().ok();
    let bytes = number.and_then(|number| number.checked_mul(1 << shift));
    bytes.ok_or_else(|| format!("{text:?} is not a number of bytes"))
}

/// Formats a number of bytes for [`size`].
pub fn short_size(bytes: u64) -> String {
    let units = [(1 << 30, "G"), (1 << 20, "M"), (1 << 10, "k")];
    let fits = units
        .iter()
        .find(|(unit, _)| bytes > 0 && bytes.is_multiple_of(*unit));
    fits.map_or_else(
        || bytes.to_string(),
        |(unit, name)| format!("{}{name}", bytes / unit),
    )
}

fn flatten(prefix: &str, value: &Value, rows: &mut Vec<Vec<String>>) {
    let under = |name: &str| {
        if prefix.is_empty() {
            name.to_owned()
        } else {
            format!("{prefix}.{name}")
        }
    };
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                flatten(&under(name), value, rows);
            }
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            for (index, item) in items.iter().enumerate() {
                flatten(&under(&index.to_string()), item, rows);
            }
        }
        other => rows.push(vec![prefix.to_owned(), cell(Some(other))]),
    }
}

/// Aligns the columns, with two spaces between them.
pub fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns)
        .map(|column| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        })
        .collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(cell);
            let padding = width - cell.chars().count() + 2;
            line.extend(std::iter::repeat_n(' ', padding));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let rows = [
            vec!["ID".to_owned(), "UP".to_owned()],
            vec!["hk-relay-1".to_owned(), "yes".to_owned()],
        ];
        assert_eq!(table(&rows), "ID          UP\nhk-relay-1  yes\n");
    }

    #[test]
    fn paths_are_in_the_direction_of_the_frames() {
        let printed = |nodes| frame_path(&decode::<Vec<_>>(&nodes).unwrap(), "sg-edge-1");
        assert_eq!(
            printed(json!(["sg-relay-1", "hk-relay-1"])),
            "hk-relay-1 → sg-relay-1 → sg-edge-1"
        );
        assert_eq!(
            printed(json!(["sg-edge-1"])),
            "sg-edge-1",
            "what is published there"
        );
        assert_eq!(printed(json!([])), "no path");
    }

    #[test]
    fn times_are_utc() {
        assert_eq!(utc_time(0), "1970-01-01T00:00:00Z");
        // 2000-02-29 and the second before 2026-01-01.
        assert_eq!(utc_time(951_782_400_000), "2000-02-29T00:00:00Z");
        assert_eq!(utc_time(1_767_225_599_000), "2025-12-31T23:59:59Z");
    }

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(duration("300ms"), Ok(Duration::from_millis(300)));
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1_500)));
        assert_eq!(duration("8h"), Ok(Duration::from_secs(28_800)));
        assert!(duration("300").is_err());
        assert!(duration("fast").is_err());
        assert!(duration("-1s").is_err());
    }

    #[test]
    fn sizes_and_durations_can_be_parsed_again() {
        for (text, bytes) in [
            ("0", 0),
            ("1000", 1_000),
            ("64k", 65_536),
            ("2M", 2 << 20),
            ("1G", 1 << 30),
        ] {
            assert_eq!(size(text), Ok(bytes));
            assert_eq!(short_size(bytes), text);
        }
        for odd in ["", "k", "1.5M", "-1", "64kb", "99999999999G"] {
            assert!(size(odd).is_err(), "{odd}");
        }
        for (ms, text) in [
            (0, "0ms"),
            (1_500, "1500ms"),
            (90_000, "90s"),
            (86_400_000, "24h"),
        ] {
            assert_eq!(short_duration(ms), text);
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)));
        }
    }

    #[test]
    fn values_are_formatted_for_tables() {
        assert_eq!(cell(None), "-");
        assert_eq!(cell(Some(&json!(true))), "yes");
        assert_eq!(cell(Some(&json!(38.500_04))), "38.5");
        assert_eq!(cell(Some(&json!(["a", "b"]))), "a, b");
        assert_eq!(cell(Some(&json!([{}, {}]))), "2");
        assert_eq!(items(json!({"nodes": [1]})), [json!(1)]);
        let mut rows = Vec::new();
        flatten("", &json!({"a": {"b": 1}, "c": [{"d": 2}]}), &mut rows);
        assert_eq!(rows, [["a.b", "1"], ["c.0.d", "2"]]);
    }
}
