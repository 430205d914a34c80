//! A poll, its votes and its totals.

use serde::Deserialize;
use serde_json::{Value, json};

/// The key of the current poll.
pub const POLL: &str = "poll/open";
/// Followed by a member: the key of its vote.
pub const VOTES: &str = "vote/";
/// The topic and the key of the totals, which only edges write.
pub const TOTALS: &str = "longspan.totals";

/// The body of [`POLL`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Poll {
    /// What its votes name.
    pub id: String,
    /// Whether it takes votes.
    #[serde(default)]
    pub open: bool,
    options: Vec<String>,
    /// The result, which the message that ends the poll can fix.
    counts: Option<Vec<u64>>,
}

/// The body of a key below [`VOTES`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Vote {
    /// The poll's ID.
    pub poll: String,
    /// The option's index.
    pub option: usize,
}

impl Poll {
    /// None if the body is no poll.
    pub fn read(body: &Value) -> Option<Poll> {
        Poll::deserialize(body).ok()
    }

    /// Whether a member may replace its vote with this one, or withdraw it.
    pub fn accepts(&self, vote: Option<&Vote>) -> bool {
        self.open && vote.is_none_or(|vote| vote.poll == self.id)
    }
}

impl Vote {
    /// None if the body is no vote.
    pub fn read(body: &Value) -> Option<Vote> {
        Vote::deserialize(body).ok()
    }
}

/// The number of votes for each option of a poll.
#[derive(Debug)]
pub struct Tally {
    poll: Poll,
    counts: Vec<u64>,
}

impl Tally {
    /// Counts those of the votes that are for this poll.
    pub fn new<'a>(poll: Poll, votes: impl IntoIterator<Item = &'a Vote>) -> Tally {
        let counts = vec![0; poll.options.len()];
        let mut tally = Tally { poll, counts };
        for vote in votes {
            tally.replace(None, Some(vote));
        }
        tally
    }

    /// The poll.
    pub fn poll(&self) -> &Poll {
        &self.poll
    }

    /// Replaces a member's vote. Returns whether the totals may have changed.
    pub fn replace(&mut self, before: Option<&Vote>, after: Option<&Vote>) -> bool {
        let (before, after) = (self.option_of(before), self.option_of(after));
        if let Some(option) = before {
            self.counts[option] = self.counts[option].saturating_sub(1);
        }
        if let Some(option) = after {
            self.counts[option] += 1;
        }
        before != after
    }

    /// The option that a vote counts for.
    pub fn option_of(&self, vote: Option<&Vote>) -> Option<usize> {
        let vote = vote.filter(|vote| vote.poll == self.poll.id)?;
        (vote.option < self.counts.len()).then_some(vote.option)
    }

    /// The body of [`TOTALS`].
    pub fn totals(&self) -> Value {
        let result = self.poll.counts.as_ref().filter(|_| !self.poll.open);
        json!({"poll": self.poll.id, "counts": result.unwrap_or(&self.counts)})
    }
}
