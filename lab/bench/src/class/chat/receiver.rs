//! Processes the messages that one member receives, and counts them.

use std::{
    io::ErrorKind,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::sync::oneshot;

use super::{
    connection::{Connection, ConnectionError},
    frames::{Reader, ServerMessage},
    members::{Member, Shared},
    receive_time,
};

const READ_BUFFER: usize = 256 << 10;

/// The result of joining.
pub type Joined = oneshot::Receiver<Result<Arc<Member>, ConnectionError>>;

/// Buffers, shared by all members of a thread.
pub struct Scratch {
    bytes: Vec<u8>,
    messages: Vec<ServerMessage>,
}

impl Default for Scratch {
    fn default() -> Scratch {
        Scratch {
            bytes: vec![0; READ_BUFFER],
            messages: Vec::new(),
        }
    }
}

pub struct Receiver {
    shared: Arc<Shared>,
    member: Arc<Member>,
    reader: Reader,
    /// Sequence number of the newest message.
    last_seq: u64,
    welcomed: bool,
    /// The whole state has arrived.
    state_complete: bool,
    /// When it started to connect, by `Shared::now_us`.
    began_us: u64,
    /// Gets the result of joining. It may be gone by then.
    join_result: Option<oneshot::Sender<Result<Arc<Member>, ConnectionError>>>,
}

impl Receiver {
    /// For a member that has sent its `hello`. `rest` are the bytes that arrived after the response to the
    /// upgrade.
    pub fn new(
        shared: Arc<Shared>,
        member: Arc<Member>,
        began_us: u64,
        rest: &[u8],
    ) -> Result<(Receiver, Joined), ConnectionError> {
        let (join_result, joined) = oneshot::channel();
        let mut receiver = Receiver {
            shared,
            member,
            reader: Reader::default(),
            last_seq: 0,
            welcomed: false,
            state_complete: false,
            began_us,
            join_result: Some(join_result),
        };
        receiver.process(rest, Duration::ZERO, &mut Vec::new())?;
        Ok((receiver, joined))
    }

    pub fn connection(&self) -> &Connection {
        &self.member.connection
    }

    /// Reads until the socket is empty. `ends`: the peer has closed its side.
    pub fn read_all(&mut self, scratch: &mut Scratch, ends: bool) -> Result<(), ConnectionError> {
        let Scratch { bytes, messages } = scratch;
        loop {
            let (read, waited) = match receive_time::read(self.member.connection.stream(), bytes) {
                Ok((0, _)) => return Err(ConnectionError::Closed),
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            self.process(&bytes[..read], waited, messages)?;
            // A short read means that the socket is empty.
            if read < bytes.len() && !ends {
                return Ok(());
            }
        }
    }

    /// Processes received bytes, the last of which have waited in the socket for `waited`.
    fn process(
        &mut self,
        bytes: &[u8],
        waited: Duration,
        messages: &mut Vec<ServerMessage>,
    ) -> Result<(), ConnectionError> {
        messages.clear();
        self.reader
            .read(bytes, self.shared.filler, |message| messages.push(message))?;
        let pings = self.count(messages, waited)?;
        for ping in pings {
            self.member.connection.pong(&ping)?;
        }
        if self.state_complete
            && let Some(join_result) = self.join_result.take()
        {
            let took = self.shared.now_us() - self.began_us;
            let mut counters = self.shared.counters(self.member.number);
            counters.join.record_us(took);
            drop(counters);
            let _ = join_result.send(Ok(self.member.clone()));
        }
        Ok(())
    }

    /// Counts the end of the connection, or reports it as the result of joining.
    pub fn disconnect(mut self, error: ConnectionError) {
        match self.join_result.take() {
            Some(join_result) => drop(join_result.send(Err(error))),
            None => {
                let mut counters = self.shared.counters(self.member.number);
                *counters.disconnects.entry(error.to_string()).or_default() += 1;
            }
        }
    }

    /// Counts the messages. Returns the payloads of pings.
    fn count(
        &mut self,
        messages: &mut Vec<ServerMessage>,
        waited: Duration,
    ) -> Result<Vec<Vec<u8>>, ConnectionError> {
        let mut pings = Vec::new();
        let now = self.shared.now_us();
        let received_at = now.saturating_sub(waited.as_micros() as u64);
        let count_since = self.shared.since.load(Ordering::Relaxed);
        let mut counters = self.shared.counters(self.member.number);
        for message in messages.drain(..) {
            match message {
                ServerMessage::Welcome { seq, more } => {
                    (self.last_seq, self.welcomed) = (seq, true);
                    self.state_complete = !more;
                }
                ServerMessage::State { more } => self.state_complete |= self.welcomed && !more,
                ServerMessage::Event { seq, stamp } => {
                    counters.duplicates += u64::from(seq <= self.last_seq);
                    counters.skipped += seq.saturating_sub(self.last_seq + 1);
                    self.last_seq = self.last_seq.max(seq);
                    if let Some(stamp) = stamp.filter(|stamp| *stamp >= count_since) {
                        counters.delivered += 1;
                        counters
                            .arrival
                            .record_us(received_at.saturating_sub(stamp));
                    }
                }
                ServerMessage::Ack { n } => {
                    if let Some(due) = self.member.answered(n) {
                        counters.ack.record_us(now.saturating_sub(due));
                    }
                }
                ServerMessage::Gap { to, .. } => {
                    counters.gaps += 1;
                    self.last_seq = to;
                }
                ServerMessage::Error { n, error } => {
                    // An error without a number is about the connection: the room is not ready yet.
                    if n.is_some_and(|n| self.member.answered(n).is_some()) {
                        *counters.errors.entry(error).or_default() += 1;
                    }
                }
                ServerMessage::Ping(payload) => pings.push(payload),
                ServerMessage::Close => return Err(ConnectionError::Closed),
                ServerMessage::Other => {}
            }
        }
        Ok(pings)
    }
}
