//! One client's connection. Pure: time and datagrams are arguments.
//!
//! Each method leaves what to send in an [`Outbox`]. Call [`Session::handle_timeout`] at
//! [`Session::poll_timeout`], and drop the session once it [is over](Session::is_over).

mod peer;

use std::{
    collections::{BTreeMap, VecDeque},
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use longspan_media::Kind;
use str0m::{
    Candidate, Event, IceConnectionState, Input, Output, Rtc,
    bwe::BweKind,
    change::SdpOffer,
    media::MediaData,
    net::{Protocol, Receive},
    rtp::{RawPacket, rtcp::Rtcp},
    stats::PeerStats,
};

use self::peer::PeerState;
use super::{
    budget::{PAUSED, STARTING, View},
    congestion::Feedback,
    downlink::Downlink,
    measurement::{Measured, Measurement},
    notices::{Notice, Notices, StreamId},
    offer::{self, Answer, CONNECT_TIMEOUT, Line, OfferError},
    one_way_delay::OneWayDelay,
    outbox::Outbox,
    peer_terms::PeerEvent,
    player::{Layers, Player},
    receiver::Receiver,
    resend_copies::ResendCopies,
    routes,
    sequences::Sequences,
    socket::Datagram,
    tcp::TcpSender,
};
use crate::frame::RtcFrame;

/// How long a client may be gone: a phone changes from Wi-Fi to mobile data, or drives through a tunnel.
const ABSENCE: Duration = Duration::from_secs(20);

/// A client that has sent nothing for this long gets no video, which would fill the link of its next session. Consent
/// checks and receiver reports are at most 7.5 s apart.
const SILENCE: Duration = Duration::from_secs(8);

/// A client takes 600 ms without packets for a failure. So silent streams send theirs after this long without any audio.
const AUDIO_GAP: Duration = Duration::from_millis(100);

/// How long a session may have no stream. It counts against no limit meanwhile.
const EMPTY: Duration = Duration::from_secs(15);

/// str0m gives a frame's packets one by one, each a microsecond after the last one. A timer would take a millisecond for
/// each, and the packets would not leave together.
pub(super) const SOON: Duration = Duration::from_micros(100);

/// How many timeouts are handled at once: as many as a small frame has packets.
const MAX_TIMEOUTS: usize = 16;

/// What a session needs from its driver.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Request {
    /// Deliver these layers of a watched stream.
    Layers(StreamId, Layers),
    /// Request a key frame from the publisher of a watched stream.
    KeyFrame(StreamId),
    /// Count that a watched stream's video no longer fits.
    CountPause(StreamId),
    /// Record the connection's quality.
    Record(Measured),
    /// STUN messages come under this name, too.
    Name(String),
    /// Tell the owner of a [`Peer`](crate::Peer).
    Notify(PeerEvent),
}

/// See the [module](self).
pub(super) struct Session {
    rtc: Rtc,
    downlink: Downlink,
    /// The layers that were last requested for each player.
    layers: BTreeMap<StreamId, Layers>,
    sequences: Sequences,
    receivers: BTreeMap<StreamId, Receiver>,
    notices: Notices,
    peer: Option<Box<PeerState>>,
    requests: VecDeque<Request>,
    measurement: Measurement,
    delay: OneWayDelay,
    copies: ResendCopies,
    /// The round trip and the packet loss in the newest receiver report.
    report: Option<(Duration, f32)>,
    /// When the client last sent anything.
    heard: Instant,
    /// When it was last sent audio.
    audio_sent: Instant,
    /// The addresses that the client was told, the first one best.
    candidates: Vec<Candidate>,
    /// The client's TCP connections, by its addresses.
    tcp: Vec<(SocketAddr, TcpSender)>,
    /// At which of this machine's addresses datagrams for a candidate arrive.
    arrivals: Vec<(SocketAddr, IpAddr)>,
    timeout: Instant,
    /// When it ends unless the client connects.
    absent_until: Option<Instant>,
    /// When it last had a stream.
    used: Instant,
    has_connected: bool,
    /// ICE has found a way to the client; DTLS follows.
    is_reachable: bool,
    is_over: bool,
    /// Where the client was last heard from.
    client_address: Option<SocketAddr>,
    /// Bytes that have not been counted yet, by the watched stream that they carried.
    sent: Vec<(Option<StreamId>, usize)>,
}

