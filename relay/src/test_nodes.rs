//! Entries of the directory for tests.

use std::time::Duration;

use longspan_autonomy::directory::NodeInfo;
use longspan_proto::{
    ids::{BootId, NodeId, Region, Zone},
    wire::Role,
};

/// A relay of this name.
pub(crate) fn info(name: &str) -> NodeInfo {
    NodeInfo {
        id: NodeId::new(name).unwrap(),
        role: Role::Relay,
        boot: BootId(1),
        region: Region::new("r").unwrap(),
        zone: Zone::new("r").unwrap(),
        country: String::new(),
        city: String::new(),
        lat: 0.0,
        lon: 0.0,
        quic: Vec::new(),
        nets: Vec::new(),
        http_url: String::new(),
        rtmp_url: String::new(),
        admin_url: String::new(),
        version: String::new(),
        attached: Vec::new(),
        draining: false,
        cordoned: false,
        drain_left: Duration::ZERO,
    }
}
