//! Spaces the passes of a busy forwarding thread, as a network card moderates its interrupts. A wake-up, its system calls
//! and an acknowledgement cost more than the frame that causes them, so each pass should find several frames.

use std::time::{Duration, Instant};

/// The least time between two passes of a busy thread, and so the longest that a frame waits for one.
const PERIOD: Duration = Duration::from_micros(500);
/// A thread is busy after so many passes within [`WINDOW`]: half of what [`PERIOD`] allows, so that it stays busy.
const BUSY_PASSES: u32 = 100;
const WINDOW: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Moderation {
    pass_began: Instant,
    window_began: Instant,
    passes: u32,
    is_busy: bool,
}

impl Moderation {
    pub fn new(now: Instant) -> Moderation {
        Moderation {
            pass_began: now,
            window_began: now,
            passes: 0,
            is_busy: false,
        }
    }

    /// The thread has woken up.
    pub fn begin_pass(&mut self, now: Instant) {
        let elapsed = now - self.window_began;
        if elapsed >= WINDOW {
            self.is_busy = self.passes >= BUSY_PASSES && elapsed < 2 * WINDOW;
            (self.window_began, self.passes) = (now, 0);
        }
        self.pass_began = now;
        self.passes += 1;
    }

    /// The thread has nothing to do: how long it sleeps before it waits for events.
    pub fn pause(&self, now: Instant) -> Duration {
        match self.is_busy {
            true => PERIOD.saturating_sub(now - self.pass_began),
            false => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORK: Duration = Duration::from_micros(100);

    /// The pause after a second of passes that are `apart`, or as close as the pauses allow.
    fn pause_after(moderation: &mut Moderation, apart: Duration) -> Duration {
        let (mut now, mut pause) = (moderation.pass_began, Duration::ZERO);
        let end = now + Duration::from_secs(1);
        while now < end {
            now += apart.max(WORK + pause);
            moderation.begin_pass(now);
            pause = moderation.pause(now + WORK);
        }
        pause
    }

    #[test]
    fn only_a_busy_thread_pauses() {
        let moderation = &mut Moderation::new(Instant::now());
        let threshold = WINDOW / BUSY_PASSES;
        assert_eq!(pause_after(moderation, threshold * 11 / 10), Duration::ZERO);
        assert_eq!(pause_after(moderation, threshold * 9 / 10), PERIOD - WORK);
        assert_eq!(pause_after(moderation, WORK), PERIOD - WORK);
        assert_eq!(
            moderation.pause(moderation.pass_began + PERIOD),
            Duration::ZERO
        );
        assert_eq!(pause_after(moderation, 2 * WINDOW), Duration::ZERO);
    }
}
