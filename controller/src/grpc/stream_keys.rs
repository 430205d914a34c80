//! What a stream key opens, for the edge that was shown it.

use longspan_proto::{
    control::{StreamKeyReply, StreamKeyRequest},
    ids::NodeId,
    stream_key::StreamKey,
};
use tonic::{Request, Response, Status};

use super::{certificate, rejected};
use crate::driver::Handle;
use longspan_clock::unix_ms;
use longspan_platform::stream_keys::{self, Error};

pub async fn check(
    handle: &Handle,
    edge: &NodeId,
    request: Request<StreamKeyRequest>,
) -> Result<Response<StreamKeyReply>, Status> {
    let key: StreamKey = (request.get_ref().key)
        .parse()
        .map_err(|why| rejected("bad_stream_key", &format!("{why}")))?;
    let checked = stream_keys::check(&*handle.store, &key, unix_ms()).await;
    let grant = checked.map_err(|error| status(edge, &key, &error))?;
    certificate::check_tenant(&request, &grant.room.tenant)?;
    Ok(Response::new(grant.message()))
}

fn status(edge: &NodeId, key: &StreamKey, error: &Error) -> Status {
    if let Error::Store(error) = error {
        return Status::unavailable(error.to_string());
    }
    tracing::info!(%edge, key = key.id(), %error, "stream key rejected");
    metrics::counter!("longspan_rejected_total", "reason" => "stream_key").increment(1);
    Status::permission_denied(error.to_string())
}
