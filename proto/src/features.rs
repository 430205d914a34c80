//! What a node or controller announces that it supports (`Node.features`), so that a feature is used only where it is
//! understood.

use crate::wire::{FEATURE_LANES, FEATURE_LINK_STATUS, datagram, tunnel};

/// A capability that earlier releases lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    bit: u64,
    /// Its name in the operator API.
    pub name: &'static str,
    /// Whether relays need it. Edges and controllers need every feature.
    pub concerns_relays: bool,
}

/// Tenants' keys, quotas and room control; and the `Query` message that all features use.
pub const ROOM_CONTROL: Feature = Feature {
    bit: 1,
    name: "room_control",
    concerns_relays: false,
};

/// Events in the room log, and messages through the operator API.
pub const EVENTS: Feature = Feature {
    bit: 1 << 1,
    name: "events",
    concerns_relays: true,
};

/// Load reports, and the credentials of redirects.
pub const STEERING: Feature = Feature {
    bit: 1 << 2,
    name: "steering",
    concerns_relays: false,
};

/// Jobs at edges, recording and replay.
pub const RECORDING: Feature = Feature {
    bit: 1 << 3,
    name: "recording",
    concerns_relays: false,
};

/// Records of sessions, rooms and links.
pub const RECORDS: Feature = Feature {
    bit: 1 << 4,
    name: "records",
    concerns_relays: true,
};

/// Usage that the leader collects.
pub const USAGE: Feature = Feature {
    bit: 1 << 5,
    name: "usage",
    concerns_relays: true,
};

/// The residency scope `all`, and policies that apply to running tracks.
pub const RESIDENCY: Feature = Feature {
    bit: 1 << 6,
    name: "residency",
    concerns_relays: true,
};

/// Tariffs, and paths by predicted quality and price for each kind of track.
pub const TARIFFS: Feature = Feature {
    bit: 1 << 7,
    name: "tariffs",
    concerns_relays: true,
};

/// Jobs that push a stream to an RTMP server.
pub const RESTREAMING: Feature = Feature {
    bit: 1 << 9,
    name: "restreaming",
    concerns_relays: false,
};

/// Signed paths for CDNs.
pub const CDN: Feature = Feature {
    bit: 1 << 8,
    name: "cdn",
    concerns_relays: false,
};

/// The tracker of P2P delivery, and the hashes of HLS segments.
pub const P2P: Feature = Feature {
    bit: 1 << 11,
    name: "p2p",
    concerns_relays: false,
};

/// Edges that are confined to one tenant.
pub const TENANT_EDGES: Feature = Feature {
    bit: 1 << 10,
    name: "tenant_edges",
    concerns_relays: true,
};

/// Changes of the directory instead of all of it.
pub const DIRECTORY_CHANGES: Feature = Feature {
    bit: 1 << 12,
    name: "directory_changes",
    concerns_relays: true,
};

/// Classes in events, and history in a database.
pub const HISTORY: Feature = Feature {
    bit: 1 << 13,
    name: "history",
    concerns_relays: true,
};

/// Erasure of tenants, rooms and participants, and classes that start empty.
pub const ERASURE: Feature = Feature {
    bit: 1 << 14,
    name: "erasure",
    concerns_relays: true,
};

/// A room's start time, messages before its first join, and members with long identities.
pub const SCHEDULING: Feature = Feature {
    bit: 1 << 15,
    name: "scheduling",
    concerns_relays: true,
};

/// A share of each limit for every tenant.
pub const SHARES: Feature = Feature {
    bit: 1 << 16,
    name: "shares",
    concerns_relays: true,
};

/// Recordings of format 2, reports of what was published, and tests, scans and moves of stores.
pub const RECORDING_PACKS: Feature = Feature {
    bit: 1 << 17,
    name: "recording_packs",
    concerns_relays: false,
};

/// Video transcoding, and streams in VP8.
pub const TRANSCODING: Feature = Feature {
    bit: 1 << 18,
    name: "transcoding",
    concerns_relays: false,
};

/// LiveKit's protocol: the call `meeting` between edges, the server API, and webhooks in its format.
pub const LIVEKIT: Feature = Feature {
    bit: 1 << 19,
    name: "livekit",
    concerns_relays: true,
};

/// Slides, the export of recordings at edges, and restreams with the audio of another stream.
pub const SLIDES: Feature = Feature {
    bit: 1 << 20,
    name: "slides",
    concerns_relays: true,
};

/// An edge of a large backbone gets only the nodes and routes that it needs, and its paths may have five hops.
pub const SUBSETS: Feature = Feature {
    bit: 1 << 21,
    name: "subsets",
    concerns_relays: true,
};

