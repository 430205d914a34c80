//! Chooses how a frame crosses a link: [`choose`].

use std::time::Duration;

use longspan_proto::{ids::NodeId, wire::Priority};
use serde::{Deserialize, Serialize};

use super::loss::Loss;
use crate::routes::{Path, Routes};
pub use crate::traffic::DEADLINE;

/// The longest time over which an answer to a report is spread, to outlast a burst.
pub const ANSWER_SPREAD: Duration = Duration::from_millis(50);
/// The risk of an answer that comes after the deadline. Later frames and patient viewers still need the block, but it
/// is not worth many bytes.
pub const LATE_RISK: f64 = 0.05;
/// Below this loss a link counts as clean: a third of what the open internet loses on a good day.
const CLEAN: f64 = 0.001;
/// Below this loss calls and the room log rely on their streams alone: 99 of 100 messages lose no packet.
const CLEAN_FOR_STREAMS: f64 = 0.01;
/// From this share of needless retransmissions on, datagrams cost less than streams.
const REORDERING: f64 = 0.15;
/// Below this round trip sending again is quicker than gathering a block.
const NEAR: Duration = Duration::from_millis(15);
/// How long it takes to notice a loss: until the next frame of audio.
pub(super) const NOTICE: Duration = Duration::from_millis(25);
/// Streams do if fewer packets than this share are still missing at the deadline.
const STILL_MISSING: f64 = 1e-5;
/// Kept free before the deadline, for jitter and timers.
const MARGIN: Duration = Duration::from_millis(25);
/// How long parity may hold up frames on a link that loses little, in a conversation, and where the deadline cannot be kept anyway.
const SHORT_WAIT: Duration = Duration::from_millis(80);
/// The same where much is lost: longer blocks need less parity.
const LONG_WAIT: Duration = Duration::from_millis(180);
/// The accepted share of blocks that fail: of audio and messages, and of video where little and where much is lost. These
/// and the shares of parity in [`protect`] gave the most frames on time for their bytes in `longspan-bench border --sim`.
const SMALL_RISK: f64 = 0.0003;
const VIDEO_RISK: (f64, f64) = (0.003, 0.01);
/// Parity for each record of audio or messages, at most.
const MAX_SMALL_PARITY: f64 = 5.0;
/// The records in a block of one lesson's audio.
const AUDIO_BLOCK: usize = 5;

/// What is known of a link.
#[derive(Debug, Clone, Copy)]
pub struct Link {
    /// What it loses.
    pub loss: Loss,
    /// The share of packets that QUIC would retransmit although they arrive.
    pub reordered: f64,
    /// Its round trip.
    pub rtt: Duration,
    /// What it carries.
    pub packets_per_s: f64,
    /// How much more it could carry, as a multiple of its payload.
    pub room: f64,
    /// The same for audio and messages, which come before video.
    pub small_room: f64,
    /// Another path to its far end.
    pub second_path: Option<SecondPath>,
    /// The share of the copies that are lost on that.
    pub copy_loss: f64,
}

/// A path that avoids a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecondPath {
    /// Its links.
    pub links: usize,
    /// Its one-way delay.
    pub delay: Duration,
}

impl SecondPath {
    /// The best path of a table that leads to a neighbour over other relays.
    pub fn find<'r>(routes: &'r Routes, to: &NodeId) -> Option<(SecondPath, &'r Path)> {
        let path = routes
            .paths
            .get(to)?
            .iter()
            .find(|path| path.hops.len() > 1)?;
        let delay = Duration::from_micros(path.cost_us);
        Some((
            SecondPath {
                links: path.hops.len(),
                delay,
            },
            path,
        ))
    }
}

/// What a frame needs.
#[derive(Debug, Clone, Copy)]
pub struct Need {
    /// Its priority.
    pub priority: Priority,
    /// No other frame builds on it.
    pub is_discardable: bool,
    /// The age at which it should have arrived.
    pub deadline: Duration,
    /// Its age now.
    pub age: Duration,
    /// It may cross some countries only, and a second path could lead through others.
    pub is_confined: bool,
    /// It is audio of a conversation, whose listeners take frames out of order.
    pub is_conversation: bool,
}

/// How frames cross a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// QUIC sends lost packets again.
    Streams,
    /// Datagrams with parity.
    Fragments,
    /// The same, and a copy over a second path.
    Duplicate,
}

impl Mode {
    /// For operators.
    pub fn as_str(self) -> &'static str {
        match self {
            Mode::Streams => "streams",
            Mode::Fragments => "fragments",
            Mode::Duplicate => "duplicate",
        }
    }
}

/// What [`choose`] chose.
#[derive(Debug, Clone, Copy)]
pub struct Choice {
    /// For a new group. One that is in fragments stays so.
    pub mode: Mode,
    /// Why, for operators.
    pub reason: &'static str,
    /// How its fragments are protected.
    pub protection: Protection,
}

