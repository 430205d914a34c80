//! Whether the backbone brings a video track in time. Pure.

/// A frame is late if it took this much longer than the quickest one, in µs: the deadline that lossy links keep, less a
/// usual path. Viewers see that as a freeze.
const LATE_US: u64 = 300_000;
/// By this much the quickest time rises with each review, in µs, so that a path that stays longer becomes the usual one.
const FORGET_US: u64 = 10_000;
/// So many reviews in a row must find late frames. A failover or one unlucky block spoils one.
const REVIEWS: u32 = 2;
/// So many groups in a row must be truncated. Their other frames may all be in time.
const TRUNCATED_GROUPS: u32 = 2;

/// Counts late frames between two reviews.
#[derive(Debug, Default)]
pub(super) struct Lateness {
    quickest_us: Option<u64>,
    frames: u64,
    late: u64,
    /// Reviews in a row that found a quarter of the frames late.
    bad_reviews: u32,
    /// Groups in a row whose rest was dropped.
    truncated: u32,
}

impl Lateness {
    /// A live frame came, so long after it had entered the backbone.
    pub(super) fn frame(&mut self, age_us: u64) {
        let quickest = self.quickest_us.map_or(age_us, |it| it.min(age_us));
        self.quickest_us = Some(quickest);
        self.frames += 1;
        self.late += u64::from(age_us - quickest > LATE_US);
    }

    /// The rest of a group will not come: it was too old for its viewers, or got lost.
    pub(super) fn dropped(&mut self) {
        self.frames += 1;
        self.late += 1;
        self.truncated += 1;
    }

    /// A group is complete.
    pub(super) fn complete(&mut self) {
        self.truncated = 0;
    }

    /// To be called once a second. Whether the track is more than its path carries.
    pub(super) fn review(&mut self) -> bool {
        self.quickest_us = self.quickest_us.map(|it| it + FORGET_US);
        let (frames, late) = (
            std::mem::take(&mut self.frames),
            std::mem::take(&mut self.late),
        );
        // Silence tells nothing: the video may stand still.
        if frames == 0 {
            return false;
        }
        self.bad_reviews = match late * 4 >= frames {
            true => self.bad_reviews + 1,
            false => 0,
        };
        self.bad_reviews >= REVIEWS || self.truncated >= TRUNCATED_GROUPS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A second in which so many of 28 frames take `late_ms`, and the others 100 ms.
    fn second(lateness: &mut Lateness, late: usize, late_ms: u64) -> bool {
        for n in 0..28 {
            lateness.frame(1_000 * if n < late { late_ms } else { 100 });
        }
        lateness.review()
    }

    #[test]
    fn a_quarter_of_the_frames_must_be_late_twice_in_a_row() {
        let mut it = Lateness::default();
        let seconds = [
            (0, 0, false),
            (27, 900, false),
            (6, 900, false),
            (27, 400, false),
            (27, 400, false),
            (7, 420, false),
            (7, 420, true),
            (0, 0, false),
        ];
        for (at, (late, late_ms, expected)) in seconds.into_iter().enumerate() {
            assert_eq!(second(&mut it, late, late_ms), expected, "second {at}");
        }
    }

    #[test]
    fn silence_is_neither_late_nor_in_time() {
        let mut it = Lateness::default();
        assert!(!second(&mut it, 0, 0) && !second(&mut it, 28, 3_000));
        assert!(!it.review());
        it.dropped();
        assert!(it.review());
    }

    #[test]
    fn two_truncated_groups_in_a_row_are_too_much() {
        let mut it = Lateness::default();
        let reviews = [false, true, false, false, true].map(|is_complete| {
            if is_complete {
                it.complete()
            } else {
                it.dropped()
            }
            second(&mut it, 0, 0)
        });
        assert_eq!(reviews, [false, false, false, true, false]);
    }

    #[test]
    fn a_longer_path_becomes_the_usual_one() {
        let mut it = Lateness::default();
        second(&mut it, 0, 0);
        let late = (0..60).filter(|_| second(&mut it, 28, 600)).count();
        assert_eq!(late, 18);
    }
}
