//! Runs clients: each publishes its source, if it has one, and counts what it receives.

use std::{collections::HashMap, future::pending, ops::RangeInclusive, time::Duration};

use longspan_clock::unix_micros;
use longspan_command::{Failure, Outcome};
use str0m::{Event, IceConnectionState, rtp::RtpPacket};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    connection::Connection,
    media::{self, OPUS, Packet, Source},
};
use crate::{load::Started, report::Distribution};

/// Time limit for the first packet of each client.
const FIRST_PACKET_TIMEOUT: Duration = Duration::from_secs(30);
/// How late packets may be. Then they count as lost.
const LATE: Duration = Duration::from_secs(2);

/// How far the measurement is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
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
    /// The videos of which a frame has arrived.
    pub(super) videos: usize,
    /// From the publisher's sending to a frame's last packet.
    pub(super) latency: Distribution,
}

impl Received {
    fn add(&mut self, other: &Received) {
        self.videos += other.videos;
        self.packets += other.packets;
        self.bytes += other.bytes;
        self.lost += other.lost;
        self.latency.add(&other.latency);
    }
}

/// Dropping it ends the clients.
#[derive(Default)]
pub(super) struct Clients {
    tasks: JoinSet<Outcome<Received>>,
    phase: watch::Sender<Phase>,
    /// How many receive streams, and how many of those have begun to.
    watching: (u32, Started),
}

impl Clients {
    /// Runs a client, which receives streams if it `watches`.
    pub(super) fn add(&mut self, connection: Connection, source: Option<Source>, watches: bool) {
        let client = Client {
            phase: self.phase.subscribe(),
            received: Received::default(),
            measured: HashMap::new(),
            sent_at: HashMap::new(),
        };
        self.watching.0 += u32::from(watches);
        let watching = watches.then(|| self.watching.1.clone());
        self.tasks.spawn(client.run(connection, source, watching));
    }

    /// Waits until each client that watches has a packet.
    pub(super) async fn wait_for_packets(&self) -> Outcome {
        let (expected, started) = &self.watching;
        started.wait(*expected, FIRST_PACKET_TIMEOUT).await
    }

    /// Counts packets for this long. Returns how long it has taken, in seconds.
    pub(super) async fn measure(&self, duration: Duration) -> f64 {
        eprintln!("measuring for {duration:?}");
        let began = Instant::now();
        self.phase.send_replace(Phase::Measured);
        sleep(duration).await;
        self.phase.send_replace(Phase::Late);
        began.elapsed().as_secs_f64()
    }

    /// Waits for late packets, and ends the clients. Fails if one has failed.
    pub(super) async fn finish(mut self) -> Outcome<Received> {
        sleep(LATE).await;
        self.phase.send_replace(Phase::After);
        let mut received = Received::default();
        while let Some(of_client) = self.tasks.join_next().await {
            received.add(&of_client.map_err(Failure::failed)??);
        }
        Ok(received)
    }
}

struct Client {
    phase: watch::Receiver<Phase>,
    received: Received,
    /// Of each source: the packets that are measured, by number.
    measured: HashMap<u32, RangeInclusive<u64>>,
    /// Of each video: when the frame was sent that is arriving.
    sent_at: HashMap<u32, Option<u64>>,
}

impl Client {
    /// Adds one to `watching` with the first packet. Ends with the phase [`After`](Phase::After).
    async fn run(
        mut self,
        mut connection: Connection,
        mut waiting: Option<Source>,
        mut watching: Option<Started>,
    ) -> Outcome<Received> {
        let mut source = None::<Source>;
        while *self.phase.borrow() != Phase::After {
            let event = tokio::select! {
                event = connection.next() => event?,
                packets = next_packets(&mut source) => {
                    packets.iter().for_each(|packet| connection.write(packet));
                    continue;
                }
                _ = self.phase.changed() => continue,
            };
            match event {
                Event::Connected => {
                    source = waiting.take();
                    source.iter_mut().for_each(Source::start);
                }
                Event::KeyframeRequest(request) => {
                    source
                        .iter_mut()
                        .for_each(|source| source.request_key_frame(request.rid));
                }
                Event::RtpPacket(packet) => {
                    watching.take().inspect(Started::add);
                    self.packet(&packet);
                }
                Event::IceConnectionStateChange(IceConnectionState::Disconnected) => {
                    return Err(Failure::failed("a client lost its connection"));
                }
                _ => {}
            }
        }
        let expected = self.measured.values().map(|it| 1 + it.end() - it.start());
        self.received.lost = expected.sum::<u64>().saturating_sub(self.received.packets);
        self.received.videos = self.sent_at.len();
        Ok(self.received)
    }

    fn packet(&mut self, packet: &RtpPacket) {
        let (source, number) = (*packet.header.ssrc, *packet.seq_no);
        if *self.phase.borrow() == Phase::Measured {
            let measured = self.measured.entry(source).or_insert(number..=number);
            if number > *measured.end() {
                *measured = *measured.start()..=number;
            }
            let is_video = packet.header.payload_type != OPUS.into();
            if is_video && let Some(sent_at) = media::sent_at(&packet.payload) {
                self.sent_at.insert(source, Some(sent_at));
            }
            if packet.header.marker
                && let Some(sent_at) = self.sent_at.get_mut(&source).and_then(Option::take)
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

async fn next_packets(source: &mut Option<Source>) -> Vec<Packet> {
    match source {
        Some(source) => source.next().await,
        None => pending().await,
    }
}
