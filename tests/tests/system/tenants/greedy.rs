//! A greedy tenant takes all that it can of every shared limit in docs/reference/limits.md, and another one still holds
//! its class.
//!
//! The limits in [`SESSIONS`] and [`CONNECTIONS`] are driven here, with real processes. The others are driven where they are
//! enforced, by a test with the comment `// greedy: NAME`.

use std::{any::Any, collections::BTreeSet, fs, time::Duration};

use axum::{Router, routing::post};
use futures_util::future::{LocalBoxFuture, join_all};
use longspan_tests::{eventually, http, within};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    time::sleep,
};

use super::*;
use crate::{
    kit::{backbone::Region, media, rtmp::Publisher},
    reference::limits,
    structure::root,
    system::webrtc_limits::OFFER,
};

/// What a tenant holds until it is dropped, or why it was refused.
type Taken = Result<Box<dyn Any>, String>;

struct Driver {
    /// The limit's name.
    name: &'static str,
    /// Its key in the edge's `[limits]` and the value that scales it down; none: it has its real size.
    setting: Option<(&'static str, &'static str)>,
    /// A part of the refusal.
    refusal: &'static str,
    /// Takes the tenant's next one. What earlier drivers have taken is still held.
    take: for<'a> fn(&'a Tenant<'a>, usize) -> LocalBoxFuture<'a, Taken>,
}

macro_rules! drivers {
    ($($name:literal, $setting:expr, $refusal:literal, $take:ident;)*) => {
        &[$(Driver { name: $name, setting: $setting, refusal: $refusal, take: |tenant, n| Box::pin(tenant.$take(n)) }),*]
    };
}

const SESSIONS: &[Driver] = drivers! {
    "publishers", Some(("PUBLISHERS", "20")), "limits.publishers", publish;
    "watched streams", Some(("STREAMS", "15")), "too_many_streams", watch_another;
    "viewers", Some(("VIEWERS", "25")), "too_many_viewers", watch_the_same;
    "members", Some(("MEMBERS", "20")), "too_many_members", join;
    "rooms per edge", Some(("ROOMS", "30")), "too_many_rooms", open_room;
    "policy classes", None, "reserved for", set_residency;
};

/// These would keep a tenant from reaching the limits above.
const CONNECTIONS: &[Driver] = drivers! {
    "RTMP connections", Some(("RTMP_CONNECTIONS", "20")), "share of this edge's", publish;
    "jobs", None, "its share of its jobs", restream;
    "connecting WebRTC clients", Some(("WEBRTC_CONNECTING", "20")), "too_many_connecting", offer;
    "HTTP connections", Some(("HTTP_CONNECTIONS", "50")), "too_many_connections", connect;
};

/// The limits of the store that a tenant cannot use up, with the routes that refuse it.
const OPERATORS: [(&str, &str); 6] = [
    ("API tokens", "/api-tokens"),
    ("join tokens", "/join-tokens"),
    ("scopes of keys in files", "/keys/app/bind"),
    ("stores", "/recording-stores"),
    ("tariffs", "/tariffs/internet"),
    ("tenants", "/tenants"),
];

struct Tenant<'a> {
    name: &'static str,
    school: School,
    edge: &'a Region,
    /// A server that accepts connections, and never answers.
    silent: String,
}

