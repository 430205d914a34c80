//! A TCP connection of another program that sends as much as it may, with Cubic (RFC 9438). Pure.

use longspan_proto::time::Time;

/// Bytes of a packet.
pub(crate) const SEGMENT: usize = 1_500;
/// The reduction after a loss, and the growth in segments per s³ (RFC 9438 §4.6, §5.1).
const BETA: f64 = 0.7;
const C: f64 = 0.4;
/// The initial window in segments (RFC 6928).
const INITIAL_WINDOW: f64 = 10.0;

/// What became of a packet that was sent at this time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Feedback {
    Acknowledged,
    Lost(Time),
}

/// Windows are in segments.
#[derive(Debug)]
pub(crate) struct Upload {
    /// Its link, and the sending side.
    pub from: (usize, usize),
    pub is_over: bool,
    window: f64,
    in_flight: f64,
    /// The last reduction; `None` in slow start.
    epoch: Option<Epoch>,
}

#[derive(Debug)]
struct Epoch {
    since: Time,
    /// The window before the reduction.
    max: f64,
    /// The window that Reno would have (RFC 9438 §4.3).
    reno: f64,
}

impl Upload {
    pub fn new(from: (usize, usize)) -> Upload {
        Upload {
            from,
            is_over: false,
            window: INITIAL_WINDOW,
            in_flight: 0.0,
            epoch: None,
        }
    }

    /// Counts a packet as sent, if the window has room for it.
    pub fn send(&mut self) -> bool {
        let has_room = !self.is_over && self.in_flight + 1.0 <= self.window;
        self.in_flight += f64::from(has_room);
        has_room
    }

    pub fn handle(&mut self, now: Time, feedback: Feedback) {
        self.in_flight -= 1.0;
        match (feedback, &mut self.epoch) {
            (Feedback::Acknowledged, None) => self.window += 1.0,
            (Feedback::Acknowledged, Some(epoch)) => {
                let plateau = (epoch.max * (1.0 - BETA) / C).cbrt();
                let age = now.saturating_since(epoch.since).as_secs_f64();
                let target = (C * (age - plateau).powi(3) + epoch.max).min(1.5 * self.window);
                epoch.reno += 3.0 * (1.0 - BETA) / (1.0 + BETA) / self.window;
                let growth = (target - self.window).max(0.0) / self.window;
                self.window = (self.window + growth).max(epoch.reno);
            }
            // One reduction answers all losses of a round trip.
            (Feedback::Lost(sent), Some(epoch)) if sent <= epoch.since => {}
            (Feedback::Lost(_), _) => {
                let max = self.window;
                self.window = (BETA * max).max(2.0);
                self.epoch = Some(Epoch {
                    since: now,
                    max,
                    reno: self.window,
                });
            }
        }
    }
}
