//! The retained messages, for members that reconnect.

use std::collections::VecDeque;

use longspan_proto::wire::{envelope::Envelope, roster};

use super::{Retention, cost};

#[derive(Debug, Default)]
pub(super) struct History {
    messages: VecDeque<Envelope>,
    bytes: usize,
}

impl History {
    /// Adds a message, and removes the oldest ones beyond the retention.
    pub fn push(&mut self, retention: &Retention, message: Envelope) {
        let at = message.at;
        self.bytes += cost(&message);
        self.messages.push_back(message);
        self.trim(retention, at);
    }

    /// Removes the oldest messages beyond the retention. `at`: the room's time in ms.
    pub fn trim(&mut self, retention: &Retention, at: u64) {
        let age = u64::try_from(retention.age.as_millis()).unwrap_or(u64::MAX);
        while let Some(oldest) = self.messages.front() {
            if self.messages.len() <= retention.messages
                && self.bytes <= retention.bytes
                && at.saturating_sub(oldest.at) <= age
            {
                break;
            }
            self.bytes -= cost(oldest);
            self.messages.pop_front();
        }
    }

    /// Sets the time of the application's messages, and of the presence after the first of them, which would otherwise
    /// end the retained range.
    pub fn renew_prepared(&mut self, at: u64) {
        let unsigned = self
            .messages
            .iter_mut()
            .filter(|message| message.from.is_empty());
        for message in unsigned.skip_while(|message| message.topic == roster::TOPIC) {
            message.at = at;
        }
    }

    /// The sequence number of the oldest message.
    pub fn first(&self) -> Option<u64> {
        self.messages.front().map(|message| message.seq)
    }

    /// The memory that the messages take, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn len(&self) -> usize {
        self.messages.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Envelope> {
        self.messages.iter()
    }

    /// Adds a message of a stored room.
    pub fn restore(&mut self, message: Envelope) {
        self.bytes += cost(&message);
        self.messages.push_back(message);
    }
}
