//! The compatibility promise: what users rely on stays while the code behind it changes.
//!
//! `lists/` has one name per line for everything that scripts, dashboards and other programs may use: commands and flags,
//! configuration keys, HTTP routes, metrics, fields of JSON output, messages of the WebSocket protocol, exports of the
//! TypeScript client. The tests collect the same names from the running product. A listed name that is gone fails the
//! test, and so does a new name that is not listed. To add new names:
//!
//! ```text
//! LONGSPAN_TEST_ADD=1 dev/test promises
//! ```
//!
//! `system::stored_data` starts the current binary on the data directories of earlier releases.

mod client;
mod commands;
mod fields;
mod list;
pub mod messages;
pub mod metrics;
mod routes;
mod system;
