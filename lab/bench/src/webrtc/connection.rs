//! A WebRTC client with a UDP socket of its own.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use hyper::Uri;
use longspan_command::{Failure, Outcome};
use str0m::{
    Candidate, Event, Input, Output, Rtc,
    change::{SdpAnswer, SdpPendingOffer},
    media::{Direction, MediaKind, Mid, Simulcast, SimulcastLayer},
    net::{Protocol, Receive},
    rtp::{ExtensionValues, RtpWrite},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::{sleep_until, timeout},
};

use super::media::{LAYERS, OPUS, Packet, VIDEO};

/// Time limit for the answer to an offer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// More than any datagram of WebRTC.
const MAX_DATAGRAM: usize = 2_000;
/// The payload type of video packets that are sent again.
const VIDEO_AGAIN: u8 = 97;
/// H.264, Constrained Baseline.
const PROFILE: u32 = 0x42_e01f;

/// A stream in an offer. It has audio.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offered {
    pub(super) is_published: bool,
    pub(super) has_video: bool,
    pub(super) has_layers: bool,
}

/// An offer that awaits its answer.
pub(super) struct Offer {
    connection: Connection,
    pending: SdpPendingOffer,
    pub(super) sdp: String,
    /// The sections of each stream's audio and video.
    pub(super) sections: Vec<(Mid, Option<Mid>)>,
}

impl Offer {
    /// With a socket at `ip`, which is on this machine. At most one stream is published.
    pub(super) async fn new(ip: Ipv4Addr, streams: &[Offered]) -> Outcome<Offer> {
        let mut connection = Connection::new(ip).await?;
        let (mut changes, mut sections) = (connection.rtc.sdp_api(), Vec::new());
        for stream in streams {
            let direction = match stream.is_published {
                true => Direction::SendOnly,
                false => Direction::RecvOnly,
            };
            let layers = (stream.is_published && stream.has_layers).then(|| Simulcast {
                send: LAYERS.map(|(name, ..)| SimulcastLayer::new(name)).into(),
                recv: Vec::new(),
            });
            let mut add = |kind, layers| changes.add_media(kind, direction, None, None, layers);
            let video = stream.has_video.then(|| add(MediaKind::Video, layers));
            let audio = add(MediaKind::Audio, None);
            if stream.is_published {
                (connection.audio, connection.video) = (Some(audio), video);
            }
            sections.push((audio, video));
        }
        let (offer, pending) = changes.apply().expect("media was added");
        Ok(Offer {
            connection,
            pending,
            sdp: offer.to_sdp_string(),
            sections,
        })
    }

    pub(super) fn accept(mut self, answer: &str) -> Outcome<Connection> {
        let answer = SdpAnswer::from_sdp_string(answer).map_err(Failure::failed)?;
        let changes = self.connection.rtc.sdp_api();
        let accepted = changes.accept_answer(self.pending, answer);
        accepted.map_err(Failure::failed)?;
        Ok(self.connection)
    }
}

/// See the [module](self).
pub(super) struct Connection {
    rtc: Rtc,
    socket: UdpSocket,
    address: SocketAddr,
    buffer: Vec<u8>,
    /// What it publishes.
    video: Option<Mid>,
    audio: Option<Mid>,
}

impl Connection {
    /// With a socket at `ip`, which is on this machine.
    async fn new(ip: Ipv4Addr) -> Outcome<Connection> {
        let socket = UdpSocket::bind((ip, 0)).await;
        let socket = socket.map_err(Failure::failed)?;
        let address = socket.local_addr().map_err(Failure::failed)?;
        let mut config = Rtc::builder()
            // Whole frames are not needed.
            .set_rtp_mode(true)
            .clear_codecs()
            .enable_opus(true, false);
        config
            .codec_config()
            .add_h264(VIDEO.into(), Some(VIDEO_AGAIN.into()), true, PROFILE);
        let mut rtc = config.build(Instant::now());
        rtc.add_local_candidate(Candidate::host(address, "udp").map_err(Failure::failed)?);
        Ok(Connection {
            rtc,
            socket,
            address,
            buffer: vec![0; MAX_DATAGRAM],
            video: None,
            audio: None,
        })
    }

    /// Publishes by WHIP (RFC 9725) at `url`.
    pub(super) async fn publish(url: &str) -> Outcome<Connection> {
        Connection::offer(url, true).await
    }

    /// Watches by WHEP at `url`.
    pub(super) async fn watch(url: &str) -> Outcome<Connection> {
        Connection::offer(url, false).await
    }

