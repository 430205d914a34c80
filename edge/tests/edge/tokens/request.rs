//! A well-formed request for each route.

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
    ext::Protocol,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use longspan_clock::unix_seconds;
use longspan_proto::deck;
use longspan_tests::TIMEOUT;
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};

use super::{
    routes::{Kind, Route},
    school::{School, State},
};
use crate::{
    bundle::offer,
    client::{LESSON, post, run},
    secure::connect,
    webrtc::OFFER,
};

const JSON: &str = "application/json";

/// The fake controller names a method that it does not implement in its error.
const UNIMPLEMENTED: [&str; 4] = ["control_room", "decks", "find_recordings", "room_service"];

/// How a request carries its token.
#[derive(Debug, Clone, Copy)]
pub enum Form {
    Header,
    Query(&'static str),
    /// Inside the refreshed token of a LiveKit session.
    Refreshed,
}

impl Form {
    pub fn accepted_by(route: &Route, state: State) -> &'static [Form] {
        match route.kind {
            _ if route.method == "RTMP" || state == State::Missing => &[Form::Query("token")],
            Kind::Livekit => &[Form::Header, Form::Query("access_token"), Form::Refreshed],
            _ => &[Form::Header, Form::Query("token"), Form::Query("jwt")],
        }
    }
}

impl School {
    /// The response, in the notation of `routes.txt`.
    pub async fn request(&self, route: &Route, token: &str, form: Form) -> String {
        let stream = match route.kind {
            Kind::Publisher => format!("stream-{}", rand::random::<u64>()),
            _ => "teacher".to_owned(),
        };
        let mut query = Vec::new();
        if route.path == "/rtc/v1" {
            query.push("join_request=".to_owned());
        }
        let mut request = Request::builder().method(route.method);
        match form {
            _ if token.is_empty() => {}
            Form::Header => request = request.header("authorization", format!("Bearer {token}")),
            Form::Query(name) => query.push(format!("{name}={token}")),
            Form::Refreshed => query.push(format!("access_token={}", self.refresh(token))),
        }
        let path = format!("{}?{}", self.path(route, &stream).await, query.join("&"));
        request = match (route.method, route.success.as_str()) {
            ("RTMP", _) => return self.rtmp(route.kind, &path).await,
            ("PATCH", _) => request.header("if-match", "*"),
            ("CONNECT", _) => request
                .extension(Protocol::from_static("websocket"))
                .header("sec-websocket-version", "13"),
            (_, "101") => request
                .header("connection", "upgrade")
                .header("upgrade", "websocket")
                .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==")
                .header("sec-websocket-version", "13"),
            _ => request,
        };
        let (content_type, body) = body(route, &stream);
        let request = request
            .uri(format!("https://localhost{path}"))
            .header("content-type", content_type);
        let response = timeout(TIMEOUT, self.http(request.body(body).unwrap())).await;
        describe(route, response.expect(route.path).expect(route.path)).await
    }

    async fn path(&self, route: &Route, stream: &str) -> String {
        let mut path = route.path.to_owned();
        if path.ends_with("{session}") {
            let open = format!("/webrtc/math?token={}", State::Valid.token());
            let opened = post(&self.edge, &open, JSON, &session(0, "teacher", false)).await;
            path = path.replace("{session}", opened.location().rsplit('/').next().unwrap());
        }
        for (parameter, value) in [
            ("{room}", "math"),
            ("{stream}", stream),
            ("{track}", "audio"),
            ("{file}", route.file),
            ("{deck}", &deck::id([0; 10])),
            ("{page}", "1"),
            ("{service}/{method}", "livekit.RoomService/ListRooms"),
        ] {
            path = path.replace(parameter, value);
        }
        path.replace(['{', '*', '}'], "")
    }

    fn refresh(&self, token: &str) -> String {
        let ticket = json!({"token": token, "began": unix_seconds() - 60}).to_string();
        let steering = &self.edge.edge.streams().rooms.steering;
        steering.seal_session(ticket, TIMEOUT).unwrap()
    }

    async fn http(&self, request: Request<String>) -> hyper::Result<Response<Incoming>> {
        if request.method() == "CONNECT" {
            let tls = TokioIo::new(connect(&self.edge, &self.tls, "h2").await);
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), tls).await?;
            tokio::spawn(connection);
            return sender.send_request(request).await;
        }
        let tcp = TcpStream::connect(self.edge.addresses.http).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(tcp)).await?;
        tokio::spawn(connection);
        sender.send_request(request).await
    }

    /// Publishes or plays one frame.
    async fn rtmp(&self, kind: Kind, path: &str) -> String {
        let url = format!("rtmp://{}{path}", self.edge.addresses.rtmp);
        let (input, output) = match kind {
            Kind::Publisher => (LESSON, url.as_str()),
            _ => (url.as_str(), "-"),
        };
        let input = ["-analyzeduration", "100000", "-i", input];
        let output = ["-c", "copy", "-frames:v", "1", "-f", "flv", output];
        let (succeeded, _, log) = run(&[&input[..], &output].concat()).await;
        if succeeded { "ok".to_owned() } else { log }
    }
}

/// The content type and the body.
fn body(route: &Route, stream: &str) -> (&'static str, String) {
    let publishes = route.kind == Kind::Publisher;
    let has = |part| route.path.contains(part);
    match route.method {
        "GET" | "CONNECT" | "DELETE" => (JSON, String::new()),
        "PATCH" => ("application/trickle-ice-sdpfrag", String::new()),
        _ if has("/webrtc/") => (JSON, session(1, stream, publishes)),
        _ if has("/whip/") || has("/whep/") || has("/webrtc") => {
            let direction = if publishes { "sendonly" } else { "recvonly" };
            ("application/sdp", OFFER.replace("recvonly", direction))
        }
        _ if has("/upload") => ("application/octet-stream", String::new()),
        _ if has("/decks") => ("multipart/form-data; boundary=b", String::new()),
        _ => (JSON, "{}".to_owned()),
    }
}

/// A session at `/webrtc/ROOM` with one stream.
fn session(id: u32, stream: &str, publishes: bool) -> String {
    let mid = if publishes { "1" } else { "0" };
    let stream = json!({"id": id, "stream": stream, "publish": publishes, "video": mid});
    json!({"sdp": offer(&["recvonly", "sendonly"]), "streams": [stream]}).to_string()
}

async fn describe(route: &Route, response: Response<Incoming>) -> String {
    let mut status = response.status().as_u16();
    let has_challenge = response.headers().contains_key("www-authenticate");
    assert_eq!(has_challenge, status == 401, "{response:?}");
    // The body of a success may be endless.
    if status < 400 && route.method != "PUT" {
        return status.to_string();
    }
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let mut error: Value = serde_json::from_slice(&body).unwrap_or_default();
    // A change of a session succeeds, and lists the errors of its streams without a status.
    if let Some(reason) = error.pointer("/refused/0/reason").cloned() {
        let is_unauthorized = reason["error"].as_str().unwrap().starts_with("token_");
        (status, error) = (if is_unauthorized { 401 } else { 403 }, reason);
    }
    let field = |own, twirp| error[own].as_str().or(error[twirp].as_str()).unwrap_or("");
    let (slug, message) = (field("error", "code"), field("message", "msg"));
    match status == 503 && UNIMPLEMENTED.iter().any(|name| message.contains(name)) {
        true => "forwarded".to_owned(),
        false => format!("{status} {slug}: {message}"),
    }
}