/// How the block of a fragment is made.
#[derive(Debug, Clone, Copy)]
pub struct Protection {
    /// Audio and messages have blocks of their own: parity is as long as the longest record.
    pub is_small: bool,
    /// How long the block takes further records.
    pub gather: Duration,
    /// Over how long its parity is spread after that.
    pub spread: Duration,
    /// What is sent within this time arrives by the deadline.
    pub slack: Duration,
    /// The accepted probability that too little of it arrives.
    pub risk: f64,
    /// Parity for each record before any loss is reported, at most.
    pub max_parity: f64,
}

impl Protection {
    /// The parity of a block before any loss is reported, at most. `allowance`: the sum of its records' `max_parity`.
    pub fn parity_limit(&self, allowance: f64) -> usize {
        let least = match self.is_small {
            // A message on its own has to outlast the same bursts as a block of audio.
            true => (AUDIO_BLOCK as f64 * self.max_parity).min(MAX_SMALL_PARITY),
            false => 0.0,
        };
        allowance.max(least).round() as usize
    }

    /// How many other packets are sent among those of such a block.
    pub fn packets_between(&self, link: &Link, allowance: f64) -> f64 {
        let all = link.packets_per_s * (self.gather + self.spread).as_secs_f64();
        match self.is_small {
            true => (all - allowance / 2.0).max(0.0),
            // The fragments of a video frame leave back to back.
            false => 0.0,
        }
    }
}

/// Streams wherever they are in time, since they cost least; else fragments, with a second path where that is cheaper
/// than their parity.
pub fn choose(link: &Link, need: &Need) -> Choice {
    let protection = protect(link, need);
    let has_room = match protection.is_small {
        true => link.small_room > 0.0,
        false => link.room > 2.0 * link.loss.share + 0.05,
    };
    // On a stream, the first lost packet would hold up the speech behind it for a round trip.
    let avoids_streams = need.is_conversation && link.rtt >= NEAR;
    let (mode, reason) = if link.reordered >= REORDERING {
        (Mode::Fragments, "QUIC would retransmit reordered packets")
    } else if link.loss.share < CLEAN && !avoids_streams {
        (Mode::Streams, "packet loss is negligible")
    } else if is_resending_in_time(link, need) && !avoids_streams {
        (Mode::Streams, "retransmissions arrive in time")
    } else if !has_room {
        (Mode::Streams, "the link has no spare capacity for FEC")
    } else if is_second_path_cheaper(link, need, &protection) {
        (
            Mode::Duplicate,
            "a second path is cheaper than FEC for audio and messages",
        )
    } else {
        (Mode::Fragments, "retransmissions would arrive too late")
    };
    Choice {
        mode,
        reason,
        protection,
    }
}

/// Whether streams are chosen for every frame that is not part of a conversation.
pub fn is_good(link: &Link) -> bool {
    link.reordered < REORDERING && (link.loss.share < CLEAN || link.rtt < NEAR)
}

/// Whether the link loses enough to send the bytes of a stream twice.
pub fn is_worth_pieces(link: &Link) -> bool {
    link.loss.share >= CLEAN_FOR_STREAMS
}

fn is_resending_in_time(link: &Link, need: &Need) -> bool {
    // Other links of the path need time, too.
    let time = need.deadline.saturating_sub(link.rtt / 2) / 2;
    let attempts = time.div_duration_f64(link.rtt + NOTICE).floor();
    link.rtt < NEAR || link.loss.share.powf(attempts) < STILL_MISSING
}

/// Whether a copy of the frame may take the second path.
pub fn may_copy(link: &Link, need: &Need) -> bool {
    let is_in_time = |path: SecondPath| need.age + path.delay <= need.deadline;
    need.priority < Priority::VideoKey
        && !need.is_confined
        && link.second_path.is_some_and(is_in_time)
}

fn is_second_path_cheaper(link: &Link, need: &Need, protection: &Protection) -> bool {
    let Some(path) = link.second_path.filter(|_| may_copy(link, need)) else {
        return false;
    };
    let between = link.packets_per_s * (protection.gather + protection.spread).as_secs_f64();
    link.loss.extra(AUDIO_BLOCK, protection.risk, between) > AUDIO_BLOCK * path.links
}

