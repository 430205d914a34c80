//! One client's connection. Pure: time and datagrams are arguments.
//!
//! Each method leaves what to send in an [`Outbox`]. Call [`Session::handle_timeout`] at
//! [`Session::poll_timeout`], and drop the session once it [is over](Session::is_over).

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use str0m::{
    Candidate, Event, IceConnectionState, Input, Output, Rtc,
    bwe::BweKind,
    change::SdpOffer,
    net::{Protocol, Receive},
};

use super::{
    offer::{CONNECT_TIMEOUT, OfferError},
    outbox::Outbox,
    player::Player,
    receiver::Receiver,
    routes,
    socket::Datagram,
    tcp::TcpSender,
};
use crate::frame::RtcFrame;

/// How long a client may be gone: a phone changes from Wi-Fi to mobile data, or drives through a tunnel.
const ABSENCE: Duration = Duration::from_secs(20);

/// str0m gives a frame's packets one by one, each a microsecond after the last one. A timer would take a millisecond for
/// each, and the packets would not leave together.
pub(super) const SOON: Duration = Duration::from_micros(100);

/// How many timeouts are handled at once: as many as a small frame has packets.
const MAX_TIMEOUTS: usize = 16;

/// What a client does here.
pub(super) enum Side {
    Publisher(Receiver),
    Viewer(Box<Player>),
}

/// See the [module](self).
pub(super) struct Session {
    rtc: Rtc,
    side: Side,
    /// The addresses that the client was told, the first one best.
    candidates: Vec<Candidate>,
    /// The client's TCP connections, by its addresses.
    tcp: Vec<(SocketAddr, TcpSender)>,
    /// At which of this machine's addresses datagrams for a candidate arrive.
    arrivals: Vec<(SocketAddr, IpAddr)>,
    timeout: Instant,
    /// When it ends unless the client connects.
    absent_until: Option<Instant>,
    has_connected: bool,
    /// ICE has found a way to the client; DTLS follows.
    is_reachable: bool,
    is_over: bool,
    /// A viewer needs a key frame.
    needs_key_frame: bool,
    /// Where the client was last heard from.
    client_address: Option<SocketAddr>,
    /// Bytes that have not been counted yet.
    sent: usize,
    /// For a viewer that reports on packets: the bytes of media to it, and all bytes from it, at the last measurement.
    with_feedback: Option<(u64, u64)>,
    /// Packet loss and round trip that have not been recorded yet.
    measured: Option<(Option<f32>, Option<Duration>)>,
}

impl Session {
    pub(super) fn new(rtc: Rtc, side: Side, candidates: Vec<Candidate>, now: Instant) -> Session {
        Session {
            rtc,
            side,
            candidates,
            tcp: Vec::new(),
            arrivals: Vec::new(),
            timeout: now,
            absent_until: Some(now + CONNECT_TIMEOUT),
            has_connected: false,
            is_reachable: false,
            is_over: false,
            needs_key_frame: false,
            client_address: None,
            sent: 0,
            measured: None,
            with_feedback: None,
        }
    }

    pub(super) fn side(&self) -> &Side {
        &self.side
    }

    /// Whether the client has ever connected.
    pub(super) fn has_connected(&self) -> bool {
        self.has_connected
    }

    /// Whether ICE has found a way to the client, but DTLS failed.
    pub(super) fn failed_handshake(&self) -> bool {
        self.is_reachable && !self.has_connected
    }

    /// The addresses that the client was offered.
    pub(super) fn candidates(&self) -> &[Candidate] {
        &self.candidates
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        let absent_until = self.absent_until.unwrap_or(self.timeout);
        self.timeout.min(absent_until)
    }

    /// Whether its viewer has asked for a key frame since the last call.
    pub(super) fn take_key_frame_request(&mut self) -> bool {
        std::mem::take(&mut self.needs_key_frame)
    }

    /// The bytes sent since the last call.
    pub(super) fn take_sent(&mut self) -> usize {
        std::mem::take(&mut self.sent)
    }

    /// The connection's packet loss and round trip, if they were measured since the last call.
    pub(super) fn take_measured(&mut self) -> Option<(Option<f32>, Option<Duration>)> {
        self.measured.take()
    }

    /// Whether it is over because the client was not heard from.
    pub(super) fn has_timed_out(&self, now: Instant) -> bool {
        self.absent_until.is_some_and(|until| until <= now)
    }

