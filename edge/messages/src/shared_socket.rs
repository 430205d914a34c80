//! A TCP connection to which others may write while its owner is idle, so that a message for many
//! connections is sent without waking the task of each.
//!
//! Others write only whole messages, and only between two writes of the owner: its next write takes
//! the socket back.

use std::{
    future::poll_fn,
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, MutexGuard};
use rustix::net::{SendFlags, Shutdown, send, shutdown};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// The owner's side of a connection.
pub struct OwnedSocket(Arc<SharedSocket>);

/// A connection that others may write to.
///
/// One allocation: a task that writes to a thousand of them finds each outside the CPU's cache, and
/// pays for every piece.
pub struct SharedSocket {
    tcp: TcpStream,
    write_state: Mutex<WriteState>,
}

#[derive(Default)]
struct WriteState {
    /// Others may write.
    lent: bool,
    /// The rest of a message that the socket took only in part. The owner writes it before anything
    /// else.
    unsent: Bytes,
}

/// How much of a message was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    /// All of it.
    All,
    /// A part; the owner has to [flush](SharedSocket::flush) the rest. The socket is no longer
    /// lent.
    Partly,
    /// Nothing: the socket is not lent. If its buffer is full, it is no longer lent either.
    Nothing,
}

impl OwnedSocket {
    /// Takes the connection over.
    pub fn new(tcp: TcpStream) -> OwnedSocket {
        OwnedSocket(Arc::new(SharedSocket {
            tcp,
            write_state: Mutex::default(),
        }))
    }

    /// For other tasks that write to it.
    pub fn shared(&self) -> &Arc<SharedSocket> {
        &self.0
    }
}

impl SharedSocket {
    /// Makes the connection end with a reset, which the peer cannot take for the end of the data.
    pub fn abort(&self) {
        // It fails only if the connection has ended already.
        let _ = self.tcp.set_zero_linger();
    }

    fn write_state(&self) -> MutexGuard<'_, WriteState> {
        self.write_state.lock()
    }

    /// For the owner, when nothing it wrote is incomplete: lets others write until its next write.
    pub(crate) fn lend(&self) {
        let mut write_state = self.write_state();
        write_state.lent = write_state.unsent.is_empty();
    }

    /// For others: sends a whole message if the socket is lent and takes it at once.
    pub(crate) fn try_send(&self, message: &Bytes) -> Sent {
        let mut write_state = self.write_state();
        if !write_state.lent {
            return Sent::Nothing;
        }
        // Without the runtime, which would first check whether the socket is ready.
        match send(
            &self.tcp,
            message,
            SendFlags::DONTWAIT | SendFlags::NOSIGNAL,
        ) {
            Ok(written) if written == message.len() => Sent::All,
            Ok(written) => {
                write_state.lent = false;
                write_state.unsent = message.slice(written..);
                Sent::Partly
            }
            // The owner waits until the socket is ready, or learns that the connection broke.
            Err(_) => {
                write_state.lent = false;
                Sent::Nothing
            }
        }
    }

    /// For the owner: writes the rest of a message that was sent in part.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        poll_fn(|context| self.poll_flush_rest(&mut self.write_state(), context)).await
    }

    fn poll_flush_rest(
        &self,
        write_state: &mut WriteState,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        write_state.lent = false;
        while !write_state.unsent.is_empty() {
            let written =
                ready!(self.poll_write(context, |tcp| tcp.try_write(&write_state.unsent)))?;
            if written == 0 {
                return Poll::Ready(Err(ErrorKind::WriteZero.into()));
            }
            write_state.unsent.advance(written);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(
        &self,
        context: &mut Context<'_>,
        mut write: impl FnMut(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.tcp.poll_write_ready(context))?;
            match write(&self.tcp) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                done => return Poll::Ready(done),
            }
        }
    }

    /// For the owner: takes the socket back, and writes after the rest of a message that was sent
    /// in part.
    fn poll_owner_write(
        &self,
        context: &mut Context<'_>,
        write: impl FnMut(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let mut write_state = self.write_state();
        ready!(self.poll_flush_rest(&mut write_state, context))?;
        self.poll_write(context, write)
    }
}

impl AsyncRead for OwnedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let tcp = &self.0.tcp;
        loop {
            ready!(tcp.poll_read_ready(context))?;
            match tcp.try_read_buf(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                done => return Poll::Ready(done.map(|_| ())),
            }
        }
    }
}

