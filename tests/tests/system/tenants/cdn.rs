//! nginx, configured as in docs/operator/cdn.md, in front of a class that needs tokens.

use std::{
    collections::HashSet,
    fs,
    net::SocketAddr,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Empty};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use longspan_tests::{
    eventually, free_address,
    process::{Process, stdout_of},
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Api, Backbone, School, http};
use crate::kit::media;

const DOC: &str = include_str!("../../../../docs/operator/cdn.md");

pub struct Nginx {
    pub url: String,
    _process: Process,
    _directory: TempDir,
}

impl Nginx {
    pub async fn start(origins: [SocketAddr; 2]) -> Nginx {
        let (directory, address) = (TempDir::new().unwrap(), free_address());
        let mut site = DOC.split("```nginx\n").nth(1).unwrap();
        site = site.split("```").next().unwrap();
        let mut site = site.to_owned();
        for (documented, real) in [
            ("edge-1.example.org:8080", origins[0].to_string()),
            ("edge-2.example.org:8080", origins[1].to_string()),
            ("listen 80", format!("listen {address} backlog=4096")),
            ("/var/cache/longspan", "cache".to_owned()),
        ] {
            assert!(site.contains(documented), "{documented}");
            site = site.replace(documented, &real);
        }
        fs::write(directory.path().join("site.conf"), site).unwrap();
        let main = include_str!("../../../nginx.conf");
        fs::write(directory.path().join("nginx.conf"), main).unwrap();
        let program = std::env::var("LONGSPAN_TEST_NGINX");
        let mut command = Command::new(program.unwrap_or("/usr/sbin/nginx".into()));
        command
            .args(["-c", "nginx.conf", "-p"])
            .arg(directory.path());
        let nginx = Nginx {
            url: format!("http://{address}"),
            _process: Process::spawn("nginx", &mut command),
            _directory: directory,
        };
        eventually("nginx listens", async || {
            http::get(&nginx.url).await.is_ok()
        })
        .await;
        nginx
    }
}

/// Forwards connections to an edge, and counts all bytes that the edge sends.
async fn counted(edge: &str, sent: Arc<AtomicU64>) -> (SocketAddr, AbortOnDropHandle<()>) {
    let edge: SocketAddr = edge.trim_start_matches("http://").parse().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let forward = move |mut client: TcpStream, sent: Arc<AtomicU64>| async move {
        let mut server = TcpStream::connect(edge).await?;
        client.set_nodelay(true)?;
        let ((mut requests, mut to_client), (mut responses, mut to_edge)) =
            (client.split(), server.split());
        let respond = async {
            let mut buffer = vec![0; 16 << 10];
            while let len @ 1.. = responses.read(&mut buffer).await? {
                sent.fetch_add(len as u64, Ordering::Relaxed);
                to_client.write_all(&buffer[..len]).await?;
            }
            Ok(0)
        };
        tokio::select! {
            result = tokio::io::copy(&mut requests, &mut to_edge) => result,
            result = respond => result,
        }
    };
    let accept = tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, sent.clone()));
        }
    });
    (address, AbortOnDropHandle::new(accept))
}

/// Plays low-latency HLS as the client library does, without its fallback.
struct Viewer {
    client: Client<HttpConnector, Empty<Bytes>>,
    exchange: String,
    lease: Option<(Instant, Value)>,
    directories: HashSet<String>,
    media_bytes: u64,
}

impl Viewer {
    async fn fetch(&self, url: &str) -> Bytes {
        let response = self.client.get(url.parse().unwrap()).await.unwrap();
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(status, 200, "{url}: {body:?}");
        body
    }

