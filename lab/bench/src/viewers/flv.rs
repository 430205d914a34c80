//! An HTTP-FLV viewer.

use longspan_command::{Failure, Outcome};
use longspan_media::flv::{Reader, Tag};

use super::{
    Arrival, Server, Socket,
    http::{Connection, Response},
};

/// Plays `ROOM/STREAM` as an endless FLV file.
pub async fn flv(server: &Server, stream: &str, mut arrived: impl FnMut(Arrival)) -> Outcome {
    let path = format!("/live/{stream}.flv");
    let mut tags = FlvTags::request(server, server.connect().await?, &path).await?;
    loop {
        let tag = tags.next().await?;
        if let Some(arrival) = Arrival::of_tag(tag.tag_type, &tag.body) {
            arrived(arrival);
        }
    }
}

/// The tags of a response.
pub struct FlvTags {
    reader: Reader,
    response: Response,
    _connection: Connection,
}

impl FlvTags {
    pub async fn request(server: &Server, socket: Socket, path: &str) -> Outcome<FlvTags> {
        let mut connection = Connection::open(server, socket).await?;
        Ok(FlvTags {
            reader: Reader::new(),
            response: connection.get(path).await?,
            _connection: connection,
        })
    }

    pub async fn next(&mut self) -> Outcome<Tag> {
        loop {
            if let Some(tag) = self.reader.next_tag().map_err(Failure::failed)? {
                return Ok(tag);
            }
            match self.response.next().await? {
                Some(bytes) => self.reader.push(&bytes),
                None => return Err(Failure::failed("the server ended the FLV stream")),
            }
        }
    }
}