impl AsyncWrite for OwnedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_owner_write(context, |tcp| tcp.try_write(bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0
            .poll_owner_write(context, |tcp| tcp.try_write_vectored(slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TCP has nothing to flush.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut write_state = self.0.write_state();
        ready!(self.0.poll_flush_rest(&mut write_state, context))?;
        Poll::Ready(Ok(shutdown(&self.0.tcp, Shutdown::Write)?))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    /// Both ends of a TCP connection.
    pub(crate) async fn pair() -> (OwnedSocket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let theirs = TcpStream::connect(listener.local_addr().unwrap());
        let (ours, theirs) = tokio::join!(listener.accept(), theirs);
        (OwnedSocket::new(ours.unwrap().0), theirs.unwrap())
    }

    /// `who`, the length, and `len` times `who`.
    fn message(who: u8, len: usize) -> Bytes {
        let mut message = vec![who];
        message.extend((len as u32).to_be_bytes());
        message.resize(5 + len, who);
        message.into()
    }

    #[tokio::test]
    async fn others_write_only_to_a_lent_socket() {
        let (mut owned, mut theirs) = pair().await;
        let socket = owned.shared().clone();
        let hello = Bytes::from_static(b"hello");
        assert_eq!(socket.try_send(&hello), Sent::Nothing);
        socket.lend();
        assert_eq!(socket.try_send(&hello), Sent::All);
        assert_eq!(socket.try_send(&hello), Sent::All);
        owned.write_all(b" world").await.unwrap();
        assert_eq!(
            socket.try_send(&hello),
            Sent::Nothing,
            "the owner took it back"
        );
        owned.shutdown().await.unwrap();
        let mut received = String::new();
        theirs.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "hellohello world");
    }

    #[tokio::test]
    async fn the_rest_of_a_message_is_written_first() {
        let (mut owned, mut theirs) = pair().await;
        let socket = owned.shared().clone();
        let large = message(1, 64 << 20);
        socket.lend();
        assert_eq!(socket.try_send(&large), Sent::Partly);
        assert_eq!(socket.try_send(&large), Sent::Nothing);
        socket.lend();
        assert_eq!(
            socket.try_send(&large),
            Sent::Nothing,
            "a message is incomplete"
        );
        let small = message(2, 3);
        let theirs = tokio::spawn(async move {
            let mut received = Vec::new();
            theirs.read_to_end(&mut received).await.unwrap();
            received
        });
        owned.write_all(&small).await.unwrap();
        socket.flush().await.unwrap();
        owned.shutdown().await.unwrap();
        let received = theirs.await.unwrap();
        assert!(received == [&large[..], &small[..]].concat());
    }

    /// Two tasks write at once to a slow reader, which receives only whole messages.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn messages_of_two_writers_are_not_mixed() {
        const EACH: usize = 2_000;
        let (mut owned, mut theirs) = pair().await;
        let socket = owned.shared().clone();
        let other = tokio::spawn(async move {
            let mut offered = 0;
            for at in 0..EACH * 50 {
                let taken = socket.try_send(&message(7, at * 131 % 40_000));
                offered += usize::from(taken != Sent::Nothing);
                tokio::task::yield_now().await;
            }
            offered
        });
        let reading = tokio::spawn(async move {
            let mut received = [0; 8];
            loop {
                let Ok(who) = theirs.read_u8().await else {
                    return received;
                };
                let mut body = vec![0; theirs.read_u32().await.unwrap() as usize];
                theirs.read_exact(&mut body).await.unwrap();
                assert!(body.iter().all(|byte| *byte == who), "mixed into {who}");
                received[who as usize] += 1;
            }
        });
        let socket = owned.shared().clone();
        for at in 0..EACH {
            // In pieces, as a buffered writer does.
            for piece in message(1, at * 97 % 30_000).chunks(9_000) {
                owned.write_all(piece).await.unwrap();
            }
            socket.lend();
            tokio::task::yield_now().await;
        }
        let offered = other.await.unwrap();
        owned.shutdown().await.unwrap();
        let received: [usize; 8] = reading.await.unwrap();
        assert_eq!((received[1], received[7]), (EACH, offered));
        assert!(offered > 0);
    }
}
