//! An RTMP viewer.

use std::time::Duration;

use longspan_command::Outcome;

use super::{Arrival, Server};
use crate::rtmp_client::Connection;

/// Plays `ROOM/STREAM` over RTMP.
pub async fn rtmp(server: &Server, stream: &str, mut arrived: impl FnMut(Arrival)) -> Outcome {
    let mut connection = Connection::open(server).await?;
    connection.play(stream).await?;
    loop {
        let message = connection.next().await?;
        if let Some(arrival) = Arrival::of_tag(message.kind, &message.payload) {
            arrived(arrival);
        }
    }
}

/// The same for a player that reads only once per `interval`.
pub async fn rtmp_polling(
    server: &Server,
    stream: &str,
    interval: Duration,
    mut arrived: impl FnMut(Arrival),
) -> Outcome {
    let mut connection = Connection::open(server).await?;
    connection.play(stream).await?;
    let polling = connection.poll_every(interval, |message| {
        if let Some(arrival) = Arrival::of_tag(message.kind, &message.payload) {
            arrived(arrival);
        }
    });
    polling.await
}