impl Session {
    pub(super) fn new(rtc: Rtc, candidates: Vec<Candidate>, now: Instant) -> Session {
        Session {
            rtc,
            downlink: Downlink::default(),
            layers: BTreeMap::new(),
            sequences: Sequences::new(now),
            receivers: BTreeMap::new(),
            notices: Notices::default(),
            peer: None,
            requests: VecDeque::new(),
            measurement: Measurement::default(),
            delay: OneWayDelay::default(),
            copies: ResendCopies::default(),
            report: None,
            heard: now,
            audio_sent: now,
            candidates,
            tcp: Vec::new(),
            arrivals: Vec::new(),
            timeout: now,
            absent_until: Some(now + CONNECT_TIMEOUT),
            used: now,
            has_connected: false,
            is_reachable: false,
            is_over: false,
            client_address: None,
            sent: Vec::new(),
        }
    }

    pub(super) fn add_player(&mut self, id: StreamId, player: Player) {
        self.downlink.players.insert(id, player);
        // Its feed may assume that, so the first review corrects it.
        self.layers.insert(
            id,
            Layers {
                wanted: 0,
                shown: STARTING,
            },
        );
    }

    pub(super) fn add_receiver(&mut self, id: StreamId, receiver: Receiver) {
        self.receivers.insert(id, receiver);
    }

    pub(super) fn set_view(&mut self, id: StreamId, view: View) {
        if let Some(player) = self.downlink.players.get_mut(&id) {
            player.set_view(view);
            self.downlink.invalidate();
        }
    }

    /// Ends a stream, and tells the client.
    pub(super) fn remove(&mut self, id: StreamId, now: Instant, outbox: &mut Outbox) {
        let player = self.downlink.players.remove(&id);
        if let Some(line) = player.and_then(|player| player.lines().video) {
            self.downlink.pacer.discard(line.mid);
        }
        self.layers.remove(&id);
        self.receivers.remove(&id);
        self.notices.send(&mut self.rtc, id, Notice::Ended);
        self.drain(now, outbox);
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
        let paced = self.downlink.pacer.poll_timeout().unwrap_or(self.timeout);
        self.timeout.min(absent_until).min(paced)
    }

    pub(super) fn poll_request(&mut self) -> Option<Request> {
        self.requests.pop_front()
    }

    /// The bytes sent since the last call, by the watched stream that they carried.
    pub(super) fn take_sent(&mut self) -> impl Iterator<Item = (Option<StreamId>, usize)> {
        self.sent.drain(..)
    }

    /// Whether it is over because the client was not heard from.
    pub(super) fn has_timed_out(&self, now: Instant) -> bool {
        self.absent_until.is_some_and(|until| until <= now)
    }

