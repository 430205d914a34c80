//! Low-latency HLS: two edges give the same parts, and hls.js plays them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join;
use longspan_tests::{eventually, hls::Versions};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
};

use super::{
    backbone::Backbone,
    chromium::Browser,
    http,
    media::ffmpeg,
    player::{Pages, Player},
    process::Process,
};

const BOUND: Duration = Duration::from_secs(60);

/// Publishes pictures and sound with a key frame every 2 s, as the manual recommends.
fn publish(url: &str) -> Process {
    let mut command = ffmpeg();
    command
        .args(["-re", "-f", "lavfi", "-i", "testsrc2=size=320x180:rate=30"])
        .args(["-f", "lavfi", "-i", "sine=frequency=440:sample_rate=44100"])
        .args([
            "-c:v",
            "libx264",
            "-preset",
            "ultrafast",
            "-bf",
            "2",
            "-g",
            "60",
        ])
        .args(["-sc_threshold", "0", "-pix_fmt", "yuv420p", "-c:a", "aac"])
        .args(["-f", "flv", url]);
    Process::spawn("ffmpeg (publisher)", &mut command)
}

/// What a test reads in a playlist.
#[derive(Debug)]
struct Playlist {
    text: String,
    /// The names of each segment's parts, by its media sequence number.
    parts: BTreeMap<u64, Vec<String>>,
    /// The part that comes next.
    hint: Option<String>,
}

impl Playlist {
    fn parse(text: String) -> Playlist {
        let uri = |line: &str| line.split('"').nth(1).expect("a URI").to_owned();
        let mut parts: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for name in text
            .lines()
            .filter(|line| line.starts_with("#EXT-X-PART:"))
            .map(uri)
        {
            parts.entry(segment_of(&name).0).or_default().push(name);
        }
        let hint = text
            .lines()
            .find(|line| line.starts_with("#EXT-X-PRELOAD-HINT:"));
        Playlist {
            hint: hint.map(uri),
            parts,
            text,
        }
    }

    /// The names of the newest complete segment, and of its parts.
    fn newest_segment(&self) -> (&str, &[String]) {
        let name = self.text.lines().rfind(|line| !line.starts_with('#'));
        let name = name.expect("a segment");
        let mut all = self.parts.iter();
        let found = all.find(|(sequence, _)| name.ends_with(&format!("-{sequence}.m4s")));
        (name, found.expect("its parts are listed").1)
    }

    /// Waits for one with parts.
    async fn with_parts(base: &str) -> Playlist {
        eventually("a playlist with parts", BOUND, async || {
            let answer = http::get(&format!("{base}/index.m3u8")).await.ok()?;
            let text = String::from_utf8(answer.body.to_vec()).ok()?;
            let playlist = Playlist::parse(text);
            (playlist.parts.len() > 1).then_some(playlist)
        })
        .await
    }
}

/// The media sequence number and the index in `GENERATION-SEQUENCE.INDEX.m4s`.
fn segment_of(part: &str) -> (u64, usize) {
    let (_, rest) = part.split_once('-').expect("a part's name");
    let mut numbers = rest.split('.');
    let sequence = numbers.next().and_then(|it| it.parse().ok());
    let index = numbers.next().and_then(|it| it.parse().ok());
    sequence.zip(index).expect("a part's name")
}

async fn get(url: &str) -> Bytes {
    let answer = http::get(url).await.expect("an answer");
    assert_eq!(
        answer.status,
        200,
        "{url}: {}",
        String::from_utf8_lossy(&answer.body)
    );
    answer.body
}

