//! The room's keyed state: the newest message of each key.

use std::{
    collections::BTreeMap,
    ops::{Add, Sub},
};

use longspan_proto::wire::envelope::Envelope;

use super::{
    Limits, Refusal, Rules,
    budget::{Budget, Usage},
    cost,
};

const STATE: [&str; 2] = ["keys", "bytes of state"];
const STROKES: [&str; 2] = ["keys of strokes", "bytes of strokes"];

#[derive(Debug, Default)]
pub(super) struct KeyedState {
    by_key: BTreeMap<String, Envelope>,
    all: Account,
    without_strokes: Account,
    by_budget: BTreeMap<Budget, Usage>,
}

/// What counts towards the general limits.
#[derive(Debug, Default)]
struct Account {
    total: Usage,
    /// How much of it each member wrote.
    by_member: BTreeMap<String, Usage>,
}

impl KeyedState {
    /// Checks the expected revision and the limits.
    pub fn check(&self, limits: &Limits, rules: Rules, message: &Envelope) -> Result<(), Refusal> {
        let key = message.key.as_deref().unwrap_or_default();
        let held = self.by_key.get(key);
        let revision = held.map_or(0, |held| held.revision);
        if let Some(expected) = message.expected
            && expected != revision
        {
            return Err(Refusal::Conflict {
                key: key.to_owned(),
                held: revision,
                expected,
            });
        }
        if message.body.is_empty() {
            return Ok(());
        }
        let within = |budget: Budget, units| {
            let used = self.by_budget.get(&budget).copied().unwrap_or_default();
            fits(used, budget.limit(), held, message, units).map_err(room_full)
        };
        match (rules, Budget::of(key)) {
            (Rules::Basic, _) => self.all.check(limits, held, message),
            (_, Some(Budget::Strokes)) => within(Budget::Strokes, STROKES),
            (_, Some(reserve)) if within(reserve, STATE).is_ok() => Ok(()),
            _ => self.without_strokes.check(limits, held, message),
        }
    }

    /// Makes a change that was checked. An empty body deletes the key.
    pub fn put(&mut self, message: Envelope) {
        let key = message.key.clone().unwrap_or_default();
        let before = if message.body.is_empty() {
            self.by_key.remove(&key)
        } else {
            self.count(&message, Usage::add);
            self.by_key.insert(key, message)
        };
        if let Some(before) = before {
            self.count(&before, Usage::sub);
        }
    }

    fn count(&mut self, message: &Envelope, change: fn(Usage, Usage) -> Usage) {
        let change = |used| change(used, Usage::of(message));
        let budget = message.key.as_deref().and_then(Budget::of);
        self.all.count(&message.from, change);
        if budget != Some(Budget::Strokes) {
            self.without_strokes.count(&message.from, change);
        }
        if let Some(budget) = budget {
            let used = self.by_budget.entry(budget).or_default();
            *used = change(*used);
        }
    }

    /// The memory that the state takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.all.total.bytes
    }

    pub fn get(&self, key: &str) -> Option<&Envelope> {
        self.by_key.get(key)
    }

    /// The keys that begin with this prefix, in order.
    pub fn keys_below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a String> {
        let keys = self.by_key.range(prefix.to_owned()..).map(|(key, _)| key);
        keys.take_while(move |key| key.starts_with(prefix))
    }

    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Adds a key of a stored room.
    pub fn restore(&mut self, message: Envelope) {
        self.put(message);
    }

    pub fn iter(&self) -> impl Iterator<Item = &Envelope> {
        self.by_key.values()
    }
}

impl Account {
    fn of(&self, member: &str) -> Usage {
        self.by_member.get(member).copied().unwrap_or_default()
    }

    fn check(
        &self,
        limits: &Limits,
        held: Option<&Envelope>,
        message: &Envelope,
    ) -> Result<(), Refusal> {
        fits(self.total, limits.of_room(), held, message, STATE).map_err(room_full)?;
        let own = held.filter(|held| held.from == message.from);
        let full = |(what, limit)| Refusal::MemberFull {
            member: message.from.clone(),
            what,
            limit,
        };
        let used = self.of(&message.from);
        fits(used, limits.of_member(), own, message, STATE).map_err(full)
    }

    fn count(&mut self, member: &str, change: impl Fn(Usage) -> Usage) {
        self.total = change(self.total);
        match change(self.of(member)) {
            Usage { keys: 0, .. } => self.by_member.remove(member),
            used => self.by_member.insert(member.to_owned(), used),
        };
    }
}

/// Whether a message fits in place of `held`. The error has the unit and the value of the limit that it exceeds.
fn fits(
    used: Usage,
    limit: Usage,
    held: Option<&Envelope>,
    message: &Envelope,
    [keys, bytes]: [&'static str; 2],
) -> Result<(), (&'static str, usize)> {
    if held.is_none() && used.keys >= limit.keys {
        return Err((keys, limit.keys));
    }
    if used.bytes - held.map_or(0, cost) + cost(message) > limit.bytes {
        return Err((bytes, limit.bytes));
    }
    Ok(())
}

fn room_full((what, limit): (&'static str, usize)) -> Refusal {
    Refusal::Full { what, limit }
}
