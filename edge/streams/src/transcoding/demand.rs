//! Tells the controller which renditions of this edge's publishers are needed, and learns who transcodes them. Everything
//! is repeated regularly, so a lost request or a new leader needs no special case.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use longspan_proto::{
    control::{Transcode, TranscodeDemand, TranscodeOffer, TranscodesReply, TranscodesRequest},
    ids::TrackId,
};
use longspan_relay::node::{ClaimError, Handle};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use super::output::Newest;

/// The subject of the node's warning.
const RENDITIONS: &str = "renditions";

/// How often the controller is asked: while a needed rendition has no frames, while it has, and about the others.
const URGENT: Duration = Duration::from_millis(250);
const RUNNING: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_secs(5);
/// A needed rendition is withdrawn when it has had neither frames nor an answer for this long.
const UNANSWERED: Duration = Duration::from_secs(5);
/// A new job continues after the last frame if that is this recent. Caches keep 10 s.
const RESUMABLE: Duration = Duration::from_secs(9);
/// A recording that starts with its stream needs the first group, and asks for it within so many groups.
const FIRST_GROUPS: u64 = 3;
/// The demands in one request. Further ones wait for the next.
const BATCH: usize = 2_000;

/// The renditions of all streams that are published at this edge.
#[derive(Debug, Default)]
pub(crate) struct Demands {
    all: Mutex<Vec<Weak<Demand>>>,
    changed: Arc<Notify>,
    /// Some edge transcodes, so a new stream lists its renditions before the controller has answered.
    is_available: AtomicBool,
}

/// What the renditions of one generation share.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) newest_group: AtomicU64,
    /// The catalog has to list other renditions.
    pub(super) changed: Notify,
}

/// One rendition of a generation.
#[derive(Debug)]
pub(super) struct Demand {
    pub(super) id: TrackId,
    pub(super) offer: watch::Sender<TranscodeOffer>,
    source: Arc<Source>,
    /// HLS, RTMP and recordings have no video without it.
    is_essential: bool,
    changed: Arc<Notify>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// While it is needed: since then it has had no frame and no new job.
    silent_since: Option<Instant>,
    newest: Option<(Newest, Instant)>,
    /// `None`: the controller does not know its state.
    asked: Option<Instant>,
    /// It has been needed since it was last available.
    is_missed: bool,
    /// Where a job begins that the last request has caused.
    from_group: u64,
}

impl Demands {
    pub(super) fn assume_available(&self) {
        self.is_available.store(true, Ordering::Relaxed);
    }

    /// A stream is about to be published.
    pub(super) fn prepare(&self) {
        self.changed.notify_one();
    }

    pub(super) fn add(&self, id: TrackId, source: &Arc<Source>, is_essential: bool) -> Arc<Demand> {
        let refusal = match self.is_available.load(Ordering::Relaxed) {
            true => String::new(),
            false => "no edge is known to transcode".to_owned(),
        };
        let demand = Arc::new(Demand {
            id,
            offer: watch::Sender::new(TranscodeOffer {
                refusal,
                ..TranscodeOffer::default()
            }),
            source: source.clone(),
            is_essential,
            changed: self.changed.clone(),
            state: Mutex::default(),
        });
        self.all.lock().push(Arc::downgrade(&demand));
        self.changed.notify_one();
        demand
    }

    /// Never returns.
    pub(crate) async fn run(&self, node: &Handle) {
        let (mut pause, mut asked) = (IDLE, None::<Instant>);
        loop {
            let is_changed = timeout(pause, self.changed.notified()).await.is_ok();
            self.all.lock().retain(|demand| demand.strong_count() > 0);
            let all = Vec::from_iter(self.all.lock().iter().filter_map(Weak::upgrade));
            let due = all.iter().filter_map(|it| Some((&**it, it.request()?)));
            let due = Vec::from_iter(due.take(BATCH));
            if !due.is_empty() || (is_changed && asked.is_none_or(|at| at.elapsed() >= IDLE)) {
                asked = Some(Instant::now());
                self.ask(node, due).await;
            }
            node.set_warning(RENDITIONS, warning(&all));
            pause = all
                .iter()
                .map(|demand| demand.pause())
                .min()
                .unwrap_or(IDLE);
        }
    }

    async fn ask(&self, node: &Handle, due: Vec<(&Demand, TranscodeDemand)>) {
        let (demands, requests): (Vec<_>, Vec<_>) = due.into_iter().unzip();
        match timeout(UNANSWERED, request(node, requests)).await {
            Ok(Ok(reply)) => {
                self.is_available
                    .store(reply.is_available, Ordering::Relaxed);
                for (demand, offer) in demands.into_iter().zip(reply.offers) {
                    match offer.is_unknown {
                        true => demand.unanswered(),
                        false => demand.set_offer(offer),
                    }
                }
            }
            _ => demands.into_iter().for_each(Demand::unanswered),
        }
    }
}

