//! Tries an Egress's bucket at its start, so that a wrong one does not fail after the class.
//!
//! Only edges have to reach the bucket, so its silence is no error.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use longspan_proto::control::ExportCopy;
use tokio::time::timeout;

use crate::{Error, outbound::Outbound};

/// For each of two requests. The caller's edge waits for 5 s.
const WAIT: Duration = Duration::from_secs(2);

/// The region that a bucket names. It does so also when it refuses or redirects the request.
pub(super) async fn region_of(outbound: &Outbound, url: &str) -> Option<String> {
    let request = Request::head(url).body(Bytes::new()).ok()?;
    let response = outbound.send(request, WAIT).await.ok()?;
    let region = response.headers().get("x-amz-bucket-region")?;
    Some(region.to_str().ok()?.to_owned())
}

/// Begins the upload, and aborts it.
pub(super) async fn upload(copy: &ExportCopy) -> Result<(), Error> {
    match timeout(WAIT, longspan_bucket::begin_copy(copy)).await {
        Ok(Ok(mut upload)) => drop(tokio::spawn(async move { upload.abort().await })),
        Ok(Err(error)) if let Some(why) = longspan_bucket::refusal(&*error) => {
            return Err(Error::Invalid(format!("s3: {why}")));
        }
        Ok(Err(_)) | Err(_) => {}
    }
    Ok(())
}
