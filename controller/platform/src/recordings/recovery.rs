//! Brings back recordings that the controller's store has forgotten, as after a restore: those in progress from their
//! recorders, and the others from a scan of their store.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_api::RecordingScan;
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{StoredRecording, StoredRecordings, store_query::Request},
    ids::NodeId,
};
use longspan_store::{Author, Resource};

use super::{
    PREFIX, Recordings, of_room,
    recording::{MAX_MS, Progress, Recorder, Recording},
};
use crate::{
    Error,
    jobs::{Feature, placement::Edges},
    stores,
};

/// An older one may have been deleted while its recorder was out of reach.
const ADOPTED_MS: u64 = 2 * MAX_MS;
/// Recordings that are looked up or stored at once.
const CONCURRENT: usize = 8;

/// When a recording was created, Unix ms; none if this is no ID of one.
pub(super) fn created_ms(id: &str) -> Option<u64> {
    NodeId::new(id).ok()?;
    u64::from_str_radix(id.strip_prefix(PREFIX)?.get(..11)?, 16).ok()
}

impl Recording {
    /// What an edge has found. None if its names are invalid. Its recorders are done.
    fn found(found: &StoredRecording, directory: &str, now_ms: u64) -> Option<Recording> {
        let store = Some(found.store.clone()).filter(|name| !name.is_empty());
        let ended_ms = if found.continues { 0 } else { found.ended_ms };
        let recorder = |edge: &String| {
            Some(Recorder {
                edge: edge.parse().ok()?,
                country: found.country.clone(),
                since_ms: found.started_ms,
                until_ms: now_ms,
                is_done: true,
            })
        };
        Some(Recording {
            id: found.id.clone(),
            tenant: found.tenant.parse().ok()?,
            room: found.room.parse().ok()?,
            started_ms: found.started_ms,
            started_by: "unknown".into(),
            progress: Progress {
                ended_ms,
                country: found.country.clone(),
                directory: if store.is_none() { directory } else { "" }.into(),
                recorders: found.recorders.iter().filter_map(recorder).collect(),
                is_packed: found.is_packed,
                has_begun: true,
                needs_finish: ended_ms > 0,
                finished: found.finished,
                ..Progress::default()
            },
            store,
        })
    }

    /// Has an edge upload what its spool may still have.
    fn recall(&mut self, edge: &NodeId, edges: &Edges, now_ms: u64) {
        let recorders = &mut self.progress.recorders;
        if let Some(known) = edges.get(edge)
            && !recorders.iter().any(|it| it.edge == *edge && !it.is_done)
        {
            recorders.retain(|recorder| recorder.edge != *edge);
            recorders.push(Recorder {
                edge: edge.clone(),
                country: known.info.country.clone(),
                since_ms: now_ms,
                until_ms: now_ms,
                is_done: false,
            });
        }
    }
}

impl Recordings {
    /// Takes back the recordings whose jobs edges have lost before they were done.
    pub(super) async fn adopt_orphans(&self) -> Result<(), Error> {
        let now_ms = unix_ms();
        let mut orphans = self.board.edges(|edges| {
            let reports = edges
                .iter()
                .filter_map(|(id, edge)| Some((id, edge.report.as_ref()?)));
            let all = reports.flat_map(|(id, report)| {
                let recent = report
                    .orphans
                    .iter()
                    .filter(|it| it.started_ms + ADOPTED_MS > now_ms);
                recent.filter_map(|it| {
                    Some((id.clone(), Recording::found(it, &report.directory, now_ms)?))
                })
            });
            Vec::from_iter(all)
        });
        {
            let all = self.all.view()?;
            orphans.retain(|(edge, found)| {
                let recorders = all.get(&found.id).map(|known| &known.progress.recorders);
                !recorders.is_some_and(|all| all.iter().any(|it| it.edge == *edge && !it.is_done))
            });
        }
        let author = self.cx.author("an edge was recording it");
        for (edge, found) in orphans {
            let adopted = self.cx.change(|tx| {
                let mut recording = self
                    .all
                    .get(tx, &found.id)?
                    .unwrap_or_else(|| found.clone());
                self.board
                    .edges(|edges| recording.recall(&edge, edges, now_ms));
                let all = self.all.scan(tx)?;
                let mut others = of_room(&all, &found.name()).filter(|other| other.id != found.id);
                if others.any(|other| other.progress.ended_ms == 0) {
                    recording.end(now_ms, now_ms);
                }
                let name = format!("{} of {}", found.id, found.name());
                tx.audit(&author, Recording::KIND, name, "recovered");
                self.save(tx, &recording)
            });
            if let Err(why) = adopted.await {
                tracing::debug!(%why, recording = found.id, "cannot recover a recording");
            }
        }
        Ok(())
    }

