//! Produces a node's telemetry, and answers the controller's queries for it.

mod backbone;
mod export;
mod stored;
mod usage;

use std::{io, sync::Arc, time::Duration};

use longspan_clock::unix_ms;
use longspan_proto::control::{answer::Reply, query::Request};
use longspan_relay::node::{self, Handle};
use longspan_task::essential;
use longspan_telemetry::{Config, INTERVAL, Observer, Row, Sink};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{backbone::Backbone, usage::Usage};
pub use self::{export::Collector, stored::StoredLogs};

/// How often links and the delay of tasks are sampled.
const SAMPLE: Duration = Duration::from_millis(250);
/// How long a node that stops waits for its last rows to be written, and again to be exported.
const FLUSH: Duration = Duration::from_secs(1);
/// Queries that read the disk at once. Further ones wait in the node's queue.
const MAX_READS: usize = 2;

/// Returns the rows of the `span_ms` before `at_ms`, given in that order: `(at_ms, span_ms)`.
pub type Source = Box<dyn FnMut(u64, u64) -> Vec<Row> + Send>;

/// The telemetry of a node that does not run yet.
pub struct Telemetry {
    /// They see every row as it is produced, even if it cannot be written.
    observers: Vec<Observer>,
    /// The role's own rows, beside those of the forwarding node.
    pub sources: Vec<Source>,
    files: Option<Config>,
    usage: Arc<Usage>,
    stop: CancellationToken,
    collector: Option<Collector>,
    identity: longspan_telemetry::Node,
}

impl Telemetry {
    /// Without `files` nothing is kept on disk, and without `collector` nothing is exported.
    pub fn new(
        node: &node::Config,
        files: Option<Config>,
        collector: Option<Collector>,
    ) -> Telemetry {
        let usage = Usage::open(node);
        Telemetry {
            observers: vec![usage.clone().observer()],
            usage,
            stop: CancellationToken::new(),
            sources: Vec::new(),
            collector,
            files,
            identity: longspan_telemetry::Node {
                boot: node.boot.0,
                country: node.country.clone(),
                ..Default::default()
            },
        }
    }

    /// When it is polled, the node produces its last rows. It returns when the controller has counted their usage.
    pub fn hand_over(&self) -> impl Future<Output = ()> + use<> {
        let (stop, usage) = (self.stop.clone(), self.usage.clone());
        async move {
            stop.cancel();
            usage.counted().await;
        }
    }

    /// Produces rows while `role` runs, and once more when it has stopped.
    pub fn during<F: Future<Output = ()>>(
        mut self,
        node: Handle,
        role: F,
    ) -> io::Result<impl Future<Output = ()> + use<F>> {
        let export = self.collector.map(|collector| {
            let (observer, export) = collector.start(node.id().to_string());
            self.observers.push(observer);
            essential("record export", export)
        });
        let sink = Sink::start(self.files, self.observers)?;
        let (sink, stop) = (Arc::new(sink), self.stop);
        let answer = essential("record queries", answer(node.clone(), sink.clone()));
        let (produced, is_final) = (CancellationToken::new(), self.usage.is_final.clone());
        let usage = essential("usage", self.usage.run(node.clone(), produced.clone()));
        let backbone = Backbone::new(node, self.identity);
        let produce = produce(backbone, self.sources, sink, stop.clone());
        Ok(async move {
            tokio::spawn(stop.clone().run_until_cancelled_owned(answer));
            let export = export.map(tokio::spawn);
            let producing = tokio::spawn(async move {
                essential("records", produce).await;
                is_final.cancel();
            });
            let usage = tokio::spawn(usage);
            role.await;
            stop.cancel();
            let _ = producing.await;
            produced.cancel();
            let _ = usage.await;
            if let Some(export) = export {
                let _ = timeout(FLUSH, export).await;
            }
        })
    }
}

async fn produce(
    mut backbone: Backbone,
    mut sources: Vec<Source>,
    sink: Arc<Sink>,
    stop: CancellationToken,
) {
    let interval_ms = INTERVAL.as_millis() as u64;
    let (mut began, mut began_ms, mut is_last) = (Instant::now(), unix_ms(), false);
    while !is_last {
        let due = Instant::now() + SAMPLE;
        is_last = stop.run_until_cancelled(sleep_until(due)).await.is_none();
        let at_ms = unix_ms();
        backbone.sample(at_ms, due.elapsed());
        // By the wall clock, so that the spans of all nodes line up.
        if is_last || at_ms / interval_ms != began_ms / interval_ms {
            let span_ms = began.elapsed().as_millis() as u64;
            (began, began_ms) = (Instant::now(), at_ms);
            let mut rows = backbone.take(at_ms, span_ms);
            rows.extend(sources.iter_mut().flat_map(|take| take(at_ms, span_ms)));
            sink.push(at_ms, rows);
        }
    }
    let _ = spawn_blocking(move || sink.flush(FLUSH)).await;
}

async fn answer(node: Handle, sink: Arc<Sink>) {
    let mut queries = node
        .queries_for(|request| matches!(request, Request::Records(_) | Request::EraseRecords(_)));
    let mut reads = JoinSet::new();
    while let Some(query) = queries.recv().await {
        if reads.len() >= MAX_READS {
            reads.join_next().await;
        }
        let sink = sink.clone();
        reads.spawn_blocking(move || {
            let reply = match query.request {
                Request::Records(request) => sink.read(&request).map(Reply::Records),
                Request::EraseRecords(all) => {
                    (sink.erase(all.erasures)).map(|()| Reply::Done(Default::default()))
                }
                _ => return,
            };
            query.responder.reply(reply.unwrap_or_else(Reply::Error));
        });
    }
}
