//! Where recordings and decks are kept: in buckets, or in the edges' directories.
//!
//! * `store`: a bucket's settings; `changes`: sets and removes them; `directories`; [`moves`]: from one place to another.
//! * [`places`]: which directories last; [`copies`]: keeps two of them; `pending`: what still gets a copy.

mod changes;
pub mod copies;
mod directories;
pub mod moves;
mod pending;
pub mod places;
mod store;

use std::time::Duration;

use longspan_api::RecordingStore;
use longspan_proto::{
    control::{Bucket, StoreQuery, StoreReply, answer::Reply, query, store_query::Request},
    ids::NodeId,
};
use longspan_store::{BULK, Collection};

use self::{directories::Directory, places::Places};
pub(crate) use self::{
    directories::is_shared,
    store::{Store, bucket, bucket_of, choose, countries, parse, surveyor},
};
use crate::{
    Error,
    context::Context,
    jobs::{Absent, Board},
};

/// How long an edge may take for a request about a store. It gives up a second earlier.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(6);

/// See the [module](self).
#[derive(Clone)]
pub struct Stores {
    cx: Context,
    pub(crate) board: Board,
    pub(crate) buckets: Collection<Store>,
    pub(crate) directories: Collection<Directory>,
}

impl Stores {
    pub(crate) fn new(cx: &Context, board: &Board) -> Stores {
        Stores {
            cx: cx.clone(),
            board: board.clone(),
            buckets: cx.leader.collection(),
            directories: cx.leader.collection(),
        }
    }

    /// All stores, without their secrets.
    pub async fn list(&self) -> Result<Vec<RecordingStore>, Error> {
        let stores = self.buckets.read().await?;
        Ok(stores
            .all()
            .map(|(_, store)| store.settings.clone())
            .collect())
    }

    /// Has an edge make requests to a bucket, or to its directory.
    pub(crate) async fn survey(
        &self,
        edge: &NodeId,
        bucket: Option<Bucket>,
        request: Request,
    ) -> Result<StoreReply, String> {
        let request = Some(request);
        let query = query::Request::Store(StoreQuery { bucket, request });
        match self.cx.backbone.query(edge, query, SURVEY_TIMEOUT).await? {
            Reply::Store(reply) => Ok(reply),
            _ => Err("its reply is invalid".into()),
        }
    }

    /// Fails unless an edge can use the bucket, or there is none to try it.
    async fn test(
        &self,
        store: &Store,
        secret_key: &str,
    ) -> Result<(Option<String>, Option<&'static str>), Error> {
        self.board.await_reports(&self.cx.backbone).await?;
        let Some(edge) = self
            .board
            .edges(|edges| surveyor(edges, &store.settings.country))
        else {
            return Ok((
                None,
                Some("the bucket was not tested: no edge is connected"),
            ));
        };
        let bucket = Some(store.bucket(secret_key.into()));
        let reply = self.survey(&edge, bucket, Request::Test(true)).await;
        let reply = reply.map_err(|why| {
            Error::Refused(format!(
                "{edge} cannot use this bucket: {why}; to set it anyway, use --skip-test"
            ))
        })?;
        let warning = "the bucket keeps versions, so deleting a recording frees no space and leaves it readable; add a lifecycle \
                       rule that expires noncurrent versions";
        Ok((Some(edge.into()), reply.is_versioned.then_some(warning)))
    }

    /// Stores the directories that edges report.
    pub(crate) async fn note_directories(&self) -> Result<(), Error> {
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

    /// Looks at all directories. Do not call the board meanwhile.
    pub(crate) fn places<T>(
        &self,
        absent: &Absent,
        look: impl FnOnce(&Places) -> T,
    ) -> Result<T, Error> {
        self.board.edges(|edges| {
            let known = self.directories.view()?;
            let known = known
                .all()
                .map(|(edge, directory)| (edge, directory.id.as_str()));
            Ok(look(&Places::new(
                edges,
                known,
                absent,
                longspan_clock::unix_ms(),
            )))
        })
    }

    /// The same outside a round of jobs.
    pub(crate) async fn with_places<T>(&self, look: impl FnOnce(&Places) -> T) -> Result<T, Error> {
        drop(self.directories.read().await?);
        self.places(&self.cx.backbone.inspect(Absent::of).await?, look)
    }

    /// An edge's directory, unless another edge has it too.
    pub(crate) async fn own_directory(&self, edge: &NodeId) -> Result<Option<String>, Error> {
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

    /// An edge has been removed.
    pub async fn forget_edge(&self, edge: &NodeId) -> Result<(), Error> {
        let forgotten = self.cx.change(|tx| Ok(self.directories.delete(tx, edge)?));
        forgotten.await.map(drop)
    }
}
