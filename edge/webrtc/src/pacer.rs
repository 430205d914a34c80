//! Holds video back on a congested connection with many speakers. Pure.
//!
//! str0m's pacer counts only payloads. The headers of twelve speakers' audio take 324 kbit/s more, so at its pace each
//! key frame would overflow the bottleneck's queue, and audio would be lost with it.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use str0m::{Rtc, media::Mid, rtp::RtpWrite};

/// The unused time that may be made up for. Each audio packet is a chance to send, so there is no timer.
const BURST: Duration = Duration::from_millis(20);

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Pacer {
    /// In bit/s. `None`: nothing is held back.
    pub(crate) bitrate: Option<u64>,
    /// With their sizes. Players bound it by its [`delay`](Pacer::delay).
    queue: VecDeque<(Mid, RtpWrite, usize)>,
    bytes: usize,
    /// When the next packet may leave.
    due: Option<Instant>,
}

impl Pacer {
    pub(crate) fn push(&mut self, mid: Mid, packet: RtpWrite, size: usize) {
        self.bytes += size;
        self.queue.push_back((mid, packet, size));
    }

    /// Whether packets have to pass through it.
    pub(crate) fn is_active(&self) -> bool {
        self.bitrate.is_some() || !self.queue.is_empty()
    }

    /// How long a new packet would wait. `None`: no other waits.
    pub(crate) fn delay(&self) -> Option<Duration> {
        (self.bytes > 0).then(|| self.time_for(self.bytes))
    }

    /// Hands str0m the packets that are due.
    pub(crate) fn release(&mut self, rtc: &mut Rtc, now: Instant) {
        while (self.bitrate.is_none() || self.due.is_none_or(|due| due <= now))
            && let Some((mid, packet, size)) = self.queue.pop_front()
        {
            self.bytes -= size;
            self.due = Some(self.due.unwrap_or(now).max(now - BURST) + self.time_for(size));
            if let Some(stream) = rtc.direct_api().stream_tx_by_mid(mid, None) {
                stream.write_rtp(packet);
            }
        }
    }

    fn time_for(&self, bytes: usize) -> Duration {
        let micros = self
            .bitrate
            .map(|bitrate| bytes as u64 * 8_000_000 / bitrate);
        Duration::from_micros(micros.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_frame_leaves_at_the_bitrate_and_at_once_without_one() {
        str0m::crypto::from_feature_flags().install_process_default();
        let start = Instant::now();
        let (mut pacer, mut rtc) = (Pacer::default(), Rtc::builder().build(start));
        pacer.bitrate = Some(800_000);
        for number in 0..100u64 {
            let payload = std::sync::Arc::<[u8]>::from([0; 1_000]);
            let packet = RtpWrite::new(96.into(), number.into(), 0, start, payload);
            pacer.push("0".into(), packet, 1_000);
        }
        for millis in (0..400).step_by(5) {
            pacer.release(&mut rtc, start + Duration::from_millis(millis));
        }
        assert_eq!(pacer.delay(), Some(Duration::from_millis(600)));
        pacer.bitrate = None;
        pacer.release(&mut rtc, start + Duration::from_millis(400));
        assert!(!pacer.is_active());
    }
}
