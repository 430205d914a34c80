//! A thread that runs QUIC's drivers and the forwarding of its connections, and nothing else.
//!
//! Its tasks run in the order in which they were woken. So a frame is written to its receivers, then their drivers make
//! packets, then those leave together (`batch`), without a wake-up of another thread in between.

use std::{
    io,
    net::UdpSocket,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Instant,
};

use longspan_task::essential;
use parking_lot::Mutex;
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

use super::moderation::Moderation;

/// Tasks that run between two looks at socket and timers: the drivers of a few batches.
const TASKS_BETWEEN_EVENTS: u32 = 256;

/// Starts a thread that runs until `end`. Its tasks are dropped then.
pub(super) fn start(
    index: usize,
    end: CancellationToken,
) -> io::Result<(Handle, thread::ThreadId)> {
    let moderation = Arc::new(Mutex::new(Moderation::new(Instant::now())));
    let woken = moderation.clone();
    let runtime = Builder::new_current_thread()
        .on_thread_unpark(move || woken.lock().begin_pass(Instant::now()))
        .on_thread_park(move || thread::sleep(moderation.lock().pause(Instant::now())))
        .enable_all()
        .event_interval(TASKS_BETWEEN_EVENTS)
        .build()?;
    let handle = runtime.handle().clone();
    let thread = thread::Builder::new()
        .name(format!("forward-{index}"))
        .spawn(move || runtime.block_on(end.cancelled()))?;
    Ok((handle, thread.thread().id()))
}

/// Makes QUIC run its drivers on one runtime, from wherever a connection is made.
#[derive(Debug)]
pub(super) struct Pinned {
    runtime: Handle,
    /// The first driver is the endpoint's. Each later one serves a single connection.
    has_endpoint: AtomicBool,
}

impl Pinned {
    pub(super) fn new(runtime: Handle) -> Pinned {
        Pinned {
            runtime,
            has_endpoint: AtomicBool::new(false),
        }
    }

    /// For an endpoint that serves a single connection.
    pub(super) fn of_connection(runtime: Handle) -> Pinned {
        Pinned {
            runtime,
            has_endpoint: AtomicBool::new(true),
        }
    }
}

impl quinn::Runtime for Pinned {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let _inside = self.runtime.enter();
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, driver: Pin<Box<dyn Future<Output = ()> + Send>>) {
        match self.has_endpoint.swap(true, Ordering::Relaxed) {
            false => self.runtime.spawn(essential("QUIC endpoint", driver)),
            true => self.runtime.spawn(driver),
        };
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let _inside = self.runtime.enter();
        TokioRuntime.wrap_udp_socket(socket)
    }
}
