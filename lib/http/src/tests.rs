use std::{future::pending, net::Ipv4Addr, sync::Arc};

use http_body_util::Full;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

/// The URL of a server that sends `response` on its first connection, and keeps that open.
async fn serve(response: &'static str) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        socket.read_u8().await.unwrap();
        socket.write_all(response.as_bytes()).await.unwrap();
        pending::<()>().await
    });
    url
}

async fn get(url: &str, options: Options, timeout: Duration) -> Result<Response<Bytes>, Error> {
    let request = Request::get(url).body(Full::<Bytes>::default()).unwrap();
    Client::new(options).fetch(request, 4, timeout).await
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let url = serve("HTTP/1.1 302 Found\r\nlocation: /b\r\ncontent-length: 4\r\n\r\nfour").await;
    let response = get(&url, Options::default(), PATIENCE).await.unwrap();
    assert_eq!(response.status(), 302);
    assert_eq!(response.body(), "four");
}

#[tokio::test]
async fn a_response_is_limited_in_size_and_time() {
    let long = serve("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nfive!").await;
    let response = get(&long, Options::default(), PATIENCE).await;
    assert!(matches!(response, Err(Error::Body(_))), "{response:?}");
    let stalled = serve("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n").await;
    let response = get(&stalled, Options::default(), Duration::from_millis(50)).await;
    assert!(matches!(response, Err(Error::Timeout(_))), "{response:?}");
}

#[tokio::test]
async fn an_address_that_is_not_allowed_gets_no_connection() {
    let server = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    server.set_nonblocking(true).unwrap();
    let port = server.local_addr().unwrap().port();
    for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]"] {
        let options = Options {
            allowed: Some(Arc::default()),
            ..Options::default()
        };
        let response = get(&format!("http://{host}:{port}/"), options, PATIENCE).await;
        let why = response.unwrap_err().to_string();
        assert!(why.contains("outbound_allow"), "{why}");
    }
    assert!(server.accept().is_err());
}
