//! WebRTC over TCP (RFC 6544), for networks that let no UDP through. Each packet has its length before it (RFC 4571).

use std::{io, net::SocketAddr, time::Duration};

use bytes::{BufMut, BytesMut};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpStream, tcp::OwnedWriteHalf},
    sync::mpsc,
    time::timeout,
};

/// The longest packet. Those of browsers have at most 1,500 bytes.
const MAX_PACKET: usize = 4_096;

/// How many packets may wait to be sent. Beyond it they are lost, as on a network: what is late is of no use.
const MAX_WAITING: usize = 512;

/// The socket's buffer in the kernel, in bytes: what waits there can no longer be left out.
const KERNEL_BUFFER: usize = 128 << 10;

/// Browsers check their connection every few seconds. A silent one is closed.
const SILENT: Duration = Duration::from_secs(30);

/// How many bytes are written at once.
const WRITE_SIZE: usize = 64 << 10;

/// Sends packets to a client over its TCP connection.
#[derive(Debug, Clone)]
pub(super) struct TcpSender(mpsc::Sender<Vec<u8>>);

impl TcpSender {
    /// Lost if the connection is slow or closed.
    pub(super) fn send(&self, packet: &[u8]) {
        let _ = self.0.try_send(packet.to_vec());
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Whether a connection's first byte is one of WebRTC: its first packet is a short STUN message. TLS begins with 22, HTTP
/// with a letter.
pub fn is_webrtc(first: u8) -> bool {
    first < 4
}

/// Serves a connection until it ends. `receive` takes each packet, and returns `false` to end it.
pub(super) async fn serve(
    tcp: TcpStream,
    mut receive: impl FnMut(SocketAddr, Vec<u8>, &TcpSender) -> bool,
) -> io::Result<()> {
    let peer = tcp.peer_addr()?;
    setsockopt(&tcp, sockopt::SndBuf, &KERNEL_BUFFER)?;
    let (reader, writer) = tcp.into_split();
    let (sender, packets) = mpsc::channel(MAX_WAITING);
    let sender = TcpSender(sender);
    let read = async {
        let mut reader = BufReader::new(reader);
        while let Some(packet) = next(&mut reader).await? {
            if !receive(peer, packet, &sender) {
                break;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = read => ended,
        ended = write(writer, packets) => ended,
    }
}

/// The next packet; `None` after the last one.
async fn next(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let packet = async {
        let len = match reader.read_u16().await {
            Ok(len) => usize::from(len),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(error) => return Err(error),
        };
        if len > MAX_PACKET {
            let why = format!("a packet of {len} bytes; the limit is {MAX_PACKET}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let mut packet = vec![0; len];
        reader.read_exact(&mut packet).await?;
        Ok(Some(packet))
    };
    timeout(SILENT, packet).await?
}

async fn write(mut writer: OwnedWriteHalf, mut packets: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    while let Some(packet) = packets.recv().await {
        put(&mut buffer, &packet);
        while buffer.len() < WRITE_SIZE
            && let Ok(packet) = packets.try_recv()
        {
            put(&mut buffer, &packet);
        }
        timeout(SILENT, writer.write_all(&buffer)).await??;
        buffer.clear();
    }
    Ok(())
}

fn put(buffer: &mut BytesMut, packet: &[u8]) {
    // Packets are made for UDP, and much shorter.
    buffer.put_u16(packet.len().min(usize::from(u16::MAX)) as u16);
    buffer.put_slice(packet);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn packets_have_their_length_before_them() {
        let mut bytes = BytesMut::new();
        put(&mut bytes, b"stun");
        put(&mut bytes, b"");
        bytes.put_u16(MAX_PACKET as u16 + 1);
        let mut reader = &bytes[..];
        assert_eq!(next(&mut reader).await.unwrap().unwrap(), b"stun");
        assert_eq!(next(&mut reader).await.unwrap().unwrap(), b"");
        let refused = next(&mut reader).await.unwrap_err();
        assert!(refused.to_string().contains("4097"), "{refused}");
        assert!(next(&mut &b""[..]).await.unwrap().is_none());
        assert!(next(&mut &b"\0\x05abc"[..]).await.is_err());
    }
}