    /// An address at which the client has just proven to be: only its messages are answered.
    pub(super) fn take_client_address(&mut self) -> Option<SocketAddr> {
        self.client_address.take()
    }

    /// Takes a datagram from the client.
    pub(super) fn receive(&mut self, now: Instant, datagram: &Datagram, outbox: &mut Outbox) {
        let Some(candidate) = self.candidate_for(datagram) else {
            return;
        };
        let (from, bytes) = (datagram.from, &datagram.bytes);
        let protocol = match &datagram.tcp {
            Some(sender) => {
                self.add_tcp(from, sender);
                Protocol::Tcp
            }
            None => Protocol::Udp,
        };
        let Ok(received) = Receive::new(protocol, from, candidate, bytes) else {
            return;
        };
        let input = Input::Receive(now, received);
        if self.rtc.accepts(&input) {
            // ICE gives up on a client without consent checks, such as GStreamer. Its media shows that it is there.
            if self.has_connected && self.absent_until.is_some() && !routes::is_stun(bytes) {
                self.absent_until = Some(now + ABSENCE);
                self.client_address = Some(from).filter(|_| protocol == Protocol::Udp);
            }
            self.handle(input, now, outbox);
        }
    }

    /// Also handles the timeouts that follow [at once](SOON), while the session is in the CPU's cache.
    pub(super) fn handle_timeout(&mut self, mut now: Instant, outbox: &mut Outbox) {
        if self.has_timed_out(now) {
            self.is_over = true;
            return;
        }
        // A static screen sends no frame that would trigger the request.
        if let (Side::Publisher(receiver), true) = (&mut self.side, self.has_connected) {
            receiver.request_key_frame(&mut self.rtc, now);
        }
        let soon = now + SOON;
        for _ in 0..MAX_TIMEOUTS {
            self.handle(Input::Timeout(now), now, outbox);
            if self.is_over || self.timeout > soon {
                break;
            }
            now = now.max(self.timeout);
        }
    }

    /// Sends a frame to a viewer.
    pub(super) fn write(&mut self, frame: &RtcFrame, now: Instant, outbox: &mut Outbox) {
        let Side::Viewer(player) = &mut self.side else {
            return;
        };
        if self.has_connected {
            player.write(&mut self.rtc, frame);
            self.needs_key_frame |= player.choose_layer(&mut self.rtc, now);
            // str0m takes new packets at a timeout.
            self.handle_timeout(now, outbox);
        }
    }

    /// Asks a publisher for a key frame, for somebody who watches.
    pub(super) fn need_key_frame(&mut self, now: Instant, outbox: &mut Outbox) {
        if let Side::Publisher(receiver) = &mut self.side {
            receiver.need_key_frame();
            receiver.request_key_frame(&mut self.rtc, now);
            self.drain(now, outbox);
        }
    }

    /// Takes the offer again, with other credentials: the client's network has changed (ICE restart, RFC 9725
    /// §4.3.3). Returns the answer, and the name under which STUN messages now come.
    pub(super) fn restart(
        &mut self,
        offer: &str,
        now: Instant,
        outbox: &mut Outbox,
    ) -> Result<(String, String), OfferError> {
        let invalid = |why: String| OfferError::Invalid(why);
        let offer = SdpOffer::from_sdp_string(offer).map_err(|why| invalid(why.to_string()))?;
        let answer = self.rtc.sdp_api().accept_offer(offer);
        let answer = answer.map_err(|why| invalid(why.to_string()))?;
        self.drain(now, outbox);
        let name = self.rtc.direct_api().local_ice_credentials().ufrag;
        Ok((answer.to_sdp_string(), name))
    }

    /// Ends the session, and tells the client.
    pub(super) fn close(&mut self, now: Instant, outbox: &mut Outbox) {
        let _ = self.rtc.close();
        self.drain(now, outbox);
        self.is_over = true;
    }

    /// Packets to `client` go over this connection from now on.
    fn add_tcp(&mut self, client: SocketAddr, sender: &TcpSender) {
        let is_open =
            |(address, sender): &(SocketAddr, TcpSender)| *address == client && !sender.is_closed();
        if !self.tcp.iter().any(is_open) {
            self.tcp.retain(|(_, sender)| !sender.is_closed());
            self.tcp.push((client, sender.clone()));
        }
    }

