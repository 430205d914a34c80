//! A subscription to one track, resumed where it broke.

use std::{ops::RangeInclusive, time::Duration};

use longspan_proto::{
    backoff::Backoff,
    ids::{Position, TrackId},
    wire::{EndReason, Start},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Arrival, Handle, Subscription},
};
use longspan_rooms::Origin;
use tokio::time::{Instant, sleep_until};

/// The first and the longest wait before a broken subscription is made again. There is no limit on the
/// number of attempts while the room has the generation.
const RETRY: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(2);

/// The same after a full link has refused a video track. The node has then tried for 2 s already.
const RETRY_VIDEO: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(2);

/// One track of a generation.
pub(super) struct TrackSubscription {
    node: Handle,
    track: TrackId,
    origin: Origin,
    budget: Duration,
    subscription: Option<Subscription>,
    /// Where the next subscription begins; `None`: with the newest group.
    resume: Option<Position>,
    retry_at: Instant,
    backoff: Backoff,
    /// The publisher ended the track.
    pub(super) finished: bool,
    /// See [`Subscription::take_ahead`].
    pub(super) takes_ahead: bool,
}

impl TrackSubscription {
    /// The node may drop frames older than `budget`; zero: never.
    pub(super) fn new(
        node: &Handle,
        track: TrackId,
        origin: &Origin,
        start: Option<Position>,
        budget: Duration,
    ) -> TrackSubscription {
        TrackSubscription {
            node: node.clone(),
            track,
            origin: origin.clone(),
            budget,
            subscription: None,
            resume: start,
            retry_at: Instant::now(),
            backoff: Backoff::default(),
            finished: false,
            takes_ahead: false,
        }
    }

    /// Which track it is.
    pub(super) fn id(&self) -> &TrackId {
        &self.track
    }

    /// Subscribes now rather than with the first call of [`next`](TrackSubscription::next).
    pub(super) fn subscribe(&mut self) -> &mut Subscription {
        self.subscription.get_or_insert_with(|| {
            let start = self.resume.map_or(Start::Latest, Start::At);
            let (track, origin) = (self.track.clone(), self.origin.clone());
            let subscription =
                (self.node).subscribe_with(track, origin.node, start, self.budget, origin.ticket);
            if self.takes_ahead {
                subscription.take_ahead();
            }
            subscription
        })
    }

    /// The next event. Waits forever once the track has finished. Cancel-safe.
    pub(super) async fn next(&mut self) -> LocalEvent {
        loop {
            if let Arrival::InTurn(event) = self.next_arrival().await {
                return event;
            }
        }
    }

    /// The same, or a frame ahead of its turn.
    pub(super) async fn next_arrival(&mut self) -> Arrival {
        if self.finished {
            return std::future::pending().await;
        }
        if self.subscription.is_none() {
            sleep_until(self.retry_at).await;
        }
        let event = match self.subscribe().next_arrival().await {
            Some(Arrival::InTurn(event)) => event,
            Some(ahead) => return ahead,
            None => LocalEvent::End {
                reason: EndReason::Unreachable,
                message: "the node stopped".to_owned(),
            },
        };
        match &event {
            LocalEvent::Group(header) => {
                self.backoff.reset();
                self.resume_from(header.group, header.first_frame);
            }
            LocalEvent::Frame { group, index, .. } => self.resume_from(*group, index + 1),
            LocalEvent::GroupEnd { group } | LocalEvent::GroupDropped { group, .. } => {
                self.resume_from(group + 1, 0);
            }
            LocalEvent::End { .. } => {
                self.subscription = None;
                self.retry_at = Instant::now() + self.backoff.next(RETRY, rand::random());
            }
            LocalEvent::Path(_) => {}
        }
        Arrival::InTurn(event)
    }

    /// After a refusal of video: pauses, then continues with the newest group rather than with a backlog.
    pub(super) fn pause(&mut self) {
        self.resume = None;
        self.retry_at = Instant::now() + self.backoff.next(RETRY_VIDEO, rand::random());
    }

    /// Groups may arrive at the same time: the highest position counts.
    pub(super) fn resume_from(&mut self, group: u64, frame: u64) {
        let position = Position { group, frame };
        if self.resume.is_none_or(|known| known < position) {
            self.resume = Some(position);
        }
    }
}