fn warning(all: &[Arc<Demand>]) -> Option<String> {
    let mut missed = all.iter().filter(|demand| {
        let offer = demand.offer.borrow();
        !offer.refusal.is_empty()
            && !offer.is_off
            && (demand.is_essential || demand.state.lock().is_missed)
    });
    let first = missed.next()?;
    let TrackId {
        room,
        stream,
        track,
        ..
    } = &first.id;
    let more = match missed.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let refusal = &first.offer.borrow().refusal;
    Some(format!(
        "the rendition {track} of {room}/{stream}{more} cannot be transcoded: {refusal}"
    ))
}

impl Demand {
    pub(super) fn set_needed(&self, is_needed: bool) {
        let mut state = self.state.lock();
        if state.silent_since.is_some() != is_needed {
            state.silent_since = is_needed.then(Instant::now);
            (state.newest, state.asked) = (None, None);
            self.changed.notify_one();
        }
    }

    /// Its job has ended, so the controller is asked at once.
    pub(super) fn job_ended(&self) {
        self.changed.notify_one();
    }

    /// The first group of a new job.
    pub(super) fn first_group(&self) -> u64 {
        self.state.lock().from_group
    }

    /// A frame has been published.
    pub(super) fn advance(&self, newest: Option<Newest>) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.silent_since = state.silent_since.and(Some(now));
        state.newest = newest.map(|newest| (newest, now));
    }

    /// What to tell the controller, if that is due.
    fn request(&self) -> Option<TranscodeDemand> {
        let offer = self.offer.borrow().clone();
        let mut state = self.state.lock();
        if state.silent_since.is_none() && state.asked.is_some_and(|at| at.elapsed() < IDLE) {
            return None;
        }
        state.asked = Some(Instant::now());
        let recent = state.newest.filter(|(_, at)| at.elapsed() < RESUMABLE);
        let (from_group, from_timestamp) =
            match (recent, self.source.newest_group.load(Ordering::Relaxed)) {
                (Some((newest, _)), _) => (newest.group, newest.timestamp + 1_000),
                (None, ..=FIRST_GROUPS) if self.is_essential => (0, 0),
                // A recording may have started just before the newest group.
                (None, group) => (group - u64::from(self.is_essential), 0),
            };
        state.from_group = from_group;
        Some(TranscodeDemand {
            transcode: Some(Transcode {
                tenant: self.id.room.tenant.to_string(),
                room: self.id.room.room.to_string(),
                stream: self.id.stream.to_string(),
                generation: self.id.generation.0,
                rendition: self.id.track.to_string(),
                from_group,
                from_timestamp,
                track: offer.track,
            }),
            is_needed: state.silent_since.is_some(),
            edge: offer.edge,
            silent_ms: state
                .silent_since
                .map_or(0, |at| at.elapsed().as_millis() as u64),
        })
    }

    /// How long its next request can wait.
    fn pause(&self) -> Duration {
        let is_refused = !self.offer.borrow().refusal.is_empty();
        let state = self.state.lock();
        match state.silent_since {
            Some(since) if since.elapsed() >= URGENT && !is_refused => URGENT,
            None if state.asked.is_some() => IDLE,
            _ => RUNNING,
        }
    }

    fn set_offer(&self, offer: TranscodeOffer) {
        let before = self.offer.borrow().clone();
        if before == offer {
            return;
        }
        let mut state = self.state.lock();
        state.is_missed =
            !offer.refusal.is_empty() && (state.is_missed || state.silent_since.is_some());
        if before.track != offer.track {
            state.silent_since = state.silent_since.and(Some(Instant::now()));
        }
        drop(state);
        let is_refusal_new = before.refusal != offer.refusal;
        self.offer.send_replace(offer);
        if is_refusal_new {
            self.source.changed.notify_one();
        }
    }

    /// What runs continues.
    fn unanswered(&self) {
        let silent_since = self.state.lock().silent_since;
        if silent_since.is_some_and(|since| since.elapsed() >= UNANSWERED) {
            self.set_offer(TranscodeOffer {
                refusal: "the controller does not assign an edge".to_owned(),
                ..TranscodeOffer::default()
            });
        }
    }
}

/// Asks who transcodes renditions of the streams that are published at this edge.
async fn request(
    node: &Handle,
    demands: Vec<TranscodeDemand>,
) -> Result<TranscodesReply, ClaimError> {
    let request = &TranscodesRequest {
        edge: node.id().to_string(),
        demands,
    };
    node.request(|mut session| async move { session.client.transcodes(request.clone()).await })
        .await
}
