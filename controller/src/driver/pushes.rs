//! The queue of messages to one node.
//!
//! Messages keep their order. Of directories only the newest is sent: it names every node and replaces all
//! earlier ones. All sessions share one directory, which is copied when a session sends it, not in the loop.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use longspan_proto::control::{Directory, ToNode, to_node};
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// A queue that holds up to `limit` messages.
pub fn channel(limit: usize) -> (Sender, Receiver) {
    let (send, queue) = mpsc::channel(limit);
    let directory = WaitingDirectory::default();
    let sender = Sender {
        queue: send,
        directory: directory.clone(),
    };
    (sender, Receiver { queue, directory })
}

/// The loop's end.
#[derive(Debug)]
pub struct Sender {
    queue: mpsc::Sender<Queued>,
    directory: WaitingDirectory,
}

/// The session's end.
#[derive(Debug)]
pub struct Receiver {
    queue: mpsc::Receiver<Queued>,
    directory: WaitingDirectory,
}

/// None: the directory that waits when this is read.
type Queued = Option<ToNode>;

/// The directory to be sent, if one waits. It has one place in the queue.
#[derive(Debug, Clone, Default)]
struct WaitingDirectory(Arc<Mutex<Option<Arc<Directory>>>>);

impl WaitingDirectory {
    fn replace(&self, by: Option<Arc<Directory>>) -> Option<Arc<Directory>> {
        let mut waiting = self.0.lock();
        std::mem::replace(&mut *waiting, by)
    }
}

impl Sender {
    /// Returns false if the queue is full.
    pub fn push(&self, message: ToNode) -> bool {
        self.queue.try_send(Some(message)).is_ok()
    }

    /// Returns false if the queue is full. A directory that waits is replaced at its place, so messages
    /// behind it find the nodes that they name. A route table that names a node which is gone since is
    /// refused and sent again.
    pub fn push_directory(&self, directory: Arc<Directory>) -> bool {
        let is_queued = self.directory.replace(Some(directory)).is_some();
        is_queued || self.queue.try_send(None).is_ok()
    }
}

impl Receiver {
    /// The next message; none: the loop has ended the session.
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<ToNode>> {
        let queued = self.queue.poll_recv(cx);
        queued.map(|queued| queued.map(|queued| self.message(queued)))
    }

    /// Accepts no further messages.
    pub fn close(&mut self) {
        self.queue.close();
    }

    fn message(&self, queued: Queued) -> ToNode {
        queued.unwrap_or_else(|| {
            let directory = self.directory.replace(None).map(Arc::unwrap_or_clone);
            let message = directory.map(to_node::Message::Directory);
            ToNode { message }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use longspan_proto::control::{Node, Welcome};

    use super::*;

    fn directory(nodes: usize) -> Arc<Directory> {
        let nodes = vec![Node::default(); nodes];
        Arc::new(Directory {
            nodes,
            ..Directory::default()
        })
    }

    fn welcome() -> ToNode {
        let message = Some(to_node::Message::Welcome(Welcome::default()));
        ToNode { message }
    }

    /// Reads the whole queue: the number of nodes of a directory, none for another message.
    fn read(receiver: &mut Receiver) -> Vec<Option<usize>> {
        let mut cx = Context::from_waker(Waker::noop());
        let next = || match receiver.poll_recv(&mut cx) {
            Poll::Ready(Some(message)) => Some(match message.message {
                Some(to_node::Message::Directory(directory)) => Some(directory.nodes.len()),
                _ => None,
            }),
            _ => None,
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn newest_directory_takes_the_place_of_the_waiting_one() {
        let (sender, mut receiver) = channel(3);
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
}
