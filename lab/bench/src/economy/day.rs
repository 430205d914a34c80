//! The part that is simulated by rate: each second, the rooms' tracks take the nets that a policy names, as far as they fit.

use longspan_topology::policy::{Media, Mode, Traffic};

use super::{
    samples::{LONG_STALL, Lesson, Samples},
    scenario::{INTERNET_PRICE, LINE_PRICE, Moment},
};

pub const INTERNET: usize = 0;
pub const LINE: usize = 1;
const KINDS: usize = Traffic::ALL.len();
/// USD per byte, by net.
pub const PRICES: [f64; 2] = [INTERNET_PRICE / 1e9, LINE_PRICE / 1e9];
/// The share of its capacity up to which a link admits tracks.
const ADMITTED: f64 = 0.95;
/// The gap in seconds of a track whose net fails under it. Only a broadcast's buffer hides it.
const FAILOVER_S: f64 = 0.3;

/// The tracks on each net, by [`Traffic::index`].
pub type Placement = [[u32; KINDS]; 2];

/// Where tracks should go.
pub trait Policy {
    /// The nets of each kind of traffic, the preferred one first.
    fn nets(&self, traffic: Traffic) -> &'static [usize];

    /// A second has passed with this load, in bit/s by net.
    fn observe(&mut self, _moment: &Moment, _bps: [f64; 2]) {}
}

/// All tracks take the same nets.
pub struct Fixed(pub &'static [usize]);

impl Policy for Fixed {
    fn nets(&self, _: Traffic) -> &'static [usize] {
        self.0
    }
}

/// The sums of a day.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outcome {
    pub cost: f64,
    pub room_s: f64,
    /// Of video.
    pub stalls: f64,
    pub late_audio_s: f64,
    /// Of a room's video, or of its audio and messages.
    pub moves: f64,
}

pub fn run(day: &[Moment], samples: &Samples, has_fec: bool, policy: &mut dyn Policy) -> Outcome {
    let (mut outcome, mut before) = (Outcome::default(), Placement::default());
    for moment in day {
        let lessons = [
            samples.internet(moment.internet_loss, has_fec),
            samples.line,
        ];
        let placed = place(moment, &lessons, &before, policy);
        outcome.add(moment, &lessons, &placed);
        outcome.add_moves(&before, &placed);
        for traffic in Traffic::ALL
            .into_iter()
            .filter(|it| it.mode != Mode::Broadcast)
        {
            let (at, net) = (traffic.index(), policy.nets(traffic)[0]);
            // They had to leave the net that the policy wants them on.
            let displaced = f64::from(moved(&before, &placed, at, net));
            match traffic.media {
                Media::Video => outcome.stalls += displaced,
                Media::Audio => outcome.late_audio_s += displaced * FAILOVER_S,
            }
        }
        policy.observe(
            moment,
            [INTERNET, LINE].map(|net| bps(&lessons[net], &placed[net])),
        );
        before = placed;
    }
    outcome
}

/// Audio comes first, then the video that is on its preferred net already, then the rest.
pub fn place(
    moment: &Moment,
    lessons: &[Lesson; 2],
    before: &Placement,
    policy: &dyn Policy,
) -> Placement {
    let mut free_bps = moment.limits_bps.map(|it| it * ADMITTED);
    let mut placed = Placement::default();
    let mut add = |traffic: Traffic, net: usize, at_most: u32| {
        let at = traffic.index();
        let waiting = moment.rooms[traffic.mode as usize] - placed[INTERNET][at] - placed[LINE][at];
        let each_bps = 8.0 * lessons[net][at].bytes;
        let count = waiting.min(at_most).min((free_bps[net] / each_bps) as u32);
        placed[net][at] += count;
        free_bps[net] -= f64::from(count) * each_bps;
    };
    let (video, audio) = Traffic::ALL.split_at(KINDS / 2);
    for kinds in [audio, video] {
        for &traffic in kinds {
            let net = policy.nets(traffic)[0];
            add(traffic, net, before[net][traffic.index()]);
        }
        for (choice, &traffic) in [0, 1]
            .into_iter()
            .flat_map(|choice| kinds.iter().map(move |it| (choice, it)))
        {
            if let Some(&net) = policy.nets(traffic).get(choice) {
                add(traffic, net, u32::MAX);
            }
        }
    }
    placed
}

/// What these tracks can add to a net, in bit/s.
pub fn spare_bps(moment: &Moment, lessons: &[Lesson; 2], placed: &Placement, net: usize) -> f64 {
    moment.limits_bps[net] * ADMITTED - bps(&lessons[net], &placed[net])
}

fn bps(lesson: &Lesson, tracks: &[u32; KINDS]) -> f64 {
    lesson
        .iter()
        .zip(tracks)
        .map(|(it, count)| 8.0 * it.bytes * f64::from(*count))
        .sum()
}

/// The tracks of one kind that have left a net for the other.
fn moved(before: &Placement, now: &Placement, at: usize, net: usize) -> u32 {
    let left = before[net][at].saturating_sub(now[net][at]);
    left.min(now[1 - net][at].saturating_sub(before[1 - net][at]))
}

impl Outcome {
    /// Adds a second. A track that is on no net is stalled.
    pub fn add(&mut self, moment: &Moment, lessons: &[Lesson; 2], placed: &Placement) {
        self.room_s += f64::from(moment.rooms.iter().sum::<u32>());
        for (at, traffic) in Traffic::ALL.into_iter().enumerate() {
            let refused = f64::from(
                moment.rooms[traffic.mode as usize] - placed[INTERNET][at] - placed[LINE][at],
            );
            let (mut stalls, mut late) = (refused / LONG_STALL.as_secs_f64(), refused);
            for net in [INTERNET, LINE] {
                let (count, sample) = (f64::from(placed[net][at]), lessons[net][at]);
                self.cost += count * sample.bytes * PRICES[net];
                stalls += count * sample.stalls;
                late += count * sample.late;
            }
            match traffic.media {
                Media::Video => self.stalls += stalls,
                Media::Audio => self.late_audio_s += late,
            }
        }
    }

    pub fn add_moves(&mut self, before: &Placement, now: &Placement) {
        let all = (0..KINDS).flat_map(|at| [INTERNET, LINE].map(|net| moved(before, now, at, net)));
        self.moves += f64::from(all.sum::<u32>());
    }
}
