//! Counts what one viewer receives.

use std::{collections::HashMap, ops::RangeInclusive};

use longspan_clock::unix_micros;
use longspan_command::{Failure, Outcome};
use str0m::{Event, IceConnectionState, rtp::RtpPacket};
use tokio::sync::watch;

use super::{
    connection::Connection,
    media::{self, VIDEO},
};
use crate::{load::Started, report::Distribution};

/// How far the measurement is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Before,
    /// Packets that arrive now count.
    Measured,
    /// Of what was sent before, some may be missing.
    Late,
    After,
}

/// What viewers received while it was measured.
#[derive(Default)]
pub(super) struct Received {
    /// Packets of the stream. Those that came twice, or only probed the link, count once or not at all.
    pub(super) packets: u64,
    /// Their payload.
    pub(super) bytes: u64,
    pub(super) lost: u64,
    /// From the publisher's sending to a frame's last packet.
    pub(super) latency: Distribution,
}

impl Received {
    pub(super) fn add(&mut self, other: &Received) {
        self.packets += other.packets;
        self.bytes += other.bytes;
        self.lost += other.lost;
        self.latency.add(&other.latency);
    }
}

pub(super) struct Viewer {
    connection: Connection,
    phase: watch::Receiver<Phase>,
    received: Received,
    /// Of each source: the packets that are measured, by number.
    measured: HashMap<u32, RangeInclusive<u64>>,
    /// When the present frame was sent.
    sent_at: Option<u64>,
}

impl Viewer {
    pub(super) fn new(connection: Connection, phase: watch::Receiver<Phase>) -> Viewer {
        Viewer {
            connection,
            phase,
            received: Received::default(),
            measured: HashMap::new(),
            sent_at: None,
        }
    }

    /// Adds one to `watching` with the first packet. Ends with the phase [`After`](Phase::After).
    pub(super) async fn run(mut self, watching: Started) -> Outcome<Received> {
        let mut is_watching = false;
        loop {
            match self.connection.next().await? {
                Event::RtpPacket(packet) => {
                    if !is_watching {
                        is_watching = true;
                        watching.add();
                    }
                    let phase = *self.phase.borrow();
                    if phase == Phase::After {
                        break;
                    }
                    self.packet(phase, &packet);
                }
                Event::IceConnectionStateChange(IceConnectionState::Disconnected) => {
                    return Err(Failure::failed("a viewer lost its connection"));
                }
                _ => {}
            }
        }
        let expected = self.measured.values().map(|it| 1 + it.end() - it.start());
        self.received.lost = expected.sum::<u64>().saturating_sub(self.received.packets);
        Ok(self.received)
    }

    fn packet(&mut self, phase: Phase, packet: &RtpPacket) {
        let (source, number) = (*packet.header.ssrc, *packet.seq_no);
        if phase == Phase::Measured {
            let measured = self.measured.entry(source).or_insert(number..=number);
            if number > *measured.end() {
                *measured = *measured.start()..=number;
            }
            let is_video = packet.header.payload_type == VIDEO.into();
            if is_video && let Some(sent_at) = media::sent_at(&packet.payload) {
                self.sent_at = Some(sent_at);
            }
            if is_video
                && packet.header.marker
                && let Some(sent_at) = self.sent_at.take()
            {
                let latency = unix_micros().saturating_sub(sent_at);
                self.received.latency.record_us(latency);
            }
        }
        let measured = self.measured.get(&source);
        if measured.is_some_and(|measured| measured.contains(&number)) {
            self.received.packets += 1;
            self.received.bytes += packet.payload.len() as u64;
        }
    }
}
