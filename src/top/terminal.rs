//! The terminal: screens drawn in place, and keys without Enter.

use std::io::{Read, stdin, stdout};

use longspan_command::{Outcome, output};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::sync::mpsc;

use super::frame::Size;

pub struct Terminal {
    /// As it was, if keys are read.
    before: Option<Termios>,
    keys: mpsc::Receiver<u8>,
}

impl Terminal {
    pub fn open() -> Terminal {
        let (pressed, keys) = mpsc::channel(16);
        let before = tcgetattr(stdin()).ok();
        if let Some(before) = &before {
            let mut single = before.clone();
            // Ctrl-C stays a signal.
            single.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
            let _ = tcsetattr(stdin(), OptionalActions::Now, &single);
            // A read in a task would keep the runtime from ending.
            std::thread::spawn(move || {
                let mut key = [0];
                while stdin().read(&mut key).is_ok_and(|read| read > 0)
                    && pressed.blocking_send(key[0]).is_ok()
                {}
            });
        }
        Terminal { before, keys }
    }

    /// The next key.
    pub async fn key(&mut self) -> u8 {
        match self.keys.recv().await {
            Some(key) => key,
            None => std::future::pending().await,
        }
    }

    /// Draws over what is there. Clearing first would flicker.
    pub fn show(&self, text: &str) -> Outcome {
        // Cursor home; clear to the end of each line, then of the screen (ECMA-48 CUP, EL, ED).
        let lines: Vec<&str> = text.lines().collect();
        output::print(&format!("\x1b[H{}\x1b[K\x1b[J", lines.join("\x1b[K\n")))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            let _ = tcsetattr(stdin(), OptionalActions::Now, before);
        }
    }
}

pub fn size() -> Size {
    let known = tcgetwinsize(stdout()).ok();
    let known = known.filter(|size| size.ws_col > 0 && size.ws_row > 0);
    known.map_or(
        Size {
            columns: 80,
            lines: 24,
        },
        |size| Size {
            columns: size.ws_col.into(),
            lines: size.ws_row.into(),
        },
    )
}
