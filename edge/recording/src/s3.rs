//! Connects `object_store` to an S3-compatible bucket, with the HTTP client that the edge already has.

use std::{error::Error, sync::Arc, time::Duration};

use http_body_util::{BodyExt, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect},
    rt::{TokioExecutor, TokioTimer},
};
use longspan_proto::control::Bucket;
use longspan_streams::webhook::tls;
use object_store::{
    ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, S3ConditionalPut},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
        HttpResponse, HttpService,
    },
};
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// For a whole exchange: a segment of 16 MB at 4 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// The largest response, in bytes: the index of a day with a dozen streams.
const MAX_RESPONSE: usize = 512 << 20;

#[derive(Debug, Clone)]
struct Connection(Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>);

/// Uses only PUT, GET, DELETE and ListObjectsV2, and only the bucket's own credentials.
pub fn open(bucket: &Bucket) -> Result<Arc<dyn ObjectStore>, String> {
    let mut tcp = connect::HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let tls = tls(bucket.url.starts_with("https:")).map_err(|why| why.to_string())?;
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls);
    let connector = connector.https_or_http().enable_http1().wrap_connector(tcp);
    let mut client = Client::builder(TokioExecutor::new());
    let client = client.pool_timer(TokioTimer::new()).build(connector);
    // Jobs retry for as long as it takes, and report each failure.
    let retry = RetryConfig {
        max_retries: 2,
        retry_timeout: Duration::from_secs(2),
        ..RetryConfig::default()
    };
    let store = AmazonS3Builder::new()
        .with_endpoint(&bucket.url)
        // The URL is taken as it is.
        .with_virtual_hosted_style_request(true)
        .with_bucket_name(&bucket.name)
        .with_region(&bucket.region)
        .with_access_key_id(&bucket.access_key)
        .with_secret_access_key(&bucket.secret_key)
        .with_conditional_put(S3ConditionalPut::Disabled)
        .with_disable_bulk_delete(true)
        .with_retry(retry)
        .with_http_connector(Connection(client));
    Ok(Arc::new(store.build().map_err(|why| why.to_string())?))
}

impl HttpConnector for Connection {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let exchange = async {
            let (head, body) = self.0.request(request).await?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE).collect().await?;
            Ok::<_, Box<dyn Error + Send + Sync>>((head, body.to_bytes()))
        };
        match timeout(REQUEST_TIMEOUT, exchange).await {
            Ok(Ok((head, body))) => Ok(HttpResponse::from_parts(head, body.into())),
            // All requests are idempotent, so any may be sent again.
            Ok(Err(why)) => Err(HttpError::new_boxed(HttpErrorKind::Request, why)),
            Err(elapsed) => Err(HttpError::new(HttpErrorKind::Timeout, elapsed)),
        }
    }
}
