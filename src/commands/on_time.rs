//! The share of audio and video that reached edges on time, for `longspan status`.

use std::fmt;

use longspan_api::{Node, Playtimes};
use serde::Serialize;

/// From 0 to 1; null if none was due.
#[derive(Debug, PartialEq, Serialize)]
pub struct OnTime {
    audio: Option<f64>,
    video: Option<f64>,
}

impl OnTime {
    /// Of those of the nodes that are up; `None` if nothing was due at them.
    pub fn of(nodes: &[Node]) -> Option<OnTime> {
        let up = nodes.iter().filter(|node| node.up);
        OnTime::sum(&Vec::from_iter(
            up.filter_map(|node| node.status.as_ref()?.delivery),
        ))
    }

    fn sum(all: &[Playtimes]) -> Option<OnTime> {
        let share = |times: fn(&Playtimes) -> [u64; 2]| {
            let [on_time, due] =
                [0, 1].map(|at| all.iter().map(|one| times(one)[at] as f64).sum::<f64>());
            (due > 0.0).then(|| on_time / due)
        };
        let audio = share(|times| [times.audio_on_time_ms, times.audio_ms]);
        let video = share(|times| [times.video_on_time_ms, times.video_ms]);
        audio.or(video).map(|_| OnTime { audio, video })
    }
}

impl fmt::Display for OnTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shares = [("audio", self.audio), ("video", self.video)].into_iter();
        // Rounded down, so that 100 % means all.
        let text = |(kind, share): (&str, Option<f64>)| {
            Some(format!("{:.1} % of {kind}", (1e3 * share?).floor() / 10.0))
        };
        f.write_str(&Vec::from_iter(shares.filter_map(text)).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edges_count_by_their_playing_time() {
        let audio = |audio_on_time_ms, audio_ms| Playtimes {
            audio_ms,
            audio_on_time_ms,
            ..Playtimes::default()
        };
        assert_eq!(OnTime::sum(&[audio(0, 0)]), None);
        for (late_ms, text) in [(1, "99.9 % of audio"), (1_001, "98.9 % of audio")] {
            let share =
                OnTime::sum(&[audio(90_000, 90_000), audio(10_000 - late_ms, 10_000)]).unwrap();
            assert_eq!(share.to_string(), text);
        }
    }
}
