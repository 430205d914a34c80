//! The configuration of QUIC for connections between neighbours.

use std::sync::Arc;

use quinn::{
    AckFrequencyConfig, IdleTimeout, TransportConfig, VarInt,
    congestion::{BbrConfig, ControllerFactory, CubicConfig},
};

pub use super::controller::Flow;
use super::{controller, limits};
use crate::congestion;

/// The part that operators configure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transport {
    /// The capacity of a link in bit/s, unless the route table gives another one.
    pub link_capacity: u64,
    /// The congestion controller.
    pub controller: Controller,
}

/// The congestion controller of a connection (docs/decisions/congestion.md). All but the first are for comparison.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Controller {
    /// Longspan's own ([`congestion::Sender`]).
    #[default]
    Ours,
    /// Cubic of the QUIC library (RFC 9438).
    Cubic,
    /// BBR of the QUIC library, experimental there.
    Bbr,
}

impl Default for Transport {
    fn default() -> Self {
        Transport {
            link_capacity: limits::LINK_CAPACITY,
            controller: Controller::default(),
        }
    }
}

/// The streams needed for so many calls, plus the control stream.
pub fn bidi_streams(calls: u32) -> VarInt {
    calls.saturating_add(1).into()
}

/// QUIC's configuration. `calls`: how many a neighbour may have open at once.
pub fn config(transport: &Transport, calls: u32) -> TransportConfig {
    let mut acks = AckFrequencyConfig::default();
    // The threshold counts packets that are *not* acknowledged at once. A gap is always reported at once.
    acks.ack_eliciting_threshold((limits::ACKED_TOGETHER - 1).into());
    acks.max_ack_delay(Some(limits::ACK_DELAY));
    let mut config = TransportConfig::default();
    config
        .max_concurrent_uni_streams(limits::UNI_STREAMS_AT_FIRST.into())
        .max_concurrent_bidi_streams(bidi_streams(calls))
        .receive_window(limits::RECEIVE_WINDOW.into())
        .stream_receive_window(limits::STREAM_RECEIVE_WINDOW.into())
        .send_window(limits::SEND_WINDOW)
        // Without it QUIC sends all that a stream has before any other, even a more urgent one: audio waits for key frames.
        .send_fairness(true)
        .max_idle_timeout(IdleTimeout::try_from(limits::IDLE).ok())
        .keep_alive_interval(Some(limits::KEEP_ALIVE))
        .initial_mtu(limits::INITIAL_MTU)
        // Only time tells that a packet is lost: on a reordering link it may be overtaken by any number.
        .packet_threshold(u32::MAX)
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(factory(transport))
        .datagram_send_buffer_size(limits::UNSENT_DATAGRAMS)
        .datagram_receive_buffer_size(Some(limits::UNREAD_DATAGRAMS));
    config
}

/// A flow that gets no events, for a connection with one of the other controllers.
pub(super) fn idle_flow(transport: &Transport) -> Arc<Flow> {
    Flow::new(&ours(transport), std::time::Instant::now())
}

fn ours(transport: &Transport) -> congestion::Config {
    congestion::Config {
        capacity: transport.link_capacity,
        floor: limits::INITIAL_WINDOW,
    }
}

fn factory(transport: &Transport) -> Arc<dyn ControllerFactory + Send + Sync> {
    let initial = limits::INITIAL_WINDOW;
    match transport.controller {
        Controller::Ours => Arc::new(controller::Factory(ours(transport))),
        Controller::Cubic => {
            let mut cubic = CubicConfig::default();
            cubic.initial_window(initial);
            Arc::new(cubic)
        }
        Controller::Bbr => {
            let mut bbr = BbrConfig::default();
            bbr.initial_window(initial);
            Arc::new(bbr)
        }
    }
}
