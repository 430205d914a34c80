//! A backbone whose nodes are processes on this machine: `longspan up`, and the benches that need one.

pub mod backbone;
pub mod child;
pub mod control;
pub mod data_dir;
pub mod files;
pub mod network;
pub mod nodes;
pub mod pki;
pub mod plan;
pub mod ports;
