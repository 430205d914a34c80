//! Sends video's retransmissions twice on a link with random packet loss, and also the requests for the client's. Pure.
//!
//! One that is lost costs another round trip, for which a conversation's buffer has no room. The copy is the same
//! datagram, so it reuses no nonce of SRTP with other content, and a client that gets both drops it as a replay.

/// With less loss, fewer than one packet in a thousand is lost twice.
const LOSSY: f32 = 0.03;

/// What the counts keep from one measurement of loss to the next, so that both cover about a second.
const KEPT: f32 = 0.75;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct ResendCopies {
    /// How many requested packets have not left yet. Probes have the same SSRC, and are not copied.
    awaited: usize,
    /// The recent packets, and those of them that were copied.
    sent: f32,
    copied: f32,
    /// The smoothed loss of the client's packets.
    incoming_loss: f32,
}

impl ResendCopies {
    /// The client has requested so many packets. `random_loss`: `None` at a bottleneck, which copies would add to.
    pub(crate) fn requested(&mut self, count: usize, random_loss: Option<f32>) {
        // A repeated request may get no answer, so earlier ones fade.
        self.awaited = match random_loss >= Some(LOSSY) {
            true => self.awaited / 2 + count,
            false => 0,
        };
    }

    /// A packet leaves. `is_resent`: it is a retransmission or a probe. Returns whether to copy it.
    pub(crate) fn send(&mut self, is_resent: bool) -> bool {
        let is_copied = is_resent && self.awaited > 0;
        self.awaited -= usize::from(is_copied);
        self.sent += 1.0;
        self.copied += f32::from(is_copied);
        is_copied
    }

    /// Takes a measurement of the loss of the client's packets.
    pub(crate) fn received(&mut self, loss: f32) {
        self.incoming_loss = KEPT * self.incoming_loss + (1.0 - KEPT) * loss;
    }

    /// Whether to copy a datagram of no watched stream. Requests are in RTCP, whose packet types are these (RFC 5761 §4).
    pub(crate) fn copies_control(&self, datagram: &[u8]) -> bool {
        self.incoming_loss >= LOSSY && matches!(datagram, [128..192, 192..224, ..])
    }

    /// The link's packet loss, by which the audio gets its redundancy. The client reports less, because it misses a
    /// copied packet only if both datagrams are lost. To be called with each measurement.
    pub(crate) fn link_loss(&mut self, reported: f32) -> f32 {
        let share = self.copied / self.sent.max(1.0);
        (self.sent, self.copied) = (self.sent * KEPT, self.copied * KEPT);
        reported / (1.0 - share.min(0.5) * (1.0 - reported))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requested_packets_are_copied_and_only_under_random_loss() {
        for (loss, expected) in [(Some(0.15), 2), (Some(0.01), 0), (None, 0)] {
            let mut copies = ResendCopies::default();
            copies.requested(2, loss);
            assert!(!copies.send(false));
            assert_eq!((0..5).filter(|_| copies.send(true)).count(), expected);
        }
    }

    #[test]
    fn rtcp_is_copied_while_the_clients_packets_are_lost() {
        let (mut copies, rtcp) = (ResendCopies::default(), [0x81, 205]);
        copies.received(0.15);
        assert!(copies.copies_control(&rtcp));
        for stun_dtls_rtp in [[1, 1], [23, 254], [0x80, 111], [0x80, 0x80 | 96]] {
            assert!(!copies.copies_control(&stun_dtls_rtp));
        }
        copies.received(0.0);
        assert!(!copies.copies_control(&rtcp));
    }
}