    async fn get(&mut self, file: &str) -> Bytes {
        let is_past = |(at, lease): &(Instant, Value), time: &str| {
            at.elapsed().as_millis() as u64 >= lease[time].as_u64().unwrap()
        };
        if self
            .lease
            .as_ref()
            .is_none_or(|it| is_past(it, "renew_in_ms"))
        {
            // Over a new connection: the edge closes an idle one at about this time.
            let offer = http::get(&self.exchange).await.unwrap().json();
            self.lease = Some((Instant::now(), offer["cdn"].clone()));
        }
        let lease = self.lease.as_ref().unwrap();
        let name = if is_past(lease, "next_in_ms") {
            "next_url"
        } else {
            "url"
        };
        let directory = lease.1[name].as_str().unwrap();
        self.directories.insert(directory.to_owned());
        self.fetch(&format!("{directory}{file}")).await
    }

    /// Loads every part from the segment `first` on, until it has the segment `last`.
    async fn watch(mut self, first: u64, last: u64) -> Viewer {
        let (mut next, mut loaded) = ((first, 0), HashSet::new());
        while next.0 <= last {
            let file = format!("index.m3u8?_HLS_msn={}&_HLS_part={}", next.0, next.1);
            let playlist = String::from_utf8(self.get(&file).await.into()).unwrap();
            let init = uris(&playlist, "#EXT-X-MAP:");
            let parts = uris(&playlist, "#EXT-X-PART:")
                .filter(|it| (first..=last).contains(&position(it).0));
            for file in init.chain(parts).filter(|it| loaded.insert(it.to_string())) {
                self.media_bytes += self.get(file).await.len() as u64;
            }
            next = upcoming(&playlist);
        }
        self
    }
}

fn uris<'a>(playlist: &'a str, tag: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = playlist.lines().filter(move |it| it.starts_with(tag));
    lines.filter_map(|it| it.split('"').nth(1))
}

/// A part's segment and index.
fn position(part: &str) -> (u64, u64) {
    let mut numbers = part.split_once('-').unwrap().1.split('.');
    let mut next = || numbers.next().unwrap().parse().unwrap();
    (next(), next())
}

fn upcoming(playlist: &str) -> (u64, u64) {
    position(uris(playlist, "#EXT-X-PRELOAD-HINT:").next().unwrap())
}

/// Repeats a clip of about 800 kbit/s, with a key frame each second.
fn publish(backbone: &Backbone, url: &str) -> Process {
    let (clip, mut encoder, mut publisher) = (
        backbone.data().join("clip.flv"),
        media::ffmpeg(),
        media::ffmpeg(),
    );
    let options = "-f lavfi -i testsrc2=size=640x360:rate=30 -f lavfi -i sine -t 2 \
                   -c:v libx264 -preset ultrafast -g 30 -b:v 750k -c:a aac -b:a 64k";
    stdout_of(encoder.args(options.split(' ')).arg(&clip));
    publisher
        .args(["-re", "-stream_loop", "-1", "-i"])
        .arg(clip);
    Process::spawn("ffmpeg", publisher.args(["-c", "copy", "-f", "flv", url]))
}

/// The room `math` of the tenant `north` with a stream, at two edges. The CDN prefers the second.
struct Class {
    _publisher: Process,
    nginx: Nginx,
    _counters: [AbortOnDropHandle<()>; 2],
    /// Their URLs, behind the counters.
    edges: [String; 2],
    sent: Arc<AtomicU64>,
    school: School,
    backbone: Backbone,
}

impl Class {
    async fn start() -> Class {
        let args = ["--no-sample", "--regions", "hk,sg"];
        let backbone = Backbone::start_with(&args, &[("LONGSPAN_AUTH_OPEN", "false")]);
        let school = School::create(&Api::admin(&backbone), "north").await;
        let (hk, sent) = (backbone.region("hk"), Arc::<AtomicU64>::default());
        let first = counted(&hk.http, sent.clone()).await;
        let second = counted(&backbone.region("sg").http, sent.clone()).await;
        let teacher = school.teacher("math", "li");
        let class = Class {
            _publisher: publish(
                &backbone,
                &format!("{}/live/math/li?token={teacher}", hk.rtmp),
            ),
            nginx: Nginx::start([second.0, first.0]).await,
            edges: [first.0, second.0].map(|it| format!("http://{it}")),
            _counters: [first.1, second.1],
            sent,
            school,
            backbone,
        };
        until(&class.url(0, "index.m3u8", "li"), "ok").await;
        class
    }

