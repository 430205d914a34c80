//! Names the database for history, and keeps the [archive](longspan_store::archive) moving.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use longspan_api::{self as api, DatabaseRequest, DatabaseState, LimitUsage};
use longspan_clock::unix_ms;
use longspan_proto::{ids::NodeId, text::hex, time::Utc};
use longspan_store::{
    self as store, Author, Resource,
    archive::{Archive, Mark, Mover, Part, Setting},
    audit,
};
use longspan_topology::graph::country;
use metrics::{counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    Error,
    context::{Context, connection, reveal},
    recordings::recording::Recording,
    secrets::random,
};

/// The pause between two rounds that leave nothing to do.
const ROUND: Duration = Duration::from_secs(1);
/// How often history beyond the store's limits leaves it, and how often expired audit records are deleted.
const TRIM: Duration = Duration::from_secs(10);
const AUDIT_SWEEP: Duration = Duration::from_secs(600);
/// How long a request waits for a new leader's first round.
const FIRST_ROUND: Duration = Duration::from_secs(6);
/// Without a database, recordings are reported from this share of their limit: there must be time to set one up.
const EARLY_WARNING: f64 = 0.25;
/// How often the roles that can read the history are listed.
const READERS_INTERVAL: Duration = Duration::from_secs(10);
/// Roles that stand for anybody. Supabase's web API uses the last two.
const OPEN_ROLES: [&str; 3] = ["PUBLIC", "anon", "authenticated"];

/// See the [module](self).
pub struct Database {
    cx: Context,
    /// The result of the last round, with why the database has failed.
    health: watch::Sender<Option<Result<(), String>>>,
    readers: Mutex<Vec<String>>,
    /// Why this controller's file cannot be written.
    file_failure: Mutex<Option<String>>,
}

impl Database {
    pub(crate) fn new(cx: &Context) -> Database {
        describe_gauge!(
            "longspan_database_failing",
            "1 at the leader while the database for history is set and cannot be used."
        );
        describe_counter!(
            "longspan_history_dropped_total",
            "Classes, attendance lists and audit records that were deleted at a `limit` of the store, because the leader's file could not take them."
        );
        counter!("longspan_history_dropped_total", "limit" => audit::ROUTINE.name).increment(0);
        Database {
            cx: cx.clone(),
            health: watch::Sender::new(None),
            readers: Mutex::default(),
            file_failure: Mutex::default(),
        }
    }

    /// The history of all kinds.
    pub fn archive(&self) -> &Archive {
        &self.cx.archive
    }

    async fn setting(&self) -> Result<Option<Arc<Setting>>, Error> {
        Ok(self.archive().setting().read().await?.get(&()).cloned())
    }

    /// The use of the store's limits on the history that waits for the database. Without one they are meant to be full.
    pub(crate) async fn limits(&self) -> Result<Vec<LimitUsage>, Error> {
        if self.setting().await?.is_none() {
            return Ok(Vec::new());
        }
        let pools = self.archive().pools()?.into_iter();
        let usage = pools.map(|(pool, used)| LimitUsage::new(pool.name, None, used, pool.outbox));
        Ok(usage.collect())
    }

    /// The other controllers that have history in their files.
    async fn missing_parts(&self) -> Result<Vec<NodeId>, Error> {
        let parts = self.archive().parts().read().await?;
        let others = parts.all().map(|(owner, _)| owner.clone());
        Ok(others.filter(|it| *it != self.cx.settings.id).collect())
    }

    /// What is lost if this controller is removed.
    pub async fn loss_with(&self, controller: &NodeId) -> Result<Option<String>, Error> {
        let has_part = self.missing_parts().await?.contains(controller);
        Ok(has_part.then(|| {
            format!("{controller} has old classes or audit records in its file; start it, so that it hands them over")
        }))
    }

