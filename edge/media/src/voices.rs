//! Selects the loudest voices of a large room, by the audio levels that publishers report (RFC 6464). Pure.
//!
//! Each microphone has a [`Gate`], and those of one room at one edge share its [`Speakers`]. A closed gate sends what a
//! silent encoder does (DTX, RFC 7587 §3.1.3), so players conceal nothing.

use std::collections::VecDeque;

use longspan_proto::ids::Track;

use crate::{Sample, opus};

/// A level from here on is always a signal, and one below the second never. In dBov; speech has -35 to -15.
const LOUD: f32 = -45.0;
const INAUDIBLE: f32 = -65.0;
/// Between the two, a signal is this far above the microphone's noise, in dB.
const ABOVE_NOISE: f32 = 10.0;
/// How fast the estimate of the noise rises, in dB per packet: 2.5 dB/s. It falls at once.
const NOISE_RISE: f32 = 0.05;

/// A level that stays within so many dB for so many µs is steady. Speech has syllables.
const STEADY_RANGE: f32 = 6.0;
const STEADY_TIME: u64 = 600_000;

/// A speaker stays selected for this long after the last signal, in µs: through the pauses of a sentence.
const HOLD: u64 = 1_000_000;
/// How fast a speaker's peak is forgotten, in dB per µs.
const DECAY: f32 = 4e-6;
/// By how many dB a voice must be louder than a speaker to replace them, so that equal voices do not alternate.
const MARGIN: f32 = 6.0;

/// The audio before the first signal that is sent with it, in µs: a word may begin with a soft consonant.
const LEAD_IN: u64 = 80_000;
/// As many as that has packets of 2.5 ms.
const LEAD_IN_PACKETS: usize = 32;
/// The time between the packets of a pause, in µs, as in libopus. Clients take a longer one for a failure.
const PAUSE_INTERVAL: u64 = 400_000;

/// The track with a [`Gate`]'s output.
pub fn track() -> Track {
    Track::new("voice").expect("a constant of letters")
}

/// The selected voices.
#[derive(Debug, Default)]
pub struct Speakers {
    selected: Vec<Speaker>,
    gates: u64,
}

#[derive(Debug)]
struct Speaker {
    gate: u64,
    group: Option<usize>,
    /// At its last signal.
    peak: f32,
    at: u64,
}

#[derive(Debug, Clone, Copy)]
struct Signal {
    /// The level of a voice. Anything else may be music or a fan, and ranks below the softest voice.
    rank: f32,
    /// Its beginning has passed for a voice, so its peak is forgotten at once.
    is_steady: bool,
}

impl Speaker {
    fn loudness(&self, now: u64) -> f32 {
        self.peak - DECAY * now.abs_diff(self.at) as f32
    }
}

impl Speakers {
    /// A gate for another microphone, which is one of at most `limit` that are open.
    pub fn gate(&mut self, limit: usize) -> Gate {
        self.gates += 1;
        Gate {
            id: self.gates,
            limit,
            group: None,
            noise: INAUDIBLE,
            plateau: (f32::INFINITY, 0),
            state: State::Open,
            lead_in: VecDeque::new(),
        }
    }

    /// Whether a gate is open. `signal`: its packet, unless that is faint noise.
    fn select(&mut self, gate: &Gate, signal: Option<Signal>, now: u64) -> bool {
        let (limit, group, gate) = (gate.limit, gate.group, gate.id);
        let selected = &mut self.selected;
        selected.retain(|it| now.abs_diff(it.at) < HOLD);
        let own = selected.iter().position(|it| it.gate == gate);
        let Some(signal) = signal else {
            return own.is_some();
        };
        let mut peak = signal.rank;
        if let Some(own) = own {
            let before = selected.swap_remove(own);
            if !signal.is_steady {
                peak = peak.max(before.loudness(now));
            }
        } else if selected.iter().filter(|it| it.group == group).count() >= limit {
            let rivals = (0..).zip(&*selected).filter(|(_, it)| it.group == group);
            let quietest = rivals
                .map(|(position, it)| (position, it.loudness(now)))
                .min_by(|a, b| a.1.total_cmp(&b.1));
            let Some((position, _)) = quietest.filter(|(_, level)| level + MARGIN <= peak) else {
                return false;
            };
            selected.swap_remove(position);
        }
        let at = now;
        selected.push(Speaker {
            gate,
            group,
            peak,
            at,
        });
        true
    }
}

