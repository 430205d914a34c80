//! Answers that are kept for players that come back, and for each segment of HLS.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::AuthRequest;
use crate::auth::Denied;

type Answer = Result<(), Denied>;

/// How long what was allowed needs no further auth_request.
const ALLOWED: Duration = Duration::from_secs(30);
/// How long what was denied stays so: short, as the user may have been let in meanwhile.
const DENIED: Duration = Duration::from_secs(3);
/// Answers that are kept; more than members and viewers come within [`ALLOWED`].
const MOST: usize = 50_000;

/// Answers with the times at which they end.
#[derive(Default)]
pub(super) struct Answers(Mutex<HashMap<AuthRequest, (Instant, Answer)>>);

impl Answers {
    pub(super) fn get(&self, auth_request: &AuthRequest, now: Instant) -> Option<Answer> {
        let kept = self.0.lock();
        let (ends, answer) = kept.get(auth_request)?;
        (now < *ends).then(|| answer.clone())
    }

    /// Where there are too many, those that ended are dropped, or else all: the next ones are asked for again.
    pub(super) fn keep(&self, auth_request: AuthRequest, answer: Answer, now: Instant) {
        let mut kept = self.0.lock();
        if kept.len() >= MOST {
            kept.retain(|_, (ends, _)| now < *ends);
        }
        if kept.len() >= MOST {
            kept.clear();
        }
        let lasts = if answer.is_ok() { ALLOWED } else { DENIED };
        kept.insert(auth_request, (now + lasts, answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn auth_request(identity: &str) -> AuthRequest {
        AuthRequest {
            action: "play",
            tenant: "default".to_owned(),
            room: "math".to_owned(),
            stream: Some("teacher".to_owned()),
            identity: identity.to_owned(),
            protocol: "hls",
            address: [127, 0, 0, 1].into(),
        }
    }

    #[test]
    fn answers_end() {
        let answers = Answers::default();
        let (anna, ben) = (auth_request("anna"), auth_request("ben"));
        let now = Instant::now();
        let denied = Err(Denied::Refused("no".to_owned()));
        answers.keep(anna.clone(), Ok(()), now);
        answers.keep(ben.clone(), denied.clone(), now);
        let after = |auth_request, time| answers.get(auth_request, now + time);
        assert_eq!(after(&anna, Duration::ZERO), Some(Ok(())));
        assert_eq!(after(&ben, Duration::ZERO), Some(denied));
        assert_eq!(after(&ben, DENIED), None);
        assert_eq!(after(&anna, DENIED), Some(Ok(())));
        assert_eq!(after(&anna, ALLOWED), None);
        assert_eq!(answers.get(&auth_request("carl"), now), None);
    }

    #[test]
    fn a_full_cache_drops_what_ended_first() {
        let answers = Answers::default();
        let now = Instant::now();
        let denied = Err(Denied::Unanswered);
        answers.keep(auth_request("anna"), Ok(()), now);
        for n in 1..MOST {
            answers.keep(auth_request(&n.to_string()), denied.clone(), now);
        }
        let later = now + DENIED;
        answers.keep(auth_request("ben"), Ok(()), later);
        assert_eq!(answers.get(&auth_request("anna"), later), Some(Ok(())));
        assert_eq!(answers.0.lock().len(), 2);
    }
}
