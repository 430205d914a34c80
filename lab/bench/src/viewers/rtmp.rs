//! An RTMP viewer.

use std::{
    io::{ErrorKind, Read, Write},
    time::Duration,
};

use longspan_command::{Failure, Outcome};
use longspan_rtmp::client::{Connection, Received};
use tokio::time::sleep;

use super::{Arrival, Server, Socket};

/// Plays `ROOM/STREAM` over RTMP.
pub async fn rtmp(server: &Server, stream: &str, mut arrived: impl FnMut(Arrival)) -> Outcome {
    let mut connection = play(server, stream).await?;
    loop {
        if let Received::Media(kind, body) = connection.next().await.map_err(Failure::failed)? {
            arrived(Arrival::new(kind, &body));
        }
    }
}

/// The same for a player that reads only once per `interval`. No thread waits on the socket, so the server's writes
/// wake nobody.
pub async fn rtmp_polling(
    server: &Server,
    stream: &str,
    interval: Duration,
    mut arrived: impl FnMut(Arrival),
) -> Outcome {
    let (Socket::Left(socket), mut client) = play(server, stream).await?.into_parts() else {
        return Err(Failure::usage("--read-every does not support TLS"));
    };
    let mut socket = socket.into_std().map_err(Failure::failed)?;
    let mut input = vec![0; 16 << 10];
    let mut report = |received| {
        if let Received::Media(kind, body) = received {
            arrived(Arrival::new(kind, &body));
        }
    };
    loop {
        match socket.read(&mut input) {
            Ok(0) => return Err(Failure::failed("the server closed the RTMP connection")),
            Ok(len) => {
                let received = client.receive_with(&input[..len], &mut report);
                received.map_err(Failure::failed)?;
                let acknowledgements = client.output().split();
                socket
                    .write_all(&acknowledgements)
                    .map_err(Failure::failed)?;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(interval).await,
            Err(error) => return Err(Failure::failed(error)),
        }
    }
}

async fn play(server: &Server, stream: &str) -> Outcome<Connection<Socket>> {
    let url = format!("rtmp://{}/live", server.address);
    let connection = Connection::player(server.connect().await?, &url, stream);
    let accepted = connection.map_err(Failure::failed)?.accepted().await;
    accepted.map_err(Failure::failed)
}
