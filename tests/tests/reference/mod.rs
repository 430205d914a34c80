//! The pages under docs/reference are generated from the code. To update them:
//!
//! ```text
//! LONGSPAN_UPDATE_DOCS=1 dev/test reference
//! ```

mod cli;
mod configuration;
mod edge_api;
mod http;
pub mod limits;
mod metrics;
mod system;

use std::{env, fs};

use crate::structure;

/// Fails unless `page`, relative to the repository root, contains exactly `generated`.
pub fn check(page: &str, generated: &str) {
    let path = structure::root().join(page);
    if env::var_os("LONGSPAN_UPDATE_DOCS").is_some() {
        fs::write(&path, generated).expect("a writable page");
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|text| text == generated),
        "{page} is out of date; run this test with LONGSPAN_UPDATE_DOCS=1"
    );
}
