//! WebRTC over a TCP connection, for networks that block UDP: ICE-TCP (RFC 6544), and what it shares with TURN.
//!
//! Packets wait in a [`SendQueue`], where audio can overtake video. The kernel gets only what it is about to send.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec};
use socket2::SockRef;
use str0m::Rtc;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, Interest, ReadBuf},
    net::TcpStream,
    sync::Notify,
    time::{sleep_until, timeout},
};

use crate::send_queue::{Priority, SendQueue};

/// The longest packet. Those of browsers have at most 1,500 bytes.
const MAX_PACKET: usize = 4_096;

/// The socket's buffer in the kernel, in bytes, which bounds what is in flight.
const KERNEL_BUFFER: usize = 128 << 10;

/// `TCP_NOTSENT_LOWAT`: the socket is writable while less than half of this is unsent.
const UNSENT: u32 = 4 << 10;

/// A write ends with the packet that reaches this size. With [`UNSENT`], audio waits behind 5.5 KB at most: 90 ms at
/// 500 kbit/s.
const WRITE_SIZE: usize = 2 << 10;

/// Browsers check their connection every few seconds. A silent one is closed.
const SILENT: Duration = Duration::from_secs(30);

/// How long the last packets may take, which tell a client that its session has ended.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// Sends packets to a client over its TCP connection.
#[derive(Debug, Clone, Default)]
pub(super) struct TcpSender(Arc<Outgoing>);

#[derive(Debug, Default)]
struct Outgoing {
    queue: Mutex<SendQueue>,
    is_closed: AtomicBool,
    changed: Notify,
}

/// How packets are delimited on a connection.
pub(super) trait Framing {
    /// Handles the frame at the start of `input`, and returns its length; `None` if it is incomplete. What it appends
    /// to `replies` is sent at once.
    fn receive(&mut self, input: &[u8], replies: &mut Vec<u8>) -> io::Result<Option<usize>>;

    /// Appends a packet for the client.
    fn put(&self, output: &mut Vec<u8>, packet: &[u8]);
}

impl TcpSender {
    /// Sends a packet of `rtc`. It is lost if the connection is slow or closed.
    pub(super) fn send(&self, rtc: &Rtc, packet: &[u8]) {
        self.push(priority(rtc, packet), packet);
    }

    /// Ends the connection.
    pub(super) fn close(&self) {
        self.0.is_closed.store(true, Ordering::Release);
        self.0.changed.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed.load(Ordering::Acquire)
    }

    fn push(&self, priority: Priority, packet: &[u8]) {
        if self.is_closed() {
            return;
        }
        let mut queue = self.0.queue.lock();
        if queue.is_empty() {
            self.0.changed.notify_one();
        }
        queue.push(Instant::now(), priority, packet.to_vec());
    }

    /// Appends the packets for one write.
    fn take(&self, framing: &impl Framing, output: &mut Vec<u8>) {
        let (mut queue, now) = (self.0.queue.lock(), Instant::now());
        while output.len() < WRITE_SIZE
            && let Some(packet) = queue.pop(now)
        {
            framing.put(output, &packet);
        }
    }
}

/// SRTP does not encrypt the payload type, and RTCP's packet types are none of the negotiated ones (RFC 5761 §4).
fn priority(rtc: &Rtc, packet: &[u8]) -> Priority {
    let [128..=191, second, ..] = *packet else {
        return Priority::Urgent;
    };
    let formats = rtc.codec_config().params().iter();
    let mut video = formats
        .filter(|format| format.spec().codec.is_video())
        .flat_map(|format| format.resend().into_iter().chain([format.pt()]));
    match video.any(|payload_type| *payload_type == second & 0x7f) {
        true => Priority::Video,
        false => Priority::Urgent,
    }
}

/// Whether a connection's first byte is that of ICE-TCP, or after a TLS handshake that of TURN: both begin with a short
/// STUN message. TLS begins with 22, HTTP with a letter.
pub fn is_webrtc(first: u8) -> bool {
    first < 4
}

/// Serves an ICE-TCP connection until it ends. `receive` takes each packet, and returns `false` to end it.
pub(super) async fn serve(
    tcp: TcpStream,
    mut receive: impl FnMut(SocketAddr, Vec<u8>, &TcpSender) -> bool,
) -> io::Result<()> {
    let (peer, sender) = (tcp.peer_addr()?, TcpSender::default());
    let framing = LengthPrefixed(|packet: &[u8]| {
        if !receive(peer, packet.to_vec(), &sender) {
            sender.close();
        }
    });
    run(tcp, |tcp| tcp, &sender, framing).await
}

/// Each packet has its length before it (RFC 4571). The function receives the packets.
struct LengthPrefixed<F>(F);

