//! The status codes with which clients are rejected.
//!
//! OBS (librtmp's `HandleInvoke`) logs the description of these codes, but only the code of others. It tells
//! its user that the channel or stream key could not be accessed, and does not retry. While it streams it
//! ignores status messages: it sees a lost connection, and retries as often as it is configured to. ffmpeg
//! and GStreamer print every description.

/// To publishers: the name is taken or invalid.
pub(super) const BAD_NAME: &str = "NetStream.Publish.BadName";
/// To publishers: the token does not allow it.
pub(super) const DENIED: &str = "NetStream.Publish.Denied";
/// To publishers: a limit of this edge, or unsupported media.
pub(super) const REJECTED: &str = "NetStream.Publish.Rejected";
/// To players: there is no such stream.
pub(super) const NOT_FOUND: &str = "NetStream.Play.StreamNotFound";
/// To players: every other reason.
pub(super) const PLAY_FAILED: &str = "NetStream.Play.Failed";
