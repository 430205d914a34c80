//! Chat during all trials: one member publishes at one edge, another counts at another edge.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt;
use longspan_command::{Failure, Outcome};
use rand::{Rng, seq::IteratorRandom};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    member_socket::{self, Socket},
    testbed::Testbed,
};

const ROOM: &str = "failover-chat";
/// Messages a second.
const RATE: u32 = 20;
/// Messages per tick while refused ones are sent again.
const MAX_PER_TICK: usize = 3;
/// Time limit for the last messages to arrive.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit until a member has joined.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The running chat. Call [`Chat::end`] for its result.
pub struct Chat {
    sent: Arc<AtomicU64>,
    stop: watch::Sender<bool>,
    received: watch::Receiver<Received>,
    tasks: [JoinHandle<()>; 2],
}

/// What the reading member received.
#[derive(Debug, Clone, Copy, Default)]
struct Received {
    /// Different messages.
    count: u64,
    newest: u64,
    repeated: u64,
    out_of_order: u64,
    /// The edge closed.
    closed: bool,
}

impl Chat {
    /// Joins with both members and starts to publish.
    pub async fn start(testbed: &Testbed, rng: &mut impl Rng) -> Outcome<Chat> {
        let sites = testbed.sites.iter().sample(rng, 2);
        let (writer, reader) = (sites[0], sites[1]);
        let join = |at: usize| {
            let url = format!("ws://{}/rooms/{ROOM}/messages", sites[at].area.edge.http);
            async move { join(&url, at as u128 + 1).await }
        };
        let writer_socket = writer.runtime.run(join(0)).await??;
        let reader_socket = reader.runtime.run(join(1)).await??;
        let sent = Arc::new(AtomicU64::new(0));
        let (stop, stopped) = watch::channel(false);
        let (update, received) = watch::channel(Received::default());
        let publishing = tokio::spawn(publish(writer_socket, sent.clone(), stopped));
        let receiving = tokio::spawn(receive(reader_socket, update));
        Ok(Chat {
            sent,
            stop,
            received,
            tasks: [publishing, receiving],
        })
    }

    /// Stops publishing and waits for messages in flight. Returns the figures of the report.
    pub async fn end(mut self) -> Value {
        self.stop.send_replace(true);
        let sent = &self.sent;
        let done =
            |received: &Received| received.count >= sent.load(Ordering::Relaxed) || received.closed;
        // Messages that are missing after the time-out count as lost.
        let _ = timeout(DELIVERY_TIMEOUT, self.received.wait_for(done)).await;
        let received = *self.received.borrow();
        self.tasks.iter().for_each(JoinHandle::abort);
        let sent = sent.load(Ordering::Relaxed);
        json!({
            "messages_sent": sent,
            "messages_lost": sent.saturating_sub(received.count),
            "messages_repeated": received.repeated,
            "messages_out_of_order": received.out_of_order,
        })
    }
}

async fn join(url: &str, session: u128) -> Outcome<Socket> {
    let joined = timeout(JOIN_TIMEOUT, async {
        loop {
            match member_socket::join(url, session).await {
                Ok(socket) => return socket,
                // The edge or the room may not be ready yet.
                Err(_) => sleep(Duration::from_millis(200)).await,
            }
        }
    });
    let late = |_| Failure::failed(format!("{url}: no welcome message within {JOIN_TIMEOUT:?}"));
    joined.await.map_err(late)
}

/// Publishes a message per tick. A refused message is sent again under the same number, followed by all later
/// ones, as clients do: a room without a leader refuses messages.
async fn publish(mut socket: Socket, sent: Arc<AtomicU64>, mut stopped: watch::Receiver<bool>) {
    let mut tick = tokio::time::interval(Duration::from_secs(1) / RATE);
    let (mut due, mut next) = (0, 1);
    loop {
        tick.tick().await;
        due += u64::from(!*stopped.borrow_and_update());
        // Reads all answers, so that they do not fill the connection.
        while let Some(Ok(answer)) = member_socket::next(&mut socket).now_or_never() {
            if answer["t"] == "err"
                && let Some(n) = answer["n"].as_u64()
            {
                next = next.min(n);
            }
        }
        for n in (next..=due).take(MAX_PER_TICK) {
            let message = json!({ "t": "pub", "n": n, "class": "log", "topic": "chat", "body": n });
            if member_socket::send(&mut socket, &message).await.is_err() {
                return;
            }
            sent.fetch_max(n, Ordering::Relaxed);
            next = n + 1;
        }
    }
}

async fn receive(mut socket: Socket, update: watch::Sender<Received>) {
    let mut seen = std::collections::HashSet::new();
    while let Ok(message) = member_socket::next(&mut socket).await {
        let events = match message["t"].as_str() {
            Some("ev") => vec![message],
            Some("evs") => message["evs"].as_array().cloned().unwrap_or_default(),
            _ => continue,
        };
        for n in events.iter().filter_map(|event| event["body"].as_u64()) {
            update.send_modify(|received| {
                if !seen.insert(n) {
                    received.repeated += 1;
                } else {
                    received.count += 1;
                    received.out_of_order += u64::from(n < received.newest);
                    received.newest = received.newest.max(n);
                }
            });
        }
    }
    update.send_modify(|received| received.closed = true);
}