/// Passes one microphone's Opus while it is selected.
#[derive(Debug)]
pub struct Gate {
    id: u64,
    limit: usize,
    /// Its breakout group. It competes only with the voices that its listeners get.
    pub group: Option<usize>,
    /// In dBov.
    noise: f32,
    /// The level at its last marked change, and that time.
    plateau: (f32, u64),
    state: State,
    lead_in: VecDeque<Sample>,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Open,
    /// It has sent silence. A decoder fills a pause with what it has played last.
    Closing,
    /// With the timestamp of the last packet.
    Closed(u64),
}

impl Gate {
    /// Whether a packet of this level, in dBov, is to be heard. `now` is in µs, on the clock of all gates.
    pub fn is_selected(&mut self, speakers: &mut Speakers, level: i8, now: u64) -> bool {
        let level = f32::from(level);
        if (level - self.plateau.0).abs() > STEADY_RANGE {
            self.plateau = (level, now);
        }
        let is_steady = now.abs_diff(self.plateau.1) >= STEADY_TIME;
        let is_above_noise = level >= self.noise + ABOVE_NOISE;
        let rank = match is_above_noise && !is_steady {
            true => level,
            false => INAUDIBLE - MARGIN,
        };
        let signal = (is_above_noise || level >= LOUD).then_some(Signal { rank, is_steady });
        self.noise = (self.noise + NOISE_RISE).min(level.max(INAUDIBLE - ABOVE_NOISE));
        speakers.select(self, signal, now)
    }

    /// Whether it has passed the last packet.
    pub fn is_open(&self) -> bool {
        matches!(self.state, State::Open)
    }

    /// What to send for a packet.
    pub fn pass(&mut self, sample: Sample, is_selected: bool) -> Vec<Sample> {
        let timestamp = sample.timestamp;
        // A packet of the pause with a later timestamp would make players discard the lead-in.
        let before = timestamp.saturating_sub(LEAD_IN + opus::FRAME_MICROS);
        self.lead_in.retain(|it| it.timestamp > before);
        let (state, sent) = match self.state {
            _ if is_selected => {
                self.state = State::Open;
                return self.lead_in.drain(..).chain([sample]).collect();
            }
            State::Open => (State::Closing, Sample::audio(timestamp, opus::SILENCE)),
            State::Closing => (State::Closed(timestamp), pause(timestamp)),
            State::Closed(last) => {
                // The publisher's own next packet may be a whole interval away.
                let is_due = opus::is_pause(&sample.data) || timestamp >= last + PAUSE_INTERVAL;
                if self.lead_in.len() < LEAD_IN_PACKETS {
                    self.lead_in.push_back(sample);
                }
                if !is_due || before <= last {
                    return Vec::new();
                }
                (State::Closed(timestamp), pause(before))
            }
        };
        self.state = state;
        vec![sent]
    }
}

