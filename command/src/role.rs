//! The roles of a process.

use std::fmt;

use clap::ValueEnum;

/// The role of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// A node that forwards traffic across the backbone
    Relay,
    /// A node that users connect to
    Edge,
    /// A control plane server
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