impl Tenant<'_> {
    fn token(&self, room: &str, n: usize) -> String {
        self.school.teacher(room, &format!("user-{n}"))
    }

    /// Publishes silence in AAC.
    async fn publish(&self, n: usize) -> Taken {
        let (edge, token) = (&self.edge.rtmp, self.token("hall", n));
        let mut publisher =
            Publisher::connect(&format!("{edge}/live/hall/s{n}?token={token}")).await?;
        let sending = tokio::spawn(async move {
            let mut tag: &[u8] = b"\xaf\x00\x11\x90";
            for ms in (0..).step_by(200) {
                let _ = publisher.send(8, ms, tag.into()).await;
                tag = b"\xaf\x01\x21\x10\x04\x60\x8c\x1c";
                sleep(Duration::from_millis(200)).await;
            }
        });
        Ok(Box::new(AbortOnDropHandle::new(sending)))
    }

    async fn watch_another(&self, n: usize) -> Taken {
        self.watch(n, n).await
    }

    async fn watch(&self, n: usize, user: usize) -> Taken {
        let url = format!("{}/live/hall/s{n}.flv", self.edge.http);
        let response = http::Request::new("GET", &url)
            .bearer(Some(&self.token("hall", 100 + user)))
            .open()
            .await?;
        if response.status() == 200 {
            return Ok(Box::new(response));
        }
        let body = response.into_body().collect().await.unwrap().to_bytes();
        Err(String::from_utf8_lossy(&body).into_owned())
    }

    async fn watch_the_same(&self, n: usize) -> Taken {
        self.watch(0, n).await
    }

    async fn join(&self, n: usize) -> Taken {
        let socket = Socket::join(&self.edge.http, "hall", &self.token("hall", n)).await;
        Ok(Box::new(socket.map_err(|why| why.to_string())?))
    }

    async fn open_room(&self, n: usize) -> Taken {
        let room = format!("room-{n}");
        let head = format!("GET /rooms/{room}");
        self.request(&head, &self.token(&room, 0), "").await
    }

    async fn connect(&self, n: usize) -> Taken {
        self.request("GET /rooms/hall", &self.token("hall", n), "")
            .await
    }

    /// Its connection is closed, so that only the session is held.
    async fn offer(&self, n: usize) -> Taken {
        let offered = self
            .request("POST /whep/hall/s0", &self.token("hall", n), OFFER)
            .await;
        offered.map(|_| Box::new(()) as _)
    }

    /// Returns the open connection.
    async fn request(&self, head: &str, token: &str, sdp: &str) -> Taken {
        let host = self.edge.http.trim_start_matches("http://");
        let (mut tcp, length) = (TcpStream::connect(host).await.unwrap(), sdp.len());
        let request = format!(
            "{head} HTTP/1.1\r\nhost: {host}\r\nauthorization: Bearer {token}\r\n\
             content-type: application/sdp\r\ncontent-length: {length}\r\n\r\n{sdp}"
        );
        tcp.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        while !response.starts_with(b"HTTP/1.1 2") && !response.trim_ascii().ends_with(b"}") {
            let read = within("a response", tcp.read_buf(&mut response)).await;
            assert!(read.unwrap() > 0, "closed after {response:?}");
        }
        match response.starts_with(b"HTTP/1.1 2") {
            true => Ok(Box::new(tcp)),
            false => Err(String::from_utf8_lossy(&response).into_owned()),
        }
    }

    async fn set_residency(&self, n: usize) -> Taken {
        let countries = ["DE", "FR", "GB", "US", "JP", "KR", "AU"].into_iter();
        let chosen = countries.enumerate().filter(|(bit, _)| n >> bit & 1 == 1);
        let own = if self.name == "greedy" { "MY" } else { "TH" };
        let residency = Vec::from_iter(chosen.map(|(_, code)| code).chain(["SG", own]));
        let (path, body) = (
            format!("/rooms/p{n}/policy"),
            json!({"residency": residency, "residency_scope": "media", "reason": "contract"}),
        );
        match self.school.api.try_post(&path, body).await {
            (200, _) => Ok(Box::new(())),
            (_, refusal) => Err(refusal.to_string()),
        }
    }

    /// Adds 20 destinations to a stream, and waits until each has an edge or none.
    async fn restream(&self, n: usize) -> Taken {
        let (api, stream) = (&self.school.api, format!("s{n}"));
        let add = |key| {
            let url = format!("rtmp://{}/live/{n}-{key}", self.silent);
            api.post(
                "/restreams",
                json!({"room": "hall", "stream": stream, "url": url}),
            )
        };
        join_all((0..20).map(add)).await;
        eventually("edges for the restreams", async || {
            let all = api.get("/restreams?limit=1000").await;
            let mut all = all.as_array()?.iter();
            match all.find(|restream| restream["edge"].is_null()) {
                Some(waiting) => Some(Err(waiting["error"].as_str()?.to_owned())),
                None => Some(Ok(Box::new(()) as Box<dyn Any>)),
            }
        })
        .await
    }

    /// Creates a room, joins, chats and records it, and gets the webhooks.
    async fn hold_a_class(&self) {
        let (api, token) = (&self.school.api, self.token("math", 0));
        let (listener, (sender, mut events)) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            mpsc::unbounded_channel(),
        );
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let router = Router::new().route(
            "/",
            post(async move |event: String| drop(sender.send(event))),
        );
        let _server =
            AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, router).into_future()));
        api.post("/webhooks", json!({"url": url})).await;
        let mut received = async |kind: &str| loop {
            let event = within(kind, events.recv()).await.unwrap();
            let event: Value = serde_json::from_str(&event).unwrap();
            if event["type"] == kind && event["data"]["room"] == "math" {
                break;
            }
        };
        let room = json!({"room": "math", "policy": {"mode": "lecture"}});
        api.post("/rooms", room).await;
        let socket = Socket::join(&self.edge.http, "math", &token).await;
        let mut socket = socket.unwrap();
        assert!(socket.chats().await);
        let url = format!("{}/live/math/camera?token={token}", self.edge.rtmp);
        let _camera = media::publish(&url, None);
        received("stream.started").await;
        api.post("/rooms/math/recordings/start", json!({})).await;
        let playlist = format!("{}/hls/math/camera/index.m3u8", self.edge.http);
        eventually("the stream plays", async || {
            let answer = http::get_as(&playlist, Some(&token)).await.ok()?;
            (answer.status == 200).then_some(())
        })
        .await;
        api.post("/rooms/math/recordings/stop", json!({})).await;
        received("recording.ready").await;
    }
}

