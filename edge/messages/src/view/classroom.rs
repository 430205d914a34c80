//! What a view derives from the classroom's keys: the groups' members, who is muted, the poll's totals and the slide on the board.

use std::sync::Arc;

use longspan_proto::wire::envelope::{Class, Envelope};
use serde_json::Value;

use super::{Cursor, View};
use crate::{
    classroom::{GROUPS, MUTE, PAGE, POLL, Poll, SEATS, STAGE, TOTALS, Tally, VOTES, Vote},
    wire::{Body, Event},
};

#[derive(Debug, Default)]
pub(super) struct Derived {
    /// The names of the open groups.
    groups: Vec<String>,
    /// Counts changes of the groups, their members, the stage and the mutes.
    arrangement: u64,
    tally: Option<Tally>,
    /// The message with the totals, and the `seq` at which they last changed.
    totals: Option<(Arc<Event>, u64)>,
}

/// An open breakout group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Group<'a> {
    /// What its chat messages name.
    pub name: &'a str,
    /// What its streams name: its position, from 1.
    pub number: usize,
    /// The `seq` from which the member has been in it. What was said before may be from another group or class.
    pub since: u64,
}

impl View {
    /// The group that a member is assigned to, while it is open.
    pub fn group_of(&self, member: &str) -> Option<Group<'_>> {
        let seat = self.keys.get(&format!("{SEATS}{member}"))?;
        let since = self.keys.get(GROUPS)?.message().seq.max(seat.message().seq);
        let seat = seat.body();
        let mut groups = self.derived.groups.iter().zip(1..);
        let (name, number) = groups.find(|(name, _)| seat["room"] == name.as_str())?;
        Some(Group {
            name,
            number,
            since,
        })
    }

    /// Whether any group is open.
    pub fn has_groups(&self) -> bool {
        !self.derived.groups.is_empty()
    }

    /// Whether a member must send no audio in the main room. As `isMuted` in `longspan-client`.
    pub fn is_muted(&self, member: &str) -> bool {
        let rule = self.body(MUTE);
        let mutes_all = rule["all"] == true;
        let mut exempt = rule["except"].as_array().into_iter().flatten();
        if mutes_all && exempt.any(|it| it == member) {
            return false;
        }
        let audio = self.body(&format!("{STAGE}{member}"))["audio"].as_bool();
        audio.map_or(mutes_all, |audio| !audio)
    }

    /// Differs after each change of the groups, their members, the stage or the mutes.
    pub fn arrangement(&self) -> u64 {
        self.derived.arrangement
    }

    /// Whether the board shows this page of a deck, or has shown it within the recent messages.
    pub fn has_shown(&self, deck: &str, page: u32) -> bool {
        let recent = self.events.iter().rev().filter(|event| {
            let message = event.message();
            message.class == Class::State && message.key.as_deref() == Some(PAGE)
        });
        let mut turns = self
            .keys
            .get(PAGE)
            .into_iter()
            .chain(recent)
            .map(|event| event.body());
        turns.any(|shown| shown["deck"] == deck && shown["page"] == page && shown["hidden"] != true)
    }

    /// The current poll.
    pub fn poll(&self) -> Option<&Poll> {
        self.derived.tally.as_ref().map(Tally::poll)
    }

    /// The vote under a key, in any poll.
    pub fn vote(&self, key: &str) -> Option<&Vote> {
        self.keys.get(key)?.vote()
    }

    /// Whether a member has voted in the current poll.
    pub fn has_voted(&self, member: &str) -> bool {
        let own = self.vote(&format!("{VOTES}{member}"));
        (self.derived.tally.as_ref()).is_some_and(|tally| tally.option_of(own).is_some())
    }

    /// The message with the poll's totals.
    pub fn totals(&self) -> Option<&Arc<Event>> {
        self.derived.totals.as_ref().map(|(totals, _)| totals)
    }

    /// Whether the totals have changed after a cursor.
    pub fn has_new_totals(&self, cursor: Cursor) -> bool {
        (self.derived.totals.as_ref()).is_some_and(|(_, seq)| *seq > cursor.seq)
    }

    /// Follows a state that was replaced.
    pub(super) fn derive_all(&mut self) {
        self.read_groups();
        self.recount();
    }

    /// Follows the newest message, which has replaced `before` in the state.
    pub(super) fn derive(&mut self, key: &str, event: &Event, before: Option<&Event>) {
        if key == GROUPS {
            self.read_groups();
        } else if key.starts_with(SEATS) || key.starts_with(STAGE) || key == MUTE {
            self.derived.arrangement += 1;
        } else if key == POLL {
            self.recount();
        } else if key.starts_with(VOTES)
            && let Some(tally) = &mut self.derived.tally
            && tally.replace(before.and_then(Event::vote), event.vote())
        {
            self.write_totals();
        }
    }

    fn body(&self, key: &str) -> Value {
        self.keys.get(key).map_or(Value::Null, |event| event.body())
    }

    fn read_groups(&mut self) {
        let open = self.body(GROUPS);
        let groups = open["rooms"].as_array().into_iter().flatten();
        let names = groups.map(|group| group["room"].as_str().map(str::to_owned));
        self.derived.groups = names.collect::<Option<_>>().unwrap_or_default();
        self.derived.arrangement += 1;
    }

    fn recount(&mut self) {
        let keys = self.keys.range(VOTES.to_owned()..);
        let votes = keys.take_while(|(key, _)| key.starts_with(VOTES));
        let votes = votes.filter_map(|(_, event)| event.vote());
        self.derived.tally = Poll::read(&self.body(POLL)).map(|poll| Tally::new(poll, votes));
        self.write_totals();
    }

    fn write_totals(&mut self) {
        let counted = self.derived.tally.as_ref().zip(self.keys.get(POLL));
        self.derived.totals = counted.map(|(tally, poll)| {
            let newest = self.events.back().unwrap_or(poll);
            let message = Envelope {
                class: Class::Ephemeral,
                topic: TOTALS.into(),
                key: Some(TOTALS.into()),
                from: String::new(),
                body: Body::from_json(tally.totals()).to_bytes(),
                ..newest.message().clone()
            };
            (Arc::new(Event::new(message)), self.seq)
        });
    }
}
