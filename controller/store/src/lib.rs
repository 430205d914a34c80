//! The controller's store, and the one way to keep a resource in it.
//!
//! * [`Store`]: keys and values. [`etcd`] and [`embedded`] implement it, and pass the same suite (`conformance`).
//! * [`Resource`]: a kind of value, with its key, version, tenant and limit. [`Collection`]: all resources of a kind.
//! * [`Leader`]: the store as the elected controller uses it. It caches the collections, and commits each
//!   [`Transaction`] together with its [`audit`] resources, unless another controller has been elected.
//! * [`archive`]: history, which moves from the store to a database.

pub mod archive;
pub mod audit;
mod backend;
mod cache;
mod collection;
pub mod embedded;
pub mod era;
pub mod etcd;
mod leader;
mod resource;
mod table;
mod transaction;

#[cfg(test)]
mod system {
    mod conformance;
}
#[cfg(test)]
mod test_etcd;
#[cfg(test)]
mod tests;

pub use self::{
    audit::Author,
    backend::*,
    collection::{BULK, Collection, View},
    leader::{ELECTION, Leader},
    resource::{
        Id, Limit, MAX_OVER, ROOT, Resource, Stored, decode, encode, format_key, parse_key,
    },
    table::Table,
    transaction::Transaction,
};
