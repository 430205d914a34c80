//! Stores the recordings that edges have started, continued or stopped without a controller. A room action and a job's
//! report can each come first, and again.

use futures_util::{FutureExt, StreamExt, stream};
use longspan_clock::unix_ms;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{RecorderReport, RoomAction, room_action::Change},
    ids::{NodeId, RoomName, Tenant},
    time::Utc,
};
use longspan_store::{Author, Limit, Resource, Table};
use serde::{Deserialize, Serialize};

use super::{
    Recordings,
    outage::REPORTS_AWAITED_MS,
    recording::{Facts, MAX_MS, Outage, Progress, Recording},
    recovery::created_ms,
};
use crate::{
    Error,
    jobs::Feature,
    stores::{self, Store},
};

/// A recording that began longer ago is not adopted. Edges have deleted its spools by then.
const ADOPTED_MS: u64 = 10 * 24 * 3_600_000;
/// Reports that are stored at once.
const CONCURRENT: usize = 16;

/// That a recording has been adopted. It outlasts the recording, so that no late message brings a deleted one back.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Receipt {
    tenant: Tenant,
    started_ms: u64,
    /// The audit log has its stop.
    is_stopped: bool,
}

impl Resource for Receipt {
    const KIND: &str = "recording receipt";
    const KEYS: &[&str] = &["recordings/receipts/{}"];
    const LIMIT: Limit = Limit::shared(
        200_000,
        "recordings from outages",
        "each counts for ten days",
    );
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.tenant.clone())
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        self.started_ms + ADOPTED_MS + MAX_MS < now_ms
    }
}

/// How a report has arrived.
#[derive(Clone, Copy, PartialEq)]
enum Source<'a> {
    Job,
    Start,
    /// With the action's actor.
    Stop(&'a str),
}

impl Recordings {
    /// Applies the start or stop of a recording, once. Only [`Error::Unavailable`] is worth a retry.
    pub async fn record_action(&self, action: &RoomAction) -> Result<(), Error> {
        let invalid = || Error::Invalid("the action does not describe a recording".into());
        let report: RecorderReport =
            serde_json::from_str(&action.details).map_err(|_| invalid())?;
        let (id, source) = match &action.change {
            // It only asks other edges to record.
            Some(Change::StartRecording(_)) if report.since_ms == 0 => return Ok(()),
            Some(Change::StartRecording(id)) => (id, Source::Start),
            Some(Change::StopRecording(id)) => (id, Source::Stop(&action.actor)),
            _ => return Err(invalid()),
        };
        let report = RecorderReport {
            id: id.clone(),
            tenant: action.tenant.clone(),
            room: action.room.clone(),
            ..report
        };
        let edge = action.edge.parse().map_err(|_| invalid())?;
        self.adopt(&edge, &report, source)
            .await
            .inspect(|()| self.board.wake())
    }

    /// Takes the reports of all jobs. Returns the rooms for which that has to be repeated.
    pub(super) async fn adopt_reported(&self) -> Result<Vec<RoomName>, Error> {
        let news = self.board.edges(|edges| {
            let (all, mut news) = (self.all.view()?, Vec::new());
            let facts = Facts {
                now_ms: unix_ms(),
                room: &RoomActivity::default(),
                edges,
                absent: &Default::default(),
                webhooks: &[],
            };
            for (id, edge) in edges.iter().filter(|(_, edge)| !edge.is_lost) {
                let jobs = edge.report.iter().flat_map(|report| &report.jobs);
                for report in jobs.filter_map(|job| job.recorder.as_ref()) {
                    let is_new = all.get(&report.id).map_or(!report.is_assigned, |known| {
                        let mut merged = Recording::clone(known);
                        merged.merge_report(id, report, &facts);
                        merged != **known
                    });
                    news.extend(is_new.then(|| (id.clone(), report.clone())));
                }
            }
            Ok::<_, Error>(news)
        })?;
        let adoptions = Vec::from_iter(news.into_iter().map(|(edge, report)| {
            async move {
                let why = self.adopt(&edge, &report, Source::Job).await.err()?;
                tracing::debug!(%why, recording = report.id, "cannot adopt a recording");
                room_of(&report).filter(|_| matches!(why, Error::Unavailable(_)))
            }
            .boxed()
        }));
        let failed: Vec<_> = stream::iter(adoptions)
            .buffer_unordered(CONCURRENT)
            .collect()
            .await;
        Ok(failed.into_iter().flatten().collect())
    }

