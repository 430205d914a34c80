//! Lets two tasks write to a member's connection: the member's own, and, while that one is idle,
//! the room's hub, which writes a new message to all members in one loop. Waking ten thousand tasks
//! costs more than what they would write.

use std::{hint::black_box, sync::Arc};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::{view::Cursor, wire::Encoding};
use crate::shared_socket::{Sent, SharedSocket};

/// See the [module](self).
pub(super) struct MemberWriter {
    /// None if this is not a plain TCP connection: only the member's task writes then.
    socket: Option<Arc<SharedSocket>>,
    encoding: Encoding,
    hub_writes: Mutex<HubWrites>,
    wake: Notify,
}

#[derive(Default)]
struct HubWrites {
    /// The member's position in the room, while the hub may write to it.
    cursor: Option<Cursor>,
    /// The hub could not write something: the member's task has to look.
    has_more: bool,
    /// Bytes written by the hub that the task has not counted yet.
    bytes: usize,
}

/// What to write to a member next.
#[derive(Debug, Clone)]
pub(super) enum NextFrame {
    /// Nothing is new.
    Nothing,
    /// A whole WebSocket frame, and the member's position after it.
    Frame(Cursor, Bytes),
    /// Something that only the member's task can write.
    ForTask,
}

impl MemberWriter {
    pub fn new(socket: Option<Arc<SharedSocket>>, encoding: Encoding) -> MemberWriter {
        MemberWriter {
            socket,
            encoding,
            hub_writes: Mutex::default(),
            wake: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HubWrites> {
        self.hub_writes.lock()
    }

    /// For the member's task: waits until the hub has left something to it.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// For the member's task, when it has written everything: lets the hub write to the member,
    /// whose position is `cursor` if it has joined. False if the hub left something meanwhile: look
    /// again.
    pub fn lend(&self, cursor: Option<Cursor>) -> bool {
        let mut hub_writes = self.lock();
        if std::mem::take(&mut hub_writes.has_more) {
            return false;
        }
        if let (Some(socket), Some(cursor)) = (&self.socket, cursor) {
            socket.lend();
            hub_writes.cursor = Some(cursor);
        }
        true
    }

    /// For the member's task, before it writes: takes the connection back. Returns the member's
    /// position now and the bytes written by the hub; none if the hub could not write.
    pub fn take_back(&self) -> Option<(Cursor, usize)> {
        let mut hub_writes = self.lock();
        let bytes = std::mem::take(&mut hub_writes.bytes);
        hub_writes.cursor.take().map(|cursor| (cursor, bytes))
    }

    /// For the member's task: writes the rest of a frame that the hub could write only in part.
    pub async fn flush(&self) -> std::io::Result<()> {
        match &self.socket {
            Some(socket) => socket.flush().await,
            None => Ok(()),
        }
    }

    /// For the hub, before it writes to many members: touches the memory it will need. Each socket
    /// lies elsewhere and is no longer in the CPU's cache; touched in one loop, many are fetched at
    /// the same time.
    pub fn prefetch(&self) {
        black_box(self.socket.as_ref().map(Arc::strong_count));
    }

    /// For the hub: writes what is new, or wakes the member's task for it.
    pub fn write_next(&self, mut next: impl FnMut(Cursor, Encoding) -> NextFrame) {
        let mut hub_writes = self.lock();
        let done = match (&self.socket, hub_writes.cursor) {
            (Some(socket), Some(cursor)) => {
                hub_writes.write_from(socket, cursor, |at| next(at, self.encoding))
            }
            _ => false,
        };
        if !done {
            hub_writes.has_more = true;
            self.wake.notify_one();
        }
    }
}

impl HubWrites {
    /// Writes until nothing is new. False if the member's task has to continue.
    fn write_from(
        &mut self,
        socket: &SharedSocket,
        mut cursor: Cursor,
        mut next: impl FnMut(Cursor) -> NextFrame,
    ) -> bool {
        loop {
            let (after, frame) = match next(cursor) {
                NextFrame::Nothing => return true,
                NextFrame::ForTask => return false,
                NextFrame::Frame(after, frame) => (after, frame),
            };
            let sent = socket.try_send(&frame);
            if sent == Sent::Nothing {
                return false;
            }
            cursor = after;
            self.cursor = Some(after);
            self.bytes += frame.len();
            if sent == Sent::Partly {
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use longspan_roomlog::Snapshot;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{
        super::{
            tests::message,
            view::{self, LogId, View},
        },
        *,
    };
    use crate::shared_socket::tests::pair;

    /// The cursors of a room before the first message, after it, and so on.
    fn cursors(count: u64) -> Vec<Cursor> {
        let mut view = View::new(view::Limits::default());
        view.load(LogId { group: 1, era: 1 }, Snapshot::default());
        let mut all = vec![view.latest()];
        for seq in 1..count {
            view.apply(message(seq, None));
            all.push(view.latest());
        }
        all
    }

    /// The frame after cursor `i` consists of bytes `i + 1`.
    fn frames(at: &[Cursor], len: usize) -> impl FnMut(Cursor, Encoding) -> NextFrame {
        move |cursor, _| {
            let next = at.iter().position(|it| *it == cursor).unwrap() + 1;
            match at.get(next) {
                Some(after) => NextFrame::Frame(*after, vec![next as u8; len].into()),
                None => NextFrame::Nothing,
            }
        }
    }

    #[tokio::test]
    async fn the_hub_writes_to_an_idle_member() {
        let (mut owned, mut theirs) = pair().await;
        let writer = MemberWriter::new(Some(owned.shared().clone()), Encoding::Json);
        let at = cursors(4);
        assert!(writer.lend(Some(at[0])));
        writer.write_next(frames(&at[..3], 1));
        writer.write_next(frames(&at, 1));
        assert_eq!(writer.take_back(), Some((at[3], 3)));
        assert_eq!(writer.take_back(), None);
        writer.flush().await.unwrap();
        owned.write_all(&[9]).await.unwrap();
        let mut received = [0; 4];
        theirs.read_exact(&mut received).await.unwrap();
        assert_eq!(received, [1, 2, 3, 9]);
    }

    #[tokio::test]
    async fn a_busy_member_is_woken_instead() {
        let (owned, _theirs) = pair().await;
        let sockets = [Some(owned.shared().clone()), None];
        let at = cursors(2);
        for socket in sockets {
            let writer = MemberWriter::new(socket, Encoding::Json);
            writer.write_next(|_, _| panic!("its task writes"));
            writer.woken().await;
            assert!(!writer.lend(Some(at[0])), "something came meanwhile");
            assert!(writer.lend(Some(at[0])));
            assert!(writer.lend(None));
        }
    }

    #[tokio::test]
    async fn what_only_the_task_can_write_wakes_it() {
        let (owned, _theirs) = pair().await;
        let writer = MemberWriter::new(Some(owned.shared().clone()), Encoding::Json);
        let at = cursors(1);
        assert!(writer.lend(Some(at[0])));
        writer.write_next(|_, _| NextFrame::ForTask);
        writer.woken().await;
        assert_eq!(writer.take_back(), Some((at[0], 0)));
    }

    /// The task wrote something by itself, a pong: the hub may not write before it is allowed to
    /// again.
    #[tokio::test]
    async fn a_task_that_wrote_meanwhile_is_woken() {
        let (mut owned, mut theirs) = pair().await;
        let writer = MemberWriter::new(Some(owned.shared().clone()), Encoding::Json);
        let at = cursors(3);
        assert!(writer.lend(Some(at[0])));
        owned.write_all(&[9]).await.unwrap();
        writer.write_next(frames(&at[..2], 1));
        writer.woken().await;
        assert_eq!(writer.take_back(), Some((at[0], 0)));
        assert!(!writer.lend(Some(at[0])));
        assert!(writer.lend(Some(at[0])));
        writer.write_next(frames(&at, 1));
        let mut received = [0; 3];
        theirs.read_exact(&mut received).await.unwrap();
        assert_eq!(received, [9, 1, 2]);
    }

    #[tokio::test]
    async fn a_member_that_stops_reading_loses_nothing() {
        const LEN: usize = 4 << 20;
        let (owned, mut theirs) = pair().await;
        let writer = MemberWriter::new(Some(owned.shared().clone()), Encoding::Json);
        let at = cursors(200);
        assert!(writer.lend(Some(at[0])));
        writer.write_next(frames(&at, LEN));
        writer.woken().await;
        let (cursor, bytes) = writer.take_back().unwrap();
        let frames = at.iter().position(|it| *it == cursor).unwrap();
        assert!(frames < 199, "800 MB fit nowhere");
        assert_eq!(bytes, frames * LEN);
        let reading = tokio::spawn(async move {
            let mut received = vec![0; bytes];
            theirs.read_exact(&mut received).await.unwrap();
            received
        });
        writer.flush().await.unwrap();
        let received = reading.await.unwrap();
        for (frame, received) in received.chunks(LEN).enumerate() {
            assert!(received.iter().all(|byte| usize::from(*byte) == frame + 1));
        }
    }
}
