//! Holds video back on a congested connection: it leaves at a bitrate, and only while the [`Window`] has room. Pure.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use str0m::{Rtc, media::Mid, rtp::RtpWrite};

use crate::window::Window;

/// The unused time that may be made up for.
const BURST: Duration = Duration::from_millis(20);

/// A key frame waits less than this for a link that carries its video.
const BACKLOG: Duration = Duration::from_millis(250);

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Pacer {
    /// In bit/s. `None`: nothing is held back.
    pub(crate) bitrate: Option<u64>,
    pub(crate) window: Window,
    /// With their sizes, and when they came. Players bound it by its [`delay`](Pacer::delay).
    queue: VecDeque<(Mid, RtpWrite, usize, Instant)>,
    bytes: usize,
    /// When the next packet may leave.
    due: Option<Instant>,
}

impl Pacer {
    pub(crate) fn push(&mut self, now: Instant, mid: Mid, packet: RtpWrite, size: usize) {
        self.bytes += size;
        self.queue.push_back((mid, packet, size, now));
    }

    /// Whether packets have to pass through it.
    pub(crate) fn is_active(&self) -> bool {
        self.bitrate.is_some() || !self.queue.is_empty()
    }

    /// How long the oldest packet has waited, or a new one would. `None`: none waits.
    pub(crate) fn delay(&self, now: Instant) -> Option<Duration> {
        let (.., since) = self.queue.front()?;
        Some(self.time_for(self.bytes).max(now - *since))
    }

    /// Whether video piles up because the link takes no more.
    pub(crate) fn is_backlogged(&self, now: Instant) -> bool {
        self.room() == 0 && self.delay(now) >= Some(BACKLOG)
    }

    /// Drops the packets of a video that has ended, or no longer fits.
    pub(crate) fn discard(&mut self, mid: Mid) {
        self.queue.retain(|(own, ..)| *own != mid);
        self.bytes = self.queue.iter().map(|(_, _, size, _)| size).sum();
    }

    /// When to call [`release`](Pacer::release). A full window waits for feedback instead.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let (.., since) = self.queue.front().filter(|_| self.room() > 0)?;
        Some(self.due.unwrap_or(*since))
    }

    /// Hands str0m the packets that are due.
    pub(crate) fn release(&mut self, rtc: &mut Rtc, now: Instant) {
        if self.queue.is_empty() {
            return;
        }
        self.window.forget_lost(now);
        let mut room = self.room();
        while room > 0
            && (self.bitrate.is_none() || self.due.is_none_or(|due| due <= now))
            && let Some((mid, packet, size, _)) = self.queue.pop_front()
        {
            (self.bytes, room) = (self.bytes - size, room.saturating_sub(size));
            self.due = Some(self.due.unwrap_or(now).max(now - BURST) + self.time_for(size));
            if let Some(stream) = rtc.direct_api().stream_tx_by_mid(mid, None) {
                stream.write_rtp(packet);
            }
        }
    }

    fn room(&self) -> usize {
        self.bitrate
            .map_or(usize::MAX, |it| self.window.room(it / 2))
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
            pacer.push(start, "0".into(), packet, 1_000);
        }
        for millis in (0..400).step_by(5) {
            pacer.release(&mut rtc, start + Duration::from_millis(millis));
        }
        assert_eq!(pacer.delay(start), Some(Duration::from_millis(600)));
        pacer.bitrate = None;
        pacer.release(&mut rtc, start + Duration::from_millis(400));
        assert!(!pacer.is_active());
    }
}
