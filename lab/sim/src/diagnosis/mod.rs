//! Injects one fault or harmless event into a lesson, and asks the controller's diagnosis (`longspan room why`) for its cause.

mod lesson;

use std::time::Duration;

use longspan_api::{Cause, Diagnosis};
use longspan_core::diagnosis::diagnose;
use longspan_lab::wan::{Loss, Profile, Rate};

use self::lesson::{AUDIO, Connection, Lesson, VIDEO};
use crate::{
    Layout, Rng, Setup, Tables, World,
    degraded::{self, Kind, Scenario},
    quic::Quic,
};

const REGIONS: usize = 6;
/// The recorded time, in ms. The fault begins in its second quarter.
const LESSON_MS: u64 = 50_000;
/// A relay that is shut down has so long to hand over its tracks, in ms.
const HANDOVER_MS: u64 = 5_000;

/// What happens during a lesson.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Incident {
    /// The publisher sends nothing.
    PublisherPauses,
    /// A link of the path has much more delay or packet loss.
    Brownout,
    /// A link of the path is cut, or a relay is killed.
    Failure,
    /// The process of the publisher's or the viewer's edge is stopped.
    EdgeStops,
    /// The viewer receives nothing.
    ViewerBlocks,
    /// The publisher sends only audio.
    CameraHangs,
    /// It sends only video.
    MicrophoneHangs,
    /// The only link has room for the audio, but not for the video.
    LinkNarrows,
    /// The viewer's connection is slower than the stream.
    ViewerLags,
    /// The process of a relay on the path is stopped.
    RelayStops,
    /// A relay on the path is shut down and started again.
    Restart,
    /// One is drained.
    Drain,
    /// A relay beside the path is killed.
    OtherRelayDies,
    /// A link of the path loses 1 to 3 % of its packets.
    LightLoss,
    /// Nothing at all.
    Nothing,
}

impl Incident {
    /// They interrupt audio and video.
    pub const COMPLETE: [Incident; 5] = [
        Incident::PublisherPauses,
        Incident::Brownout,
        Incident::Failure,
        Incident::EdgeStops,
        Incident::ViewerBlocks,
    ];
    /// They interrupt a part.
    pub const PARTIAL: [Incident; 5] = [
        Incident::CameraHangs,
        Incident::MicrophoneHangs,
        Incident::LinkNarrows,
        Incident::ViewerLags,
        Incident::RelayStops,
    ];
    /// The viewer should not notice them.
    pub const HARMLESS: [Incident; 5] = [
        Incident::Restart,
        Incident::Drain,
        Incident::OtherRelayDies,
        Incident::LightLoss,
        Incident::Nothing,
    ];
}

/// How a diagnosis compares with what happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It names the cause and the culprit, or nobody if the viewer lost nothing.
    Right,
    /// It blames something else, or a harmless event during which no frame was late.
    Wrong,
    /// It has seen nothing, although the viewer has.
    Silent,
}

/// What a trial injected, and what the diagnosis made of it.
pub struct Trial {
    /// The incident, as text.
    pub incident: String,
    /// For the viewer `anna`.
    pub diagnosis: Diagnosis,
    /// Whether that is right.
    pub verdict: Verdict,
}

/// One lesson with this incident.
pub fn trial(seed: u64, incident: Incident, quic: &Quic) -> Trial {
    let rng = &mut Rng::new(seed);
    let mut setup = Setup::new(rng.any(), Tables::Controllers(1));
    let layout = match incident {
        Incident::LinkNarrows => {
            setup.quic = Some(quic.clone());
            degraded::layout(&Scenario::small(Kind::Narrow, seed))
        }
        _ => Layout::drawn(REGIONS, &Profile::internet(), rng),
    };
    let mut lesson = Lesson::new(World::new(layout, setup), rng);
    let began_ms = lesson.now_ms();
    lesson.run(LESSON_MS / 4 + rng.below(LESSON_MS / 4));
    let for_ms = 3_000 + rng.below(7_000);
    let (cause, culprit) = inject(&mut lesson, incident, for_ms, rng);
    lesson.run(
        (began_ms + LESSON_MS)
            .saturating_sub(lesson.now_ms())
            .max(12_000),
    );

    let diagnosis = diagnose(&lesson.rows, began_ms..lesson.now_ms(), Some("anna"));
    let is_outside = matches!(cause, Cause::Publisher | Cause::Viewer);
    let is_noticed = is_outside || lesson.has_late_frames(began_ms);
    let is_harmless = Incident::HARMLESS.contains(&incident);
    let is_named = diagnosis.cause == cause
        && (diagnosis.culprit.as_ref()).is_some_and(|named| named.contains(&culprit));
    Trial {
        incident: format!("{incident:?} of {culprit} for {for_ms} ms"),
        verdict: match diagnosis.cause {
            Cause::None if is_noticed && !is_harmless => Verdict::Silent,
            Cause::None => Verdict::Right,
            // Any link of the Internet makes frames late at times.
            _ if is_harmless && is_noticed => Verdict::Right,
            _ if is_named && !is_harmless => Verdict::Right,
            _ => Verdict::Wrong,
        },
        diagnosis,
    }
}

