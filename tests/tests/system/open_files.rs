//! More viewers than the soft limit of open files that most systems start programs with.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
};

use longspan_tests::{TIMEOUT, eventually};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::kit::backbone::Backbone;

const VIEWERS: usize = 1_100;

#[tokio::test(flavor = "multi_thread")]
async fn a_low_soft_limit_turns_no_viewer_away() {
    // This end needs as many.
    let own = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: own.maximum,
        ..own
    };
    setrlimit(Resource::Nofile, raised).expect("the hard limit is allowed");

    let backbone = Backbone::start_with_open_files(1_024, &["--regions", "hk"]);
    let edge = backbone.region("hk").http;
    let address: SocketAddr = edge
        .trim_start_matches("http://")
        .parse()
        .expect("an address");
    eventually("the lesson runs", async || view(address).ok()).await;
    let viewers = tokio::task::spawn_blocking(move || {
        let view = |number| view(address).unwrap_or_else(|why| panic!("viewer {number}: {why}"));
        (0..VIEWERS).map(view).collect::<Vec<TcpStream>>()
    });
    let viewers = viewers.await.expect("all are served");
    assert_eq!(viewers.len(), VIEWERS);
}

/// Watches the sample lesson until its first bytes. Then the connection stays open, and the stream waits in the
/// kernel's buffers.
fn view(edge: SocketAddr) -> std::io::Result<TcpStream> {
    let mut socket = TcpStream::connect_timeout(&edge, TIMEOUT)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    write!(
        socket,
        "GET /live/lesson/teacher.flv HTTP/1.1\r\nHost: {edge}\r\n\r\n"
    )?;
    let mut answer = [0; 512];
    socket.read_exact(&mut answer)?;
    match answer.starts_with(b"HTTP/1.1 200") {
        true => Ok(socket),
        false => Err(std::io::Error::other(
            String::from_utf8_lossy(&answer).into_owned(),
        )),
    }
}