    fn url(&self, edge: usize, file: &str, user: &str) -> String {
        let token = self.school.student("math", user);
        format!("{}/hls/math/li/{file}?token={token}", self.edges[edge])
    }

    fn run(&self, line: &str) -> (i32, String) {
        let line = line.replace("NGINX", &self.nginx.url);
        let args: Vec<_> = line.split(' ').chain(["--tenant", "north"]).collect();
        let (code, output, errors) = self.backbone.run(&args);
        (code, output + &errors)
    }

    fn set(&self, line: &str) -> String {
        let (code, output) = self.run(line);
        assert_eq!(code, 0, "{line}: {output}");
        output
    }

    /// A user's directory at the CDN.
    async fn directory(&self, edge: usize, user: &str) -> Option<String> {
        let answer = http::get(&self.url(edge, "cdn.json", user)).await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.json());
        answer.json()["cdn"]["url"].as_str().map(str::to_owned)
    }

    /// Waits until an edge sends newcomers to the CDN, or does not.
    async fn until_sent(&self, edge: usize, is_sent: bool) {
        let url = format!("{}/rooms/math", self.edges[edge]);
        let token = self.school.student("math", "li");
        eventually("the edge knows whom to send", async || {
            http::get_as(&url, Some(&token)).await.unwrap().json()["cdn"] == is_sent
        })
        .await;
    }

    async fn bytes(&self, protocol: &str) -> f64 {
        let url = format!("{}/metrics", self.backbone.region("sg").edge_admin);
        let text = String::from_utf8(http::get(&url).await.unwrap().body.into()).unwrap();
        let label = format!("protocol=\"{protocol}\"");
        http::metric(&text, "longspan_edge_bytes_total", &[&label]).unwrap_or(0.0)
    }
}

/// The error's slug, or "ok".
async fn outcome(url: &str) -> String {
    let answer = http::get(url).await.unwrap();
    match answer.status {
        200 => "ok".to_owned(),
        status => (answer.json()["error"].as_str()).map_or(status.to_string(), str::to_owned),
    }
}

