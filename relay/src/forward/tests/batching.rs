//! Frames of rooms that are not interactive leave a busy node in batches.

use std::time::Duration;

use longspan_proto::wire::{Message, Priority, Start, Subscribe, ticket::Terms};

use super::{
    super::batching::{BUSY_FRAMES, FULL, ORIGIN_INTERVAL, WINDOW},
    Output, PeerKey, TestCore, nodes, track,
};

const TICK: Duration = Duration::from_micros(1);

/// An origin with the tracks `lecture` and `interactive`, just after a window with so many frames of each.
fn origin(frames: u32) -> (TestCore, PeerKey) {
    let mut core = TestCore::new();
    let a = core.peer(1, "a");
    for (id, name, deadline_ms) in [(0, "lecture", 400), (1, "interactive", 0)] {
        core.publish(name);
        core.publish_group(name, 0);
        let terms = Terms {
            deadline_ms,
            version: 1,
            ..Terms::default()
        };
        let subscribe = Subscribe {
            id,
            track: track(name),
            path: Vec::new(),
            crossed: nodes(&["a"]),
            start: Start::Latest,
            rate: 0,
            budget_ms: 0,
            ticket: terms.ticket(),
        };
        core.receive(a, Message::Subscribe(subscribe));
        for _ in 0..frames {
            core.publish_frame(name, Priority::Realtime, 1);
        }
    }
    core.advance(WINDOW + TICK);
    core.transmitted(a);
    core.outputs();
    (core, a)
}

fn signals(core: &mut TestCore) -> usize {
    let is_ready = |output: &Output| matches!(output, Output::Ready { .. });
    core.outputs().into_iter().filter(is_ready).count()
}

#[test]
fn a_lecture_waits_for_the_next_batch_of_a_busy_node() {
    let (mut core, a) = origin(BUSY_FRAMES);
    for _ in 0..2 {
        core.publish_frame("lecture", Priority::Realtime, 1);
        core.advance(ORIGIN_INTERVAL - 2 * TICK);
        core.publish_frame("lecture", Priority::Realtime, 1);
        assert_eq!(signals(&mut core), 0);
        core.advance(TICK);
        assert_eq!(signals(&mut core), 1);
        assert_eq!(core.transmitted(a).len(), 2);
        core.advance(TICK);
    }
}

#[test]
fn a_full_batch_leaves_at_once() {
    let (mut core, _) = origin(BUSY_FRAMES);
    for frames in 1..=FULL {
        core.publish_frame("lecture", Priority::Realtime, 1);
        assert_eq!(signals(&mut core), usize::from(frames == FULL));
    }
}

#[test]
fn an_interactive_frame_never_waits_and_takes_the_batch_along() {
    let (mut core, a) = origin(BUSY_FRAMES);
    core.publish_frame("lecture", Priority::Realtime, 1);
    core.publish_frame("interactive", Priority::Realtime, 1);
    assert_eq!(signals(&mut core), 1);
    assert_eq!(core.transmitted(a).len(), 2);
}

#[test]
fn nothing_waits_at_a_node_that_is_not_or_no_longer_busy() {
    for (frames, pause) in [(BUSY_FRAMES - 5, Duration::ZERO), (BUSY_FRAMES, WINDOW)] {
        let (mut core, _) = origin(frames);
        core.advance(pause);
        core.publish_frame("lecture", Priority::Realtime, 1);
        assert_eq!(signals(&mut core), 1, "{frames} {pause:?}");
    }
}
