//! docs/reference/metrics.md, from the `describe_*!` calls in the sources.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    fs,
};

use crate::{promises, structure};

const INTRODUCTION: &str = "\
# Metrics reference

<!-- Generated from the metric descriptions in the code by tests/tests/reference/metrics.rs. Do not edit. -->

Every process serves Prometheus metrics at `/metrics` on `admin.listen`. Most series appear only once they have a
value. A metric whose meaning depends on the role has one row for each meaning.

| Name | Type | Unit | Labels | Roles | Description |
|---|---|---|---|---|---|
";

/// Source directories, and the roles that run their code. An edge embeds a forwarding node.
const ROLES: [(&str, &[&str]); 6] = [
    ("controller", &["controller"]),
    ("edge", &["edge"]),
    ("lib/telemetry", &["relay", "edge"]),
    ("relay", &["relay", "edge"]),
    ("roomlog", &["relay"]),
    ("src", &["controller", "relay", "edge"]),
];

/// Lines of `TYPE NAME` and `TYPE NAME{LABEL}`, which `promises` compares with running processes.
const LISTED: &str = include_str!("../promises/lists/metrics.txt");

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Metric {
    name: String,
    kind: &'static str,
    unit: &'static str,
    description: String,
}

#[test]
fn the_metrics_reference_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    for (metric, roles) in described() {
        let (name, kind) = (&metric.name, metric.kind);
        let prefix = format!("{kind} {name}{{");
        let labels: Vec<String> = LISTED
            .lines()
            .filter_map(|line| line.strip_prefix(&prefix)?.strip_suffix('}'))
            .map(|label| format!("`{label}`"))
            .collect();
        let _ = writeln!(
            page,
            "| `{name}` | {kind} | {} | {} | {} | {}. |",
            metric.unit,
            labels.join(", "),
            Vec::from_iter(roles).join(", "),
            metric.description.trim_end_matches('.')
        );
    }
    super::check("docs/reference/metrics.md", &page);
}

#[test]
fn every_metric_has_a_description() {
    let described: BTreeSet<String> = described()
        .into_keys()
        .filter(|metric| !metric.description.is_empty())
        .map(|metric| format!("{} {}", metric.kind, metric.name))
        .collect();
    let recorded = promises::metrics::recorded();
    let missing: Vec<&String> = recorded
        .iter()
        .filter(|name| !name.contains('{') && !described.contains(*name))
        .collect();
    assert!(missing.is_empty(), "no describe_*! call for {missing:?}");
}

/// Every described metric, with the roles that export it.
fn described() -> BTreeMap<Metric, BTreeSet<&'static str>> {
    let mut metrics = BTreeMap::<_, BTreeSet<_>>::new();
    for (directory, roles) in ROLES {
        let mut files = Vec::new();
        structure::sources(&structure::root().join(directory), &mut files);
        for file in files {
            let source = fs::read_to_string(file).expect("a readable source");
            for kind in ["counter", "gauge", "histogram"] {
                for call in source.split(&format!("describe_{kind}!(")).skip(1) {
                    metrics.entry(parse(kind, call)).or_default().extend(roles);
                }
            }
        }
    }
    metrics
}

/// Parses `"name", [Unit::…,] "description"`. Neither literal may contain a quote.
fn parse(kind: &'static str, arguments: &str) -> Metric {
    let parts: Vec<&str> = arguments.splitn(5, '"').collect();
    let unit = [("Unit::Seconds", "seconds"), ("Unit::Bytes", "bytes")]
        .into_iter()
        .find(|(code, _)| parts[2].contains(code));
    Metric {
        name: parts[1].to_owned(),
        kind,
        unit: unit.map_or("", |(_, unit)| unit),
        description: parts[3].split("\\\n").map(str::trim_start).collect(),
    }
}
