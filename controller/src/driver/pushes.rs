//! The queue of messages to one node.
//!
//! Messages keep their order. Of directories only the newest is sent, as a change of the one that the node holds.
//! A directory is compared and encoded when a session sends it, not in the loop.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use longspan_proto::{
    control::{ToNode, to_node},
    directory::Snapshot,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The bytes of a directory in one message. A session's buffer keeps the size of its largest message.
pub const PART: usize = 6 << 10;

/// What a node says of its directory when it joins.
#[derive(Debug, Default)]
pub struct Held {
    pub digest: u64,
    /// The hashes of its nodes; empty: not told.
    pub entries: Vec<u64>,
    /// A large directory is sent in parts. The filter of a tenant's edge needs it in one message.
    pub joins_parts: bool,
}

/// A queue that holds up to `limit` messages.
pub fn channel(limit: usize, held: Held) -> (Sender, Receiver) {
    let (send, queue) = mpsc::channel(limit);
    let part = if held.joins_parts { PART } else { usize::MAX };
    let directories = Arc::new(Mutex::new(Directories {
        told: Some(held),
        ..Directories::default()
    }));
    let sender = Sender {
        queue: send,
        directories: directories.clone(),
    };
    let receiver = Receiver {
        queue,
        directories,
        part,
        rest: None,
    };
    (sender, receiver)
}

/// The loop's end.
#[derive(Debug)]
pub struct Sender {
    queue: mpsc::Sender<Queued>,
    directories: Arc<Mutex<Directories>>,
}

/// The session's end.
#[derive(Debug)]
pub struct Receiver {
    queue: mpsc::Receiver<Queued>,
    directories: Arc<Mutex<Directories>>,
    part: usize,
    /// The unsent bytes of a directory, and the message for the last of them.
    rest: Option<Encoded>,
}

type Encoded = (Bytes, fn(Bytes) -> to_node::Message);

/// None: the directory that waits when this is read. Boxed, because even an idle queue has 64 slots.
type Queued = Option<Box<ToNode>>;

#[derive(Debug, Default)]
struct Directories {
    /// To be sent. It has one place in the queue.
    waiting: Option<Arc<Snapshot>>,
    /// The base of the next change.
    held: Option<Arc<Snapshot>>,
    /// The base of the first one, if it is not known here.
    told: Option<Held>,
}

impl Sender {
    /// Looks up the directory that the node holds from an earlier session.
    pub fn resume(&self, find: impl FnOnce(u64) -> Option<Arc<Snapshot>>) {
        let mut directories = self.directories.lock();
        directories.held = directories.told.as_ref().and_then(|it| find(it.digest));
    }

    /// Whether the session has ended, which the loop may not have heard yet.
    pub fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    /// Returns false if the queue is full or closed.
    pub fn push(&self, message: ToNode) -> bool {
        self.queue.try_send(Some(Box::new(message))).is_ok()
    }

    /// Returns false if the queue is full or closed. A directory that waits is replaced at its place, so messages
    /// behind it find the nodes that they name. A route table that names a node which is gone since is
    /// refused and sent again.
    pub fn push_directory(&self, directory: Arc<Snapshot>) -> bool {
        let mut directories = self.directories.lock();
        let held = directories.held.as_ref().map(|it| it.digest());
        let held = held.or(directories.told.as_ref().map(|it| it.digest));
        if directories.waiting.is_none() && held == Some(directory.digest()) {
            (directories.held, directories.told) = (Some(directory), None);
            return true;
        }
        let is_queued = directories.waiting.replace(directory).is_some();
        drop(directories);
        is_queued || self.queue.try_send(None).is_ok()
    }
}

impl Receiver {
    /// The next message; none: the loop has ended the session.
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<ToNode>> {
        let message = match self.rest.take() {
            Some(rest) => Some(self.next_part(rest)),
            None => match ready!(self.queue.poll_recv(cx)) {
                Some(None) => self.directory(),
                other => return Poll::Ready(other.flatten().map(|it| *it)),
            },
        };
        Poll::Ready(Some(ToNode { message }))
    }

    /// Accepts no further messages.
    pub fn close(&mut self) {
        self.queue.close();
    }

    fn directory(&mut self) -> Option<to_node::Message> {
        use to_node::Message::{DirectoryChange, EncodedDirectory};
        let mut directories = self.directories.lock();
        let next = directories.waiting.take()?;
        let held = directories.held.replace(next.clone());
        let told = directories.told.take().filter(|it| !it.entries.is_empty());
        drop(directories);
        Some(self.next_part(match (held, told) {
            (Some(held), _) => (next.encoded_change(&held), DirectoryChange),
            (None, Some(told)) => (
                next.encoded_change_of_hashes(told.digest, &told.entries),
                DirectoryChange,
            ),
            (None, None) => (next.encoded(), EncodedDirectory),
        }))
    }