    /// How long the client has sent nothing.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.heard)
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
            self.heard = now;
            // ICE gives up on a client without consent checks, such as GStreamer. Its media shows that it is there.
            if self.has_connected && self.absent_until.is_some() && !routes::is_stun(bytes) {
                self.absent_until = Some(now + ABSENCE);
                self.client_address = (protocol == Protocol::Udp).then_some(from);
            }
            let channels = self.peer.as_mut().map(|peer| &mut peer.channels);
            if channels.is_none_or(|channels| channels.admits(now, bytes)) {
                self.handle(input, now, outbox);
            }
        }
    }

    /// Also handles the timeouts that follow [at once](SOON), while the session is in the CPU's cache.
    pub(super) fn handle_timeout(&mut self, mut now: Instant, outbox: &mut Outbox) {
        if self.has_timed_out(now) {
            self.is_over = true;
            return;
        }
        // A static screen sends no frame that would trigger the request.
        for receiver in self.receivers.values_mut().filter(|_| self.has_connected) {
            receiver.request_key_frame(&mut self.rtc, now);
        }
        self.downlink.pacer.release(&mut self.rtc, now);
        let soon = now + SOON;
        for _ in 0..MAX_TIMEOUTS {
            self.handle(Input::Timeout(now), now, outbox);
            if self.is_over || self.timeout > soon {
                break;
            }
            now = now.max(self.timeout);
        }
    }

    /// Sends a frame of a watched stream.
    pub(super) fn write(
        &mut self,
        id: StreamId,
        frame: &RtcFrame,
        now: Instant,
        outbox: &mut Outbox,
    ) {
        let player = self.downlink.players.get_mut(&id);
        let is_wanted = frame.kind == Kind::Audio || now < self.heard + SILENCE;
        let Some(player) = player.filter(|_| self.has_connected && is_wanted) else {
            return;
        };
        let is_new = player.observe(frame, now);
        if frame.kind == Kind::Audio && player.lines().audio.is_some() {
            if player.is_silent() && now < self.audio_sent + AUDIO_GAP {
                return;
            }
            self.audio_sent = now;
        }
        if is_new {
            self.downlink.invalidate();
        }
        if self.downlink.review(&mut self.rtc, now) {
            self.request_layers();
        }
        if let Some(player) = self.downlink.players.get_mut(&id) {
            player.write(
                &mut self.rtc,
                &mut self.sequences,
                &mut self.downlink.pacer,
                frame,
                now,
            );
            if player.take_stillness() {
                self.notices.send(&mut self.rtc, id, Notice::Still);
            }
        }
        // str0m takes new packets at a timeout.
        self.handle_timeout(now, outbox);
    }

    /// Asks the client for a key frame of a published stream, for somebody who watches.
    pub(super) fn need_key_frame(&mut self, id: StreamId, now: Instant, outbox: &mut Outbox) {
        if let Some(receiver) = self.receivers.get_mut(&id) {
            receiver.need_key_frame();
            receiver.request_key_frame(&mut self.rtc, now);
            self.drain(now, outbox);
        }
    }

    /// Takes another offer: with more media sections, or with other credentials because the client's network has changed
    /// (ICE restart, RFC 9725 §4.3.3). Returns the answer, and the name under which STUN messages now come.
    pub(super) fn negotiate(
        &mut self,
        offer: SdpOffer,
        now: Instant,
        outbox: &mut Outbox,
    ) -> Result<(Answer, String), OfferError> {
        self.expect_client(now);
        let answer = self.change(now, outbox, |rtc| offer::answer(rtc, offer))?;
        Ok((answer, self.name()))
    }

    /// Applies an offer or an answer, which may restart ICE.
    fn change<T>(
        &mut self,
        now: Instant,
        outbox: &mut Outbox,
        apply: impl FnOnce(&mut Rtc) -> Result<T, OfferError>,
    ) -> Result<T, OfferError> {
        let before = self.name();
        let result = apply(&mut self.rtc)?;
        self.drain(now, outbox);
        let name = self.name();
        if name != before {
            self.downlink.congestion.forget_path();
            self.requests.push_back(Request::Name(name));
        }
        Ok(result)
    }

    fn name(&mut self) -> String {
        self.rtc.direct_api().local_ice_credentials().ufrag
    }

    fn expect_client(&mut self, now: Instant) {
        if !self.has_connected {
            self.absent_until.get_or_insert(now + CONNECT_TIMEOUT);
        }
    }

    /// Ends the session, and tells the client.
    pub(super) fn close(&mut self, now: Instant, outbox: &mut Outbox) {
        let _ = self.rtc.close();
        self.drain(now, outbox);
        self.is_over = true;
    }

    fn request_layers(&mut self) {
        for ((id, player), before) in self
            .downlink
            .players
            .iter_mut()
            .zip(self.layers.values_mut())
        {
            if player.take_key_frame_need() {
                self.requests.push_back(Request::KeyFrame(*id));
            }
            let layers = player.layers();
            if layers == *before {
                continue;
            }
            self.requests.push_back(Request::Layers(*id, layers));
            let (is_paused, was_paused) = (layers.wanted == PAUSED, before.wanted == PAUSED);
            if !is_paused && (was_paused || layers.wanted > before.wanted) {
                self.requests.push_back(Request::KeyFrame(*id));
            }
            if is_paused && !was_paused && player.wants_video() {
                self.requests.push_back(Request::CountPause(*id));
            }
            if is_paused != was_paused {
                let notice = if is_paused {
                    Notice::Paused
                } else {
                    Notice::Playing
                };
                self.notices.send(&mut self.rtc, *id, notice);
                if let Some(line) = player.lines().video.filter(|_| self.peer.is_some()) {
                    let is_starved = is_paused && player.wants_video();
                    let event = PeerEvent::Paused(line.mid.to_string(), is_starved);
                    self.requests.push_back(Request::Notify(event));
                }
            }
            *before = layers;
        }
    }

    /// The watched stream that a datagram carries, and whether that is on its SSRC for retransmissions. SRTP leaves the
    /// SSRC unencrypted.
    fn stream_of(&self, datagram: &[u8]) -> Option<(StreamId, bool)> {
        let ssrc = u32::from_be_bytes(datagram.get(8..12)?.try_into().ok()?).into();
        self.downlink.players.iter().find_map(|(id, player)| {
            let mut ssrcs = player.lines().iter().filter_map(|line| line.ssrcs);
            let (main, _) = ssrcs.find(|(main, resent)| *main == ssrc || *resent == Some(ssrc))?;
            Some((*id, main != ssrc))
        })
    }

    /// Adds to the bytes that were sent.
    fn count(&mut self, stream: Option<StreamId>, size: usize) {
        match self.sent.last_mut() {
            Some((last, bytes)) if *last == stream => *bytes += size,
            _ => self.sent.push((stream, size)),
        }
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
                    let channels = self.peer.as_mut().map(|peer| &mut peer.channels);
                    if !channels.is_some_and(|channels| channels.flush(&mut self.rtc)) {
                        return;
                    }
                }
                Ok(Output::Transmit(transmit)) if transmit.proto == Protocol::Tcp => {
                    let mut known = self.tcp.iter();
                    if let Some((_, sender)) = known.find(|(it, _)| *it == transmit.destination) {
                        sender.send(&self.rtc, &transmit.contents);
                        let stream = self.stream_of(&transmit.contents).map(|(id, _)| id);
                        self.count(stream, transmit.contents.len());
                    }
                }
                Ok(Output::Transmit(transmit)) => {
                    let arrival = self.arrivals.iter().find(|(it, _)| *it == transmit.source);
                    let from = arrival.map(|(_, ip)| *ip);
                    if routes::is_stun(&transmit.contents) {
                        self.client_address = Some(transmit.destination);
                    }
                    let (stream, is_resent) = self.stream_of(&transmit.contents).unzip();
                    let is_copied = match is_resent {
                        Some(is_resent) => self.copies.send(is_resent),
                        None => self.copies.copies_control(&transmit.contents),
                    };
                    for _ in 0..=usize::from(is_copied) {
                        self.count(stream, transmit.contents.len());
                        outbox.push(transmit.destination, from, &transmit.contents);
                    }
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
        match event {
            Event::Connected => {
                self.notify(PeerEvent::Connected);
                self.has_connected = true;
                self.absent_until = None;
            }
            Event::IceConnectionStateChange(IceConnectionState::Disconnected) => {
                self.absent_until.get_or_insert(now + ABSENCE);
            }
            Event::IceConnectionStateChange(state)
                if state.is_connected() && self.has_connected =>
            {
                self.absent_until = None;
            }
            Event::MediaData(data) => self.media(data, now),
            Event::KeyframeRequest(request) => {
                for (id, player) in &mut self.downlink.players {
                    // A browser keeps asking while its video is paused.
                    if player.lines().has(request.mid) && player.layers().wanted != PAUSED {
                        player.repetitions.key_frame_requested(now);
                        self.requests.push_back(Request::KeyFrame(*id));
                    }
                }
            }
            Event::EgressBitrateEstimate(BweKind::Twcc { estimate, .. }) => {
                self.downlink.estimate = Some(estimate.as_u64());
            }
            Event::PeerStats(stats) => self.stats(&stats, now),
            Event::MediaEgressStats(stats) => {
                self.report = stats.rtt.zip(stats.loss).or(self.report)
            }
            Event::RawPacket(packet) => self.raw_packet(*packet, now),
            Event::ChannelOpen(channel, label) => match &mut self.peer {
                Some(peer) => peer.channels.open(channel, &label),
                None => self.notices.open(&mut self.rtc, channel, &label),
            },
            Event::ChannelData(message) if self.peer.is_none() => {
                let text = str::from_utf8(&message.data).ok();
                let id = text.and_then(|text| text.parse().ok());
                if let Some(player) = id.and_then(|id| self.downlink.players.get_mut(&id)) {
                    player.repetitions.image_requested();
                }
            }
            Event::ChannelData(message) => {
                let peer = self.peer.as_mut();
                if let Some(is_reliable) = peer.and_then(|it| it.channels.received(message.id)) {
                    self.notify(PeerEvent::Data(message.data, is_reliable));
                }
            }
            Event::Closed => self.is_over = true,
            _ => {}
        }
    }

    fn raw_packet(&mut self, packet: RawPacket, now: Instant) {
        match packet {
            RawPacket::RtpTx(header, bytes) => {
                if let Some(number) = header.ext_vals.transport_cc {
                    self.delay.sent(now, number);
                    self.downlink.pacer.window.sent(now, number, bytes.len());
                }
            }
            RawPacket::RtcpRx(Rtcp::Twcc(feedback)) => {
                let first = u64::from(feedback.base_seq).into();
                let packets = feedback.clone().into_iter(now, first);
                let packets = packets.map(|(number, _, at)| (*number as u16, at.is_some()));
                self.delay.feedback(now, feedback);
                if let Some(delay) = self.delay.get() {
                    self.downlink.pacer.window.feedback(now, delay, packets);
                }
            }
            RawPacket::RtcpRx(Rtcp::Nack(nack)) => {
                for player in self.downlink.players.values_mut() {
                    let ssrc = |line: Option<Line>| Some(line?.ssrcs?.0);
                    if ssrc(player.lines().video) == Some(nack.ssrc) {
                        player.repetitions.packets_requested();
                        let counts = nack.reports.iter().map(|it| 1 + it.blp.count_ones());
                        let loss = self.downlink.congestion.unlimited_loss();
                        self.copies.requested(counts.sum::<u32>() as usize, loss);
                    } else if ssrc(player.lines().audio) == Some(nack.ssrc) {
                        for entry in nack.reports.iter() {
                            player.audio_sender().request(entry.pid, entry.blp);
                        }
                    }
                }
            }
            _ => {}
        }
    }

    fn media(&mut self, data: MediaData, now: Instant) {
        let mut receivers = self.receivers.values_mut();
        if let Some(receiver) = receivers.find(|receiver| receiver.lines().has(data.mid)) {
            // str0m requests lost packets only where there is RTX. Browsers resend audio without it.
            if data.params.spec().codec.is_audio()
                && let Some(stream) = self.rtc.direct_api().stream_rx_by_mid(data.mid, None)
            {
                stream.suppress_nack(false);
            }
            receiver.receive(now, data);
            receiver.request_key_frame(&mut self.rtc, now);
        }
    }

    fn stats(&mut self, stats: &PeerStats, now: Instant) {
        if !self.downlink.players.is_empty() || !self.receivers.is_empty() || self.peer.is_some() {
            self.used = now;
        }
        let levels = self
            .receivers
            .values_mut()
            .filter_map(|it| it.poll_level(now));
        let levels = levels.map(|(mid, level)| PeerEvent::Level(mid.to_string(), level));
        self.requests.extend(levels.map(Request::Notify));
        self.is_over |= now > self.used + EMPTY;
        self.copies
            .received(stats.ingress_loss_fraction.unwrap_or(0.0));
        let measured = match stats.rtt {
            Some(_) => self.delay.get().zip(stats.egress_loss_fraction),
            None => self.report,
        };
        if let Some(((delay, loss), estimate)) = measured.zip(stats.bwe_tx) {
            let (estimate, loss) = (estimate.as_u64(), self.copies.link_loss(loss));
            (self.downlink.congestion).handle(
                now,
                Feedback {
                    delay,
                    measurements: self.delay.count(),
                    loss,
                    estimate,
                    arrived: self.downlink.pacer.window.bitrate().unwrap_or(0),
                    is_backlogged: self.downlink.pacer.is_backlogged(now),
                    is_coarse: stats.rtt.is_none(),
                    sent: stats.peer_bytes_tx,
                },
            );
            self.downlink.invalidate();
        }
        if let Some(measured) = self.measurement.add(stats) {
            self.requests.push_back(Request::Record(measured));
            let losses = [measured.egress_loss, measured.ingress_loss].into_iter();
            self.notify(PeerEvent::Loss(losses.flatten().fold(0.0, f32::max)));
        }
    }

    fn fail(&mut self, error: &str0m::RtcError) {
        tracing::debug!(%error, "a WebRTC session failed");
        self.is_over = true;
    }
}
