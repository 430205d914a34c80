//! Stands before MinIO. It counts requests, can be down, and has listings that lag for ever.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use http_body_util::{BodyExt, Full};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use parking_lot::Mutex;
use tokio::net::TcpListener;

#[derive(Debug, Default)]
pub struct State {
    pub is_down: bool,
    pub has_empty_listings: bool,
    /// By method; a listing is `LIST`.
    pub requests: BTreeMap<String, u64>,
    pub uploaded: u64,
    pub downloaded: u64,
}

pub struct Proxy {
    pub address: SocketAddr,
    pub state: Arc<Mutex<State>>,
}

impl Proxy {
    pub async fn start(store: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, state) = (
            listener.local_addr().unwrap(),
            Arc::<Mutex<State>>::default(),
        );
        let shared = state.clone();
        let router = Router::new().fallback(move |request| forward(store, shared.clone(), request));
        tokio::spawn(axum::serve(listener, router).into_future());
        Proxy { address, state }
    }
}

async fn forward(store: SocketAddr, state: Arc<Mutex<State>>, request: Request) -> Response {
    let (mut head, body) = request.into_parts();
    let Ok(body) = body.collect().await.map(|body| body.to_bytes()) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    let is_listing = head.uri.query().is_some_and(|it| it.contains("list-type"));
    {
        let mut state = state.lock();
        let method = if is_listing {
            "LIST"
        } else {
            head.method.as_str()
        };
        *state.requests.entry(method.into()).or_default() += 1;
        state.uploaded += body.len() as u64;
        if state.is_down {
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        } else if is_listing && state.has_empty_listings {
            return "<ListBucketResult></ListBucketResult>".into_response();
        }
    }
    // The signature covers the Host header, which stays.
    head.uri = format!("http://{store}{}", head.uri).parse().unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http();
    let response = client.request(Request::from_parts(head, Full::new(body)));
    let (head, body) = response.await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    state.lock().downloaded += body.len() as u64;
    Response::from_parts(head, Body::from(body))
}
