//! The threads that read the connections of all members. Each waits for many sockets with epoll(7): one task for
//! each member on an asynchronous runtime took a quarter more of the cores that the edges need.

use std::{
    io,
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
};

use parking_lot::{Mutex, MutexGuard};
use rustix::{
    buffer::spare_capacity,
    event::{
        Timespec,
        epoll::{self, CreateFlags, EventData, EventFlags},
    },
    io::Errno,
};

use super::{
    low_priority::lower_priority,
    receiver::{Receiver, Scratch},
};

/// Events that a thread handles at once.
const MAX_EVENTS: usize = 1_024;
/// How often a thread checks whether it shall stop.
const POLL_INTERVAL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 50_000_000,
};

/// One thread for each core. The threads stop and the connections close when the last clone is dropped.
#[derive(Clone)]
pub struct ReaderThreads(Arc<Shared>);

struct Shared {
    threads: Vec<Arc<ReaderThread>>,
    next: AtomicUsize,
}

struct ReaderThread {
    epoll: OwnedFd,
    /// By the number that epoll reports. `None` once the connection is closed.
    receivers: Mutex<Vec<Option<Receiver>>>,
    stopped: AtomicBool,
}

impl ReaderThreads {
    pub fn start() -> io::Result<ReaderThreads> {
        let count = thread::available_parallelism()?.get();
        let threads = (0..count).map(|_| ReaderThread::start());
        Ok(ReaderThreads(Arc::new(Shared {
            threads: threads.collect::<io::Result<_>>()?,
            next: AtomicUsize::new(0),
        })))
    }

    /// Reads this connection from now on.
    pub fn add(&self, receiver: Receiver) -> io::Result<()> {
        let next = self.0.next.fetch_add(1, Ordering::Relaxed);
        self.0.threads[next % self.0.threads.len()].add(receiver)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        for thread in &self.threads {
            thread.stopped.store(true, Ordering::Relaxed);
            thread.receivers().clear();
        }
    }
}

impl ReaderThread {
    fn start() -> io::Result<Arc<ReaderThread>> {
        let thread = Arc::new(ReaderThread {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            receivers: Mutex::default(),
            stopped: AtomicBool::new(false),
        });
        let reader = thread.clone();
        thread::Builder::new()
            .name("members".into())
            .spawn(move || reader.run())?;
        Ok(thread)
    }

    fn receivers(&self) -> MutexGuard<'_, Vec<Option<Receiver>>> {
        self.receivers.lock()
    }

    fn add(&self, receiver: Receiver) -> io::Result<()> {
        let mut receivers = self.receivers();
        let data = EventData::new_u64(receivers.len() as u64);
        // Edge-triggered: we always read until the socket is empty.
        let flags = EventFlags::IN | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(&self.epoll, receiver.connection().stream(), data, flags)?;
        receivers.push(Some(receiver));
        Ok(())
    }

    fn run(&self) {
        lower_priority();
        let mut scratch = Scratch::default();
        let mut ready = Vec::with_capacity(MAX_EVENTS);
        while !self.stopped.load(Ordering::Relaxed) {
            ready.clear();
            match epoll::wait(
                &self.epoll,
                spare_capacity(&mut ready),
                Some(&POLL_INTERVAL),
            ) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => panic!("cannot read from members: {error}"),
            }
            let mut receivers = self.receivers();
            for event in &ready {
                let (data, flags) = (event.data, event.flags);
                let ends = flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
                let Some(slot) = receivers.get_mut(data.u64() as usize) else {
                    continue;
                };
                let Some(Err(error)) = slot.as_mut().map(|it| it.read_all(&mut scratch, ends))
                else {
                    continue;
                };
                if let Some(receiver) = slot.take() {
                    // Members that write still have the socket open, so closing our side would not remove it.
                    let _ = epoll::delete(&self.epoll, receiver.connection().stream());
                    receiver.disconnect(error);
                }
            }
        }
    }
}
