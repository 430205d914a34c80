//! What one session counts between two rows.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use longspan_media::{Kind, VideoSource};
use longspan_proto::ids::{RoomName, Stream};
use longspan_telemetry::{Body, Feed, Row, STALL_MS, STILL_STALL_MS, Session, Stalls};
use parking_lot::Mutex;

use super::now_ms;
use crate::roster::HLS_MS;

/// In place of a time: a viewer has nothing to send.
const IDLE: u64 = u64::MAX;

/// Whose session it is.
pub(super) struct Subject {
    pub room: RoomName,
    pub stream: Option<Stream>,
    pub member: String,
    pub role: &'static str,
    pub protocol: &'static str,
    pub is_publisher: bool,
    pub address: Option<IpAddr>,
}

/// The counts of one session.
pub struct SessionLog {
    id: u64,
    subject: Subject,
    opened_ms: u64,
    /// When a viewer got the frames that it is sending.
    sending_since_ms: AtomicU64,
    behind_ms: AtomicU32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    counts: Session,
    stalls: Stalls,
    /// Those of a publisher's single tracks, by [`Kind`].
    track_stalls: [Stalls; 2],
    has_audio: bool,
    /// When a viewer's last stall began.
    stalled_since_ms: Option<u64>,
    silence: Silence,
    rendition: String,
    end: Option<&'static str>,
    /// The number of its [`Open`]s, and when one was last dropped.
    open: u32,
    closed_ms: u64,
    /// The end of its last row.
    recorded_ms: u64,
    has_last_row: bool,
}

/// Finds when a WebRTC viewer was last heard. All packets to a closed tab count as lost.
#[derive(Default)]
struct Silence {
    /// The start and the end of the last measurement in which any packet arrived. She may have left at any time in it.
    heard_ms: (u64, u64),
    is_silent: bool,
}

impl Silence {
    fn new(now_ms: u64) -> Silence {
        Silence {
            heard_ms: (now_ms, now_ms),
            is_silent: false,
        }
    }

    fn measured(&mut self, now_ms: u64, loss: f32) {
        self.is_silent = loss >= 1.0;
        if !self.is_silent {
            self.heard_ms = (self.heard_ms.1, now_ms);
        }
    }

    fn since_ms(&self) -> Option<u64> {
        self.is_silent.then_some(self.heard_ms.0)
    }
}

impl State {
    /// Notes a viewer's stall, unless it is known.
    fn stall(&mut self, since_ms: u64) {
        if self.stalled_since_ms.replace(since_ms) != Some(since_ms) {
            self.stalls.wait(since_ms, STALL_MS);
        }
    }
}

/// Keeps a session from ending.
pub(crate) struct Open(Arc<SessionLog>);

impl Open {
    pub(super) fn new(log: Arc<SessionLog>) -> Open {
        let mut state = log.state.lock();
        (state.open, state.has_last_row) = (state.open + 1, false);
        drop(state);
        Open(log)
    }
}

impl Deref for Open {
    type Target = SessionLog;

    fn deref(&self) -> &SessionLog {
        &self.0
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.progress(now_ms(), false);
        let (mut state, now_ms) = (self.state.lock(), now_ms());
        (state.open, state.closed_ms) = (state.open - 1, now_ms);
        state.stalls.stop(now_ms);
        (state.track_stalls.iter_mut()).for_each(|stalls| stalls.stop(now_ms));
    }
}

impl SessionLog {
    pub(super) fn new(id: u64, subject: Subject) -> SessionLog {
        let opened_ms = now_ms();
        SessionLog {
            id,
            subject,
            opened_ms,
            sending_since_ms: AtomicU64::new(IDLE),
            behind_ms: AtomicU32::new(0),
            state: Mutex::new(State {
                recorded_ms: opened_ms,
                silence: Silence::new(opened_ms),
                ..State::default()
            }),
        }
    }

    pub(crate) fn add_bytes(&self, sent: usize, received: usize) {
        let counts = &mut self.state.lock().counts;
        counts.sent_bytes += sent as u64;
        counts.received_bytes += received as u64;
    }

    /// A publisher has sent a frame with this timestamp in µs. `is_main`: it belongs to the first track of its kind.
    pub fn published(&self, kind: Kind, is_main: bool, timestamp: u64, source: VideoSource) {
        let (mut state, now_ms) = (self.state.lock(), now_ms());
        let is_video = kind == Kind::Video;
        state.has_audio |= !is_video;
        state.counts.frames = state
            .counts
            .frames
            .saturating_add((is_video && is_main).into());
        let limit_ms = if state.has_audio {
            STALL_MS
        } else {
            STILL_STALL_MS
        };
        let may_stand_still = is_video && source == VideoSource::Screen;
        if state.has_audio || !may_stand_still {
            state.stalls.wait(now_ms, limit_ms);
        }
        if !may_stand_still {
            state.track_stalls[kind as usize].wait(now_ms, STILL_STALL_MS);
        }
        // Audio sets the pace, if there is any.
        if is_main && is_video != state.has_audio {
            state.stalls.play(now_ms, timestamp / 1_000, limit_ms);
        }
    }

