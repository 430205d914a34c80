//! An HTTP-FLV viewer.

use longspan_command::{Failure, Outcome};
use longspan_media::flv::Reader;

use super::{Arrival, Server, http::Connection};

/// Plays `ROOM/STREAM` as an endless FLV file.
pub async fn flv(server: &Server, stream: &str, mut arrived: impl FnMut(Arrival)) -> Outcome {
    let mut connection = Connection::open(server).await?;
    let mut response = connection.get(&format!("/live/{stream}.flv")).await?;
    let mut reader = Reader::new();
    while let Some(bytes) = response.next().await? {
        reader.push(&bytes);
        while let Some(tag) = reader.next_tag().map_err(Failure::failed)? {
            if let Some(arrival) = Arrival::of_tag(tag.tag_type, &tag.body) {
                arrived(arrival);
            }
        }
    }
    Err(Failure::failed("the server ended the FLV stream"))
}