fn pause(timestamp: u64) -> Sample {
    Sample::audio(timestamp, opus::SILENCE.slice(..1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs microphones for 10 s, of which two may be open. Returns the numbers of the packets that each is heard with.
    fn heard(count: usize, level: impl Fn(usize, u64) -> i8) -> Vec<Vec<u64>> {
        let mut speakers = Speakers::default();
        let mut gates = Vec::from_iter((0..count).map(|_| (speakers.gate(2), Vec::new())));
        for packet in 0..500 {
            let now = packet * opus::FRAME_MICROS;
            for (microphone, (gate, sent)) in gates.iter_mut().enumerate() {
                let is_selected = gate.is_selected(&mut speakers, level(microphone, packet), now);
                let passed = gate.pass(Sample::audio(now, "signal".into()), is_selected);
                sent.extend(passed.into_iter().map(|sample| (now, sample)));
            }
        }
        let own = |(_, sent): (Gate, Vec<(u64, Sample)>)| {
            for pair in sent.windows(2) {
                assert!(pair[0].1.timestamp < pair[1].1.timestamp, "{pair:?}");
                assert!(pair[1].0 - pair[0].0 <= PAUSE_INTERVAL, "{pair:?}");
            }
            let (own, others): (Vec<_>, Vec<_>) = sent.iter().partition(|it| it.1.data == "signal");
            assert!(others.len() < 30);
            Vec::from_iter(own.iter().map(|it| it.1.timestamp / opus::FRAME_MICROS))
        };
        gates.into_iter().map(own).collect()
    }

    #[test]
    fn a_voice_competes_only_within_its_breakout_group() {
        let mut speakers = Speakers::default();
        let heard = [(1, -10), (2, -30), (1, -30), (2, -12)].map(|(group, level)| {
            let mut gate = speakers.gate(1);
            gate.group = Some(group);
            gate.is_selected(&mut speakers, level, 0)
        });
        assert_eq!(heard, [true, true, false, true]);
        assert_eq!(speakers.selected.len(), 2);
    }

    #[test]
    fn a_word_is_heard_with_its_soft_beginning_whenever_it_comes() {
        for (noise, word) in [(-56, -20), (-56, -45), (-127, -64)] {
            for start in 100..125 {
                let level = |_, packet| match (start..start + 10).contains(&packet) {
                    true => word,
                    false => noise,
                };
                assert_eq!(heard(1, level), [Vec::from_iter(start - 4..start + 59)]);
            }
        }
    }

    #[test]
    fn steady_noise_ends_and_steady_music_does_not() {
        let heard = heard(2, |microphone, _| [-46, -45][microphone]);
        assert!(heard[0].iter().all(|packet| *packet < 250));
        assert_eq!(heard[1].len(), 500);
    }

    #[test]
    fn a_chorus_keeps_its_voices_and_a_louder_one_replaces_the_quietest() {
        let heard = heard(6, |microphone, packet| match microphone {
            0 => syllables(-25, packet),
            5 if packet < 200 => -90,
            5 => syllables(-15, packet),
            _ => syllables(-30 + (microphone % 2) as i8, packet),
        });
        let counts = Vec::from_iter(heard.iter().map(Vec::len));
        assert_eq!(counts, [500, 201, 0, 0, 0, 304]);
    }

    #[test]
    fn a_soft_voice_replaces_a_loud_fan() {
        let mut speakers = Speakers::default();
        let [mut fan, mut pupil] = [1, 1].map(|limit| speakers.gate(limit));
        for packet in 0..1_000 {
            let (now, speaks) = (packet * opus::FRAME_MICROS, packet >= 900);
            let level = if speaks { -45 } else { -70 };
            assert_eq!(pupil.is_selected(&mut speakers, level, now), speaks);
            assert_eq!(fan.is_selected(&mut speakers, -36, now), !speaks);
        }
    }

    #[test]
    fn fans_that_join_or_are_unmuted_yield_within_a_second() {
        for start in [0, 150] {
            let heard = heard(3, |microphone, packet| match microphone {
                2 if packet < start + 40 => -62,
                2 => syllables(-44, packet),
                _ if packet < start => -127,
                _ => -38 + (packet % 5) as i8,
            });
            assert!(heard[2].ends_with(&Vec::from_iter(start + 36..500)));
        }
    }

    #[test]
    fn speech_does_not_yield_to_a_softer_voice() {
        let heard = heard(3, |microphone, packet| match microphone {
            2 if packet < 100 => -90,
            2 => syllables(-40, packet),
            _ => syllables(-25, packet + 5),
        });
        assert_eq!(Vec::from_iter(heard.iter().map(Vec::len)), [500, 500, 0]);
    }

    /// Speech that peaks at this level.
    fn syllables(peak: i8, packet: u64) -> i8 {
        peak - 2 * (packet % 10) as i8
    }

    #[test]
    fn a_speaker_who_has_left_is_replaced_also_after_a_step_of_the_clock() {
        for later in [6 * HOLD, 0] {
            let mut speakers = Speakers::default();
            let [mut gone, mut next] = [1, 1].map(|limit| speakers.gate(limit));
            assert!(gone.is_selected(&mut speakers, 0, 5 * HOLD));
            assert!(!next.is_selected(&mut speakers, -40, 6 * HOLD - 1));
            assert!(next.is_selected(&mut speakers, -40, later));
        }
    }

    #[test]
    fn timestamps_that_stand_still_fill_no_memory() {
        let (mut gate, sample) = (
            Speakers::default().gate(1),
            Sample::audio(HOLD, "hum".into()),
        );
        (0..1_000).for_each(|_| drop(gate.pass(sample.clone(), false)));
        assert_eq!(gate.pass(sample, true).len(), LEAD_IN_PACKETS + 1);
    }
}