    /// Gives up the history of a controller that has been removed. Returns whether it had any.
    pub async fn forget(&self, controller: &NodeId, author: &Author) -> Result<bool, Error> {
        if !self.missing_parts().await?.contains(controller) {
            return Ok(false);
        }
        let forgotten = self.cx.change(|tx| {
            let had_part = self.archive().parts().delete(tx, controller)?.is_some();
            if had_part {
                tx.audit(author, Part::KIND, controller, "removed");
            }
            Ok(had_part)
        });
        forgotten.await
    }

    /// Where history goes, and what is wrong.
    pub async fn status(&self) -> Result<api::Database, Error> {
        let (setting, mut health) = (self.setting().await?, self.health.subscribe());
        let mut fullest = self.cx.leader.limits().await?;
        fullest.retain(|usage| usage.name == Recording::LIMIT.what && usage.tenant.is_none());
        fullest.extend(self.limits().await?);
        let fullest = fullest
            .into_iter()
            .max_by(|a, b| a.ratio().total_cmp(&b.ratio()));
        let (ratio, used) = fullest.map_or_else(Default::default, |usage| {
            let LimitUsage {
                used, limit, name, ..
            } = &usage;
            (usage.ratio(), format!("{used} of {limit} {name}"))
        });
        if setting.is_some() {
            let _ = timeout(FIRST_ROUND, health.wait_for(Option::is_some)).await;
        }
        let health = health
            .borrow()
            .clone()
            .unwrap_or(Err("no response yet".into()));
        let readers = setting
            .as_ref()
            .map_or_else(Vec::new, |_| self.readers.lock().clone());
        let (state, problem) = match (&setting, health) {
            (None, _) => {
                let advice = "set a database with longspan database set, or shorten the retention";
                let problem = format!("the store holds {used}; {advice}");
                (
                    DatabaseState::None,
                    (ratio >= EARLY_WARNING).then_some(problem),
                )
            }
            (_, Err(why)) => {
                let problem = format!("{why}; history waits in the store, which holds {used}");
                (DatabaseState::Unreachable, Some(problem))
            }
            (Some(setting), _) if setting.is_returning => (DatabaseState::Returning, None),
            _ => {
                let mark = self.archive().mark().read().await?.get(&()).cloned();
                let lost = mark.and_then(|mark| mark.lost).map(|(from_ms, to_ms)| {
                    let (from, to) = (Utc(from_ms), Utc(to_ms));
                    format!(
                        "it was restored from a backup, and lacks the history and erasures from {from} to {to}; repeat \
                         the erasures, then run longspan database set --force"
                    )
                });
                (
                    DatabaseState::Connected,
                    lost.or_else(|| exposure(&readers)),
                )
            }
        };
        let erasures = (self.archive().erasures().read().await?.all())
            .filter(|(_, erasure)| !erasure.is_final)
            .count();
        let missing = self.missing_parts().await?;
        let of_file = self.file_failure.lock().as_ref().map(|why| {
            format!("old history cannot be written to {why}; free up space or set store.history_file, or it will be deleted")
        });
        let of_parts = missing.first().map(|owner| {
            format!("lists lack old history until {owner} has handed over its file; if it is gone, run longspan node rm {owner} --force")
        });
        Ok(api::Database {
            state,
            problem: of_file.or(problem).or(of_parts),
            file_bytes: self.cx.settings.history.bytes(),
            url: setting.as_ref().map(|setting| setting.address.clone()),
            countries: setting
                .iter()
                .flat_map(|setting| setting.countries.clone())
                .collect(),
            waiting: self.archive().waiting()?,
            erasures,
            readers,
            changed_ms: setting.map(|setting| setting.changed_ms),
        })
    }

