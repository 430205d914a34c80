//! A publisher inside the edge that plays a file in a loop: what `longspan up` shows before anybody else publishes.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_access::auth::Verb;
use longspan_media::{
    Kind,
    flv::{Demuxer, Loop, LoopError, Tag, amf0, tag_type},
};
use longspan_proto::{
    backoff::Backoff,
    ids::{RoomName, Stream},
};
use longspan_rooms::{Permit, Protocol};
use longspan_streams::{
    Streams,
    publish::{End, MediaError, Options, Publisher},
};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::edge::Handle;

/// The identity under which it claims its stream.
pub const IDENTITY: &str = "sample";

/// The pauses before it claims its stream again.
const RETRY: RangeInclusive<Duration> = Duration::from_millis(400)..=Duration::from_secs(5);

/// Publishes the FLV file `file` as `stream` in `room` until `stop` is cancelled, in real time and with continuous
/// timestamps from one loop to the next. It claims the stream like any other publisher, and retries if it is
/// rejected or another publisher takes the stream over.
pub fn run(
    edge: Handle,
    room: RoomName,
    stream: Stream,
    file: Bytes,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), LoopError>> {
    Box::pin(async move {
        let streams = edge.streams();
        let permit = Permit::internal(
            Protocol::http("sample"),
            Verb::Publish,
            room.clone(),
            stream.clone(),
            IDENTITY,
        );
        let mut backoff = Backoff::default();
        let running = async {
            loop {
                let tags = Loop::new(&file, None)?;
                // Unlike other publishers, the sample stops when the edge is drained, and returns afterwards.
                streams.rooms.admission.wait_until_open().await;
                match publish(streams, permit.clone(), tags).await {
                    Ok(()) => backoff.reset(),
                    Err(why @ (End::Superseded { .. } | End::Stopping)) => {
                        tracing::info!(%room, %stream, %why, "the sample lost its stream");
                        backoff.reset();
                    }
                    Err(why) => tracing::warn!(%room, %stream, %why, "cannot publish the sample"),
                }
                sleep(backoff.next(RETRY, rand::random())).await;
            }
        };
        stop.run_until_cancelled(running).await.unwrap_or(Ok(()))
    })
}

/// Publishes from the start of the file until the edge is drained, or the publisher ends.
async fn publish(streams: &Arc<Streams>, permit: Permit, mut tags: Loop) -> Result<(), End> {
    let mut publisher = streams
        .publish(permit, Options::default())
        .await
        .map_err(End::Refused)?;
    let (started, mut demuxer) = (Instant::now(), Demuxer::default());
    let result = loop {
        let (due, tag) = tags.next_tag();
        tokio::select! {
            () = sleep_until(started + due) => {}
            end = publisher.ended() => break Err(end),
            () = streams.rooms.admission.wait_until_closed() => break Ok(()),
        }
        if let Err(error) = write(&mut publisher, &mut demuxer, tag) {
            break Err(error.into());
        }
    };
    publisher.close().await;
    result
}

fn write(publisher: &mut Publisher, demuxer: &mut Demuxer, tag: Tag) -> Result<(), MediaError> {
    publisher.received(tag.body.len());
    let kind = match tag.tag_type {
        tag_type::VIDEO => Kind::Video,
        tag_type::AUDIO => Kind::Audio,
        tag_type::SCRIPT => {
            if let Ok([name, metadata, ..]) = amf0::decode(&tag.body).as_deref()
                && name.as_str() == Some("onMetaData")
                && let Value::Object(metadata) = metadata.to_json()
            {
                publisher.metadata(metadata);
            }
            return Ok(());
        }
        _ => return Ok(()),
    };
    let mut packets = demuxer.demux(kind, tag.timestamp, tag.body)?.into_iter();
    packets.try_for_each(|packet| publisher.write(packet))
}