    /// A viewer has got its first frame.
    pub(crate) fn first_frame(&self, now_ms: u64) {
        self.state.lock().counts.first_frame_ms = now_ms.saturating_sub(self.opened_ms) as u32;
    }

    /// Sets how far a viewer has fallen behind.
    pub fn set_behind(&self, behind: Duration) {
        (self.behind_ms).store(behind.as_millis() as u32, Ordering::Relaxed);
    }

    /// A viewer's connection has accepted all frames, and got further ones if `is_sending`. Only a stall takes the lock.
    pub fn progress(&self, now_ms: u64, is_sending: bool) {
        let next = if is_sending { now_ms } else { IDLE };
        let since_ms = self.sending_since_ms.swap(next, Ordering::Relaxed);
        if now_ms.saturating_sub(since_ms) > STALL_MS {
            let mut state = self.state.lock();
            state.stall(since_ms);
            state.stalls.stop(now_ms);
        }
    }

    /// Counts frames that a viewer does not get.
    pub fn dropped(&self, frames: u64) {
        let counts = &mut self.state.lock().counts;
        counts.dropped_frames = counts.dropped_frames.saturating_add(frames as u32);
    }

    /// Takes a measurement of the user's connection. A row has the worst ones of its span.
    pub fn measured(&self, loss: Option<f32>, rtt: Option<Duration>) {
        let State {
            counts, silence, ..
        } = &mut *self.state.lock();
        if let Some(loss) = loss.filter(|_| !self.subject.is_publisher) {
            silence.measured(now_ms(), loss);
        }
        counts.loss = counts.loss.into_iter().chain(loss).reduce(f32::max);
        counts.rtt_ms = counts.rtt_ms.max(rtt.map(|it| it.as_millis() as u32));
    }

    /// Sets the rendition that a viewer gets; empty for the main video.
    pub fn set_rendition(&self, rendition: &str) {
        rendition.clone_into(&mut self.state.lock().rendition);
    }

    /// Sets why the session ends. The first reason stays; without one it is `closed`.
    pub fn set_end(&self, reason: &'static str) {
        self.state.lock().end.get_or_insert(reason);
    }

    /// The session ends because its client has been silent for this long.
    pub fn time_out(&self, silent: Duration) {
        self.set_end("timeout");
        self.state.lock().counts.silent_ms = silent.as_millis() as u32;
    }

    pub(super) fn watched(&self) -> Option<(RoomName, Stream)> {
        let stream = self
            .subject
            .stream
            .clone()
            .filter(|_| !self.subject.is_publisher)?;
        Some((self.subject.room.clone(), stream))
    }

    pub(super) fn is_recorded(&self) -> bool {
        self.state.lock().has_last_row
    }

    /// Its row up to the Unix time `at_ms`, which is now, or up to its end. It is counted in its stream's `feed`.
    pub(super) fn take(
        &self,
        at_ms: u64,
        feed: Option<&mut Feed>,
        full_address: bool,
    ) -> Option<Row> {
        let (mut state, now_ms) = (self.state.lock(), now_ms());
        let pause_ms = if self.subject.protocol == "hls" {
            HLS_MS
        } else {
            0
        };
        let has_ended = state.open == 0 && state.closed_ms + pause_ms <= now_ms;
        if std::mem::replace(&mut state.has_last_row, has_ended) {
            return None;
        }
        let until_ms = if has_ended {
            state.closed_ms.max(state.recorded_ms)
        } else {
            now_ms
        };
        let span_ms = until_ms - std::mem::replace(&mut state.recorded_ms, until_ms);
        let since_ms = self.sending_since_ms.load(Ordering::Relaxed);
        // With a margin, so that the viewer also takes it for a stall, and ends it.
        if now_ms.saturating_sub(since_ms) > 2 * STALL_MS {
            state.stall(since_ms);
        }
        // The room may end before a closed tab's timeout.
        if let Some(since_ms) = state.silence.since_ms()
            && has_ended
            && state.counts.silent_ms == 0
        {
            state.counts.silent_ms = until_ms.saturating_sub(since_ms) as u32;
        }
        let (stalls, stalled_ms) = state.stalls.take(now_ms);
        let (first_stall_ms, last_stall_ms) = state.stalls.take_ages(until_ms);
        let mut session = Session {
            first_stall_ms,
            last_stall_ms,
            id: self.id,
            member: self.subject.member.clone(),
            role: self.subject.role.to_owned(),
            protocol: self.subject.protocol.to_owned(),
            stream: self
                .subject
                .stream
                .as_ref()
                .map(Stream::to_string)
                .unwrap_or_default(),
            address: self
                .subject
                .address
                .map(|it| shown(it, full_address))
                .unwrap_or_default(),
            stalls,
            stalled_ms,
            audio_stalled_ms: state.track_stalls[Kind::Audio as usize].take(now_ms).1,
            video_stalled_ms: state.track_stalls[Kind::Video as usize].take(now_ms).1,
            behind_ms: self.behind_ms.load(Ordering::Relaxed),
            rendition: state.rendition.clone(),
            end: if has_ended {
                state.end.unwrap_or("closed")
            } else {
                ""
            }
            .to_owned(),
            ..std::mem::take(&mut state.counts)
        };
        if let Some(feed) = feed {
            (session.path, session.age_ms) = (feed.path.clone(), feed.age_ms);
            feed.viewers += 1;
            feed.slow_viewers += u32::from(session.is_slow() || session.is_behind());
        }
        let body = match self.subject.is_publisher {
            true => Body::Publisher(session),
            false => Body::Session(session),
        };
        let at_ms = at_ms.saturating_sub(now_ms - until_ms);
        Some(Row::new(at_ms, span_ms, Some(&self.subject.room), body))
    }
}

