//! A session moves from a silent connection to a new one.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use longspan_proto::ids::{Generation, Stream};
use longspan_relay::node::{Config, Io};
use longspan_tests::{
    controller::{Controller, Session},
    eventually,
    nodes::Ca,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use super::{
    control::directory,
    world::{Running, config, room},
};

/// A connection that can fall silent: it stays open and accepts data, which is lost.
struct Gated {
    tcp: TcpStream,
    gate: Arc<Mutex<Gate>>,
}

#[derive(Default)]
struct Gate {
    silent: bool,
    /// The node has left the connection.
    left: bool,
    /// It was opened while the one before was open.
    beside: bool,
    reader: Option<Waker>,
}

impl AsyncRead for Gated {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        {
            let mut gate = self.gate.lock().unwrap();
            gate.reader = Some(cx.waker().clone());
            if gate.silent {
                return Poll::Pending;
            }
        }
        Pin::new(&mut self.tcp).poll_read(cx, into)
    }
}

impl AsyncWrite for Gated {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}

impl Drop for Gated {
    fn drop(&mut self) {
        self.gate.lock().unwrap().left = true;
    }
}

/// All connections of a node to its controller.
#[derive(Clone, Default)]
struct Lines {
    gates: Arc<Mutex<Vec<Arc<Mutex<Gate>>>>>,
    /// New connections are silent from now on.
    dead: Arc<Mutex<bool>>,
}

impl Lines {
    fn config(&self, controller: SocketAddr) -> Config {
        let mut config = config("a", Ca::default().identity("a"));
        config.controllers = vec![format!("http://{controller}")];
        let lines = self.clone();
        config.hooks.connect = Some(Arc::new(move |tcp| {
            let silent = *lines.dead.lock().unwrap();
            let mut gates = lines.gates.lock().unwrap();
            let gate = Arc::new(Mutex::new(Gate {
                silent,
                beside: gates.last().is_some_and(|last| !last.lock().unwrap().left),
                ..Gate::default()
            }));
            gates.push(gate.clone());
            Box::new(Gated { tcp, gate }) as Box<dyn Io>
        }));
        config
    }

    fn made(&self) -> usize {
        self.gates.lock().unwrap().len()
    }

    fn silence(&self, n: usize, silent: bool) {
        let gate = self.gates.lock().unwrap()[n].clone();
        let mut gate = gate.lock().unwrap();
        gate.silent = silent;
        if let Some(reader) = gate.reader.take() {
            reader.wake();
        }
    }

    fn tell<T>(&self, n: usize, of: impl Fn(&Gate) -> T) -> T {
        let gate = self.gates.lock().unwrap()[n].clone();
        let gate = gate.lock().unwrap();
        of(&gate)
    }
}

/// A controller and a node with an open session.
async fn standing(lines: &Lines) -> (Controller, Running, Session) {
    let mut controller = Controller::manual();
    let running = Running::start(lines.config(controller.address)).await;
    let mut first = controller.session().await;
    first.welcome(7).await;
    first.send(directory(&["a"])).await;
    let known = || running.handle.directory().borrow().nodes.len() == 1;
    eventually("the session stands", async || known()).await;
    (controller, running, first)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_connection_takes_over_from_a_silent_one() {
    let lines = Lines::default();
    let (mut controller, running, first) = standing(&lines).await;
    lines.silence(0, true);
    // This message is lost.
    first.send(directory(&["a", "b"])).await;
    let stream = Stream::new("screen").unwrap();
    let room = room();
    let claimed = running.handle.claim(&room, &stream, "teacher");
    let released = running.handle.release(&room, &stream, Generation(3));
    let moved = async {
        let mut second = controller.session().await;
        assert_eq!(second.welcome(7).await.session, 7, "it is the same session");
        second
    };
    let (claimed, released, second) = tokio::join!(claimed, released, moved);
    let claimed = claimed.map(|claim| claim.generation);
    let over_the_new_one = (Ok(controller.last_generation()), Ok(()));
    assert_eq!((claimed, released), over_the_new_one);
    second.send(directory(&["a", "b", "c"])).await;
    let known = || running.handle.directory().borrow().nodes.len() == 3;
    eventually("what is said over the new one is heard", async || known()).await;
    assert!(
        lines.tell(1, |gate| gate.beside),
        "the silent one was not left before"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_connection_is_kept_if_no_new_one_answers() {
    let lines = Lines::default();
    let (_controller, running, first) = standing(&lines).await;
    *lines.dead.lock().unwrap() = true;
    lines.silence(0, true);
    eventually("others are tried", async || lines.made() > 1).await;
    lines.silence(0, false);
    first.send(directory(&["a", "b"])).await;
    let known = || running.handle.directory().borrow().nodes.len() == 2;
    eventually("the session goes on", async || known()).await;
    assert!(lines.tell(0, |gate| !gate.left));
}
