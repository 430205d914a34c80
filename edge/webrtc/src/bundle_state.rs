//! Which streams and media sections a session for many streams has.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use longspan_proto::ids::RoomName;
use str0m::media::MediaKind;

use crate::{
    connection::Connection,
    notices::StreamId,
    offer::{Line, Lines},
};

/// The most changes of a session within [`CHANGE_WINDOW`]. An offer holds up the other sessions of its worker.
pub(crate) const MAX_CHANGES: usize = 50;
const CHANGE_WINDOW: Duration = Duration::from_secs(10);

/// The streams of one session.
pub(crate) struct Bundle {
    pub(crate) connection: Connection,
    /// `None` until its first streams are added.
    pub(crate) room: Option<RoomName>,
    pub(crate) lines: Vec<Line>,
    /// Also those that were refused or have ended, until the client drops them.
    pub(crate) streams: BTreeMap<StreamId, Lines>,
    /// When the current window began, and the changes in it.
    changes: (Instant, usize),
}

impl Bundle {
    pub(crate) fn new(connection: Connection, lines: Vec<Line>) -> Bundle {
        Bundle {
            connection,
            room: None,
            lines,
            streams: BTreeMap::new(),
            changes: (Instant::now(), 0),
        }
    }

    /// Counts a change. Returns whether it is within the limit.
    pub(crate) fn admits_change(&mut self, now: Instant) -> bool {
        if now >= self.changes.0 + CHANGE_WINDOW {
            self.changes = (now, 0);
        }
        self.changes.1 += 1;
        self.changes.1 <= MAX_CHANGES
    }

    /// The sections that a new stream names. They must be free, and have its direction.
    pub(crate) fn free_lines(
        &self,
        audio: Option<&str>,
        video: Option<&str>,
        is_watched: bool,
    ) -> Result<Lines, String> {
        let find = |mid: Option<&str>, kind| {
            let Some(mid) = mid else { return Ok(None) };
            let line = self.lines.iter().find(|line| *line.mid == *mid);
            let line = line.filter(|line| line.kind == kind && line.ssrcs.is_some() == is_watched);
            let line = line.filter(|line| !self.streams.values().any(|used| used.has(line.mid)));
            line.map(|line| Some(*line)).ok_or_else(|| {
                let direction = if is_watched { "recvonly" } else { "sendonly" };
                format!("the offer has no unused {direction} {kind} section with mid {mid:?} in H.264, VP8 or Opus")
            })
        };
        let lines = Lines {
            video: find(video, MediaKind::Video)?,
            audio: find(audio, MediaKind::Audio)?,
        };
        match lines.iter().next() {
            Some(_) => Ok(lines),
            None => Err("a stream needs the mid of an audio or video section".to_owned()),
        }
    }
}
