//! A timeout for writes to clients that stopped reading.

use std::{
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

/// Fails a write that has made no progress for `limit`, so that the connection of a client that
/// stopped reading is freed.
pub(super) struct WriteTimeout<S> {
    inner: S,
    limit: Duration,
    timer: Pin<Box<Sleep>>,
    /// Whether the last write made no progress. The timer has been running since then.
    is_stalled: bool,
    activity: Arc<AtomicBool>,
}

impl<S> WriteTimeout<S> {
    pub(super) fn new(inner: S, limit: Duration) -> WriteTimeout<S> {
        WriteTimeout {
            inner,
            limit,
            timer: Box::pin(sleep(limit)),
            is_stalled: false,
            activity: Arc::default(),
        }
    }

    /// Is set whenever bytes were read or written.
    pub(super) fn activity(&self) -> Arc<AtomicBool> {
        self.activity.clone()
    }

    fn check<T>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.is_stalled = false;
            self.activity.store(true, Ordering::Relaxed);
            return written;
        }
        if !self.is_stalled {
            self.is_stalled = true;
            self.timer.as_mut().reset(Instant::now() + self.limit);
        }
        match self.timer.as_mut().poll(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(()) => {
                longspan_rooms::metrics::rejected("stalled");
                let why = format!("the client accepted no data for {:?}", self.limit);
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, why)))
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(context, buffer);
        if read.is_ready() {
            self.activity.store(true, Ordering::Relaxed);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> WriteTimeout<S> {
    /// Keeps TLS from buffering further bytes for a full socket: audio would have to wait behind them.
    fn poll_drained(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.is_stalled {
            true => Pin::new(self).poll_flush(context),
            false => Poll::Ready(Ok(())),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_drained(context))?;
        let written = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.check(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_drained(context))?;
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.check(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS holds back what the socket did not take.
        match Pin::new(&mut self.inner).poll_flush(context) {
            Poll::Pending => self.check(context, Poll::Pending),
            flushed => flushed,
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_write_to_a_client_that_stopped_reading_fails() {
        let (ours, mut theirs) = duplex(4);
        let mut connection = WriteTimeout::new(ours, LIMIT);
        // The client stops after the first byte. The timeout starts again whenever it accepts a
        // byte.
        let written = tokio::spawn(async move {
            connection.write_all(b"12345").await?;
            connection.write_all(b"6789").await
        });
        sleep(LIMIT / 2).await;
        assert_eq!(theirs.read_u8().await.unwrap(), b'1');
        let last_read = Instant::now();
        let error = written.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(last_read.elapsed(), LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_to_a_client_that_reads_succeeds() {
        let (ours, mut theirs) = duplex(4);
        let mut connection = WriteTimeout::new(ours, LIMIT);
        let written = tokio::spawn(async move { connection.write_all(b"123456789").await });
        for byte in b"123456789" {
            sleep(LIMIT - Duration::from_millis(1)).await;
            assert_eq!(theirs.read_u8().await.unwrap(), *byte);
        }
        assert!(written.await.unwrap().is_ok());
    }
}
