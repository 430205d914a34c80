//! What a member is sent of its room: the welcome, the state, messages and gaps.

use std::sync::Arc;

use longspan_proto::{time::Time, wire::envelope::MAX_BODY};

use super::{Action, CLOSE_POLICY, Hello, Member, Phase, backlog::Backlog, next_batch};
use crate::{
    recipient::Recipient,
    view::{Batch, Next, View},
    wire::{self, Outgoing},
};

/// Approximate bytes in one part of the state.
const STATE_BYTES: usize = 16 << 10;
/// Approximate bytes of history in a welcome: some 200 chat messages. Older ones are left out.
const HISTORY_BYTES: usize = 32 << 10;

impl Member {
    /// What the room has for the member now, at most one batch. Call it again until it returns
    /// nothing.
    pub fn poll(&mut self, now: Time, view: &View) -> Vec<Action> {
        let mut actions = self.next(now, view);
        let recipient = self.recipient(view);
        for action in &mut actions {
            match action {
                Action::Deliver(batch) => recipient.filter_batch(batch),
                Action::SendState(part) => recipient.filter_state(&mut part.keys),
                _ => {}
            }
        }
        if actions.is_empty() && self.cursor().is_some() {
            actions.extend(self.new_totals(view));
        }
        actions
    }

    fn recipient<'a>(&'a self, view: &'a View) -> Recipient<'a> {
        Recipient::new(&self.name, &self.permissions, view)
    }

    fn new_totals(&mut self, view: &View) -> Option<Action> {
        let totals = self.recipient(view).totals()?.clone();
        let sent = self.totals.replace(totals.clone());
        let is_new = sent.is_none_or(|sent| !Arc::ptr_eq(&sent, &totals));
        let (events, skipped) = (vec![totals], 0);
        is_new.then_some(Action::Deliver(Batch { events, skipped }))
    }

    /// The same, before anything is withheld from batches and parts of the state.
    fn next(&mut self, now: Time, view: &View) -> Vec<Action> {
        match &mut self.phase {
            Phase::Joining(hello) if view.is_loaded() => {
                let late = now.saturating_since(hello.since) >= self.limits.join;
                if hello.is_ahead_of(view) && !late {
                    // The member may come from an edge that was ahead of this one.
                    return Vec::new();
                }
                let hello = hello.clone();
                self.join(view, hello)
            }
            Phase::Joining(hello)
                if !hello.is_reported && now.saturating_since(hello.since) >= self.limits.join =>
            {
                hello.is_reported = true;
                vec![Action::Send(Outgoing::Err {
                    n: None,
                    error: "unavailable".into(),
                    message: "the leader of the room's message log does not respond; the welcome follows when it does"
                        .into(),
                    limit: None,
                })]
            }
            Phase::Joined { cursor, .. } if !self.backlog.is_empty() => {
                self.backlog.follow(view, cursor);
                Vec::from_iter(self.backlog.pop())
            }
            Phase::Joined { cursor, .. } => match next_batch(view, cursor) {
                Next::Nothing => Vec::new(),
                Next::Events(batch) => vec![Action::Deliver(batch)],
                Next::Gap { from, to } => self.gap(now, view, from, to),
            },
            _ => Vec::new(),
        }
    }

    fn join(&mut self, view: &View, hello: Hello) -> Vec<Action> {
        let log = view.log_name();
        let ahead = hello.is_ahead_of(view);
        let (cursor, state) = match &hello.resume {
            None => (view.latest(), view.state(STATE_BYTES)),
            Some(resume) if ahead || resume.log.as_ref().is_some_and(|resumed| *resumed != log) => {
                (view.resume_other_log(resume.seq), Vec::new())
            }
            Some(resume) => (view.resume(resume.seq), Vec::new()),
        };
        let mut actions = Vec::new();
        if ahead {
            let newest = view.seq();
            actions.push(Action::Send(Outgoing::Err {
                n: None,
                error: "resume_ahead".into(),
                message: format!("the newest message is {newest}; the state follows"),
                limit: Some(newest),
            }));
        }
        self.phase = Phase::Joined {
            session: hello.session,
            cursor: cursor.skipping(self.skips),
        };
        let recipient = self.recipient(view);
        let history = (self.history && hello.resume.is_none())
            .then(|| view.history_of(HISTORY_BYTES, |event| recipient.may_read(event)));
        let seq = hello.resume.map_or(view.seq(), |resume| resume.seq);
        let mut parts = state.into_iter();
        let first = parts.next().map(|mut keys| {
            recipient.filter_state(&mut keys);
            wire::entries(&keys)
        });
        let welcome = Outgoing::Welcome {
            member: self.name.clone(),
            log,
            seq,
            n: self.acknowledged,
            state: first,
            more: parts.len() > 0,
            history,
            limits: wire::Limits {
                body: MAX_BODY,
                rate: self.limits.rate,
                burst: self.limits.burst,
                unanswered: self.limits.unanswered,
            },
        };
        actions.push(Action::Send(welcome));
        self.backlog = Backlog::of(view, parts).overtaken();
        actions
    }

    fn gap(&mut self, now: Time, view: &View, from: u64, to: u64) -> Vec<Action> {
        let window = self.limits.gap_window;
        self.gaps.retain(|at| now.saturating_since(*at) < window);
        self.gaps.push(now);
        if self.gaps.len() > self.limits.gaps as usize {
            let message = format!(
                "this connection fell behind the room's messages {} times within {} s",
                self.gaps.len(),
                window.as_secs()
            );
            return vec![
                Action::CountGap,
                self.close(CLOSE_POLICY, "too_slow", message),
            ];
        }
        self.backlog = Backlog::of(view, view.state(STATE_BYTES).into_iter());
        self.totals = None;
        let log = view.log_name();
        let mut actions = vec![
            Action::CountGap,
            Action::Send(Outgoing::Gap { from, to, log }),
        ];
        actions.extend(self.backlog.pop());
        actions
    }
}
