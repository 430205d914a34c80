//! Metrics by kind, name and label: those that a process shows, and those that the sources record.

use std::fs;

use super::list::Names;
use crate::structure;

/// What Prometheus adds by itself to the series of a histogram.
const OF_HISTOGRAMS: [&str; 2] = ["le", "quantile"];

/// Of the text of `/metrics`.
pub fn shown(text: &str, into: &mut Names) {
    let mut kind = String::new();
    for line in text.lines() {
        if let Some(head) = line.strip_prefix("# TYPE ") {
            let (name, of) = head.split_once(' ').expect("a name and its kind");
            kind = format!("{of} {name}");
            into.insert(kind.clone());
        } else if let (false, Some((_, series))) = (line.starts_with('#'), line.split_once('{')) {
            let labels = labels(series).into_iter();
            let labels = labels.filter(|label| !OF_HISTOGRAMS.contains(label));
            into.extend(labels.map(|label| format!("{kind}{{{label}}}")));
        }
    }
}

/// The names in `a="x",b="y"} 1`.
fn labels(mut series: &str) -> Vec<&str> {
    let mut names = Vec::new();
    while let Some((name, rest)) = series.split_once("=\"") {
        names.push(name);
        // A backslash keeps the next character from ending the value.
        let mut escaped = false;
        let end = rest.find(|character| {
            let ends = character == '"' && !escaped;
            escaped = character == '\\' && !escaped;
            ends
        });
        series = rest[end.expect("a value ends") + 1..].trim_start_matches(',');
    }
    names
}

/// Of the sources: many are shown only once something has gone wrong.
pub fn recorded() -> Names {
    let mut names = Names::new();
    let mut files = Vec::new();
    for place in ["src", "edge", "relay", "roomlog/src", "controller"] {
        structure::sources(&structure::root().join(place), &mut files);
    }
    for file in files {
        let text = fs::read_to_string(&file).expect("a readable source");
        for kind in ["counter", "gauge", "histogram"] {
            for (at, call) in text.match_indices(&format!("{kind}!(")) {
                if !text[..at].ends_with("describe_") {
                    call_of(kind, &text[at + call.len()..], &mut names);
                }
            }
        }
    }
    names
}

/// Of the arguments of `counter!("name", "label" => value, …)`.
fn call_of(kind: &str, arguments: &str, into: &mut Names) {
    // Literals stand between quotes; none of these has one in it.
    let mut parts = arguments.split('"');
    let is_first = parts.next().is_some_and(|before| before.trim().is_empty());
    let Some(name) = parts.next().filter(|_| is_first) else {
        return;
    };
    let name = format!("{kind} {name}");
    into.insert(name.clone());
    let mut depth = 1;
    while let Some(code) = parts.next() {
        for character in code.chars() {
            depth += match character {
                '(' => 1,
                ')' => -1,
                _ => 0,
            };
            if depth == 0 {
                return;
            }
        }
        let Some(literal) = parts.next() else { return };
        let is_label = parts
            .clone()
            .next()
            .is_some_and(|code| code.trim_start().starts_with("=>"));
        if is_label {
            into.insert(format!("{name}{{{literal}}}"));
        }
    }
}

#[test]
fn labels_are_read_whatever_their_values_hold() {
    let text = "# HELP a_total what\n# TYPE a_total counter\na_total{from=\"x,y=\\\"z\\\"\",to=\"b\"} 1\n\n\
                # TYPE b_seconds histogram\nb_seconds_bucket{by=\"c\",le=\"0.1\"} 2\n";
    let mut names = Names::new();
    shown(text, &mut names);
    call_of(
        "gauge",
        "\n  \"c\",\n  \"of\" => \"up\".len(), \"role\" => role\n).set(f(\"x\" => 1))",
        &mut names,
    );
    call_of("gauge", "name, \"of\" => 1)", &mut names);
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let expected = [
        "counter a_total",
        "counter a_total{from}",
        "counter a_total{to}",
        "gauge c",
        "gauge c{of}",
        "gauge c{role}",
        "histogram b_seconds",
        "histogram b_seconds{by}",
    ];
    assert_eq!(names, expected);
}
