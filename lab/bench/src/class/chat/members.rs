//! All members of the room: joins them and publishes in their name.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use longspan_command::{Failure, Outcome};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    task::JoinSet,
    time::{sleep_until, timeout},
};

use super::{
    connection::{Connection, ConnectionError},
    counters::Counters,
    low_priority,
    reader_threads::ReaderThreads,
    receiver::Receiver,
};
use crate::wait;

/// Time limit for joining. The first member waits until the room is placed.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the last messages to be acked and delivered to all.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of separate counters, so that members do not wait for a lock.
const COUNTERS: usize = 32;
/// Messages per second and member. The edge allows 50.
const RATE_PER_MEMBER: u32 = 20;

pub struct Shared {
    clock: Instant,
    room: String,
    /// Bytes of a message body in addition to its time stamp.
    pub filler: usize,
    /// Only messages that were due since then are counted, in µs of the clock.
    pub since: AtomicU64,
    counters: Vec<Mutex<Counters>>,
}

impl Shared {
    pub fn now_us(&self) -> u64 {
        self.clock.elapsed().as_micros() as u64
    }

    pub fn counters(&self, number: usize) -> MutexGuard<'_, Counters> {
        let counters = &self.counters[number % COUNTERS];
        counters.lock()
    }
}

pub struct Member {
    pub connection: Connection,
    pub number: usize,
    /// Number of its newest message.
    n: AtomicU64,
    /// Unanswered messages: (number, when it was due).
    unanswered: Mutex<VecDeque<(u64, u64)>>,
}

pub struct Members {
    shared: Arc<Shared>,
    members: Vec<Arc<Member>>,
    _threads: ReaderThreads,
}

/// How long joining took.
pub struct Joined {
    /// For all members together.
    pub took: Duration,
    /// Of that time.
    pub counters: Counters,
}

impl Members {
    /// Joins `count` members at `per_s` members per second, distributed over the edges in turn.
    pub async fn join(
        edges: &[String],
        room: &str,
        filler: usize,
        (count, per_s): (u32, f64),
    ) -> Outcome<(Members, Joined)> {
        let shared = Arc::new(Shared {
            clock: Instant::now(),
            room: room.to_owned(),
            filler,
            since: AtomicU64::new(0),
            counters: (0..COUNTERS).map(|_| Mutex::default()).collect(),
        });
        let began = tokio::time::Instant::now();
        let runtime = low_priority::runtime()?;
        let threads = ReaderThreads::start().map_err(Failure::failed)?;
        let mut joining = JoinSet::new();
        for number in 0..count as usize {
            sleep_until(began + Duration::from_secs_f64(number as f64 / per_s)).await;
            let edge = edges[number % edges.len()].clone();
            let joins = join(shared.clone(), threads.clone(), edge, number);
            let joins = async move {
                match timeout(JOIN_TIMEOUT, joins).await {
                    Ok(member) => member.map_err(Failure::failed),
                    Err(_) => Err(Failure::failed(format!(
                        "a member did not join within {JOIN_TIMEOUT:?}"
                    ))),
                }
            };
            joining.spawn_on(joins, runtime.handle());
        }
        let mut members = Vec::new();
        while let Some(member) = joining.join_next().await {
            members.push(member.map_err(Failure::failed)??);
        }
        members.sort_by_key(|member| member.number);
        let took = began.elapsed();
        let members = Members {
            shared,
            members,
            _threads: threads,
        };
        let counters = members.take();
        Ok((members, Joined { took, counters }))
    }

    pub fn count(&self) -> usize {
        self.members.len()
    }

    /// Returns the counters and resets them.
    fn take(&self) -> Counters {
        let mut sum = Counters::default();
        for number in 0..COUNTERS {
            sum.add(&std::mem::take(&mut *self.shared.counters(number)));
        }
        sum
    }

    fn progress(&self) -> (u64, u64) {
        let counters = (0..COUNTERS).map(|number| self.shared.counters(number));
        counters.fold((0, 0), |(answered, delivered), counters| {
            (
                answered + counters.answered(),
                delivered + counters.delivered,
            )
        })
    }

    /// Publishes `rate` messages per second. Returns how many were sent, and the counters.
    pub async fn publish_all(&self, rate: u32, seconds: u64) -> Outcome<(u64, Counters)> {
        self.take();
        let shared = &self.shared;
        shared.since.store(shared.now_us(), Ordering::Relaxed);
        let publishers = self
            .members
            .len()
            .min(rate.div_ceil(RATE_PER_MEMBER).max(6) as usize);
        let x = "x".repeat(shared.filler);
        let began = tokio::time::Instant::now();
        let began_us = shared.now_us();
        let count = u64::from(rate) * seconds;
        for message in 0..count {
            let due = Duration::from_secs_f64(message as f64 / f64::from(rate));
            low_priority::sleep_exactly_until(began + due).await;
            let member = &self.members[message as usize % publishers];
            let stamp = began_us + due.as_micros() as u64;
            let body = format!(r#"[{stamp},"{x}"]"#);
            let sent = member.publish(stamp, &body);
            sent.map_err(Failure::failed)?;
        }
        let wanted = (count, count * self.members.len() as u64);
        self.until(|progress| progress.0 >= wanted.0 && progress.1 >= wanted.1)
            .await;
        Ok((count, self.take()))
    }

    async fn until(&self, is: impl Fn((u64, u64)) -> bool) {
        // What is missing after the time-out shows in the figures.
        let is_done = async || is(self.progress());
        wait::until(DELIVERY_TIMEOUT, POLL_INTERVAL, is_done).await;
    }
}

impl Member {
    fn publish(&self, due_us: u64, body: &str) -> std::io::Result<()> {
        let n = self.n.fetch_add(1, Ordering::Relaxed) + 1;
        self.unanswered().push_back((n, due_us));
        let text = format!(r#"{{"t":"pub","n":{n},"class":"log","topic":"bench","body":{body}}}"#);
        self.connection.send(&text)
    }

    fn unanswered(&self) -> MutexGuard<'_, VecDeque<(u64, u64)>> {
        self.unanswered.lock()
    }

