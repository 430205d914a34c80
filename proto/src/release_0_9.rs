//! What release 0.9.0 must be sent during a rolling upgrade. This release reads none of it, and the next one deletes this file.

/// The feature bits of a node or controller. Without them a leader of 0.9.0 switches autonomy off and decrypts webhook URLs,
/// and its edges refuse LiveKit's clients.
pub const NODE_FEATURES: u64 = 0x1fff_ffff;

/// The bits in a link's hello for fragments, link status and tunnels. A node of 0.9.0 uses those only with a peer that sets them.
pub const LINK_FEATURES: u64 = 0b111;
