//! Helpers for the tests of every crate. The tests of the whole system are in `tests/main.rs`.

pub mod hls;
pub mod postgres;

use std::{
    mem,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{self, UnixDatagram},
    },
    process,
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

/// A check is repeated after this many times its own duration, so that one that reads memory sees short-lived states, and
/// one that starts a process does not load the machine.
const INTERVAL_FACTOR: u32 = 50;
const MIN_INTERVAL: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_millis(100);

/// Below the ports that the kernel assigns, and below those of `up --port-base auto`.
const PORTS: Range<u16> = 10_000..20_000;

/// A free TCP and UDP address for a server that binds it later, or again after a restart. No other test gets it while this
/// process runs. A port that the kernel had assigned could be given to another socket meanwhile.
pub fn free_address() -> SocketAddr {
    // Processes start far apart, so that a port is not used again as soon as its test has ended.
    let first = process::id().wrapping_mul(3_571) as usize % PORTS.len();
    let ports = PORTS.cycle().skip(first).take(PORTS.len());
    ports
        .filter(|port| reserve(*port))
        .map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        .find(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok())
        .expect("a free port")
}

/// Reserves a port until the process ends, unless it is reserved already. Like the port, the name of an abstract socket
/// belongs to the network namespace, and it leaves no file behind.
fn reserve(port: u16) -> bool {
    net::SocketAddr::from_abstract_name(format!("longspan-tests/port/{port}"))
        .and_then(|name| UnixDatagram::bind_addr(&name))
        .map(mem::forget)
        .is_ok()
}

/// The result of a check in [`eventually`]: `false` and `None` mean "not yet".
pub trait Check {
    /// What the caller waits for.
    type Value;

    /// The value, if the check succeeded.
    fn value(self) -> Option<Self::Value>;
}

impl Check for bool {
    type Value = ();

    fn value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Check for Option<T> {
    type Value = T;

    fn value(self) -> Option<T> {
        self
    }
}

/// Repeats `check` until it succeeds, and returns its value. Panics with `what` if it still fails after `timeout`.
/// `dev/timed-out` recognises that message.
pub async fn eventually<C: Check>(
    what: &str,
    timeout: Duration,
    mut check: impl AsyncFnMut() -> C,
) -> C::Value {
    let deadline = Instant::now() + timeout;
    loop {
        let started = Instant::now();
        if let Some(value) = check().await.value() {
            return value;
        }
        assert!(Instant::now() < deadline, "not within {timeout:?}: {what}");
        let interval = started.elapsed() * INTERVAL_FACTOR;
        sleep_until(started + interval.clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}

/// Whether tests on a real clock also assert that nothing is late. Only `dev/soak punctuality` asks for that, on a quiet machine:
/// any process can be paused, and nodes then drop what has missed its deadline, as they should.
pub fn asserts_punctuality() -> bool {
    std::env::var_os("LONGSPAN_TEST_PUNCTUAL").is_some()
}
