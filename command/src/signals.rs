//! Signals that stop a process or reload its configuration.

use std::io::Read;

use tokio::{
    signal::unix::{Signal as Stream, SignalKind, signal},
    sync::oneshot,
};

use crate::failure::{Failure, Outcome};

/// A request to the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM, SIGINT, or the parent process has ended.
    Stop,
    /// SIGHUP.
    Reload,
}

/// Receives the signals.
pub struct Signals {
    terminate: Stream,
    interrupt: Stream,
    hangup: Option<Stream>,
    parent: Option<oneshot::Receiver<()>>,
}

impl Signals {
    /// The signals of a service. `with_parent`: it also stops at the end of standard input.
    pub fn new(with_parent: bool) -> Outcome<Signals> {
        let mut signals = Signals::at_terminal(with_parent)?;
        signals.hangup = Some(signal(SignalKind::hangup()).map_err(Failure::failed)?);
        Ok(signals)
    }

    /// The signals of a command in a terminal. SIGHUP keeps its default action: it ends the command when the
    /// terminal is closed, unless it was started by nohup.
    pub fn at_terminal(with_parent: bool) -> Outcome<Signals> {
        let listen = |kind| signal(kind).map_err(Failure::failed);
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: None,
            parent: with_parent.then(watch_stdin),
        })
    }

    /// Waits for a signal to stop.
    pub async fn stop(&mut self) {
        while self.next().await != Signal::Stop {}
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Signal {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        let parent = async {
            match &mut self.parent {
                Some(parent) => {
                    let _ = parent.await;
                }
                None => std::future::pending().await,
            }
        };
        let signal = tokio::select! {
            _ = self.terminate.recv() => Signal::Stop,
            _ = self.interrupt.recv() => Signal::Stop,
            _ = hangup => Signal::Reload,
            () = parent => {
                self.parent = None;
                Signal::Stop
            }
        };
        signal
    }
}

/// Reads standard input in a thread, as a blocking read in a task would delay the shutdown of the runtime.
fn watch_stdin() -> oneshot::Receiver<()> {
    let (ended, parent) = oneshot::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while std::io::stdin()
            .read(&mut buffer)
            .is_ok_and(|read| read > 0)
        {}
        let _ = ended.send(());
    });
    parent
}