/// Returns the cause that a viewer who noticed it should be told, and a part of the culprit's name.
fn inject(lesson: &mut Lesson, incident: Incident, for_ms: u64, rng: &mut Rng) -> (Cause, String) {
    let (path, variant) = (lesson.path(), rng.below(3));
    // Between two relays.
    let hop = 1 + rng.below(path.len() as u64 - 3) as usize;
    let (from, to) = (path[hop], path[hop + 1]);
    let link = lesson.world.link_of(from, to).expect("a link of the path");
    let side = usize::from(lesson.world.layout.links[link].a != from);
    let names = Vec::from_iter(
        path.iter()
            .map(|node| lesson.world.layout.name(*node).to_string()),
    );
    let (relay, between) = (names[hop].clone(), names[hop..=hop + 1].join(" → "));
    let degrade = |lesson: &mut Lesson, sides: &[usize], profile: Profile| {
        (sides.iter()).for_each(|side| lesson.world.set_profile(link, *side, profile.clone()));
        lesson.run(for_ms + 5_000);
        lesson.world.repair(link);
        (Cause::Link, between.clone())
    };
    let lossy = |percent: u64, profile: Profile| Profile {
        loss: Loss::Bernoulli {
            mean: percent as f64 / 100.0,
        },
        ..profile
    };
    let pause = |lesson: &mut Lesson, tracks: &[usize]| {
        lesson.pause(tracks, for_ms);
        (Cause::Publisher, "teacher".to_owned())
    };
    let connect = |lesson: &mut Lesson, connection| {
        lesson.connection = connection;
        lesson.run(if incident == Incident::ViewerLags {
            2 * for_ms + 10_000
        } else {
            for_ms
        });
        lesson.connection = Connection::Works;
        (Cause::Viewer, "anna".to_owned())
    };
    match incident {
        Incident::PublisherPauses => pause(lesson, &[AUDIO, VIDEO]),
        Incident::CameraHangs => pause(lesson, &[VIDEO]),
        Incident::MicrophoneHangs => pause(lesson, &[AUDIO]),
        Incident::Brownout => {
            let profile = match variant {
                0 => Profile {
                    extra_delay: Duration::from_millis(200 + rng.below(400)),
                    ..Profile::brownout()
                },
                1 => lossy(30 + rng.below(20), Profile::brownout()),
                _ => Profile::brownout(),
            };
            degrade(lesson, &[0, 1], profile)
        }
        Incident::LightLoss => degrade(lesson, &[0, 1], lossy(1 + variant, Profile::internet())),
        Incident::LinkNarrows => {
            let rate = Some(Rate {
                bits_per_s: 250_000 + rng.below(250_000),
                queue: Duration::from_millis(50 + rng.below(100)),
            });
            degrade(
                lesson,
                &[side],
                Profile {
                    rate,
                    ..Profile::default()
                },
            )
        }
        Incident::Failure if variant == 0 => {
            lesson.world.kill(from);
            (Cause::Failover, relay)
        }
        Incident::Failure => {
            lesson.world.cut(link, (variant == 1).then_some(side));
            lesson.run(for_ms);
            lesson.world.repair(link);
            (Cause::Failover, between)
        }
        Incident::EdgeStops | Incident::RelayStops => {
            let at = match incident {
                Incident::RelayStops => hop,
                _ if variant == 0 => 0,
                _ => path.len() - 1,
            };
            for _ in 0..1 + rng.below(3) {
                lesson.world.stop(path[at]);
                lesson.run(for_ms / 2);
                lesson.world.resume(path[at]);
                lesson.run(300);
            }
            (Cause::Stopped, names[at].clone())
        }
        Incident::ViewerBlocks if variant == 0 => connect(lesson, Connection::BlockedBehindBuffers),
        Incident::ViewerBlocks => connect(lesson, Connection::Blocked),
        Incident::ViewerLags => connect(lesson, Connection::Slow(75 + rng.below(10))),
        Incident::Restart | Incident::Drain => {
            match incident {
                Incident::Drain => lesson
                    .world
                    .ask_to_drain(from, Duration::from_millis(LESSON_MS)),
                _ => lesson
                    .world
                    .announce_close(from, Duration::from_millis(HANDOVER_MS)),
            }
            lesson.run(HANDOVER_MS);
            if incident == Incident::Restart {
                lesson.world.kill(from);
                lesson.run(for_ms);
                lesson.world.restart(from);
            }
            (Cause::Failover, relay)
        }
        Incident::OtherRelayDies => {
            let other = (0..REGIONS).find(|relay| !path.contains(relay));
            lesson.world.kill(other.expect("a path has fewer relays"));
            (Cause::None, "nobody".to_owned())
        }
        Incident::Nothing => (Cause::None, "nobody".to_owned()),
    }
}