/// `check` gets the backbone and the greedy tenant's API, while that still holds all that it could take.
async fn drive(drivers: &[Driver], check: impl AsyncFnOnce(&Backbone, &Api)) {
    let settings = drivers.iter().filter_map(|driver| driver.setting);
    let held_long = ["LINGER_S", "REQUEST_TIMEOUT_S"].map(|key| (key, "600"));
    let settings = settings.chain(held_long);
    let env = Vec::from_iter(settings.map(|(key, to)| (format!("LONGSPAN_LIMITS_{key}"), to)));
    let env = Vec::from_iter(env.iter().map(|(key, value)| (key.as_str(), *value)));
    let backbone = Backbone::start_with(&["--no-sample", "--regions", "sg"], &env);
    let (admin, edge) = (Api::admin(&backbone), &backbone.region("sg"));
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tenant = async |name| Tenant {
        name,
        school: School::create(&admin, name).await,
        edge,
        silent: silent.local_addr().unwrap().to_string(),
    };
    let (greedy, modest) = (tenant("greedy").await, tenant("modest").await);
    let webhook = json!({"url": format!("http://{}/", greedy.silent)});
    greedy.school.api.post("/webhooks", webhook).await;
    // By then the edge knows that the backbone has several tenants.
    let joined = async || modest.join(999).await.ok();
    drop(eventually("the first join", joined).await);

    let listed = BTreeSet::from_iter(limits::all().into_iter().map(|limit| limit.name));
    let mut held = Vec::new();
    for driver in drivers {
        let (name, mut count) = (driver.name, 0);
        let refusal = loop {
            match (driver.take)(&greedy, count).await {
                Ok(taken) => held.push(taken),
                Err(why) => break why,
            }
            count += 1;
            assert!(count < 100, "{name}: the greedy tenant is not refused");
        };
        assert!(refusal.contains(driver.refusal), "{name}: {refusal}");
        let taken = (driver.take)(&modest, 0).await;
        held.push(taken.unwrap_or_else(|why| panic!("{name}, after {count}: {why}")));
        // Half of the classes are reserved, so they do not reach 80 %.
        if name != "policy classes" {
            until_reported(&admin, name, &listed).await;
        }
    }
    modest.hold_a_class().await;
    check(&backbone, &greedy.school.api).await;
}

async fn until_reported(admin: &Api, name: &str, listed: &BTreeSet<String>) {
    eventually(&format!("80 % of {name}"), async || {
        let all = admin.get("/limits").await;
        let all: Vec<longspan_api::LimitUsage> = serde_json::from_value(all).unwrap();
        for usage in &all {
            assert!(listed.contains(&usage.name), "not on the page: {usage:?}");
        }
        let usage = all.into_iter().find(|usage| usage.name == name)?;
        let is_greedy = usage.largest_tenant.as_deref() == Some("greedy");
        (usage.ratio() >= 0.8 && is_greedy).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_rooms_and_classes_are_left_for_another_tenant_and_the_operator_is_told() {
    drive(SESSIONS, async |backbone, _| {
        let (_, status, _) = backbone.run(&["status"]);
        let warning = "of 30 rooms per edge; tenant greedy holds the most";
        assert!(status.contains(warning), "{status}");
        let config = backbone.data().join("nodes/controller-1/config.toml");
        let config: toml::Table = fs::read_to_string(config).unwrap().parse().unwrap();
        let admin = config["admin"]["listen"].as_str().unwrap();
        let url = format!("http://{admin}/metrics");
        eventually("the metric", async || {
            let text = String::from_utf8(http::get(&url).await.ok()?.body.into()).ok()?;
            let labels = [r#"limit="rooms per edge""#];
            http::metric(&text, "longspan_limit_usage_ratio", &labels).filter(|ratio| *ratio >= 0.8)
        })
        .await;
    })
    .await;
}

#[test]
fn every_shared_limit_has_a_greedy_tenant() {
    let drivers = SESSIONS.iter().chain(CONNECTIONS);
    let mut driven = BTreeSet::from_iter(drivers.map(|driver| driver.name.to_owned()));
    let crates = ["controller", "edge", "relay", "roomlog"].map(|name| root().join(name));
    for file in crates.iter().flat_map(|path| limits::files(path)) {
        let code = fs::read_to_string(file).unwrap();
        let names = code
            .lines()
            .filter_map(|line| line.trim().strip_prefix("// greedy: "));
        driven.extend(names.map(str::to_owned));
    }
    let mut shared = BTreeSet::new();
    for limit in limits::all() {
        if limit.is_guaranteed() {
            // One piece of code enforces them all.
            shared.insert("resources".to_owned());
        } else if limit.share == "history" {
            shared.insert(limit.share);
        } else if limit.is_divided() {
            shared.insert(limit.name);
        } else if limit.is_resource && limit.scope == "backbone" {
            let is_known = OPERATORS.iter().any(|(name, _)| *name == limit.name);
            assert!(is_known, "{limit:?} needs a share, or a route in OPERATORS");
        }
    }
    assert_eq!(driven, shared, "left: with a greedy tenant; right: shared");
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn connections_and_jobs_are_left_for_another_tenant() {
        drive(CONNECTIONS, async |_, greedy| {
            for (name, path) in OPERATORS {
                assert_eq!(greedy.try_post(path, json!({})).await.0, 403, "{name}");
            }
        })
        .await;
    }
}
