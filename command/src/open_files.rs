//! How many files this process may have open. Each connection of a user is one.
//!
//! Most systems start programs with a soft limit of 1024, for those that still use select(2), and a far higher hard
//! one.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What a server opens besides its users' connections: libraries, logs, the store, other nodes.
const OTHERS: u64 = 256;

/// Raises the soft limit to the hard one, for this process and its children.
pub fn raise() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, limit = ?limit.current, "cannot raise the open file limit");
    }
}

/// What to tell if this process cannot serve so many connections at once.
pub fn shortfall(connections: usize) -> Option<String> {
    let limit = getrlimit(Resource::Nofile).current?;
    text(limit, connections as u64)
}

fn text(limit: u64, connections: u64) -> Option<String> {
    let room = limit.saturating_sub(OTHERS);
    (room < connections).then(|| {
        format!(
            "the open file limit is {limit}, which allows about {room} connections instead of {connections}; \
             raise the hard limit: LimitNOFILE=65536 in the systemd unit, or ulimit -Hn"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_for_fewer_than_all_connections_is_told() {
        assert_eq!(text(25_256, 25_000), None);
        let told = text(4_096, 25_000).expect("too few");
        assert!(
            told.contains("3840 connections") && told.contains("25000"),
            "{told}"
        );
        assert!(
            text(100, 1)
                .expect("too few")
                .contains("about 0 connections")
        );
    }
}
