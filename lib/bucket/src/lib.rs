//! Connects `object_store` to an S3-compatible bucket, with our own HTTP client.

mod copy;

use std::time::Duration;

use longspan_http::{Client, Error, Options, tls};
use longspan_proto::{allow_list::AllowList, control::Bucket};
use object_store::{
    ClientOptions, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, S3ConditionalPut},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    },
};

pub use copy::{begin_copy, refusal};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// For a whole exchange: a segment of 16 MB at 4 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// An upload has a further second for so many bytes: 1 Mbit/s.
const UPLOAD_RATE: u64 = 125_000;
/// The largest response, in bytes: the index of a day with a dozen streams.
const MAX_RESPONSE: usize = 512 << 20;

#[derive(Debug, Clone)]
struct Connection(Client);

/// Uses only PUT, GET, HEAD, DELETE and ListObjectsV2, and only the bucket's own credentials. A tenant's bucket
/// must be at an `allowed` address.
pub fn open(bucket: &Bucket, allowed: Option<AllowList>) -> Result<AmazonS3, String> {
    let tls = bucket.url.starts_with("https:").then(tls::system);
    let client = Client::new(Options {
        tls: tls.transpose().map_err(|why| why.to_string())?,
        allowed: allowed.map(Into::into),
        connect_timeout: Some(CONNECT_TIMEOUT),
        ..Options::default()
    });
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
    store.build().map_err(|why| why.to_string())
}

impl HttpConnector for Connection {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let upload = Duration::from_secs(request.body().content_length() as u64 / UPLOAD_RATE);
        match self
            .0
            .fetch(request, MAX_RESPONSE, REQUEST_TIMEOUT + upload)
            .await
        {
            Ok(response) => Ok(response.map(Into::into)),
            Err(why @ Error::Timeout(_)) => Err(HttpError::new(HttpErrorKind::Timeout, why)),
            // All requests are idempotent, so any may be sent again.
            Err(why) => Err(HttpError::new(HttpErrorKind::Request, why)),
        }
    }
}