    /// Connects, creates the tables, and stores the setting. Repeating it changes nothing.
    pub async fn set(
        &self,
        request: &DatabaseRequest,
        author: &Author,
    ) -> Result<api::Database, Error> {
        let (url, before) = (request.url.trim(), self.setting().await?);
        let countries = parse_countries(request.countries.as_deref().unwrap_or_default())?;
        let marks = self.archive().mark();
        let mark = marks.read().await?.get(&()).cloned();
        let backbone = match (&before, mark.and_then(|mark| mark.claim.clone())) {
            (Some(before), _) => before.backbone.clone(),
            (None, Some(claim)) => claim,
            (None, None) => hex(&random::<16>()?),
        };
        let database = connection(url.into(), request.ca.clone(), backbone.clone()).await?;
        let unusable = |why: store::Error| {
            Error::Refused(format!(
                "cannot use {}: {}",
                database.address(),
                why.reason()
            ))
        };
        let owner = database.prepare().await.map_err(unusable)?;
        let readers = database.readers().await.map_err(unusable)?;
        let is_retry = before.is_none() && owner == backbone;
        if let Some(why) =
            obstacle(before.as_deref(), &owner, &countries).filter(|_| !request.force && !is_retry)
        {
            return Err(Error::Refused(why));
        } else if owner != backbone {
            if before.is_none() {
                // If the setting is not stored after the claim, a retry recognizes the database by this.
                let mark = Mark {
                    claim: Some(backbone.clone()),
                    ..Mark::default()
                };
                self.cx.change(|tx| Ok(marks.put(tx, &(), &mark)?)).await?;
            }
            database.claim().await.map_err(unusable)?;
        }
        let setting = Setting {
            sealed_url: self.cx.cipher().await?.seal(url)?.into(),
            address: database.address().into(),
            ca: request.ca.clone(),
            countries,
            backbone,
            is_returning: false,
            changed_ms: unix_ms(),
        };
        let is_same = match &before {
            Some(before) if !before.is_returning && owner == setting.backbone => {
                (&before.ca, &before.countries) == (&setting.ca, &setting.countries)
                    && reveal(&self.cx.secrets, before)
                        .await
                        .is_ok_and(|before| before == url)
            }
            _ => false,
        };
        let has_lost = (marks.read().await?.get(&())).is_some_and(|mark| mark.lost.is_some());
        if !is_same || (has_lost && request.force) {
            self.replace(
                before.as_deref(),
                Some(&setting),
                request.force,
                author,
                "set",
            )
            .await?;
        }
        *self.readers.lock() = readers;
        self.health.send_replace(Some(Ok(())));
        self.status().await
    }

    /// Has history moved back to the store; with `force` only forgets the database.
    pub async fn remove(&self, force: bool, author: &Author) -> Result<api::Database, Error> {
        let before = self.setting().await?;
        let before = before.ok_or_else(|| Error::Refused("no database is set".into()))?;
        if force {
            self.replace(Some(&before), None, true, author, "removed")
                .await?;
        } else if !before.is_returning {
            self.archive().check_fit().await?;
            let returning = Setting {
                is_returning: true,
                ..Setting::clone(&before)
            };
            self.replace(Some(&before), Some(&returning), false, author, "returning")
                .await?;
        }
        self.status().await
    }

    async fn replace(
        &self,
        before: Option<&Setting>,
        after: Option<&Setting>,
        accepts_loss: bool,
        author: &Author,
        action: &str,
    ) -> Result<(), Error> {
        let (setting, name) = (self.archive().setting(), after.or(before));
        let replaced = self.cx.change(|tx| {
            if setting.delete(tx, &())?.as_ref() != before {
                return Err(Error::Refused("the database was changed meanwhile".into()));
            }
            if accepts_loss || before.is_none() {
                self.archive().mark().delete(tx, &())?;
            }
            tx.audit(
                author,
                Setting::KIND,
                name.map_or("", |name| &name.address),
                action,
            );
            Ok(after.map_or(Ok(()), |after| setting.put(tx, &(), after))?)
        });
        replaced.await
    }

    /// Runs while this controller leads.
    pub(crate) async fn run(&self) {
        let sweeping = async {
            loop {
                sleep(AUDIT_SWEEP).await;
                if let Ok(now_ms) = self.cx.retention_ms().await
                    && let Err(why) = self.archive().delete_expired_audit(now_ms).await
                {
                    tracing::debug!(%why, "cannot delete expired audit records");
                }
            }
        };
        let listing = async {
            loop {
                if let Ok(readers) = self.archive().readers().await {
                    *self.readers.lock() = readers;
                }
                sleep(READERS_INTERVAL).await;
            }
        };
        tokio::join!(self.move_history(), sweeping, listing);
    }