    fn next_part(&mut self, (mut bytes, last): Encoded) -> to_node::Message {
        if bytes.len() <= self.part {
            return last(bytes);
        }
        let part = bytes.split_to(self.part);
        self.rest = Some((bytes, last));
        to_node::Message::DirectoryPart(part)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use longspan_proto::{
        control::{Directory, Node, Welcome},
        directory::{Entry, decode, decode_change, hash_of},
    };

    use super::*;

    fn directory(nodes: usize) -> Arc<Snapshot> {
        let node = |n| Node {
            id: format!("n{n:03}"),
            ..Node::default()
        };
        let entries = (0..nodes).map(node).map(Entry::new).collect();
        Arc::new(Snapshot::new(entries, Directory::default()))
    }

    fn welcome() -> ToNode {
        let message = Some(to_node::Message::Welcome(Welcome::default()));
        ToNode { message }
    }

    /// Reads the whole queue: the number of nodes in a directory or a change, none for another message.
    fn read(receiver: &mut Receiver) -> Vec<Option<usize>> {
        let mut cx = Context::from_waker(Waker::noop());
        let next = || match receiver.poll_recv(&mut cx) {
            Poll::Ready(Some(message)) => Some(match message.message {
                Some(to_node::Message::EncodedDirectory(it)) => {
                    Some(decode(it).unwrap().nodes.len())
                }
                Some(to_node::Message::DirectoryChange(it)) => {
                    decode_change(it).unwrap().changed.map(|it| it.nodes.len())
                }
                _ => None,
            }),
            _ => None,
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn newest_directory_takes_the_place_of_the_waiting_one() {
        let (sender, mut receiver) = channel(3, Held::default());
        assert!(sender.push(welcome()));
        assert!(sender.push_directory(directory(1)));
        assert!(sender.push(welcome()));
        assert!(!sender.push(welcome()), "three wait, the limit");
        for nodes in 2..100 {
            assert!(sender.push_directory(directory(nodes)));
        }
        assert_eq!(read(&mut receiver), [None, Some(99), None]);
        assert!(sender.push_directory(directory(104)));
        assert_eq!(read(&mut receiver), [Some(5)]);
    }

    #[test]
    fn a_node_with_an_unknown_directory_gets_what_differs_from_its_hashes() {
        let held = Held {
            digest: directory(500).digest(),
            entries: directory(500).whole().nodes.iter().map(hash_of).collect(),
            joins_parts: true,
        };
        let (sender, mut receiver) = channel(3, held);
        sender.resume(|_| None);
        assert!(sender.push_directory(directory(503)));
        assert_eq!(read(&mut receiver), [Some(3)]);
    }

    #[test]
    fn a_large_directory_is_sent_in_parts_before_later_messages() {
        let held = Held {
            joins_parts: true,
            ..Held::default()
        };
        let (sender, mut receiver) = channel(3, held);
        assert!(sender.push_directory(directory(999)) && sender.push(welcome()));
        let mut next = || match receiver.poll_recv(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(message) => message?.message,
            Poll::Pending => None,
        };
        let (
            Some(to_node::Message::DirectoryPart(first)),
            Some(to_node::Message::EncodedDirectory(last)),
        ) = (next(), next())
        else {
            panic!("two parts");
        };
        assert_eq!(
            decode([first, last].concat().into()),
            Ok(directory(999).whole())
        );
        assert_eq!(next(), welcome().message);
    }

    #[test]
    fn a_node_gets_the_changes_to_the_directory_that_it_holds() {
        for (held, first) in [(directory(7), 2), (directory(8), 9)] {
            let (sender, mut receiver) = channel(
                3,
                Held {
                    digest: held.digest(),
                    ..Held::default()
                },
            );
            sender.resume(|digest| Some(directory(7)).filter(|it| it.digest() == digest));
            let mut sent = |versions: &[usize]| {
                assert!(
                    versions
                        .iter()
                        .all(|it| sender.push_directory(directory(*it)))
                );
                read(&mut receiver)
            };
            assert_eq!(sent(&[9]), [Some(first)]);
            assert_eq!(sent(&[9]), []);
            assert_eq!(sent(&[10, 12]), [Some(3)]);
            assert_eq!(sent(&[20, 12]), [Some(0)]);
        }
    }
}