    async fn adopt(
        &self,
        edge: &NodeId,
        report: &RecorderReport,
        source: Source<'_>,
    ) -> Result<(), Error> {
        let (id, now_ms) = (&report.id, unix_ms());
        let plausible = now_ms.saturating_sub(ADOPTED_MS)..now_ms + MAX_MS;
        let is_valid = created_ms(id).is_some()
            && plausible.contains(&report.started_ms)
            && report.since_ms.max(report.ended_ms) < plausible.end;
        let name = &room_of(report).filter(|_| is_valid).ok_or_else(|| {
            Error::Invalid("the recording is too old, or has an invalid name or time".into())
        })?;
        let (room, erased) = (
            &self.cx.backbone.activity(name).await?,
            self.erased_users(name, report.started_ms).await?,
        );
        let author = |identity: &str, at_ms| {
            // A complete erasure has forgotten whom it concerned.
            let is_erased = erased
                .iter()
                .flatten()
                .any(|it| it.is_empty() || it == identity);
            author(if is_erased { "(erased)" } else { identity }, edge, at_ms)
        };
        // A new one does not depend on the database.
        let has_receipt = self.receipts.read().await?.get(id).is_some();
        let found = match has_receipt || report.starter.is_none() {
            true => self.all.find(id, "").await?,
            false => None,
        };
        let adopted = self.cx.change_state(|tx| {
            let (receipt, audited) = (self.receipts.get(tx, id)?, format!("{id} of {name}"));
            let known = (self.all.get(tx, id)?).or_else(|| found.as_deref().cloned());
            // A tenant that was never created can have recordings that a controller has started.
            let is_erased =
                erased.is_none() && known.as_ref().is_none_or(|it| it.progress.deleted_ms > 0);
            let mut recording = match (&known, &report.starter, source) {
                (Some(known), ..) if known.name() == *name => known.clone(),
                (None, Some(_), Source::Job) if is_erased || receipt.is_some() => {
                    deleted(name, report, now_ms)
                }
                (None, Some(starter), Source::Job | Source::Start)
                    if !is_erased && receipt.is_none() =>
                {
                    self.tenants.require(tx, &name.tenant)?;
                    self.use_policy(tx, name)?;
                    let mut new =
                        started(name, report, room, &*self.stores.buckets.scan(tx)?, now_ms);
                    if !starter.is_empty() {
                        let author = author(starter, report.started_ms);
                        tx.audit(&author, Recording::KIND, &audited, "started");
                        new.started_by = author.owner;
                    }
                    new
                }
                _ => return Ok(()),
            };
            let webhooks = &self.webhooks.ids(&name.tenant)?;
            self.board.edges(|edges| {
                let absent = &Default::default();
                let facts = &Facts {
                    now_ms,
                    room,
                    edges,
                    absent,
                    webhooks,
                };
                match source {
                    Source::Job => recording.merge_report(edge, report, facts),
                    Source::Start => recording.add_recorder(edge, report, facts),
                    Source::Stop(_) => recording.merge_end(report, facts),
                }
            });
            let mut receipt = receipt.unwrap_or_else(|| Receipt {
                tenant: name.tenant.clone(),
                started_ms: recording.started_ms,
                is_stopped: false,
            });
            match source {
                // The class in which it was stopped is over.
                Source::Stop(_) if !report.is_stopped => {
                    recording.progress.blocks_policy &=
                        report.ended_ms < recording.progress.ended_ms;
                }
                Source::Stop(actor) if !receipt.is_stopped && !is_erased => {
                    let author = author(actor, report.ended_ms);
                    tx.audit(&author, Recording::KIND, &audited, "stopped");
                    receipt.is_stopped = true;
                }
                _ => {}
            }
            match known {
                _ if is_erased => {}
                Some(_) => self.receipts.put_beyond_limit(tx, id, &receipt)?,
                None => self.receipts.put(tx, id, &receipt)?,
            }
            if known.as_ref() == Some(&recording) {
                return Ok(());
            }
            match self.save(tx, &recording) {
                // At the limit of recordings. What exists is kept.
                Err(Error::Refused(_)) => {
                    recording.end(now_ms, now_ms);
                    self.save(tx, &recording)
                }
                saved => saved,
            }
        });
        adopted.await
    }

    /// Who has been erased from a room since this time; none: the room or its tenant has been. An erasure is kept until a
    /// day after the last node has applied it.
    async fn erased_users(
        &self,
        name: &RoomName,
        since_ms: u64,
    ) -> Result<Option<Vec<String>>, Error> {
        let is_other_tenant = match self.tenants.get(&name.tenant).await {
            Err(Error::NotFound(_)) => true,
            tenant => tenant?.created_ms > since_ms && name.tenant != Tenant::default_tenant(),
        };
        let erasures = self.erasures.since(name, since_ms, &[]).await?;
        let identities: Option<_> = erasures.into_iter().map(|it| it.identity).collect();
        Ok(identities.filter(|_| !is_other_tenant))
    }
}

fn room_of(report: &RecorderReport) -> Option<RoomName> {
    Some(RoomName {
        tenant: report.tenant.parse().ok()?,
        room: report.room.parse().ok()?,
    })
}

fn author(identity: &str, edge: &NodeId, at_ms: u64) -> Author {
    let identity = identity.chars().filter(|c| !c.is_control()).take(256);
    Author {
        owner: format!("user:{}", String::from_iter(identity)),
        reason: format!("at {edge} without a controller, {}", Utc(at_ms)),
    }
}

/// A recording in its recorder's directory.
fn described(name: &RoomName, report: &RecorderReport) -> Recording {
    Recording {
        id: report.id.clone(),
        tenant: name.tenant.clone(),
        room: name.room.clone(),
        started_ms: report.started_ms,
        started_by: "policy".into(),
        store: None,
        progress: Progress {
            country: report.country.clone(),
            directory: report.directory.clone(),
            residency: report.residency.iter().cloned().collect(),
            is_packed: true,
            ..Progress::default()
        },
    }
}

/// If no store is within its residency any more, it stays in the directory.
fn started(
    name: &RoomName,
    report: &RecorderReport,
    room: &RoomActivity,
    stores: &Table<Store>,
    now_ms: u64,
) -> Recording {
    let mut new = described(name, report);
    if let Ok(Some(store)) =
        stores::choose(stores, &name.tenant, &new.confined(room), &report.country)
    {
        new.store = Some(store.name.clone());
        (new.progress.country, new.progress.directory) = (store.country.clone(), String::new());
    }
    new.progress.outage = Some(Outage {
        awaited_until_ms: now_ms + REPORTS_AWAITED_MS,
        ..Outage::default()
    });
    new
}

/// It is never listed, and only has its spools deleted.
fn deleted(name: &RoomName, report: &RecorderReport, now_ms: u64) -> Recording {
    let mut recording = described(name, report);
    recording.end(now_ms, now_ms);
    recording.delete(now_ms);
    recording
}
