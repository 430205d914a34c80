//! The queue of messages to one node.
//!
//! Messages keep their order. Of directories only the newest is sent, as a change of the one that the node holds if it
//! understands that. All sessions share one directory, which is compared and encoded when a session sends it, not in the
//! loop.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use longspan_proto::{
    control::{ToNode, to_node},
    directory::Snapshot,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// A queue that holds up to `limit` messages. `held`: the digest of the node's directory; none: it gets only whole
/// ones.
pub fn channel(limit: usize, held: Option<u64>) -> (Sender, Receiver) {
    let (send, queue) = mpsc::channel(limit);
    let directories = Arc::<Mutex<Directories>>::default();
    let sender = Sender {
        queue: send,
        directories: directories.clone(),
        held,
    };
    let receiver = Receiver {
        queue,
        directories,
        sends_changes: held.is_some(),
    };
    (sender, receiver)
}

/// The loop's end.
#[derive(Debug)]
pub struct Sender {
    queue: mpsc::Sender<Queued>,
    directories: Arc<Mutex<Directories>>,
    held: Option<u64>,
}

/// The session's end.
#[derive(Debug)]
pub struct Receiver {
    queue: mpsc::Receiver<Queued>,
    directories: Arc<Mutex<Directories>>,
    sends_changes: bool,
}

/// None: the directory that waits when this is read.
type Queued = Option<ToNode>;

#[derive(Debug, Default)]
struct Directories {
    /// To be sent. It has one place in the queue.
    waiting: Option<Arc<Snapshot>>,
    /// The base of the next change.
    held: Option<Arc<Snapshot>>,
}

impl Sender {
    /// Looks up the directory that the node holds from an earlier session.
    pub fn resume(&self, find: impl FnOnce(u64) -> Option<Arc<Snapshot>>) {
        self.directories.lock().held = self.held.and_then(find);
    }

    /// Returns false if the queue is full.
    pub fn push(&self, message: ToNode) -> bool {
        self.queue.try_send(Some(message)).is_ok()
    }

    /// Returns false if the queue is full. A directory that waits is replaced at its place, so messages
    /// behind it find the nodes that they name. A route table that names a node which is gone since is
    /// refused and sent again.
    pub fn push_directory(&self, directory: Arc<Snapshot>) -> bool {
        let mut directories = self.directories.lock();
        let held = directories.held.as_ref().map(|it| it.digest());
        if directories.waiting.is_none() && held == Some(directory.digest()) {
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
        let queued = ready!(self.queue.poll_recv(cx));
        let directory = || ToNode {
            message: self.directory(),
        };
        Poll::Ready(queued.map(|queued| queued.unwrap_or_else(directory)))
    }

    /// Accepts no further messages.
    pub fn close(&mut self) {
        self.queue.close();
    }

    fn directory(&self) -> Option<to_node::Message> {
        let mut directories = self.directories.lock();
        let next = directories.waiting.take()?;
        let held = self
            .sends_changes
            .then(|| directories.held.replace(next.clone()));
        drop(directories);
        Some(match held {
            Some(None) => to_node::Message::EncodedDirectory(next.encoded()),
            Some(Some(held)) => to_node::Message::DirectoryChange(next.encoded_change(&held)),
            None => to_node::Message::Directory(next.whole()),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use longspan_proto::{
        control::{Directory, Node, Welcome},
        directory::{Entry, decode, decode_change},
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
                Some(to_node::Message::Directory(directory)) => Some(directory.nodes.len()),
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
        let (sender, mut receiver) = channel(3, None);
        assert!(sender.push(welcome()));
        assert!(sender.push_directory(directory(1)));
        assert!(sender.push(welcome()));
        assert!(!sender.push(welcome()), "three wait, the limit");
        for nodes in 2..100 {
            assert!(sender.push_directory(directory(nodes)));
        }
        assert_eq!(read(&mut receiver), [None, Some(99), None]);
        assert!(sender.push_directory(directory(5)));
        assert_eq!(read(&mut receiver), [Some(5)]);
    }

    #[test]
    fn a_node_gets_the_changes_to_the_directory_that_it_holds() {
        for (held, first) in [(directory(7), 2), (directory(8), 9)] {
            let (sender, mut receiver) = channel(3, Some(held.digest()));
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
