//! The roles of a process.

use std::fmt;

use clap::ValueEnum;

/// The role of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// A backbone node.
    Relay,
    /// A node near users.
    Edge,
    /// The control plane.
    Controller,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Relay => "relay",
            Role::Edge => "edge",
            Role::Controller => "controller",
        })
    }
}
