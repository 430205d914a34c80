//! Which tags a viewer shows when it switches edges.
//!
//! An edge sends a new viewer the newest group from its start, so the first tags of a new connection were shown already.
//! Audio and video catch up separately: each track is in order, but an edge interleaves them as they arrive.

use longspan_media::Kind;

/// The timestamp of the last tag of each [`Kind`], in ms.
type Timestamps = [Option<u32>; 2];

/// The last tags that a viewer has shown.
#[derive(Debug, Default)]
pub(super) struct Playhead(Timestamps);

/// The last tags that one connection has delivered.
#[derive(Debug, Default)]
pub(super) struct Received(Timestamps);

impl Playhead {
    /// For a connection that has to continue from here, without a replay.
    pub(super) fn as_received(&self) -> Received {
        Received(self.0)
    }

    /// Takes a connection's next tag, and returns whether to show it. A tag that is out of order on its own connection
    /// is always shown, so that it is counted against the edge.
    pub(super) fn advance(&mut self, received: &mut Received, kind: Kind, timestamp: u32) -> bool {
        let (track, timestamp) = (kind as usize, Some(timestamp));
        let is_in_order = timestamp > std::mem::replace(&mut received.0[track], timestamp);
        let is_replayed = is_in_order && timestamp <= self.0[track];
        if !is_replayed {
            self.0[track] = timestamp;
        }
        !is_replayed
    }
}

#[cfg(test)]
mod tests {
    use longspan_media::Kind::{Audio, Video};

    use super::*;

    /// Plays the tags of a new connection. Returns those that are shown.
    fn play(playhead: &mut Playhead, tags: &[(Kind, u32)]) -> Vec<(Kind, u32)> {
        let mut received = Received::default();
        let mut shown = tags.to_vec();
        shown.retain(|&(kind, timestamp)| playhead.advance(&mut received, kind, timestamp));
        shown
    }

    #[test]
    fn video_is_not_repeated_when_the_second_edge_has_newer_audio_first() {
        let mut playhead = Playhead::default();
        // The first edge fails while its audio is late.
        let first = [(Video, 0), (Audio, 10), (Video, 40)];
        assert_eq!(play(&mut playhead, &first), first);
        let second = [
            (Video, 0),
            (Audio, 10),
            (Audio, 30),
            (Video, 40),
            (Video, 80),
        ];
        assert_eq!(play(&mut playhead, &second), [(Audio, 30), (Video, 80)]);
    }

    #[test]
    fn an_edges_own_disorder_is_shown() {
        let mut playhead = Playhead::default();
        play(&mut playhead, &[(Video, 120)]);
        let while_replaying = [(Video, 0), (Video, 80), (Video, 40)];
        assert_eq!(play(&mut playhead, &while_replaying), [(Video, 40)]);
        let after_catching_up = [(Video, 160), (Video, 160), (Video, 120)];
        assert_eq!(play(&mut playhead, &after_catching_up), after_catching_up);
    }
}
