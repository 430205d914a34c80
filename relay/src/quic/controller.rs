//! Adapter from QUIC's congestion controller interface to [`Sender`].

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use longspan_proto::time::Time;
use parking_lot::Mutex;
use quinn::congestion::{Controller, ControllerFactory};
// quinn passes it to controllers but does not export it.
use quinn_proto::RttEstimator;
use tokio::sync::Notify;

use super::limits::UNSENT_DATAGRAMS;
use crate::congestion::{Config, Sender};

/// Creates a controller for each connection.
#[derive(Debug)]
pub(super) struct Factory(pub Config);

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, _mtu: u16) -> Box<dyn Controller> {
        Box::new(Ours(Flow::new(&self.0, now)))
    }
}

/// The congestion control of one connection, shared by QUIC, the socket and the connection's tasks.
#[derive(Debug)]
pub struct Flow {
    /// The instant of [`Time::ZERO`].
    began: Instant,
    sender: Mutex<Sender>,
    /// What QUIC reads before each packet.
    window: AtomicU64,
    is_paced: AtomicBool,
    is_closing: AtomicBool,
    /// The pacer may have something to do.
    pub(super) changed: Notify,
}

impl Flow {
    pub(super) fn new(config: &Config, now: Instant) -> Arc<Flow> {
        Arc::new(Flow {
            began: now,
            sender: Mutex::new(Sender::new(config)),
            window: AtomicU64::new(config.floor),
            is_paced: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            changed: Notify::new(),
        })
    }

    /// The flow of a connection; `None` if it has another controller.
    pub fn of(controller: Box<dyn Controller>) -> Option<Arc<Flow>> {
        Some(controller.into_any().downcast::<Ours>().ok()?.0)
    }

    /// An instant by the sender's clock.
    pub fn time(&self, at: Instant) -> Time {
        Time::ZERO + at.saturating_duration_since(self.began)
    }

    /// The instant of a time by the sender's clock.
    pub fn instant(&self, at: Time) -> Instant {
        self.began + at.saturating_since(Time::ZERO)
    }

    /// Runs `f` on the sender, and passes its window to QUIC.
    pub fn with<R>(&self, f: impl FnOnce(&mut Sender) -> R) -> R {
        let mut sender = self.sender.lock();
        let result = f(&mut sender);
        self.window.store(sender.allowance(), Relaxed);
        self.is_paced.store(sender.is_paced(), Relaxed);
        result
    }

    /// The same for a change that the pacer has to know of.
    pub(crate) fn change<R>(&self, f: impl FnOnce(&mut Sender, Time) -> R) -> R {
        self.change_at(Instant::now(), f)
    }

    fn change_at<R>(&self, at: Instant, f: impl FnOnce(&mut Sender, Time) -> R) -> R {
        let was_paced = self.is_paced();
        let result = self.with(|sender| f(sender, self.time(at)));
        if was_paced || self.is_paced() {
            self.changed.notify_one();
        }
        result
    }

    /// On a paced link: the congestion window, and the bytes of video that may wait beyond it.
    pub fn paced(&self) -> Option<(u64, u64)> {
        let read = || self.with(|sender| Some((sender.window(), sender.video_ahead()?)));
        self.is_paced().then(read)?
    }

    /// Whether QUIC takes another datagram, if its buffer has this much space left. On a narrow link all of it would delay audio.
    pub fn takes_datagram(&self, space: usize) -> bool {
        let waiting = UNSENT_DATAGRAMS.saturating_sub(space) as u64;
        self.paced().is_none_or(|(_, ahead)| waiting < ahead)
    }

    /// Lifts the congestion window for good. While data waits for a full one, quinn does not send a close either.
    pub(crate) fn prepare_close(&self) {
        self.is_closing.store(true, Relaxed);
    }

    /// As [`Sender::is_paced`].
    pub fn is_paced(&self) -> bool {
        self.is_paced.load(Relaxed)
    }
}

#[derive(Clone)]
struct Ours(Arc<Flow>);

impl Controller for Ours {
    fn on_sent(&mut self, now: Instant, bytes: u64, _last: u64) {
        self.0.sender.lock().handle_sent(self.0.time(now), bytes);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, _: bool, rtt: &RttEstimator) {
        let (now, sent) = (self.0.time(now), self.0.time(sent));
        self.0.sender.lock().handle_ack(now, sent, bytes, rtt.get());
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, _: bool, _: Option<u64>) {
        self.0
            .change_at(now, |sender, now| sender.handle_in_flight(now, in_flight));
    }

    /// Without lost bytes it is an ECN mark (RFC 9002 §7.1).
    fn on_congestion_event(&mut self, _now: Instant, sent: Instant, _: bool, lost: u64) {
        let (mut sender, sent) = (self.0.sender.lock(), self.0.time(sent));
        match lost {
            0 => sender.handle_mark(sent),
            lost => sender.handle_loss(sent, lost),
        }
    }

    fn on_mtu_update(&mut self, _mtu: u16) {}

    fn window(&self) -> u64 {
        match self.0.is_closing.load(Relaxed) {
            // quinn does not pace a window of more than 32 bits.
            true => 1 << 32,
            false => self.0.window.load(Relaxed),
        }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
