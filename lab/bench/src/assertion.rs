//! `--assert`: a run fails unless its figures satisfy these conditions. Nothing else judges durations.

use std::{fmt, str::FromStr};

use longspan_command::{Failure, Outcome, failure::hint};
use serde_json::Value;

/// A condition for a figure, which is named by its path in the report.
#[derive(Debug, Clone, PartialEq)]
pub struct Assertion {
    figure: String,
    relation: Relation,
    limit: f64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Relation {
    AtMost,
    AtLeast,
    Equal,
}

/// `<=` and `>=` come before `=`, which they contain.
const RELATIONS: [(&str, Relation); 3] = [
    ("<=", Relation::AtMost),
    (">=", Relation::AtLeast),
    ("=", Relation::Equal),
];

impl FromStr for Assertion {
    type Err = String;

    fn from_str(text: &str) -> Result<Assertion, String> {
        const FORM: &str = "expected FIGURE<=NUMBER, FIGURE>=NUMBER or FIGURE=NUMBER";
        let split = |(sign, relation)| Some((text.split_once(sign)?, relation));
        let found = RELATIONS.into_iter().find_map(split);
        let ((figure, limit), relation) = found.ok_or(FORM)?;
        let limit: f64 = limit.trim().parse().map_err(|_| FORM)?;
        let figure = figure.trim().to_owned();
        if figure.is_empty() || !limit.is_finite() {
            return Err(FORM.to_owned());
        }
        Ok(Assertion {
            figure,
            relation,
            limit,
        })
    }
}

impl fmt::Display for Assertion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = RELATIONS
            .iter()
            .find(|(_, relation)| *relation == self.relation);
        let sign = sign.map_or("", |(sign, _)| sign);
        write!(f, "{}{sign}{}", self.figure, self.limit)
    }
}

impl Assertion {
    /// Why a report does not satisfy the assertion.
    fn failure(&self, report: &Value) -> Option<String> {
        let pointer = format!("/{}", self.figure.replace('.', "/"));
        let Some(found) = report.pointer(&pointer) else {
            let mut known = Vec::new();
            figure_names("", report, &mut known);
            let hint = hint(&self.figure, known.iter().map(String::as_str));
            return Some(format!("{self}: no such figure in the report{hint}"));
        };
        let Some(value) = found.as_f64() else {
            return Some(format!("{self}: got {found}, which is not a number"));
        };
        let holds = match self.relation {
            Relation::AtMost => value <= self.limit,
            Relation::AtLeast => value >= self.limit,
            Relation::Equal => value == self.limit,
        };
        (!holds).then(|| format!("{self}: got {found}"))
    }
}

/// Fails with all assertions that a report does not satisfy.
pub fn check(assertions: &[Assertion], report: &Value) -> Outcome {
    let failures: Vec<String> = assertions
        .iter()
        .filter_map(|b| b.failure(report))
        .collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "assertion failed: {}",
        failures.join("; ")
    )))
}

/// The names of all figures.
fn figure_names(prefix: &str, value: &Value, all: &mut Vec<String>) {
    let mut inside = |key: &str, value| figure_names(&format!("{prefix}{key}."), value, all);
    match value {
        Value::Object(fields) => fields.iter().for_each(|(key, value)| inside(key, value)),
        Value::Array(items) => {
            let items = items.iter().enumerate();
            items.for_each(|(pointer, value)| inside(&pointer.to_string(), value));
        }
        Value::Number(_) => all.push(prefix.trim_end_matches('.').to_owned()),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check_all(assertions: &[&str]) -> Result<(), String> {
        let report = json!({
            "full_ms": { "p50": 127.5, "max": 140 }, "lost": 0, "cold_ms": null, "faults": [{ "n": 3 }]
        });
        let assertions: Vec<Assertion> = assertions.iter().map(|b| b.parse().unwrap()).collect();
        check(&assertions, &report).map_err(|why| why.to_string())
    }

    #[test]
    fn satisfied_assertions_pass() {
        assert_eq!(check_all(&[]), Ok(()));
        let kept = [
            "full_ms.p50 <= 250",
            "full_ms.max>=140",
            "lost=0",
            "faults.0.n=3",
        ];
        assert_eq!(check_all(&kept), Ok(()));
    }

    #[test]
    fn a_failed_assertion_shows_its_figure() {
        assert_eq!(
            check_all(&["full_ms.p50<=100", "lost=0", "lost>=1"]),
            Err("assertion failed: full_ms.p50<=100: got 127.5; lost>=1: got 0".to_owned())
        );
    }

    #[test]
    fn missing_figures_fail() {
        let missing = "assertion failed: full_ms.p5<=100: no such figure in the report (did you mean full_ms.p50?)";
        assert_eq!(check_all(&["full_ms.p5<=100"]), Err(missing.to_owned()));
        let unmeasured = "assertion failed: cold_ms<=9: got null, which is not a number";
        assert_eq!(check_all(&["cold_ms<=9"]), Err(unmeasured.to_owned()));
    }

    #[test]
    fn invalid_assertions_are_refused() {
        for wrong in [
            "",
            "lost",
            "lost<=",
            "<=3",
            "lost<=many",
            "lost<=inf",
            "lost<3",
        ] {
            let refused = wrong.parse::<Assertion>().unwrap_err();
            assert!(refused.starts_with("expected FIGURE"), "{wrong}: {refused}");
        }
    }
}