/// Nodes keep their keys, bans, revocations and residencies until an operator accepts a store that has lost changes.
pub const SAFEGUARDS: Feature = Feature {
    bit: 1 << 22,
    name: "safeguards",
    concerns_relays: true,
};

/// Classes start without a controller: snapshots, registries, proposed generations, room actions and homes.
pub const AUTONOMY: Feature = Feature {
    bit: 1 << 23,
    name: "autonomy",
    concerns_relays: true,
};

/// A visit that is reported after a later one of the same user still counts.
pub const LATE_VISITS: Feature = Feature {
    bit: 1 << 24,
    name: "late_visits",
    concerns_relays: true,
};

/// LiveKit's agents, Egress, end-to-end encryption and rooms' timeouts, and the events of its tracks.
pub const LIVEKIT_APPS: Feature = Feature {
    bit: 1 << 25,
    name: "livekit_apps",
    concerns_relays: true,
};

/// Strokes and the controls of a class have their own budgets of a room's state, and erasure covers all keys of the classroom.
pub const CLASSROOM_STATE: Feature = Feature {
    bit: 1 << 26,
    name: "classroom_state",
    concerns_relays: true,
};

/// Decks of slides move between stores.
pub const DECK_MOVES: Feature = Feature {
    bit: 1 << 27,
    name: "deck_moves",
    concerns_relays: false,
};

/// Rooms have an expected size, and ephemeral edges hand over their jobs before they stop.
pub const CAPACITY: Feature = Feature {
    bit: 1 << 28,
    name: "capacity",
    concerns_relays: false,
};

/// The features of this release.
pub const SUPPORTED: &[Feature] = &[
    ROOM_CONTROL,
    EVENTS,
    STEERING,
    RECORDING,
    RECORDS,
    USAGE,
    RESIDENCY,
    TARIFFS,
    RESTREAMING,
    CDN,
    P2P,
    TENANT_EDGES,
    DIRECTORY_CHANGES,
    HISTORY,
    ERASURE,
    SCHEDULING,
    SHARES,
    RECORDING_PACKS,
    TRANSCODING,
    LIVEKIT,
    SLIDES,
    SUBSETS,
    SAFEGUARDS,
    AUTONOMY,
    LATE_VISITS,
    LIVEKIT_APPS,
    CLASSROOM_STATE,
    DECK_MOVES,
    CAPACITY,
];

/// The bits that this release announces in a link's hello.
pub const OF_LINKS: u64 = datagram::FEATURE | FEATURE_LINK_STATUS | tunnel::FEATURE | FEATURE_LANES;

/// The bits that this release announces.
pub fn announced() -> u64 {
    SUPPORTED.iter().fold(0, |bits, feature| bits | feature.bit)
}

/// The names of this release's features that a node with these bits holds back.
pub fn missing(bits: u64, is_relay: bool) -> Vec<String> {
    let needed = SUPPORTED
        .iter()
        .filter(|it| it.concerns_relays || !is_relay);
    let missing = needed.filter(|feature| !feature.is_in(bits));
    missing.map(|feature| feature.name.to_owned()).collect()
}

impl Feature {
    /// What a node announces that supports only this.
    pub fn bit(self) -> u64 {
        self.bit
    }

    /// Whether a node that announces these bits supports it.
    pub fn is_in(self, bits: u64) -> bool {
        bits & self.bit != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bits that each minor version announces to controllers, and on links. A row never changes (docs/contributor/releases.md).
    const VERSIONS: &[(&str, u64, u64)] = &[
        ("0.2", 0x1fff, 0xf),
        ("0.3", 0x3f_ffff, 0xf),
        ("0.4", 0x7f_ffff, 0xf),
        ("0.5", 0xff_ffff, 0xf),
        ("0.6", 0x1ff_ffff, 0xf),
        ("0.7", 0x3ff_ffff, 0xf),
        ("0.8", 0xfff_ffff, 0xf),
        ("0.9", 0x1fff_ffff, 0xf),
    ];

    #[test]
    fn a_new_feature_needs_a_new_minor_version() {
        let (minor, _) = env!("CARGO_PKG_VERSION").rsplit_once('.').unwrap();
        assert_eq!(
            VERSIONS.iter().find(|(version, ..)| *version == minor),
            Some(&(minor, announced(), OF_LINKS)),
            "raise the minor version in Cargo.toml, and add a row for it"
        );
    }

    #[test]
    fn no_bit_is_shared_or_withdrawn() {
        assert_eq!(announced().count_ones() as usize, SUPPORTED.len());
        for (version, bits, of_links) in VERSIONS {
            assert_eq!(announced() & bits, *bits, "{version}");
            assert_eq!(OF_LINKS & of_links, *of_links, "{version}");
        }
    }
}
