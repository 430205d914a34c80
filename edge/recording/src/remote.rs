//! Reads from the directory of another edge, with the call `object` (WIRE.md, "Calls").

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_proto::{
    control::{ObjectRequest, StoredRecording},
    ids::{NodeId, RoomName},
    wire::call::Verb,
};
use longspan_relay::node::Call;
use longspan_streams::Streams;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;

use crate::{exchange, lesson::OUTLINE};

/// More than a pack or a piece of an export has.
const MAX_OBJECT: usize = 256 << 20;
/// A call is used again within this time, which saves a round trip. The other end waits for [`exchange::SILENCE`].
const REUSED: Duration = Duration::from_secs(5);

/// A recording or deck at other edges.
pub struct Remote {
    streams: Arc<Streams>,
    place: StoredRecording,
    /// The holder that is tried first.
    preferred: AtomicUsize,
    idle: Mutex<Vec<(Instant, Call)>>,
}

impl Remote {
    pub fn new(streams: Arc<Streams>, place: StoredRecording) -> Remote {
        Remote {
            streams,
            place,
            preferred: AtomicUsize::new(0),
            idle: Mutex::default(),
        }
    }

    /// The reply of the first holder that has the object. None if it is missing.
    pub fn ask(&self, mut request: ObjectRequest) -> BoxFuture<'_, Result<Option<Bytes>, String>> {
        request.id.clone_from(&self.place.id);
        Box::pin(async move {
            let idle = {
                let mut idle = self.idle.lock();
                idle.retain(|(since, _)| since.elapsed() < REUSED);
                idle.pop()
            };
            let is_miss_final = self.is_miss_final(&request);
            if let Some((_, call)) = idle {
                let reply = self.exchange(call, &request).await;
                if reply.as_ref().is_ok_and(|it| it.is_some() || is_miss_final) {
                    return reply;
                }
            }
            let (holders, first) = (&self.place.holders, self.preferred.load(Relaxed));
            let (mut failure, mut is_missing) = (String::new(), false);
            for at in (first..first + holders.len()).map(|at| at % holders.len()) {
                let asked = async {
                    self.exchange(self.dial(&holders[at]).await?, &request)
                        .await
                };
                match asked.await {
                    Ok(Some(bytes)) => {
                        self.preferred.store(at, Relaxed);
                        return Ok(Some(bytes));
                    }
                    Ok(None) if is_miss_final => return Ok(None),
                    Ok(None) => is_missing = true,
                    Err(why) => failure = format!("cannot read from {}: {why}", holders[at]),
                }
            }
            if is_missing { Ok(None) } else { Err(failure) }
        })
    }

    /// Whether no other holder is asked for what one lacks. Many recordings have no outline, and a replay can make it
    /// from the messages.
    fn is_miss_final(&self, request: &ObjectRequest) -> bool {
        self.place.holders.len() == 1 || request.path == OUTLINE
    }

    async fn dial(&self, edge: &str) -> Result<Call, String> {
        let StoredRecording { tenant, room, .. } = &self.place;
        let room = RoomName {
            tenant: tenant.parse().map_err(|_| "the tenant is invalid")?,
            room: room.parse().map_err(|_| "the room is invalid")?,
        };
        let edge = NodeId::new(edge).map_err(|why| why.to_string())?;
        let country = |code: &String| code.as_bytes().try_into().unwrap_or_default();
        let countries = self.place.residency.iter().map(country).collect();
        exchange::dial(&self.streams, &edge, Verb::Object, &room, countries).await
    }

    async fn exchange(
        &self,
        mut call: Call,
        request: &ObjectRequest,
    ) -> Result<Option<Bytes>, String> {
        let reply = exchange::ask(&mut call, request.encode_to_vec().into(), MAX_OBJECT).await?;
        if reply.is_some() || self.is_miss_final(request) {
            self.idle.lock().push((Instant::now(), call));
        }
        Ok(reply)
    }
}
