//! Sends calls to the members: to another one where one fails, and with new certificates and passwords where an
//! operator has replaced them.

use std::{sync::Arc, time::Duration};

use longspan_proto::backoff::Backoff;
use parking_lot::RwLock;
use tokio::time::Instant;

use super::{
    fault::{self, Fault, Outcome},
    handshake,
    members::{Member, Members},
    settings::EtcdConfig,
};
use crate::Error;

/// How often a call goes to each member before it fails. A connection that broke earlier fails once more before
/// it is opened again, so one failure does not show that a member is down.
const ROUNDS: usize = 3;

/// How all parts of a client reach the cluster.
#[derive(Clone)]
pub struct Calls {
    config: Arc<EtcdConfig>,
    members: Arc<RwLock<Arc<Members>>>,
    timeout: Duration,
}

impl Calls {
    /// `timeout` applies to each call.
    pub async fn open(config: EtcdConfig, timeout: Duration) -> Result<Calls, String> {
        let access = config.read()?;
        let members = Members::new(&config.endpoints, access).await;
        let members = members.map_err(|e| format!("etcd {}: {e}", config.endpoints.join(", ")))?;
        Ok(Calls {
            config: Arc::new(config),
            members: Arc::new(RwLock::new(Arc::new(members))),
            timeout,
        })
    }

    fn members(&self) -> Arc<Members> {
        let members = self.members.read();
        members.clone()
    }

    /// Opens new connections if certificates or passwords were replaced since `old` were opened.
    async fn reopen(&self, old: &Arc<Members>) -> Result<bool, String> {
        let access = self.config.read()?;
        if access == *old.access {
            return Ok(false);
        }
        let new = Members::new(&self.config.endpoints, access).await;
        let new = Arc::new(new.map_err(|error| error.to_string())?);
        let mut members = self.members.write();
        // A concurrent call may have done this already.
        if Arc::ptr_eq(&members, old) {
            *members = new;
        }
        Ok(true)
    }

    /// Sends a call to one member after another until one accepts it.
    pub async fn once<T, F>(&self, call: impl Fn(Member) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        self.call(false, call).await
    }

    /// The same for a call that may be carried out twice: it also goes to the next member if one accepts it and
    /// does not answer.
    pub async fn repeatable<T, F>(&self, call: impl Fn(Member) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        self.call(true, call).await
    }

    async fn call<T, F>(&self, is_repeatable: bool, call: impl Fn(Member) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let begun = Instant::now();
        let deadline = begun + self.timeout;
        let mut backoff = Backoff::default();
        let (mut asked, mut failed) = (0, 0);
        loop {
            let members = self.members();
            let member = members.current();
            // A member that hangs must leave time for another.
            let until = if is_repeatable && asked == 0 && members.len() > 1 {
                begun + self.timeout / 3
            } else {
                deadline
            };
            let error = match tokio::time::timeout_at(until, member.ask(&call)).await {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(error)) => Some(error),
                Err(_) => None,
            };
            if let Some(answer) = error.as_ref().and_then(fault::answer) {
                return Err(answer);
            }
            let outcome = error.as_ref().map_or(Outcome::Unknown, fault::outcome);
            member.pass_over();
            let reopened = self.reopen(&members).await;
            asked += 1;
            // Only an election among the members is worth waiting for until the deadline.
            failed += usize::from(outcome != Outcome::NoLeader);
            let wait = match asked % members.len() {
                0 => backoff.next(crate::RETRY_PAUSE, rand::random()),
                _ => Duration::ZERO,
            };
            let is_last = failed == ROUNDS * members.len() || Instant::now() + wait >= deadline;
            let is_final = match outcome {
                Outcome::Unreached | Outcome::NoLeader => false,
                Outcome::Forbidden => reopened != Ok(true),
                Outcome::Unknown => !is_repeatable,
            };
            if is_last || is_final {
                let mut why = match &error {
                    Some(error) => self.explain(error, &member).await.text(),
                    None => self.late(&member),
                };
                if let Err(unusable) = reopened {
                    why = format!("{why}; {unusable}");
                }
                return Err(Error::Unavailable(why));
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Reads `key` at each member once.
    pub async fn try_out(&self, key: &[u8]) -> Vec<Fault> {
        let members = self.members();
        let asked = members.all().iter().map(async |member| {
            let read = member.ask(async |mut member| member.kv.get(key, None).await);
            match tokio::time::timeout(self.timeout, read).await {
                Ok(Ok(_)) => None,
                Ok(Err(error)) => Some(self.explain(&error, member).await),
                Err(_) => Some(Fault::Away(self.late(member))),
            }
        });
        let faults = futures_util::future::join_all(asked).await;
        faults.into_iter().flatten().collect()
    }

    /// Why a member did not do what it was asked.
    pub async fn explain(&self, error: &etcd_client::Error, member: &Member) -> Fault {
        let tls = match fault::tls_error(error) {
            None if fault::is_broken(error) => {
                handshake::fault(&member.endpoint, &member.access).await
            }
            found => found,
        };
        let prefix = &self.config.prefix;
        fault::explain(error, tls, &member.endpoint, prefix, &member.access)
    }

    fn late(&self, member: &Member) -> String {
        let (endpoint, timeout) = (&member.endpoint, self.timeout);
        format!("etcd {endpoint} did not respond within {timeout:?}")
    }
}
