//! Everything that a session sends, within one bandwidth budget: all audio first, then its repair, then video. Pure.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use str0m::{Rtc, bwe::Bitrate};

use crate::{
    audio::copies_for,
    budget::{Demand, PAUSED, allocate},
    congestion::Congestion,
    loss_cause::LossCause,
    notices::StreamId,
    pacer::Pacer,
    player::Player,
};

/// How often the budget is divided anew.
const REVIEW: Duration = Duration::from_millis(200);

/// The headers of 50 audio packets a second, in bit/s: IP, UDP, RTP and the tag of SRTP. Estimates count only payloads.
const AUDIO_HEADERS: u64 = 27_000;

/// From this many audio tracks on, they take much of a congested link.
const MANY_SPEAKERS: usize = 4;

/// The packet loss that probes cause beside many speakers. Copies of all their audio would displace the screen.
const PROBE_LOSS: f32 = 0.02;

/// The pacer's lowest bit/s, at which a screen's key frames still arrive.
const MIN_PACE: u64 = 50_000;

/// Video up to this many bit/s in all is never paused. Where it does not fit, each group is sent for as long as it keeps up.
const LIGHT_VIDEO: u64 = 300_000;

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Downlink {
    pub(crate) players: BTreeMap<StreamId, Player>,
    pub(crate) congestion: Congestion,
    pub(crate) pacer: Pacer,
    loss_cause: LossCause,
    /// The smoothed estimate, in bit/s.
    pub(crate) estimate: Option<u64>,
    reviewed: Option<Instant>,
    /// The bit/s up to which the estimator probes.
    desired: u64,
    /// The copies of audio packets that the loss calls for.
    copies: usize,
}

impl Downlink {
    /// The next call of [`review`](Downlink::review) does not wait for its time.
    pub(crate) fn invalidate(&mut self) {
        self.reviewed = None;
    }

    /// Divides the budget, if it is time. Returns whether it was.
    pub(crate) fn review(&mut self, rtc: &mut Rtc, now: Instant) -> bool {
        if self.reviewed.is_some_and(|last| now < last + REVIEW) {
            return false;
        }
        self.reviewed = Some(now);
        let limit = self.congestion.limit();

        let players = self.players.values();
        let audio: Vec<(u64, bool)> = players.filter_map(|player| player.audio(now)).collect();
        let audio_cost = |copies: usize| -> u64 {
            let cost = |(bitrate, has_red): &(u64, bool)| {
                AUDIO_HEADERS + bitrate * (1 + if *has_red { copies as u64 } else { 0 })
            };
            audio.iter().map(cost).sum()
        };
        let has_many = limit.is_some() && audio.len() >= MANY_SPEAKERS;
        let own_loss = if has_many { PROBE_LOSS } else { 0.0 };
        let wanted_copies = copies_for(self.congestion.random_loss() - own_loss, self.copies);
        self.copies = wanted_copies;
        let fits = |copies: &usize| limit.is_none_or(|limit| audio_cost(*copies) <= limit);
        let copies = (1..=wanted_copies).rfind(fits).unwrap_or(0);

        let players = self.players.values();
        let demands: Vec<Demand> = players.map(|player| player.demand(now)).collect();
        let videos = demands.iter().filter(|demand| demand.best() != PAUSED);
        let smallest = videos
            .clone()
            .filter_map(|demand| demand.ladder.layers().last());
        let smallest: u64 = smallest.map(|layer| layer.bitrate).sum();
        let has_window = self.pacer.window.bitrate().is_some();
        let is_light = (1..=LIGHT_VIDEO).contains(&smallest) && !has_many && has_window;
        let estimate = self.estimate.filter(|_| !self.loss_cause.is_random());
        let available = limit.or(estimate).unwrap_or(u64::MAX / 2);
        let for_video = available.saturating_sub(audio_cost(copies));
        // With a window the pace may be higher than the link's, which shows whether more fits.
        let pace = match (has_window, is_light) {
            (false, _) => for_video,
            (true, false) => for_video / 4 * 5,
            (true, true) => for_video.max(smallest) / 4 * 5,
        };
        self.pacer.bitrate = limit.map(|_| pace.max(MIN_PACE));
        let layers = allocate(for_video, limit.is_some() && !is_light, &demands);
        let allotted = demands
            .iter()
            .zip(&layers)
            .map(|(demand, layer)| demand.ladder.bitrate(*layer));
        let is_short = limit.is_some() && allotted.sum::<u64>() > for_video;
        for (player, layer) in self.players.values_mut().zip(&layers) {
            player.allot(now, copies, *layer, limit.is_some());
            player.skips_discardable = is_short;
            if (is_light || limit.is_none()) && *layer != PAUSED {
                player.resume();
            }
        }

        let is_withheld = |(demand, layer): (&Demand, &usize)| *layer > demand.best();
        let is_withholding =
            is_short || copies < wanted_copies || demands.iter().zip(&layers).any(is_withheld);
        let loss = self.congestion.unlimited_loss();
        let is_lowered = is_withholding || demands.iter().any(|it| it.current > it.best());
        let was_random = self.loss_cause.is_random();
        self.loss_cause.review(now, loss, is_lowered);
        if self.loss_cause.is_random() && !was_random {
            self.players.values_mut().for_each(Player::forget_failures);
        }
        let is_playing = |(demand, layer): (&Demand, &usize)| {
            *layer != PAUSED && demand.ladder.bitrate(*layer) > 0
        };
        let is_crowded = has_many && demands.iter().zip(&layers).any(is_playing);
        if self.congestion.review(now, is_withholding, is_crowded) {
            rtc.bwe().reset(Bitrate::from(available));
        }
        let video: u64 = videos
            .map(|demand| demand.ladder.bitrate(demand.best()))
            .sum();
        let desired = (audio_cost(wanted_copies) + video) * 3 / 2;
        if desired.abs_diff(self.desired) > self.desired / 8 {
            self.desired = desired;
            rtc.bwe().set_bitrate(Bitrate::ZERO, Bitrate::from(desired));
        }
        true
    }
}