    /// Removes an answered message. Returns when it was due.
    pub fn answered(&self, n: u64) -> Option<u64> {
        let mut unanswered = self.unanswered();
        let at = unanswered.iter().position(|(of, _)| *of == n)?;
        unanswered.remove(at).map(|(_, due)| due)
    }
}

/// Connects a member and waits until it has the state of the room.
async fn join(
    shared: Arc<Shared>,
    threads: ReaderThreads,
    edge: String,
    number: usize,
) -> Result<Arc<Member>, ConnectionError> {
    let began_us = shared.now_us();
    let (connection, rest) = Connection::connect(&edge, &shared.room).await?;
    connection.hello(rand::random())?;
    let member = Arc::new(Member {
        connection,
        number,
        n: AtomicU64::new(0),
        unanswered: Mutex::default(),
    });
    let (receiver, joined) = Receiver::new(shared, member, began_us, &rest)?;
    threads.add(receiver)?;
    // The receiver always reports a result before it is dropped.
    joined.await.unwrap_or(Err(ConnectionError::Closed))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        sync::oneshot,
        task::JoinHandle,
        time::sleep,
    };

    use super::*;

    const ANSWER: &[u8] = b"HTTP/1.1 101 Switching Protocols\r\n\r\n";

    /// A text frame from an edge (RFC 6455 §5.2).
    fn frame(text: &str) -> Vec<u8> {
        assert!(text.len() < 126);
        let mut frame = vec![0x81, text.len() as u8];
        frame.extend(text.as_bytes());
        frame
    }

    /// A server that accepts one member and sends it `first`, then `rest` after a signal, and closes.
    async fn edge(first: Vec<u8>, rest: Vec<u8>) -> (String, oneshot::Sender<()>, JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (go, signal) = oneshot::channel();
        let task = tokio::spawn(async move {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(b"\r\n\r\n") {
                assert!(connection.read_buf(&mut asked).await.unwrap() > 0);
            }
            connection.write_all(&first).await.unwrap();
            let _ = signal.await;
            connection.write_all(&rest).await.unwrap();
            connection.shutdown().await.unwrap();
            // Wait until the member has closed as well: closing earlier would reset the connection.
            while connection
                .read_buf(&mut asked)
                .await
                .is_ok_and(|read| read > 0)
            {}
        });
        (address, go, task)
    }

    async fn joined(address: &str) -> Outcome<Members> {
        let edges = [address.to_owned()];
        let joining = Members::join(&edges, "math", 4, (1, 1.0));
        joining.await.map(|(members, _)| members)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn messages_and_the_end_of_a_connection_are_counted() {
        let event = |seq| frame(&format!(r#"{{"t":"ev","seq":{seq},"body":[0,"xxxx"]}}"#));
        let welcome = frame(r#"{"t":"welcome","seq":4,"more":false}"#);
        let first = [ANSWER, &welcome, &event(5)[..9]].concat();
        let rest = [&event(5)[9..], &event(6), &event(8)].concat();
        let (address, go, edge) = edge(first, rest).await;
        let members = joined(&address).await.unwrap();
        go.send(()).unwrap();
        let mut sum = Counters::default();
        let counting = async {
            while sum.disconnects.is_empty() {
                sum.add(&members.take());
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(DELIVERY_TIMEOUT, counting).await.unwrap();
        assert_eq!((sum.delivered, sum.skipped, sum.duplicates), (3, 1, 0));
        let disconnects: Vec<_> = sum.disconnects.into_iter().collect();
        assert_eq!(
            disconnects,
            [("the edge closed the connection".to_owned(), 1)]
        );
        drop(members);
        edge.await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_failed_join_has_a_reason() {
        for (answer, why) in [
            (&b"HTTP/1.1 404 Not Found\r\n\r\n"[..], "404 Not Found"),
            (b"", "the edge closed"),
            (ANSWER, "the edge closed"),
        ] {
            let (address, go, edge) = edge(answer.to_vec(), Vec::new()).await;
            drop(go);
            let error = joined(&address).await.err().unwrap().to_string();
            assert!(error.contains(why), "{error}");
            edge.await.unwrap();
        }
    }
}