impl<F: FnMut(&[u8])> Framing for LengthPrefixed<F> {
    fn receive(&mut self, input: &[u8], _: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let Some((len, rest)) = input.split_first_chunk() else {
            return Ok(None);
        };
        let len = usize::from(u16::from_be_bytes(*len));
        if len > MAX_PACKET {
            let why = format!("a packet of {len} bytes; the limit is {MAX_PACKET}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(rest.get(..len).map(&mut self.0).map(|()| 2 + len))
    }

    fn put(&self, output: &mut Vec<u8>, packet: &[u8]) {
        // Packets are made for UDP, and much shorter than 64 KB.
        output.extend((packet.len() as u16).to_be_bytes());
        output.extend(packet);
    }
}

/// Runs a connection until the client leaves or `sender` is closed. `socket` finds the socket under `stream`.
pub(super) async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    socket: fn(&S) -> &TcpStream,
    sender: &TcpSender,
    mut framing: impl Framing,
) -> io::Result<()> {
    let exchanged = exchange(&mut stream, socket, sender, &mut framing).await;
    sender.close();
    exchanged?;
    let mut output = Vec::new();
    sender.take(&framing, &mut output);
    timeout(LAST_WRITE, write(&mut stream, &output)).await?
}

async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    socket: fn(&S) -> &TcpStream,
    sender: &TcpSender,
    framing: &mut impl Framing,
) -> io::Result<()> {
    SockRef::from(socket(stream)).set_send_buffer_size(KERNEL_BUFFER)?;
    SockRef::from(socket(stream)).set_tcp_notsent_lowat(UNSENT)?;
    let (mut input, mut output) = (Vec::new(), Vec::new());
    let mut buffer = vec![0; MAX_PACKET];
    let mut heard = Instant::now();
    while !sender.is_closed() {
        let has_packets = !sender.0.queue.lock().is_empty();
        let mut read = ReadBuf::new(&mut buffer);
        let is_writable = poll_fn(|cx| {
            if has_packets && poll_writable(socket(stream), cx)?.is_ready() {
                return Poll::Ready(Ok(true));
            }
            let stream = Pin::new(&mut *stream);
            stream.poll_read(cx, &mut read).map_ok(|()| false)
        });
        let is_writable = tokio::select! {
            is_writable = is_writable => is_writable?,
            () = sender.0.changed.notified() => continue,
            () = sleep_until((heard + SILENT).into()) => return Err(io::ErrorKind::TimedOut.into()),
        };
        if is_writable {
            sender.take(framing, &mut output);
        } else if read.filled().is_empty() {
            break;
        } else {
            input.extend(read.filled());
            let mut handled = 0;
            while !sender.is_closed()
                && let Some(len) = framing.receive(&input[handled..], &mut output)?
            {
                handled += len;
                heard = Instant::now();
            }
            input.drain(..handled);
        }
        if !output.is_empty() {
            timeout(SILENT, write(stream, &output)).await??;
            output.clear();
        }
    }
    Ok(())
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Waits until little is unsent. Only `poll` reports that: a write also succeeds while the kernel can append to its last
/// segment, of up to 64 KB.
fn poll_writable(socket: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    let check = || {
        let mut sockets = [PollFd::new(socket, PollFlags::OUT)];
        let poll = || rustix::event::poll(&mut sockets, Some(&Timespec::default()));
        match rustix::io::retry_on_intr(poll)? {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            _ => Ok(()),
        }
    };
    loop {
        ready!(socket.poll_write_ready(cx))?;
        match socket.try_io(Interest::WRITABLE, check) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            checked => return Poll::Ready(checked),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncReadExt,
        net::{TcpListener, TcpSocket},
    };

    use super::*;

    #[test]
    fn packets_have_their_length_before_them() {
        let (mut bytes, mut received) = (Vec::new(), Vec::new());
        let mut framing = LengthPrefixed(|packet: &[u8]| received.push(packet.to_vec()));
        framing.put(&mut bytes, b"stun");
        framing.put(&mut bytes, b"");
        let mut receive = |input: &[u8]| framing.receive(input, &mut Vec::new());
        assert_eq!(receive(&bytes).unwrap(), Some(6));
        assert_eq!(receive(&bytes[6..]).unwrap(), Some(2));
        assert_eq!(receive(&bytes[..5]).unwrap(), None);
        assert_eq!(receive(b"\0").unwrap(), None);
        let refused = receive(&4_097_u16.to_be_bytes()).unwrap_err();
        assert!(refused.to_string().contains("4097"), "{refused}");
        assert_eq!(received, [&b"stun"[..], b""]);
    }

    #[test]
    fn only_video_and_its_retransmissions_wait() {
        str0m::crypto::from_feature_flags().install_process_default();
        let rtc = Rtc::new(Instant::now());
        for format in rtc.codec_config().params() {
            for payload_type in format.resend().into_iter().chain([format.pt()]) {
                let waits = priority(&rtc, &[0x90, 0x80 | *payload_type]) == Priority::Video;
                assert_eq!(waits, format.spec().codec.is_video(), "{format:?}");
            }
        }
        for stun_dtls_rtcp in [[1, 1], [22, 254], [0x80, 200]] {
            assert_eq!(priority(&rtc, &stun_dtls_rtcp), Priority::Urgent);
        }
    }

    #[tokio::test]
    async fn audio_follows_little_video_to_a_slow_client() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(4 << 10).unwrap();
        let connecting = client.connect(listener.local_addr().unwrap());
        let mut client = connecting.await.unwrap();
        let (tcp, _) = listener.accept().await.unwrap();
        tcp.set_nodelay(true).unwrap();
        let sender = TcpSender::default();
        (0..400).for_each(|_| sender.push(Priority::Video, &[0; 1_200]));
        let video_before_audio = async {
            client.readable().await.unwrap();
            for _ in 0..400 {
                tokio::task::yield_now().await;
            }
            let mut bytes = 0;
            loop {
                // Repeated, because a busy machine may let one expire.
                sender.push(Priority::Urgent, &[1]);
                match usize::from(client.read_u16().await.unwrap()) {
                    1 => return bytes,
                    len => bytes += client.read_exact(&mut vec![0; len]).await.unwrap(),
                }
            }
        };
        tokio::select! {
            ended = run(tcp, |tcp| tcp, &sender, LengthPrefixed(|_: &[u8]| {})) => panic!("{ended:?}"),
            // The client's own buffer holds 8 KB.
            bytes = video_before_audio => assert!(bytes < 16 << 10, "{bytes}"),
        }
    }
}
