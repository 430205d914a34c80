//! Frames that viewers at the same position share, so that they are read and encoded once for all of them.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::format::{Frame, Header};

/// One or more consecutive frames with the same header.
#[derive(Debug)]
pub struct Batch {
    frames: Vec<Frame>,
    /// Of the frames' bytes.
    size: usize,
    key_frame: Option<usize>,
    encoded: OnceLock<Bytes>,
}

impl Batch {
    /// Up to this size, in bytes, a batch is [encoded](Batch::encoded): 200 ms of 2.5 Mbit/s. A larger one is for
    /// a viewer that has fallen behind, and would be a copy for that one alone.
    const MAX_ENCODED: usize = 64 * 1024;

    /// `None` without frames.
    pub(super) fn new(frames: Vec<Frame>) -> Option<Batch> {
        (!frames.is_empty()).then(|| Batch {
            size: frames.iter().map(|frame| frame.bytes.len()).sum(),
            key_frame: frames.iter().position(|frame| frame.key),
            frames,
            encoded: OnceLock::new(),
        })
    }

    /// Its frames.
    pub fn frames(&self) -> &[Frame] {
        &self.frames
    }

    /// The index of its first key frame.
    pub(super) fn key_frame(&self) -> Option<usize> {
        self.key_frame
    }

    /// What a viewer needs before them.
    pub fn header(&self) -> &Arc<Header> {
        &self.frames[0].header
    }

    /// The frames as the viewers' protocol sends them. Only the first caller's `encode` runs, so the result must not
    /// depend on the viewer. `None` for several frames that are too large to be copied.
    pub fn encoded(&self, encode: impl FnOnce(&[Frame]) -> Bytes) -> Option<&Bytes> {
        let is_shared = self.size <= Batch::MAX_ENCODED || self.frames.len() == 1;
        is_shared.then(|| self.encoded.get_or_init(|| encode(&self.frames)))
    }
}