    async fn move_history(&self) {
        let mut mover = Mover::new(
            self.archive().clone(),
            self.cx.author("history is back in the store"),
        );
        let mut erasures = self.archive().erasures().changes();
        let mut trimmed = Instant::now();
        loop {
            if trimmed.elapsed() >= TRIM {
                self.trim().await;
                trimmed = Instant::now();
            }
            let round = mover.round(unix_ms()).await;
            match &round {
                Ok(_) => self.report(Ok(())),
                Err(why @ (store::Error::Database(_) | store::Error::Unreadable(_))) => {
                    self.report(Err(why.reason()))
                }
                Err(why) => tracing::debug!(%why, "cannot move history"),
            }
            match round {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => drop(timeout(ROUND, erasures.changed()).await),
                Err(_) => sleep(ROUND).await,
            }
        }
    }

    async fn trim(&self) {
        let Ok(trimmed) = self.archive().trim().await else {
            return;
        };
        for (pool, count) in trimmed.dropped.into_iter().filter(|(_, count)| *count > 0) {
            counter!("longspan_history_dropped_total", "limit" => pool.name)
                .increment(count as u64);
            tracing::warn!(
                count,
                limit = pool.name,
                "the store is at a limit; the oldest history was deleted"
            );
        }
        *self.file_failure.lock() = trimmed.failure;
    }

    fn report(&self, health: Result<(), String>) {
        gauge!("longspan_database_failing").set(u8::from(health.is_err()));
        match (self.health.send_replace(Some(health.clone())), health) {
            (Some(Err(_)), Ok(())) => tracing::info!("the history database works again"),
            (None | Some(Ok(())), Err(why)) => {
                tracing::warn!(
                    why,
                    "cannot use the history database; history waits in the store"
                )
            }
            _ => {}
        }
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        gauge!("longspan_database_failing").set(0);
    }
}

/// A role for reports is no problem, but one that stands for anybody is.
fn exposure(readers: &[String]) -> Option<String> {
    let open = OPEN_ROLES
        .into_iter()
        .filter(|open| readers.iter().any(|role| role == open));
    let open = Vec::from_iter(open).join(", ");
    (!open.is_empty()).then(|| {
        format!("{open} can read the history, which names people; run REVOKE ALL ON longspan_history, longspan_meta FROM {open}")
    })
}

fn parse_countries(codes: &[String]) -> Result<Vec<String>, Error> {
    let codes = BTreeSet::from_iter(codes.iter().map(|code| code.trim().to_ascii_uppercase()));
    match codes.iter().find(|code| country(code).is_none()) {
        Some(code) => Err(Error::Invalid(format!(
            "a country must be two letters (ISO 3166-1 alpha-2), not {code:?}"
        ))),
        None => Ok(codes.into_iter().collect()),
    }
}

/// Why setting a database whose history is `owner`'s needs force.
fn obstacle(before: Option<&Setting>, owner: &str, countries: &[String]) -> Option<String> {
    let is_within = |stated: &[String]| {
        !countries.is_empty() && countries.iter().all(|country| stated.contains(country))
    };
    match before {
        Some(before) if owner.is_empty() => Some(format!(
            "this database has no history; restore a dump of {} into it first, or use force to start a new history",
            before.address
        )),
        Some(before) if owner == before.backbone => {
            let stated = &before.countries;
            (!stated.is_empty() && !is_within(stated)).then(|| {
                let stated = stated.join(",");
                format!("the history may have attendance that is confined to {stated}; state these countries, or use force")
            })
        }
        _ if owner.is_empty() => None,
        _ => Some(
            "this database has the history of another backbone, or of this one before its store was lost or the \
             database was removed; use force to take it over"
                .into(),
        ),
    }
}
