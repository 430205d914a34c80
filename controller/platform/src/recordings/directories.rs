//! Which edge has the only copy of which recordings and decks. An edge is down when it is removed, so its directory is remembered.

use longspan_api as api;
use longspan_proto::ids::NodeId;
use longspan_store::{BULK, Resource, archive::Query};
use serde::{Deserialize, Serialize};

use super::{Recordings, recording::Recording};
use crate::{Error, jobs::placement::Edges};

/// The recordings that a warning names.
const NAMED: usize = 5;

/// An edge's directory, while that has recordings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Directory {
    id: String,
}

impl Resource for Directory {
    const KIND: &str = "recording directory";
    const KEYS: &[&str] = &["recordings/directories/{}"];
    type Id = NodeId;
}

/// Whether another edge that responds has this directory.
fn is_shared(directory: &str, edge: &NodeId, edges: &Edges) -> bool {
    let mut others = edges.values().filter(|other| other.info.id != *edge);
    others.any(|other| other.is_present() && other.directory() == directory)
}

impl Recording {
    /// `directory`: that of the edge, if it is known.
    fn is_only_on(&self, edge: &NodeId, directory: Option<&str>, edges: &Edges) -> bool {
        let it = &self.progress;
        let own = it.recorders.iter().find(|recorder| recorder.edge == *edge);
        let is_in_directory = self.store.is_none()
            && (it.finished == 0 || it.bytes > 0)
            && directory.map_or(own.is_some(), |directory| directory == it.directory)
            && !is_shared(&it.directory, edge, edges);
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
    /// Stores what the edges report.
    pub(super) async fn note_directories(&self) -> Result<(), Error> {
        let changes: Vec<(NodeId, Option<Directory>)> = self.board.edges(|edges| {
            let known = self.directories.view()?;
            let reports = edges
                .iter()
                .filter_map(|(id, edge)| Some((id, edge.report.as_ref()?)));
            let usable = reports.filter(|(_, report)| !report.directory.is_empty());
            let changed = usable.filter_map(|(edge, report)| {
                let id = report.has_recordings.then_some(&report.directory);
                let is_new = known.get(edge).map(|known| &known.id) != id;
                is_new.then(|| (edge.clone(), id.map(|id| Directory { id: id.clone() })))
            });
            let gone = known.all().filter(|(edge, known)| {
                !edges.contains_key(*edge) && is_shared(&known.id, edge, edges)
            });
            let gone = gone.map(|(edge, _)| (edge.clone(), None));
            Ok::<_, Error>(changed.chain(gone).take(BULK).collect())
        })?;
        if changes.is_empty() {
            return Ok(());
        }
        let noted = self.cx.change(|tx| {
            for (edge, directory) in &changes {
                match directory {
                    Some(directory) => self.directories.put(tx, edge, directory)?,
                    None => drop(self.directories.delete(tx, edge)?),
                }
            }
            Ok(())
        });
        noted.await
    }

    /// One page of the recordings whose only copy is in an edge's directory or spool.
    pub async fn list_only_on(
        &self,
        edge: &NodeId,
        query: Query,
        limit: usize,
    ) -> Result<api::Recordings, Error> {
        let directory = self.directories.read().await?.get(edge).cloned();
        let directory = directory.as_ref().map(|directory| directory.id.as_str());
        let edges = self.board.edges(Edges::clone);
        let is_wanted = |recording: &Recording| recording.is_only_on(edge, directory, &edges);
        // The database has to be searched whole, so it is left out where it cannot have any.
        let page = match directory.filter(|id| !is_shared(id, edge, &edges)) {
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

    /// An edge's directory, unless another edge has it too.
    pub(super) async fn own_directory(&self, edge: &NodeId) -> Result<Option<String>, Error> {
        let stored = self.directories.read().await?.get(edge).cloned();
        Ok(self.board.edges(|edges| {
            let reported = || edges.get(edge).map(|edge| edge.directory());
            let id = stored
                .as_ref()
                .map(|stored| &*stored.id)
                .or_else(reported)?;
            (!is_shared(id, edge, edges)).then(|| id.to_owned())
        }))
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
        let directory = self.own_directory(edge).await?;
        let decks = (self.decks.read().await?.all())
            .filter(|(_, deck)| deck.is_listed() && deck.is_in(directory.as_ref()))
            .count();
        if decks > 0 {
            lost.push(format!(
                "decks of slides ({decks}; longspan deck ls --only-on {edge})"
            ));
        }
        let lost = lost.join(", and of ");
        Ok((!lost.is_empty()).then(|| {
            format!(
                "{edge} has the only copy of {lost}; while it runs, move them with longspan recording move \
                 --from-edge {edge} --to STORE"
            )
        }))
    }

    /// The same, but only if its directory is not empty and not shared. Without an answer there is no warning.
    pub async fn loss_with_directory(&self, edge: &NodeId) -> Option<String> {
        self.directories.read().await.ok()?.get(edge)?;
        self.own_directory(edge).await.ok()??;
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

    /// An edge has been removed.
    pub async fn forget_edge(&self, edge: &NodeId) -> Result<(), Error> {
        let forgotten = self.cx.change(|tx| Ok(self.directories.delete(tx, edge)?));
        forgotten.await.map(drop)
    }
}
