//! What one member receives of a room's messages: students get neither other groups' chat nor others' votes. Pure.

use std::{cell::OnceCell, sync::Arc};

use crate::{
    classroom::{Privacy, VOTES},
    permissions::Permissions,
    view::{Batch, Group, View},
    wire::Event,
};

/// A member, at the present state of its room.
pub(crate) struct Recipient<'a> {
    member: &'a str,
    permissions: &'a Permissions,
    view: &'a View,
    group: OnceCell<Option<Group<'a>>>,
}

impl<'a> Recipient<'a> {
    pub fn new(member: &'a str, permissions: &'a Permissions, view: &'a View) -> Recipient<'a> {
        Recipient {
            member,
            permissions,
            view,
            group: OnceCell::new(),
        }
    }

    pub fn may_read(&self, event: &Event) -> bool {
        let message = event.message();
        match event.privacy() {
            None => true,
            Some(_) if self.permissions.is_staff || message.from == self.member => true,
            Some(Privacy::Group(name)) => {
                let own = self.group.get_or_init(|| self.view.group_of(self.member));
                // An ephemeral message has no number.
                own.is_some_and(|own| own.name == name && !(1..own.since).contains(&message.seq))
            }
            Some(Privacy::Vote(_)) => {
                let owner = message.key.as_ref().and_then(|key| key.strip_prefix(VOTES));
                owner == Some(self.member)
            }
        }
    }

    /// Replaces the messages that it may not read, so that it sees no gap in their numbers. A message with a recipient is
    /// from the backend, and for this member.
    pub fn filter_batch(&self, batch: &mut Batch) {
        for event in &mut batch.events {
            if event.message().recipient.is_none() && !self.may_read(event) {
                *event = event.substitute().clone();
            }
        }
    }

    /// Leaves out the keys that it may not read.
    pub fn filter_state(&self, keys: &mut Vec<Arc<Event>>) {
        keys.retain_mut(|event| {
            self.may_read(event) || event.public_part().map(|part| *event = part).is_some()
        });
    }

    /// The poll's totals, once it has voted or the poll has ended. Staff counts the votes instead.
    pub fn totals(&self) -> Option<&'a Arc<Event>> {
        let Permissions {
            is_staff,
            runs_polls,
            ..
        } = *self.permissions;
        let is_due = || {
            runs_polls
                || self.view.poll().is_some_and(|poll| !poll.open)
                || self.view.has_voted(self.member)
        };
        self.view.totals().filter(|_| !is_staff && is_due())
    }
}
