//! The pages that only a running backbone can generate.

mod operator_api;