fn protect(link: &Link, need: &Need) -> Protection {
    let loss = link.loss.share;
    let slack = need
        .deadline
        .saturating_sub(need.age + link.rtt / 2 + MARGIN)
        .max(SHORT_WAIT);
    let usable = if need.is_conversation {
        SHORT_WAIT
    } else {
        slack
    };
    let wait = (SHORT_WAIT + Duration::from_secs_f64(loss))
        .min(LONG_WAIT)
        .min(usable);
    // Where there is time to ask, parity covers the usual losses, and only unlucky blocks get more.
    let after_asking = usable.checked_sub(link.rtt + NOTICE);
    if need.priority < Priority::VideoKey {
        // Few bytes, so parity does nearly all. It is spread, or it would share packets and bursts.
        return Protection {
            is_small: true,
            gather: wait / 2,
            spread: wait / 2,
            slack,
            risk: SMALL_RISK,
            max_parity: match after_asking {
                Some(_) => (0.4 + 220.0 * loss * loss).min(MAX_SMALL_PARITY),
                None => MAX_SMALL_PARITY,
            }
            .min(link.small_room),
        };
    }
    let weight = match (need.priority, need.is_discardable) {
        (Priority::VideoKey, _) => 1.25,
        (_, false) => 1.0,
        (_, true) => 0.5,
    };
    let (gather, max_parity) = match after_asking {
        // A few symbols bridge no burst, so a link that loses little gets next to none.
        Some(left) => (left.clamp(SHORT_WAIT / 2, wait), 14.0 * loss * loss),
        None => (slack.min(LONG_WAIT), 0.02 + 6.0 * loss),
    };
    Protection {
        is_small: false,
        gather,
        spread: Duration::ZERO,
        slack,
        risk: (loss / 15.0).clamp(VIDEO_RISK.0, VIDEO_RISK.1) / weight,
        max_parity: (max_parity * weight).min(link.room / 2.0).min(1.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIDEO: Need = Need {
        priority: Priority::VideoDelta,
        is_discardable: false,
        deadline: Duration::from_millis(400),
        age: Duration::ZERO,
        is_confined: false,
        is_conversation: false,
    };
    const AUDIO: Need = Need {
        priority: Priority::Realtime,
        ..VIDEO
    };

    fn link(share: f64, rtt_ms: u64) -> Link {
        Link {
            loss: Loss { share, burst: 4.0 },
            rtt: Duration::from_millis(rtt_ms),
            packets_per_s: 500.0,
            room: 50.0,
            small_room: 500.0,
            reordered: 0.0,
            second_path: Some(SecondPath {
                links: 2,
                delay: Duration::from_millis(150),
            }),
            copy_loss: 0.0,
        }
    }

    #[test]
    fn a_conversation_leaves_its_stream_on_all_but_short_links_and_gets_its_parity_soon() {
        let speech = Need {
            is_conversation: true,
            is_confined: true,
            ..AUDIO
        };
        assert_eq!(choose(&link(0.0, 14), &speech).mode, Mode::Streams);
        for (share, rtt_ms) in [(0.0, 15), (0.002, 30), (0.15, 200)] {
            let choice = choose(&link(share, rtt_ms), &speech);
            assert_eq!(choice.mode, Mode::Fragments, "{share}, {rtt_ms} ms");
            assert!(choice.protection.gather + choice.protection.spread <= SHORT_WAIT);
        }
    }

    #[test]
    fn each_mode_has_its_links() {
        let patient = Need {
            deadline: Duration::from_secs(4),
            ..VIDEO
        };
        let old = Need {
            age: Duration::from_millis(300),
            ..AUDIO
        };
        let full = Link {
            room: 0.2,
            ..link(0.1, 200)
        };
        let cases = [
            (link(0.0009, 200), VIDEO, Mode::Streams),
            (link(0.003, 200), VIDEO, Mode::Fragments),
            (link(0.003, 60), VIDEO, Mode::Streams),
            (link(0.15, 60), VIDEO, Mode::Fragments),
            (link(0.4, 2), VIDEO, Mode::Streams),
            (link(0.15, 200), patient, Mode::Streams),
            (full, VIDEO, Mode::Streams),
            (full, AUDIO, Mode::Fragments),
            (link(0.3, 200), AUDIO, Mode::Duplicate),
            (link(0.3, 200), VIDEO, Mode::Fragments),
            (link(0.3, 200), old, Mode::Fragments),
            (
                link(0.3, 200),
                Need {
                    is_confined: true,
                    ..AUDIO
                },
                Mode::Fragments,
            ),
        ];
        for (link, need, mode) in cases {
            assert_eq!(choose(&link, &need).mode, mode, "{link:?} {need:?}");
        }
    }

    #[test]
    fn what_matters_more_gets_more_parity() {
        let key = Need {
            priority: Priority::VideoKey,
            ..VIDEO
        };
        let needs = [
            AUDIO,
            key,
            VIDEO,
            Need {
                is_discardable: true,
                ..VIDEO
            },
        ];
        let parity = needs.map(|need| choose(&link(0.15, 200), &need).protection.max_parity);
        assert!(parity.is_sorted_by(|a, b| a > b), "{parity:?}");
    }
}