    /// The candidate that a datagram was sent to. Where addresses are translated on the way, that is not the address
    /// at which it arrives.
    fn candidate_for(&mut self, datagram: &Datagram) -> Option<SocketAddr> {
        let protocol = match datagram.tcp {
            Some(_) => Protocol::Tcp,
            None => Protocol::Udp,
        };
        let candidates = self.candidates.iter();
        let mut candidates = candidates
            .filter(|it| it.proto() == protocol)
            .map(Candidate::addr);
        let same = datagram
            .to
            .and_then(|to| candidates.clone().find(|it| it.ip() == to));
        let is_v4 = datagram.from.is_ipv4();
        let candidate = same.or_else(|| candidates.find(|it| it.is_ipv4() == is_v4))?;
        if let Some(to) = datagram.to
            && !self.arrivals.contains(&(candidate, to))
        {
            self.arrivals.retain(|(known, _)| *known != candidate);
            self.arrivals.push((candidate, to));
        }
        Some(candidate)
    }

    fn handle(&mut self, input: Input<'_>, now: Instant, outbox: &mut Outbox) {
        match self.rtc.handle_input(input) {
            Ok(()) => self.drain(now, outbox),
            Err(error) => self.fail(&error),
        }
    }

    /// str0m wants all output taken after each input.
    fn drain(&mut self, now: Instant, outbox: &mut Outbox) {
        loop {
            match self.rtc.poll_output() {
                Ok(Output::Timeout(at)) => {
                    self.timeout = at;
                    return;
                }
                Ok(Output::Transmit(transmit)) if transmit.proto == Protocol::Tcp => {
                    let mut known = self.tcp.iter();
                    if let Some((_, sender)) = known.find(|(it, _)| *it == transmit.destination) {
                        self.sent += transmit.contents.len();
                        sender.send(&self.rtc, &transmit.contents);
                    }
                }
                Ok(Output::Transmit(transmit)) => {
                    let arrival = self.arrivals.iter().find(|(it, _)| *it == transmit.source);
                    let from = arrival.map(|(_, ip)| *ip);
                    if routes::is_stun(&transmit.contents) {
                        self.client_address = Some(transmit.destination);
                    }
                    self.sent += transmit.contents.len();
                    outbox.push(transmit.destination, from, &transmit.contents);
                }
                Ok(Output::Event(event)) => self.event(event, now),
                Err(error) => return self.fail(&error),
            }
            if !self.rtc.is_alive() {
                self.is_over = true;
                return;
            }
        }
    }

    fn event(&mut self, event: Event, now: Instant) {
        if let Event::IceConnectionStateChange(state) = &event {
            self.is_reachable |= state.is_connected();
        }
        match (event, &mut self.side) {
            (Event::Connected, _) => {
                self.has_connected = true;
                self.absent_until = None;
            }
            (Event::IceConnectionStateChange(IceConnectionState::Disconnected), _) => {
                self.absent_until.get_or_insert(now + ABSENCE);
            }
            (Event::IceConnectionStateChange(state), _)
                if state.is_connected() && self.has_connected =>
            {
                self.absent_until = None;
            }
            (Event::MediaData(data), Side::Publisher(receiver)) => {
                receiver.receive(now, data);
                receiver.request_key_frame(&mut self.rtc, now);
                if receiver.is_unwanted() {
                    // Tells the browser, so that it need not find out.
                    let _ = self.rtc.close();
                }
            }
            (Event::KeyframeRequest(_), Side::Viewer(_)) => self.needs_key_frame = true,
            (
                Event::EgressBitrateEstimate(BweKind::Twcc { estimate, .. }),
                Side::Viewer(player),
            ) => {
                player.set_estimate(estimate.as_u64());
            }
            (Event::PeerStats(stats), side) => {
                let loss = match side {
                    Side::Publisher(_) => stats.ingress_loss_fraction,
                    Side::Viewer(_) => {
                        let counts = (stats.bytes_tx, stats.peer_bytes_rx);
                        // A client that reports on packets, and now answers none, receives none.
                        let is_silent = self.with_feedback.is_some_and(|(sent, received)| {
                            counts.0 > sent && counts.1 == received
                        });
                        if stats.egress_loss_fraction.is_some() || self.with_feedback.is_some() {
                            self.with_feedback = Some(counts);
                        }
                        is_silent.then_some(1.0).or(stats.egress_loss_fraction)
                    }
                };
                self.measured = Some((loss, stats.rtt));
            }
            (Event::Closed, _) => self.is_over = true,
            _ => {}
        }
    }

    fn fail(&mut self, error: &str0m::RtcError) {
        tracing::debug!(%error, "a WebRTC session failed");
        self.is_over = true;
    }
}
