//! Drives [`Autonomy`](longspan_autonomy::Autonomy): calls between edges and registries, requests to the controller, and the disk.

mod calls;
pub(crate) mod disk;
pub(crate) mod driver;
pub(crate) mod hub;
pub(crate) mod requests;
