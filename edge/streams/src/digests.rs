//! The hashes against which viewers check the segments that they get from peers.

use std::collections::VecDeque;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use longspan_media::hls::Name;
use longspan_proto::text;

/// The most hashes that a stream keeps: more than a playlist lists. The oldest is dropped first.
const MAX_DIGESTS: usize = 32;

/// Hashes each segment once, when it is first requested.
#[derive(Debug, Default)]
pub(crate) struct Digests(VecDeque<(Name, Bytes)>);

impl Digests {
    /// The SHA-256 of a segment, in hex.
    pub(crate) fn get(&mut self, name: Name, segment: &[u8]) -> Bytes {
        if let Some((_, known)) = self.0.iter().find(|(it, _)| *it == name) {
            return known.clone();
        }
        let hex = Bytes::from(text::hex(digest(&SHA256, segment).as_ref()));
        self.0.truncate(MAX_DIGESTS - 1);
        self.0.push_front((name, hex.clone()));
        hex
    }
}
