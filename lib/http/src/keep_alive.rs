//! Lets a server's HTTP/1.1 connection be idle for longer than its client may take to send headers. Hyper has one
//! timeout for both.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use hyper::rt::{Sleep, Timer};
use tokio::{io::AsyncRead, time};
use tokio_util::io::InspectReader;

/// A load balancer must close an idle connection first, or a request that it sends at that moment fails. Google Cloud's
/// keeps one for 600 s.
pub const BALANCER_IDLE: Duration = Duration::from_secs(620);

/// The timer of one connection. After the first request, hyper's `header_read_timeout` starts with a request's first byte.
pub struct KeepAlive {
    idle: Option<Duration>,
    is_reused: AtomicBool,
    has_read: Arc<AtomicBool>,
}

impl KeepAlive {
    /// Also returns the connection to serve. `idle` is the time between requests; `None`: it counts towards hyper's timeout.
    pub fn new<S: AsyncRead>(
        io: S,
        idle: Option<Duration>,
    ) -> (KeepAlive, InspectReader<S, impl FnMut(&[u8])>) {
        let has_read = Arc::new(AtomicBool::new(false));
        let flag = has_read.clone();
        let io = InspectReader::new(io, move |_: &[u8]| flag.store(true, Ordering::Relaxed));
        let timer = KeepAlive {
            idle,
            is_reused: AtomicBool::new(false),
            has_read,
        };
        (timer, io)
    }
}

impl Timer for KeepAlive {
    fn sleep(&self, headers: Duration) -> Pin<Box<dyn Sleep>> {
        self.has_read.store(false, Ordering::Relaxed);
        let is_reused = self.is_reused.swap(true, Ordering::Relaxed);
        let idle = self.idle.filter(|_| is_reused);
        Box::pin(NextRequest {
            timer: Box::pin(time::sleep(idle.unwrap_or(headers))),
            headers,
            has_begun: idle.map(|_| self.has_read.clone()),
        })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }
}

/// Hyper polls it after each read that leaves the headers incomplete.
struct NextRequest {
    timer: Pin<Box<time::Sleep>>,
    headers: Duration,
    /// `None` once the time for the headers is running.
    has_begun: Option<Arc<AtomicBool>>,
}

impl Sleep for NextRequest {}

impl Future for NextRequest {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let begun = self.has_begun.take_if(|it| it.load(Ordering::Relaxed));
        if begun.is_some() {
            let deadline = time::Instant::now() + self.headers;
            self.timer.as_mut().reset(deadline);
        }
        self.timer.as_mut().poll(context)
    }
}
