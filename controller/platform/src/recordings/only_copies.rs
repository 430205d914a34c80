//! Which edge has the only copy of which recordings and decks.

use std::collections::BTreeSet;

use longspan_api as api;
use longspan_proto::ids::NodeId;
use longspan_store::archive::Query;

use super::{Recordings, recording::Recording};
use crate::{
    Error,
    jobs::{Absent, placement::Edges},
    stores::{is_shared, places::Places},
};

/// The recordings that a warning names.
const NAMED: usize = 5;
/// The recordings that are checked for pending copies at once.
const PAGE: usize = 1_000;

impl Recording {
    /// `directory`: that of the edge, if it is known.
    fn is_only_on(&self, edge: &NodeId, directory: Option<&str>, places: &Places) -> bool {
        let (it, edges, directories) = (&self.progress, places.edges, self.directories());
        let own = it.recorders.iter().find(|recorder| recorder.edge == *edge);
        let is_in_directory = self.store.is_none()
            && (it.finished == 0 || it.bytes > 0)
            && directory.map_or(own.is_some(), |directory| directories.contains(&directory))
            && !places.has_other(&directories, edge);
        let mut others = it.recorders.iter().filter(|other| other.edge != *edge);
        let has_other_copy = match it.finished {
            0 => others.any(|other| other.is_done || self.is_healthy(other, edges)),
            _ => self.is_complete(),
        };
        let is_in_spool = own.is_some_and(|own| !own.is_done) && !has_other_copy;
        it.deleted_ms == 0 && (is_in_directory || is_in_spool)
    }
}

impl Recordings {
    /// One page of the recordings whose only copy is in an edge's directory or spool. A running edge that is drained
    /// also lists those of its directory that still get a copy elsewhere.
    pub async fn list_only_on(
        &self,
        edge: &NodeId,
        query: Query,
        limit: usize,
    ) -> Result<api::Recordings, Error> {
        let directory = self.stores.directories.read().await?.get(edge).cloned();
        let directory = directory.as_ref().map(|directory| directory.id.as_str());
        let edges = self.board.edges(Edges::clone);
        let absent = self.cx.backbone.inspect(Absent::of).await?;
        let places = Places::new(&edges, std::iter::empty(), &absent, 0);
        let own = directory.filter(|id| !is_shared(id, edge, &edges));
        let (mut pending, mut rest) = (BTreeSet::new(), query.clone());
        while let Some(own) = own
            && absent.drained.contains(edge)
            && pending.len() <= limit
        {
            let is_held = |recording: &Recording| recording.directories().contains(&own);
            let held = self.all.list(rest.clone(), PAGE, is_held).await?;
            let next = held.get(PAGE - 1).map(|(id, _)| id.clone());
            pending.extend(self.stores.pending_copies(held).await?);
            let Some(next) = next else { break };
            rest.below = next;
        }
        let is_wanted = |recording: &Recording| {
            pending.contains(&recording.id) || recording.is_only_on(edge, directory, &places)
        };
        // The database has to be searched whole, so it is left out where it cannot have any.
        let page = match own {
            Some(_) => self.all.list(query, limit + 1, is_wanted).await?,
            None => (self.all.read().await?.all().rev())
                .filter(|(id, recording)| {
                    is_wanted(recording) && super::matches(&query, id, recording)
                })
                .take(limit + 1)
                .map(|(id, recording)| (id.clone(), recording.clone()))
                .collect(),
        };
        self.page(page, limit).await
    }

    /// What would be lost with an edge's disk, if anything.
    pub async fn loss_with(&self, edge: &NodeId) -> Result<Option<String>, Error> {
        let page = self.list_only_on(edge, Query::default(), NAMED).await?;
        let name = |it: &api::Recording| format!("{} ({}/{})", it.id, it.tenant, it.room);
        let mut names = Vec::from_iter(page.recordings.iter().map(name)).join(", ");
        if page.next.is_some() {
            names += &format!(" and more (longspan recording ls --only-on {edge})");
        }
        let mut lost =
            Vec::from_iter((!names.is_empty()).then(|| format!("these recordings: {names}")));
        let decks = self.decks.list(None, None, Some(edge)).await?.len();
        if decks > 0 {
            lost.push(format!(
                "decks of slides ({decks}; longspan deck ls --only-on {edge})"
            ));
        }
        let lost = lost.join(", and of ");
        Ok((!lost.is_empty()).then(|| {
            format!(
                "{edge} has the only copy of {lost}; while it runs, longspan node retire waits for copies at other \
                 edges, and longspan recording move --from-edge {edge} --to STORE moves them to a bucket"
            )
        }))
    }

    /// The same, but only if its directory is not empty and not shared. Without an answer there is no warning.
    pub async fn loss_with_directory(&self, edge: &NodeId) -> Option<String> {
        self.stores.directories.read().await.ok()?.get(edge)?;
        self.stores.own_directory(edge).await.ok()??;
        self.loss_with(edge).await.ok()?
    }

    /// Whether it is certain that an edge has no only copy, and can upload its spools.
    pub async fn can_do_without(&self, edge: &NodeId) -> bool {
        let uploads = self.board.edges(|edges| {
            let report = edges
                .get(edge)
                .and_then(|edge| edge.report.as_ref())
                .filter(|it| !it.is_leaving);
            report.is_some_and(|it| {
                it.jobs
                    .iter()
                    .all(|job| job.spool_bytes == 0 || job.error.is_empty())
            })
        });
        uploads && self.loss_with(edge).await == Ok(None)
    }
}
