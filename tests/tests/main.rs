//! What no single crate can show, in real time. In virtual time: `lab/sim/`.
//!
//! * `bench`: each verb of `longspan bench` once.
//! * `lab`: unmodified programs between hosts of an emulated network; needs /dev/net/tun.
//! * `join`: a backbone on separate machines is set up as docs/operator/install.md says; needs /dev/net/tun.
//! * `structure`: the arrows between crates and the purity of cores, as ARCHITECTURE.md tells them.
//! * `relay`: relays of one process over real sockets.
//! * `congestion`: congestion controllers over an emulated link in virtual time.
//! * `cli`: the command line as scripts see it.
//! * `e2e`: `longspan up` with real clients.
//! * `monitoring`: the alerts and the dashboard, with a real Prometheus.
//! * `promises`: what users rely on is still there: names, and what was stored.
//! * `reference`: the pages under docs/reference match the code that they are generated from.
//! * `start`: a node refuses to start, or says that it is not ready, where it could not do its job.
//! * `up`: a backbone of real processes is started, watched, stopped.

mod bench;
mod cli;
mod congestion;
mod e2e;
mod join;
mod lab;
mod monitoring;
mod promises;
mod reference;
mod relay;
mod start;
mod structure;
mod up;
