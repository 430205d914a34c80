//! When to ask a browser for a key frame. Encoders of browsers send none by themselves.

use std::time::{Duration, Instant};

/// How often there is a key frame at least: viewers join, and HLS segments begin, only there.
const INTERVAL: Duration = Duration::from_secs(2);

/// The shortest time between two requests. A key frame is several times as large as another frame.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Decides over the requests for one video track.
#[derive(Debug, Default)]
pub(super) struct KeyFrameRequests {
    last_frame: Option<Instant>,
    last_request: Option<Instant>,
    /// Somebody cannot decode until the next one.
    needed: bool,
}

impl KeyFrameRequests {
    /// A frame has come; `whole`: nothing before it is missing.
    pub(super) fn frame(&mut self, now: Instant, key: bool, whole: bool) {
        if key {
            self.last_frame = Some(now);
            self.needed = false;
        } else if !whole {
            self.needed = true;
        }
    }

    /// Somebody asks for one.
    pub(super) fn need(&mut self) {
        self.needed = true;
    }

    /// Whether to ask the browser. If so, counts as asked.
    pub(super) fn poll(&mut self, now: Instant) -> bool {
        let passed = |since: Option<Instant>, interval| {
            since.is_none_or(|since| now.duration_since(since) >= interval)
        };
        let asks = passed(self.last_request, MIN_INTERVAL)
            && (self.needed || passed(self.last_frame, INTERVAL));
        if asks {
            self.last_request = Some(now);
        }
        asks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_one_request_a_second() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut requests = KeyFrameRequests::default();
        assert!(requests.poll(at(0)));
        assert!(!requests.poll(at(999)));
        requests.frame(at(999), true, true);
        assert!(!requests.poll(at(2_998)));
        assert!(requests.poll(at(2_999)));
        requests.frame(at(3_000), true, true);
        requests.frame(at(3_040), false, false);
        assert!(!requests.poll(at(3_998)));
        assert!(requests.poll(at(3_999)));
        requests.frame(at(4_000), true, true);
        requests.need();
        assert!(requests.poll(at(5_000)));
    }
}
