//! Collects the differences between the controller's records and what a test expects.

use std::{
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use longspan_tests::{TIMEOUT, http};
use serde_json::Value;
use tokio::time::sleep;

use super::country::Country;
use crate::system::tenants::Api;

/// Each comparison makes several requests for each class.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// By how much a node may date something differently than its client.
pub const TOLERANCE_MS: u64 = 5_000;

pub struct Comparison<'a> {
    pub country: &'a Country,
    /// What the next mismatches are about.
    pub subject: &'a str,
    pub mismatches: Vec<String>,
}

impl<'a> Comparison<'a> {
    /// Repeats `compare` until it finds no mismatch, or until the timeout. Returns its last result.
    pub async fn once_equal(
        country: &'a Country,
        compare: impl AsyncFn(&mut Comparison<'a>),
    ) -> Comparison<'a> {
        let started = Instant::now();
        loop {
            let mut comparison = Comparison {
                country,
                subject: "",
                mismatches: Vec::new(),
            };
            compare(&mut comparison).await;
            if comparison.mismatches.is_empty() || started.elapsed() > TIMEOUT {
                return comparison;
            }
            sleep(COMPARE_INTERVAL).await;
        }
    }

    pub async fn get(&mut self, path: &str) -> Value {
        let Api { base, token } = Api::admin(&self.country.backbone);
        let answer = http::get_as(&format!("{base}/api/v1{path}"), Some(&token))
            .await
            .unwrap();
        if answer.status != 200 {
            self.add(format!("{path}: {}", answer.text()));
        }
        answer.json()
    }

    pub fn between(&mut self, what: &str, found: &Value, expected: RangeInclusive<u64>) {
        if !found.as_u64().is_some_and(|it| expected.contains(&it)) {
            self.add(format!("{what}: {found} instead of {expected:?}"));
        }
    }

    pub fn fields(&mut self, what: &str, found: &Value, expected: Value) {
        for (name, value) in expected.as_object().unwrap() {
            self.equal(
                &format!("{what}: {name}"),
                found[name].clone(),
                value.clone(),
            );
        }
    }

    pub fn equal(&mut self, what: &str, found: Value, expected: Value) {
        if found != expected {
            self.add(format!("{what}: {found} instead of {expected}"));
        }
    }

    pub fn add(&mut self, mismatch: String) {
        self.mismatches
            .push(format!("{}: {mismatch}", self.subject));
    }
}