    async fn offer(url: &str, is_published: bool) -> Outcome<Connection> {
        let stream = Offered {
            is_published,
            has_video: true,
            has_layers: false,
        };
        let offer = Offer::new(Ipv4Addr::LOCALHOST, &[stream]).await?;
        let answer = timeout(ANSWER_TIMEOUT, post(url, &offer.sdp)).await;
        offer.accept(&answer.map_err(|_| {
            Failure::failed(format!("{url}: no response within {ANSWER_TIMEOUT:?}"))
        })??)
    }

    /// Accepts the offer of a server on this machine. Returns the answer, too.
    pub(super) async fn accept(offer: &str) -> Outcome<(Connection, String)> {
        // From the address that it names first (RFC 8839 §5.1), which need not be 127.0.0.1.
        let mut candidates = offer.lines().filter(|it| it.starts_with("a=candidate:"));
        let address = candidates.find_map(|it| it.split(' ').nth(4)?.parse().ok());
        let mut connection = Connection::new(address.unwrap_or(Ipv4Addr::LOCALHOST)).await?;
        let offer = str0m::change::SdpOffer::from_sdp_string(offer).map_err(Failure::failed)?;
        let answer = connection.rtc.sdp_api().accept_offer(offer);
        let answer = answer.map_err(Failure::failed)?.to_sdp_string();
        Ok((connection, answer))
    }

    /// Publishes a packet. [`next`](Connection::next) sends it.
    pub(super) fn write(&mut self, packet: &Packet) {
        let (mid, pt) = match packet.kind {
            MediaKind::Video => (self.video, VIDEO),
            MediaKind::Audio => (self.audio, OPUS),
        };
        let payload = packet.payload.clone();
        let number = packet.number.into();
        let write = RtpWrite::new(pt.into(), number, packet.time, Instant::now(), payload)
            .marker(packet.marker)
            .ext_vals(ExtensionValues {
                audio_level: packet.level,
                voice_activity: packet.level.map(|_| false),
                ..ExtensionValues::default()
            })
            .nackable(packet.kind == MediaKind::Video);
        let mut api = self.rtc.direct_api();
        if let Some(stream) = mid.and_then(|mid| api.stream_tx_by_mid(mid, packet.layer)) {
            stream.write_rtp(write);
        }
    }

    /// Sends and receives until something has happened. Cancel-safe.
    pub(super) async fn next(&mut self) -> Outcome<Event> {
        loop {
            let timeout = match self.rtc.poll_output().map_err(Failure::failed)? {
                Output::Event(event) => return Ok(event),
                Output::Transmit(transmit) => {
                    // What does not fit the kernel's buffer is lost, as on a network.
                    let _ = self
                        .socket
                        .try_send_to(&transmit.contents, transmit.destination);
                    continue;
                }
                Output::Timeout(timeout) => timeout,
            };
            let now = Instant::now();
            if timeout <= now {
                let handled = self.rtc.handle_input(Input::Timeout(now));
                handled.map_err(Failure::failed)?;
                continue;
            }
            match self.socket.try_recv_from(&mut self.buffer) {
                Ok((length, from)) => {
                    let bytes = &self.buffer[..length];
                    if let Ok(received) = Receive::new(Protocol::Udp, from, self.address, bytes) {
                        let handled = self.rtc.handle_input(Input::Receive(now, received));
                        handled.map_err(Failure::failed)?;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    tokio::select! {
                        readable = self.socket.readable() => readable.map_err(Failure::failed)?,
                        () = sleep_until(timeout.into()) => {}
                    }
                }
                Err(error) => return Err(Failure::failed(error)),
            }
        }
    }
}

/// Sends an offer to `url` (`http://HOST:PORT/…`), and returns the answer.
async fn post(url: &str, offer: &str) -> Outcome<String> {
    let failed = |why: &dyn std::fmt::Display| Failure::failed(format!("{url}: {why}"));
    let uri: Uri = url.parse().map_err(|error| failed(&error))?;
    let (Some(host), Some(path)) = (uri.authority(), uri.path_and_query()) else {
        return Err(failed(&"not an HTTP URL"));
    };
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/sdp\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{offer}",
        offer.len()
    );
    let exchange = async {
        let mut stream = TcpStream::connect(host.as_str()).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    };
    let response: std::io::Result<String> = exchange.await;
    let response = response.map_err(|error| failed(&error))?;
    match response.split_once("\r\n\r\n") {
        Some((head, answer)) if head.starts_with("HTTP/1.1 201") => Ok(answer.to_owned()),
        _ => Err(failed(&response)),
    }
}
