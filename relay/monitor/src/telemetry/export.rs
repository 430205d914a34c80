//! Posts rows to the operator's collector (OTLP/HTTP).

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, Uri, header, header::HeaderValue};
use http_body_util::Full;
use longspan_http::{Client, Options};
use longspan_telemetry::{Observer, Row, otlp};
use metrics::counter;
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// Requests that wait for the collector: five minutes of a node with a thousand users. Further ones are lost.
const QUEUE: usize = 32;
/// Rows in one request, which stays below the 4 MB that collectors accept.
const MAX_ROWS: usize = 4_000;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses before a request is sent again. After the last attempt its rows are lost.
const PAUSES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(10),
    Duration::from_secs(60),
];

/// Where rows are posted.
pub struct Collector {
    /// An `http://` or `https://` URL.
    pub url: Uri,
    /// The `Authorization` header of the requests.
    pub authorization: Option<HeaderValue>,
}

fn lose(rows: usize) {
    counter!("longspan_records_lost_total", "to" => "otlp").increment(rows as u64);
}

impl Collector {
    /// The observer that queues rows, and the task that posts them until the observer is dropped.
    pub(super) fn start(self, node: String) -> (Observer, impl Future<Output = ()>) {
        lose(0);
        let (queue, mut batches) = mpsc::channel::<Vec<Row>>(QUEUE);
        let observer = move |rows: &[Row]| {
            for batch in rows.chunks(MAX_ROWS) {
                match queue.try_reserve() {
                    Ok(slot) => slot.send(batch.to_vec()),
                    Err(_) => lose(batch.len()),
                }
            }
        };
        let post = async move {
            let mut is_failing = false;
            while let Some(batch) = batches.recv().await {
                let (node, count) = (node.clone(), batch.len());
                let body = spawn_blocking(move || otlp::encode(&node, &batch)).await;
                let posted = self.post(body.unwrap_or_default().into()).await;
                match &posted {
                    Ok(()) if is_failing => {
                        tracing::info!("records.otlp_url accepts records again")
                    }
                    Err(why) if !is_failing => tracing::warn!(
                        why,
                        "cannot post records to records.otlp_url; they are not exported until it works again"
                    ),
                    _ => {}
                }
                is_failing = posted.is_err();
                lose(if is_failing { count } else { 0 });
            }
        };
        (Box::new(observer), post)
    }

    async fn post(&self, body: Bytes) -> Result<(), String> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let why = match self.attempt(body.clone()).await {
                Ok(status) if status.is_success() => return Ok(()),
                // OTLP/HTTP, "Retryable Response Codes"
                Ok(status) if matches!(status.as_u16(), 429 | 502..=504) => status.to_string(),
                Ok(status) => return Err(status.to_string()),
                Err(why) => why,
            };
            sleep(pauses.next().ok_or(why)?).await;
        }
    }

    async fn attempt(&self, body: Bytes) -> Result<StatusCode, String> {
        let mut request =
            Request::post(&self.url).header(header::CONTENT_TYPE, "application/x-protobuf");
        if let Some(value) = &self.authorization {
            request = request.header(header::AUTHORIZATION, value);
        }
        let request = request
            .body(Full::new(body))
            .map_err(|why| why.to_string())?;
        let client = Client::new(Options::default());
        match timeout(TIMEOUT, client.send(request)).await {
            Ok(response) => response
                .map(|it| it.status())
                .map_err(|why| why.to_string()),
            Err(_) => Err(format!("no response within {TIMEOUT:?}")),
        }
    }
}