async fn until(url: &str, wanted: &str) {
    eventually(&format!("{url}: {wanted}"), async || {
        outcome(url).await == wanted
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_is_only_for_admitted_newcomers_and_for_a_time() {
    let class = Class::start().await;
    assert_eq!(
        class.directory(0, "li").await,
        None,
        "it is off unless configured"
    );
    newcomers_are_sent_above_the_threshold(&class).await;
    other_players_are_redirected(&class).await;
    nothing_plays_without_a_token(&class).await;
    a_removed_viewer_keeps_only_its_path(&class).await;
    the_cdn_survives_its_origin(&class).await;
    settings_and_residency_end_its_use(&class).await;
}

async fn newcomers_are_sent_above_the_threshold(class: &Class) {
    class.set("cdn set --url NGINX/ --above 2");
    let token = class.school.student("math", "anna");
    let first = crate::system::tenants::Socket::join(&class.edges[0], "math", &token);
    let _first = first.await.unwrap();
    // It counts the teacher and the student of the other edge.
    class.until_sent(1, true).await;
    class.until_sent(0, true).await;
    eventually("both edges give the same path", async || {
        let path = class.directory(0, "ben").await;
        path.is_some() && path == class.directory(1, "chen").await
    })
    .await;
    assert_eq!(class.directory(0, "anna").await, None);
}

async fn other_players_are_redirected(class: &Class) {
    let decode = async |url: String| {
        let decoded = tokio::task::spawn_blocking(move || media::decode(&url, 60));
        let (video, audio, complaints) = decoded.await.unwrap();
        assert!(video > 0 && audio > 0, "{complaints}");
    };
    let url = class.url(1, "index.m3u8", "ben");
    decode(format!("{url}&cdn=0")).await;
    assert_eq!(class.bytes("cdn").await, 0.0);
    decode(url).await;
    assert!(class.bytes("cdn").await > 0.0);

    let (token, url) = (
        class.school.student("math", "ben"),
        format!("{}/hls/math/li", class.edges[1]),
    );
    let with_header = http::get_as(&format!("{url}/0.0-0.m4s"), Some(&token))
        .await
        .unwrap();
    assert_eq!(with_header.status, 404, "its token is not sent to the CDN");
}

async fn nothing_plays_without_a_token(class: &Class) {
    let exchange = format!("{}/hls/math/li/cdn.json", class.edges[0]);
    assert_eq!(outcome(&exchange).await, "token_missing");
    let other = class.school.student("art", "ben");
    assert_eq!(
        outcome(&format!("{exchange}?token={other}")).await,
        "forbidden"
    );
    let playlist = class.directory(0, "ben").await.unwrap() + "index.m3u8";
    let shared = http::get(&format!("{playlist}?token=secret"))
        .await
        .unwrap();
    assert!(shared.status == 200 && !String::from_utf8_lossy(&shared.body).contains("secret"));
    for (own, other) in [
        ("/north/", "/default/"),
        ("/math/", "/art/"),
        ("/li/1", "/anna/1"),
        ("/li/1", "/li/2"),
    ] {
        assert_eq!(
            outcome(&playlist.replace(own, other)).await,
            "link_invalid",
            "{other}"
        );
    }
    let unsigned = http::get(&format!("{}/hls/math/li/index.m3u8", class.nginx.url)).await;
    assert_eq!(unsigned.unwrap().status, 404);
}

async fn a_removed_viewer_keeps_only_its_path(class: &Class) {
    class.set("cdn set math --url NGINX --ttl 6s");
    let exchange = class.url(0, "cdn.json", "dora");
    let cached = eventually("a short-lived path has a cached file", async || {
        let lease = http::get(&exchange).await.unwrap().json()["cdn"].clone();
        let directory = lease["next_url"]
            .as_str()
            .filter(|_| lease["expires_in_ms"].as_u64() <= Some(6_000))?;
        let playlist = http::get(&format!("{directory}index.m3u8"))
            .await
            .unwrap()
            .body;
        let init = uris(str::from_utf8(&playlist).unwrap(), "#EXT-X-MAP:").next()?;
        let url = format!("{directory}{init}");
        (outcome(&url).await == "ok").then_some(url)
    })
    .await;
    class
        .school
        .api
        .post("/rooms/math/participants/dora/remove", json!({}))
        .await;
    until(&exchange, "removed").await;
    let expires: u64 = cached
        .rsplit('/')
        .nth(1)
        .unwrap()
        .split('.')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    eventually("the path's time is over", async || {
        std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() > expires
    })
    .await;
    assert_eq!(outcome(&cached).await, "link_expired");
}

async fn the_cdn_survives_its_origin(class: &Class) {
    let origin = class.backbone.region("sg").edge;
    assert_eq!(class.backbone.run(&["lab", "node", "kill", &origin]).0, 0);
    eventually("the other edge serves it", async || {
        let directory = class.directory(0, "ben").await.unwrap();
        outcome(&format!("{directory}master.m3u8")).await == "ok"
    })
    .await;
}

async fn settings_and_residency_end_its_use(class: &Class) {
    for (line, why) in [
        ("cdn set --url ftp://127.0.0.1", "invalid url"),
        ("cdn set --url NGINX?a=b", "invalid url"),
        ("cdn set --url NGINX --ttl 2h", "ttl_s"),
        ("cdn set --url NGINX --countries China", "invalid country"),
        ("cdn rm art", "not found"),
    ] {
        let (code, output) = class.run(line);
        assert!(code != 0 && output.contains(why), "{line}: {output}");
    }
    class.set("cdn set --url NGINX --ttl 1h");
    class.set("cdn rm math");
    let playlist = eventually("the tenant's setting applies", async || {
        let lease = http::get(&class.url(0, "cdn.json", "ben"))
            .await
            .unwrap()
            .json()["cdn"]
            .clone();
        let directory = lease["url"]
            .as_str()
            .filter(|_| lease["expires_in_ms"].as_u64() > Some(180_000));
        directory.map(|it| format!("{it}index.m3u8"))
    })
    .await;
    class.set("cdn set math --off");
    until(&playlist, "cdn_disabled").await;
    class.set("cdn set math --url NGINX --countries hk,us");
    until(&playlist, "ok").await;

    class.set("room policy math --residency HK,SG --residency-scope media --reason contract");
    until(&playlist, "cdn_disabled").await;
    assert_eq!(class.directory(0, "ben").await, None);
    let why = "the residency is HK, SG, but the CDN has caches in US";
    assert!(class.set("cdn ls").contains(why));
    assert!(
        class
            .run("cdn set math --url NGINX --countries US")
            .1
            .contains(why)
    );
    class.set("cdn set math --url NGINX --countries HK");
    until(&playlist, "ok").await;
    class.school.api.post("/rooms/math/end", json!({})).await;
    until(&playlist, "room_ended").await;
}

mod soak {
    use super::*;

    /// `LONGSPAN_TEST_VIEWERS=500` watches for 150 s with the default lifetime of paths.
    #[tokio::test(flavor = "multi_thread")]
    async fn viewers_with_tokens_of_their_own_cost_the_edges_one_stream() {
        let viewers = std::env::var("LONGSPAN_TEST_VIEWERS").ok();
        // The publisher's segments last a second.
        let (viewers, ttl, segments) =
            viewers.map_or((20, "24s", 12), |it| (it.parse().unwrap(), "3m", 150));
        let class = Class::start().await;
        class.set(&format!("cdn set --url NGINX --ttl {ttl}"));
        for edge in [0, 1] {
            class.until_sent(edge, true).await;
        }
        let playlist = http::get(&class.url(0, "index.m3u8", "li"))
            .await
            .unwrap()
            .body;
        let first = upcoming(str::from_utf8(&playlist).unwrap()).0;

        let before = class.sent.load(Ordering::Relaxed);
        let watching = (0..viewers).map(|n| {
            let viewer = Viewer {
                client: Client::builder(TokioExecutor::new()).build_http(),
                exchange: class.url(n % 2, "cdn.json", &format!("student-{n}")),
                lease: None,
                directories: HashSet::new(),
                media_bytes: 0,
            };
            tokio::spawn(viewer.watch(first, first + segments - 1))
        });
        let all: Vec<_> = join_all(watching)
            .await
            .into_iter()
            .map(Result::unwrap)
            .collect();
        let sent = class.sent.load(Ordering::Relaxed) - before;

        // On a busy machine a viewer that falls behind the playlist's parts skips some, as players do.
        let received = || all.iter().map(|it| it.media_bytes);
        let (least, one) = (received().min().unwrap(), received().max().unwrap());
        assert!(least > one / 2, "{least} of {one} bytes");
        assert!(
            all.iter().all(|it| it.directories.len() >= 2),
            "all use several paths"
        );
        let ratio = sent as f64 / one as f64;
        println!(
            "{viewers} viewers got {least} to {one} bytes of media; the edges sent {sent} bytes: {ratio:.3} times as many"
        );
        assert!(ratio <= 1.5, "{ratio}");
        let listed = class
            .school
            .api
            .get("/rooms/math/participants?limit=1000")
            .await;
        assert_eq!(
            listed["participants"].as_array().unwrap().len(),
            viewers + 1
        );
    }
}