/// An address, or only its network.
fn shown(address: IpAddr, is_full: bool) -> String {
    match address.to_canonical() {
        address if is_full => address.to_string(),
        IpAddr::V4(it) => format!("{}/24", Ipv4Addr::from_bits(it.to_bits() & !0 << 8)),
        IpAddr::V6(it) => format!("{}/48", Ipv6Addr::from_bits(it.to_bits() & !0 << 80)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(protocol: &'static str, is_publisher: bool) -> SessionLog {
        let subject = Subject {
            room: RoomName {
                tenant: "default".parse().unwrap(),
                room: "math".parse().unwrap(),
            },
            stream: None,
            member: "lee".into(),
            role: "teacher",
            protocol,
            is_publisher,
            address: None,
        };
        SessionLog::new(1, subject)
    }

    #[test]
    fn only_a_screen_without_audio_may_send_nothing() {
        for (source, first, stalls) in [
            (VideoSource::Screen, Kind::Video, 0),
            (VideoSource::Screen, Kind::Audio, 1),
            (VideoSource::Camera, Kind::Video, 1),
        ] {
            let log = log("whip", true);
            log.published(first, true, 0, source);
            log.published(Kind::Video, true, 0, source);
            let later_ms = now_ms() + 20_000;
            assert_eq!(log.state.lock().stalls.take(later_ms).0, stalls);
        }
    }

    #[test]
    fn a_silence_begins_with_the_last_measurement_in_which_a_packet_arrived() {
        let mut silence = Silence::new(0);
        for (now_ms, loss) in [(1_000, 0.0), (2_000, 0.4), (3_000, 1.0), (4_000, 1.0)] {
            silence.measured(now_ms, loss);
        }
        assert_eq!(silence.since_ms(), Some(1_000));
    }

    #[test]
    fn a_viewer_who_is_silent_when_the_room_ends_has_left_before() {
        for (losses, has_left) in [([0.0, 1.0], true), ([1.0, 0.0], false)] {
            let log = Arc::new(log("whep", false));
            let open = Open::new(log.clone());
            for loss in losses {
                log.measured(Some(loss), None);
            }
            std::thread::sleep(Duration::from_millis(2));
            log.set_end("room_ended");
            drop(open);
            let Some(Body::Session(session)) = log.take(0, None, false).unwrap().body else {
                panic!("a viewer has a session's row");
            };
            assert_eq!(session.silent_ms > 0, has_left);
        }
    }

    #[test]
    fn the_wait_for_the_first_frame_is_in_one_row() {
        let log = Arc::new(log("flv", false));
        let _open = Open::new(log.clone());
        log.first_frame(log.opened_ms + 1_200);
        for first_frame_ms in [1_200, 0] {
            let Some(Body::Session(session)) = log.take(0, None, false).unwrap().body else {
                panic!("a viewer has a session's row");
            };
            assert_eq!(session.first_frame_ms, first_frame_ms);
        }
    }

    #[test]
    fn addresses_are_truncated_unless_configured() {
        for (address, truncated) in [
            ("192.0.2.77", "192.0.2.0/24"),
            ("::ffff:192.0.2.77", "192.0.2.0/24"),
            ("2001:db8:1:2::7", "2001:db8:1::/48"),
        ] {
            assert_eq!(shown(address.parse().unwrap(), false), truncated);
        }
        assert_eq!(shown([192, 0, 2, 77].into(), true), "192.0.2.77");
    }
}
