//! Keeps a node's usage in memory and in a file until the controller has counted it.

use std::{fs, io, path::PathBuf, sync::Arc};

use futures_util::future::BoxFuture;
use longspan_clock::unix_ms;
use longspan_files::{Readers, replace};
use longspan_proto::control::{answer::Reply, query::Request};
use longspan_relay::node::{self, Handle};
use longspan_telemetry::{Observer, usage::Backlog};
use metrics::{Unit, counter, describe_counter};
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

use super::FLUSH;

/// In `data.dir`.
const FILE_NAME: &str = "usage";

pub struct Usage {
    backlog: Mutex<Backlog>,
    file: Option<PathBuf>,
    grown: Notify,
    /// The node has produced its last rows.
    pub is_final: CancellationToken,
    collected: Notify,
}

impl Usage {
    /// Continues with what the node's last process has left.
    pub fn open(node: &node::Config) -> Arc<Usage> {
        describe_counter!(
            "longspan_usage_lost_total",
            Unit::Count,
            "Batches of up to five minutes of usage that were dropped before a controller counted them."
        );
        counter!("longspan_usage_lost_total").increment(0);
        let file = node.data_dir.as_ref().map(|dir| dir.join(FILE_NAME));
        let stored = file.as_ref().and_then(|file| {
            let decode = |it: Vec<u8>| Backlog::decode(node.boot.0, &it).map_err(io::Error::other);
            let backlog = fs::read(file).and_then(decode).inspect_err(|why| {
                if why.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(file = %file.display(), %why, "cannot read uncounted usage; it is lost");
                }
            });
            backlog.ok()
        });
        Arc::new(Usage {
            backlog: Mutex::new(stored.unwrap_or_else(|| Backlog::new(node.boot.0))),
            file,
            grown: Notify::new(),
            is_final: CancellationToken::new(),
            collected: Notify::new(),
        })
    }

    /// Adds the usage in the node's rows.
    pub fn observer(self: Arc<Self>) -> Observer {
        Box::new(move |rows| {
            self.backlog().add(rows);
            self.grown.notify_one();
        })
    }

    /// Answers the controller and writes the file; for the last time after `stop`.
    pub fn run(self: Arc<Self>, node: Handle, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let too_late = async {
                stop.cancelled().await;
                sleep(FLUSH).await;
            };
            tokio::select! {
                () = self.answer(node) => {}
                () = self.keep_file(&stop) => {}
                () = too_late => {}
            }
        })
    }

    /// Returns when the controller has counted the node's last usage.
    pub async fn counted(&self) {
        self.is_final.cancelled().await;
        while !self.backlog().is_empty() {
            self.collected.notified().await;
        }
    }

    async fn answer(&self, node: Handle) {
        let mut queries = node.queries_for(|it| matches!(it, Request::Backlog(_)));
        while let Some(query) = queries.recv().await {
            if let Request::Backlog(request) = &query.request {
                let mut page = self.backlog().next_page(&request.counted);
                // The controller then asks again at once, and so says that it has counted them.
                page.has_more |= self.is_final.is_cancelled();
                self.collected.notify_one();
                query.responder.reply(Reply::Backlog(page));
            }
        }
        // The file is still to be written.
        std::future::pending().await
    }

    async fn keep_file(&self, stop: &CancellationToken) {
        let (mut is_last, mut is_failing) = (false, false);
        while !is_last {
            is_last = stop
                .run_until_cancelled(self.grown.notified())
                .await
                .is_none();
            let Some(file) = self.file.clone() else {
                continue;
            };
            let content = self.backlog().encode();
            let written = spawn_blocking(move || replace(&file, &content, Readers::Owner)).await;
            let error = written.ok().and_then(Result::err);
            if let Some(why) = error.as_ref().filter(|_| !is_failing) {
                tracing::warn!(%why, "cannot write usage; it is kept in memory until a controller has counted it");
            }
            is_failing = error.is_some();
        }
    }

    /// The backlog, within its limits.
    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        let mut backlog = self.backlog.lock();
        if let batches @ 1.. = backlog.trim(unix_ms()) {
            counter!("longspan_usage_lost_total").increment(batches as u64);
            tracing::warn!(
                batches,
                "no controller has collected usage for too long; the oldest is lost"
            );
        }
        backlog
    }
}
