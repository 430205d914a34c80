//! A session and a str0m client in virtual time, joined by a link with a bottleneck and packet loss.

mod scenarios;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    time::{Duration, Instant},
};

use longspan_media::Kind;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use str0m::{
    Candidate, Event, IceCreds, Input, Output, Rtc, RtcConfig,
    change::SdpAnswer,
    media::{self, MediaKind},
    net::{Protocol, Receive},
    rtp::RtpWrite,
};

use crate::{
    budget::View,
    frame::{Ladder, RtcFrame},
    key_frames::KeyFrameRequests,
    offer::{Direction, Lines, accept},
    outbox::Outbox,
    player::Player,
    receiver::Receiver,
    session::{Request, Session},
    socket::Datagram,
};

const EDGE: &str = "192.0.2.1:8189";
const CLIENT: &str = "198.51.100.1:4000";
const STEP: Duration = Duration::from_millis(1);

/// How much the bottleneck queues.
const QUEUE: Duration = Duration::from_millis(200);

const BACKBONE_RTT_MS: u64 = 200;

/// A longer time between two frames is a freeze.
const FREEZE_MS: u64 = 250;

/// The headers of IP and UDP, in bytes.
const HEADERS: usize = 28;

/// The bit/s of a stream's audio, and the bit/s and heights of its video.
type Source = (u64, &'static [(u64, u32)]);

const OBS: Source = (96_000, &[(2_500_000, 720)]);
const BROWSER: Source = (32_000, &[(1_800_000, 720), (500_000, 360), (130_000, 180)]);
const SMALL_CAMERA: Source = (32_000, &[(500_000, 360), (150_000, 180)]);
const SCREEN: Source = (0, &[(400_000, 720)]);

/// The last mile. Only the direction to the client has the bottleneck.
struct Link {
    bitrate: u64,
    loss: f64,
    delay: Duration,
    /// Further delay towards the client, and from it.
    held_up: [Duration; 2],
    random: StdRng,
    busy_until: Instant,
    is_uplink_cut: bool,
    /// The bottleneck drops packets without delaying others.
    is_policer: bool,
    /// To the client, and from it.
    in_flight: [VecDeque<(Instant, Vec<u8>)>; 2],
}

impl Link {
    fn send(&mut self, now: Instant, is_up: bool, datagram: &[u8]) {
        let mut leaves = now;
        if !is_up {
            if self.busy_until > now + QUEUE {
                return;
            }
            let micros = (datagram.len() + HEADERS) as u64 * 8_000_000 / self.bitrate;
            self.busy_until = self.busy_until.max(now) + Duration::from_micros(micros);
            leaves = if self.is_policer {
                now
            } else {
                self.busy_until
            };
        } else if self.is_uplink_cut {
            return;
        }
        if !self.random.random_bool(self.loss) {
            let arrives = leaves + self.delay + self.held_up[usize::from(is_up)];
            self.in_flight[usize::from(is_up)].push_back((arrives, datagram.to_vec()));
        }
    }

    fn receive(&mut self, now: Instant, is_up: bool) -> Option<Vec<u8>> {
        let queue = &mut self.in_flight[usize::from(is_up)];
        queue.front().filter(|(arrives, _)| *arrives <= now)?;
        queue.pop_front().map(|(_, datagram)| datagram)
    }
}

struct Class {
    started: Instant,
    millis: u64,
    session: Session,
    outbox: Outbox,
    client: Rtc,
    client_timeout: Instant,
    link: Link,
    streams: Vec<(Source, Lines)>,
    heard: BTreeSet<(usize, u64)>,
    /// Frames by stream and layer.
    seen: BTreeMap<(usize, usize), u64>,
    notices: Vec<String>,
    /// When the first stream last had a frame that can be decoded, and whether its next one can be.
    shown: (u64, bool),
    /// The sum of its pauses above [`FREEZE_MS`], in ms.
    frozen: u64,
    /// The first stream's publisher, if it sends key frames on request, and when a request reaches it.
    browser: Option<(KeyFrameRequests, Option<u64>)>,
    /// Every other frame is discardable.
    has_temporal_layers: bool,
    /// The streams from this one on have a packet of a pause every 400 ms in place of their audio.
    silent_from: usize,
    /// When such packets arrived.
    pauses: Vec<u64>,
}

/// What the client got in some time.
#[derive(Debug)]
struct Received {
    /// The share of all audio packets.
    audio: f64,
    /// The share of each stream's video frames, and the layer of most of them.
    video: Vec<(f64, Option<usize>)>,
}

impl Class {
    fn new(sources: &[(Source, View)], rtt_ms: u64) -> Class {
        Class::with_client(Rtc::builder(), sources, rtt_ms)
    }

    fn with_client(config: RtcConfig, sources: &[(Source, View)], rtt_ms: u64) -> Class {
        str0m::crypto::from_feature_flags().install_process_default();
        // str0m draws its SSRCs and first sequence numbers from this.
        fastrand::seed(1);
        let now = Instant::now();
        let host = |address: &str| Candidate::host(address.parse().unwrap(), "udp").unwrap();
        let config = config
            .clear_codecs()
            .enable_h264(true)
            .enable_opus(true, true);
        let mut client = config.build(now);
        client.add_local_candidate(host(CLIENT));
        let mut change = client.sdp_api();
        for kind in sources
            .iter()
            .flat_map(|_| [MediaKind::Audio, MediaKind::Video])
        {
            change.add_media(kind, media::Direction::RecvOnly, None, None, None);
        }
        change.add_channel("longspan".to_owned());
        let (offer, pending) = change.apply().unwrap();
        let (offer, candidates) = (offer.to_sdp_string(), vec![host(EDGE)]);
        let (rtc, answer) =
            accept(&offer, Direction::Both, IceCreds::new(), &candidates, now).unwrap();
        let parsed = SdpAnswer::from_sdp_string(&answer.sdp).unwrap();
        client.sdp_api().accept_answer(pending, parsed).unwrap();
        let mut session = Session::new(rtc, candidates, now);
        let mut streams = Vec::new();
        for (id, ((source, view), pair)) in (0..).zip(sources.iter().zip(answer.lines.chunks(2))) {
            session.add_player(id, Player::new(Lines::first(pair), *view));
            streams.push((*source, Lines::first(pair)));
        }
        let link = Link {
            bitrate: 100_000_000,
            loss: 0.0,
            delay: Duration::from_millis(rtt_ms / 2),
            held_up: Default::default(),
            random: StdRng::seed_from_u64(1),
            busy_until: now,
            is_uplink_cut: false,
            is_policer: false,
            in_flight: Default::default(),
        };
        let mut class = Class {
            started: now,
            millis: 0,
            session,
            outbox: Outbox::new(1),
            client,
            client_timeout: now,
            link,
            streams,
            heard: BTreeSet::new(),
            seen: BTreeMap::new(),
            notices: Vec::new(),
            shown: (0, false),
            frozen: 0,
            browser: (sources.len() == 1 && sources[0].0.1.len() > 1).then(Default::default),
            has_temporal_layers: false,
            silent_from: usize::MAX,
            pauses: Vec::new(),
        };
        class.run(4);
        class
    }

    fn of(source: Source, rtt_ms: u64) -> Class {
        Class::new(&[(source, View::default())], rtt_ms)
    }

    /// What arrives in the next so many seconds.
    fn run(&mut self, seconds: u64) -> Received {
        self.seen.clear();
        // The last second's audio may still be on its way.
        let counted = self.millis.saturating_sub(1_000)..self.millis + (seconds - 1) * 1_000;
        for _ in 0..seconds * 1_000 {
            self.step();
        }
        let speakers = self
            .streams
            .iter()
            .filter(|((audio, _), _)| *audio > 0)
            .count();
        let heard = self
            .heard
            .iter()
            .filter(|(_, at)| counted.contains(at))
            .count();
        let video = |stream| {
            let layers = self.seen.range((stream, 0)..(stream + 1, 0));
            let frames: u64 = layers.clone().map(|(_, frames)| frames).sum();
            let most = layers
                .max_by_key(|(_, frames)| **frames)
                .map(|((_, layer), _)| *layer);
            (frames as f64 / (seconds * 25) as f64, most)
        };
        let received = Received {
            audio: heard as f64 / (speakers as u64 * seconds * 50) as f64,
            video: (0..self.streams.len()).map(video).collect(),
        };
        println!(
            "{} s at {} bit/s: {received:.3?}",
            self.millis / 1_000,
            self.link.bitrate
        );
        received
    }

    /// Gives the link each of these bitrates for 200 ms. Returns the shares of heard audio and of frozen time.
    fn follow(&mut self, trace: &[u64]) -> (f64, f64) {
        let from = self.millis;
        (self.shown.0, self.frozen) = (from, 0);
        for bitrate in trace {
            self.link.bitrate = *bitrate;
            (0..200).for_each(|_| self.step());
        }
        self.show();
        let heard = self
            .heard
            .range((0, from - 1_000)..(0, self.millis - 1_000))
            .count();
        let millis = (self.millis - from) as f64;
        (heard as f64 * 20.0 / millis, self.frozen as f64 / millis)
    }

    fn show(&mut self) {
        let pause = self.millis - std::mem::replace(&mut self.shown.0, self.millis);
        self.frozen += if pause > FREEZE_MS { pause } else { 0 };
    }

    fn step(&mut self) {
        self.millis += 1;
        let now = self.started + STEP * self.millis as u32;
        let (edge, client): (SocketAddr, SocketAddr) =
            (EDGE.parse().unwrap(), CLIENT.parse().unwrap());
        while let Some(bytes) = self.link.receive(now, true) {
            let datagram = Datagram {
                from: client,
                to: None,
                bytes,
                tcp: None,
            };
            self.session.receive(now, &datagram, &mut self.outbox);
        }
        let key = self.requested_key_frame(now);
        for (id, (source, _)) in self.streams.iter().enumerate() {
            for mut frame in frames(*source, id as u64, self.millis, key, now) {
                if frame.kind == Kind::Audio && id >= self.silent_from {
                    if (self.millis + id as u64 * 167) % 400 >= 20 {
                        continue;
                    }
                    frame.payloads = vec![[0xf8].into()];
                }
                if self.has_temporal_layers {
                    frame.is_discardable = !frame.key && frame.number % 2 == 1;
                    frame
                        .ladder
                        .rungs
                        .iter_mut()
                        .for_each(|it| it.discardable = it.bitrate * 25 / 55);
                }
                self.session.write(id as u32, &frame, now, &mut self.outbox);
            }
        }
        if self.session.poll_timeout() <= now {
            self.session.handle_timeout(now, &mut self.outbox);
        }
        assert!(!self.session.is_over());
        self.session.take_sent().for_each(drop);
        for burst in self.outbox.take() {
            self.link.send(now, false, &burst.bytes);
        }
        while let Some(bytes) = self.link.receive(now, false) {
            let received = Receive::new(Protocol::Udp, edge, client, &bytes).unwrap();
            self.feed_client(now, Input::Receive(now, received));
        }
        if self.client_timeout <= now {
            self.feed_client(now, Input::Timeout(now));
        }
    }

    /// Whether a browser's frame at this time is a key frame.
    fn requested_key_frame(&mut self, now: Instant) -> Option<bool> {
        let (requests, arrival) = self
            .browser
            .as_mut()
            .filter(|_| self.millis.is_multiple_of(40))?;
        while let Some(request) = self.session.poll_request() {
            if request == Request::KeyFrame(0) {
                arrival.get_or_insert(self.millis + BACKBONE_RTT_MS);
            }
        }
        if arrival.take_if(|at| *at <= self.millis).is_some() {
            requests.need();
        }
        let key = requests.poll(now);
        requests.frame(now, key, true);
        Some(key)
    }

    fn feed_client(&mut self, now: Instant, input: Input<'_>) {
        self.client.handle_input(input).unwrap();
        loop {
            match self.client.poll_output().unwrap() {
                Output::Timeout(at) => return self.client_timeout = at,
                Output::Transmit(transmit) => self.link.send(now, true, &transmit.contents),
                Output::Event(Event::ChannelData(message)) => {
                    self.notices.push(String::from_utf8(message.data).unwrap());
                }
                Output::Event(Event::MediaData(frame)) => {
                    let mut streams = self.streams.iter();
                    let stream = streams.position(|(_, lines)| lines.has(frame.mid)).unwrap();
                    if frame.data.len() == 1 {
                        self.pauses.push(self.millis);
                    } else if frame.params.spec().codec.is_audio() {
                        let sent = u64::from_be_bytes(frame.data[..8].try_into().unwrap());
                        self.heard.insert((stream, sent));
                    } else {
                        let layer = usize::from(frame.data.last().unwrap() - 1);
                        *self.seen.entry((stream, layer)).or_default() += 1;
                        if stream == 0 {
                            self.shown.1 = frame.is_keyframe() || self.shown.1 && frame.contiguous;
                            if self.shown.1 {
                                self.show();
                            }
                        }
                    }
                }
                Output::Event(_) => {}
            }
        }
    }
}

/// Audio holds its time, and video its layer. A key frame has six times the usual size, and by default comes every 2 s.
fn frames(
    (audio, layers): Source,
    id: u64,
    millis: u64,
    key: Option<bool>,
    now: Instant,
) -> Vec<RtcFrame> {
    let phase = millis + id * 167;
    let frame = |kind, layer, key, payloads| RtcFrame {
        number: phase / 40,
        kind,
        layer,
        is_vp8: false,
        is_discardable: false,
        is_repeated: false,
        generation: 1,
        key,
        time: millis * 1_000,
        at: now,
        arrived: now,
        payloads,
        ladder: Ladder::of(audio, layers),
    };
    let mut frames = Vec::new();
    if audio > 0 && phase.is_multiple_of(20) {
        let mut payload = millis.to_be_bytes().to_vec();
        payload.resize(audio as usize / 400, 0);
        frames.push(frame(Kind::Audio, 0, true, vec![payload.into()]));
    }
    for (layer, (bitrate, _)) in layers
        .iter()
        .enumerate()
        .filter(|_| phase.is_multiple_of(40))
    {
        let key = key.unwrap_or(phase.is_multiple_of(2_000));
        let size = *bitrate as usize / 4 / 55 * if key { 6 } else { 1 };
        let mut unit = vec![0, 0, 0, 1, if key { 0x65 } else { 0x41 }, 0x80];
        unit.resize(size, layer as u8 + 1);
        frames.push(frame(
            Kind::Video,
            layer,
            key,
            crate::packetizer::payloads(&unit),
        ));
    }
    frames
}

/// 40 s of a mobile network: its level drifts, each value scatters around that, and it fades for up to a second at times.
fn mobile_trace(seed: u64) -> Vec<u64> {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut level, mut fading): (f64, u32) = (random.random_range(4e5..1.5e6), 0);
    let next = |_| {
        level = (level * random.random_range(-0.2f64..0.2).exp()).clamp(3.5e5, 3e6);
        fading = if random.random_bool(0.04) {
            random.random_range(1..6)
        } else {
            fading.saturating_sub(1)
        };
        if fading > 0 {
            50_000
        } else {
            (level * random.random_range(0.4..1.6)) as u64
        }
    };
    (0..200).map(next).collect()
}