    /// One step of the search for recordings in a store, or in the edges' directories. `after`: where the last one ended.
    pub async fn scan(
        &self,
        store: Option<&str>,
        after: &str,
        author: &Author,
    ) -> Result<RecordingScan, Error> {
        let (bucket, settings) = match store {
            None => (None, None),
            Some(name) => {
                let (cipher, name) = (self.cx.cipher().await?, name.to_owned());
                let all = self.stores.buckets.read().await?;
                let store = all.get(&name).map(|store| store.settings.clone());
                let store = store
                    .ok_or_else(|| Error::NotFound(format!("store {}", name.escape_debug())))?;
                let bucket = stores::bucket(&all, Some(&name), Some(&cipher));
                (bucket.map_err(Error::Unavailable)?, Some(store))
            }
        };
        self.board.await_reports(&self.cx.backbone).await?;
        // Each place has an edge that can read it. A bucket is the one place without a name.
        let places: BTreeMap<String, (NodeId, String)> =
            self.board.edges(|edges| match &settings {
                Some(store) => {
                    let edge = stores::surveyor(edges, &store.country);
                    BTreeMap::from_iter(
                        edge.map(|edge| (String::new(), (edge, store.country.clone()))),
                    )
                }
                None => {
                    let able = edges
                        .values()
                        .filter(|edge| edge.is_present() && !edge.directory().is_empty());
                    able.map(|edge| {
                        (
                            edge.directory().into(),
                            (edge.info.id.clone(), edge.info.country.clone()),
                        )
                    })
                    .collect()
                }
            });
        let (place, path) = after.split_once('/').unwrap_or_default();
        let mut remaining = places.range(place.to_owned()..);
        let Some((directory, (edge, country))) = remaining.next() else {
            return Err(Error::Unavailable(
                "no edge that can scan it is connected".into(),
            ));
        };
        let survey = async |request| {
            let reply = self.stores.survey(edge, bucket.clone(), request).await;
            reply.map_err(|why| Error::Unavailable(format!("{edge}: {why}")))
        };
        let path = if directory == place { path } else { "" };
        let mut listed = survey(Request::ListAfter(path.into())).await?;
        let owner = settings.as_ref().and_then(|store| store.tenant.as_ref());
        listed.recordings.retain_mut(|found| {
            found.started_ms = created_ms(&found.id).unwrap_or(0);
            found.started_ms > 0 && owner.is_none_or(|owner| *owner == found.tenant)
        });
        let mut scan = RecordingScan {
            found: listed.recordings.len() as u64,
            added: Vec::new(),
            next: match listed.next.as_str() {
                "" => remaining.next().map(|(next, _)| format!("{next}/")),
                path => Some(format!("{directory}/{path}")),
            },
        };
        let mut unknown = StoredRecordings::default();
        let mut changed = Vec::new();
        for mut found in listed.recordings {
            (found.store, found.country) = (store.unwrap_or_default().into(), country.clone());
            let Some(known) = self.all.find(&found.id, "").await? else {
                unknown.recordings.push(found);
                continue;
            };
            // Somebody has copied it from a directory that no edge has.
            let it = &known.progress;
            let is_stored = it.finished > 0 && it.deleted_ms == 0 && known.store.is_none();
            if store.is_none() && is_stored && !places.contains_key(&it.directory) {
                let relocate = |recording: &mut Recording| {
                    recording.progress.directory.clone_from(directory);
                    recording.progress.needs_finish = true;
                    Ok(())
                };
                self.change(&known, relocate, author, "recovered").await?;
                scan.added.push(found.id);
            }
        }
        let (described, now_ms) = (survey(Request::Describe(unknown)).await?, unix_ms());
        for found in described
            .recordings
            .iter()
            .filter(|it| !it.recorders.is_empty())
        {
            let Some(mut recording) = Recording::found(found, directory, now_ms) else {
                continue;
            };
            let recorders = found.recorders.iter().filter(|_| found.finished == 0);
            for edge in recorders.filter_map(|edge| edge.parse().ok()) {
                self.board
                    .edges(|edges| recording.recall(&edge, edges, now_ms));
            }
            changed.push(recording);
        }
        scan.added
            .extend(changed.iter().map(|recording| recording.id.clone()));
        let adds = Vec::from_iter(
            changed
                .iter()
                .map(|found| Box::pin(self.add(found, author))),
        );
        stream::iter(adds)
            .buffer_unordered(CONCURRENT)
            .try_collect::<()>()
            .await?;
        self.board.wake();
        Ok(scan)
    }

    async fn add(&self, found: &Recording, author: &Author) -> Result<(), Error> {
        let added = self.cx.change(|tx| {
            // It may have been recovered or deleted meanwhile.
            if self
                .all
                .get(tx, &found.id)?
                .is_some_and(|known| known.has_work())
            {
                return Ok(());
            }
            let name = format!("{} of {}", found.id, found.name());
            tx.audit(author, Recording::KIND, name, "recovered");
            self.save(tx, found)
        });
        added.await
    }
}