/// A file that another edge has listed, which may be ahead of this one.
async fn get_once_made(base: &str, name: &str) -> Bytes {
    eventually(name, BOUND, async || {
        let answer = http::get(&format!("{base}/{name}")).await.ok()?;
        (answer.status == 200).then_some(answer.body)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_edges_give_the_same_parts() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let publisher = publish(&format!(
        "{}/live/class/teacher",
        backbone.region("cn-beijing").rtmp
    ));
    let base = |region| format!("{}/hls/class/teacher", backbone.region(region).http);
    let (near, far) = (base("cn-beijing"), base("sg"));
    Playlist::with_parts(&near).await;
    let mut playlist = Playlist::with_parts(&far).await;

    // Follow the stream for some segments, as a player does: the hinted part and the playlist with it are requested
    // before they exist.
    let (mut compared, mut versions) = (BTreeSet::new(), Versions::default());
    while compared.len() < 3 {
        let hint = playlist.hint.clone().expect("a hint");
        let (sequence, index) = segment_of(&hint);
        let reload = format!("{far}/index.m3u8?_HLS_msn={sequence}&_HLS_part={index}");
        let (reloaded, part) = join(get(&reload), get(&format!("{far}/{hint}"))).await;
        playlist = Playlist::parse(String::from_utf8(reloaded.to_vec()).expect("text"));
        versions.check(&playlist.text);
        // A busy machine may be several parts further.
        let next = playlist.hint.as_deref().map(segment_of);
        assert!(next > Some((sequence, index)), "{hint}: {}", playlist.text);
        assert_eq!(part, get_once_made(&near, &hint).await, "{hint}");

        let (name, parts) = playlist.newest_segment();
        if compared.insert(name.to_owned()) {
            let mut joined = Vec::new();
            for part in parts {
                joined.extend(get(&format!("{far}/{part}")).await);
            }
            assert!(
                get(&format!("{far}/{name}")).await == joined,
                "{name} is not its parts"
            );
            assert!(get_once_made(&near, name).await == joined, "{name} differs");
        }
    }

    let (last, _) = segment_of(&playlist.hint.expect("a hint"));
    for (query, error) in [
        ("_HLS_part=1".to_owned(), "bad_directive"),
        (format!("_HLS_msn={}", last + 99), "too_far_ahead"),
    ] {
        let answer = http::get(&format!("{far}/index.m3u8?{query}")).await;
        let answer = answer.expect("an answer");
        assert_eq!(
            (answer.status, &answer.json()["error"]),
            (400, &error.into())
        );
    }
    let master = get(&format!("{far}/master.m3u8")).await;
    let master = String::from_utf8_lossy(&master);
    assert!(
        master.contains("RESOLUTION=320x180,FRAME-RATE=30.000\nindex.m3u8\n"),
        "{master}"
    );

    drop(publisher);
    // Requests that wait are answered when the stream ends.
    eventually("the end of the playlist", BOUND, async || {
        let reload = format!("{far}/index.m3u8?_HLS_msn={}", last + 2);
        let answer = http::get(&reload).await.ok()?;
        String::from_utf8_lossy(&answer.body)
            .contains("#EXT-X-ENDLIST")
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hls_js_plays_parts_and_goes_on_at_another_edge() {
    let pages = Pages::serve().await;
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,hk,sg"]);
    let _publisher = publish(&format!(
        "{}/live/class/teacher",
        backbone.region("cn-beijing").rtmp
    ));
    let balancer = Balancer::start(&backbone.region("sg").http).await;
    let base = format!("{}/hls/class/teacher", balancer.url);
    Playlist::with_parts(&base).await;
    let browser = Browser::start().await;
    let url = format!("{}/hls.html?url={base}/master.m3u8", pages.url);
    let mut player = Player::page(&browser, url).await;
    plays(&mut player, 5.0).await;
    let Player::Browser { page, .. } = &mut player else {
        unreachable!("opened in a browser");
    };
    let told = eventually("hls.js loads parts", BOUND, async || {
        Some(page.eval(LOADED).await).filter(|told| told["parts"].as_u64() > Some(5))
    })
    .await;
    println!("hls.js: {told}");
    // Not its target, which grows with each stall.
    assert_eq!(told["holdBack"], 1.336);

    balancer.turn_to(&backbone.region("hk").http);
    plays(&mut player, 10.0).await;
}

/// One address for several edges, as a balancer or DNS gives players.
struct Balancer {
    url: String,
    edge: watch::Sender<String>,
    task: JoinHandle<()>,
}

impl Balancer {
    async fn start(edge: &str) -> Balancer {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let (edge, current) = watch::channel(address(edge));
        let task = tokio::spawn(async move {
            while let Ok((mut player, _)) = listener.accept().await {
                let mut current = current.clone();
                tokio::spawn(async move {
                    let address = current.borrow_and_update().clone();
                    let mut edge = TcpStream::connect(address).await.expect("the edge listens");
                    tokio::select! {
                        _ = copy_bidirectional(&mut player, &mut edge) => {}
                        _ = current.changed() => {}
                    }
                });
            }
        });
        Balancer { url, edge, task }
    }

    /// Breaks all connections off and leads new ones to this edge.
    fn turn_to(&self, edge: &str) {
        self.edge.send_replace(address(edge));
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn address(http: &str) -> String {
    http.trim_start_matches("http://").to_owned()
}

/// The parts that hls.js has loaded, and how far behind it is and wants to be, in s.
const LOADED: &str = "({
    parts: performance.getEntriesByType('resource').filter(it => /-\\d+\\.\\d+\\.m4s/.test(it.name)).length,
    holdBack: player.latestLevelDetails.partHoldBack, target: player.targetLatency, latency: player.latency,
    behind: (Date.now() - player.playingDate) / 1000,
})";

/// Waits until the player has played this many more seconds.
async fn plays(player: &mut Player, seconds: f64) {
    let mut from = None;
    eventually("the player goes on", BOUND, async || {
        let sample = player.sample().await.expect("it plays")?;
        let from = *from.get_or_insert(sample.time);
        (sample.time >= from + seconds).then_some(())
    })
    .await;
}
