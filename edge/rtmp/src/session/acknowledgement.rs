//! Acknowledgements of received bytes (§5.4.3).

/// The sequence number restarts beyond this one. The specification does not define how it wraps. Flash
/// Player, nginx-rtmp and SRS restart here, and encoders made for them stop sending if a server continues to
/// 2^32 (SRS issue 730, nginx-rtmp issue 354).
const LAST_SEQUENCE: u32 = 0xf000_0000;

/// Counts the bytes received after the handshake.
#[derive(Debug)]
pub(crate) struct Acknowledgements {
    /// How many bytes the client may send without an acknowledgement.
    window: u32,
    /// The last sequence number sent.
    sequence: u32,
    /// Bytes received since then.
    pending: u32,
}

impl Acknowledgements {
    pub(crate) fn new(window: u32) -> Acknowledgements {
        Acknowledgements {
            window,
            sequence: 0,
            pending: 0,
        }
    }

    /// Sets the client's window. Ignores 0.
    pub(crate) fn set_window(&mut self, window: u32) {
        if window > 0 {
            self.window = window;
        }
    }

    pub(crate) fn received(&mut self, bytes: usize) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.pending = self.pending.saturating_add(bytes);
    }

    /// The sequence number to send, after each half window. Some clients count the handshake, too, or begin no
    /// message that would exceed the window. They stop before a full window has arrived.
    pub(crate) fn due(&mut self) -> Option<u32> {
        if self.pending < (self.window / 2).max(1) {
            return None;
        }
        let pending = std::mem::take(&mut self.pending);
        self.sequence = match self.sequence.checked_add(pending) {
            Some(sequence) if sequence <= LAST_SEQUENCE => sequence,
            _ => pending,
        };
        Some(self.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_after_half_a_window() {
        let mut it = Acknowledgements::new(1_000);
        it.received(499);
        assert_eq!(it.due(), None);
        it.received(1);
        assert_eq!(it.due(), Some(500));
        assert_eq!(it.due(), None);
        it.set_window(100);
        it.received(49);
        assert_eq!(it.due(), None);
        it.received(1);
        assert_eq!(it.due(), Some(550));
        // Neither 0 nor 1 disables acknowledgements.
        it.set_window(0);
        it.received(50);
        assert_eq!(it.due(), Some(600));
        it.set_window(1);
        it.received(1);
        assert_eq!(it.due(), Some(601));
    }

    #[test]
    fn restarts_beyond_the_last_sequence_number() {
        let mut it = Acknowledgements::new(200);
        let last = LAST_SEQUENCE as usize;
        it.received(last - 100);
        assert_eq!(it.due(), Some(LAST_SEQUENCE - 100));
        it.received(100);
        assert_eq!(it.due(), Some(LAST_SEQUENCE));
        it.received(100);
        assert_eq!(it.due(), Some(100));
    }

    #[test]
    fn continues_beyond_4_gb() {
        let mut it = Acknowledgements::new(2_500_000);
        let (mut before, mut wraps) = (0, 0);
        for _ in 0..20_000 {
            it.received(1_250_000);
            let sequence = it.due().expect("each half window is acknowledged");
            if sequence < before {
                assert_eq!(sequence, 1_250_000);
                wraps += 1;
            } else {
                assert_eq!(sequence - before, 1_250_000);
            }
            assert!(sequence <= LAST_SEQUENCE);
            before = sequence;
        }
        // 25 GB.
        assert_eq!(wraps, 6);
    }
}
