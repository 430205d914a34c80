//! Low-latency HLS: two edges give the same parts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::join;
use longspan_tests::{eventually, hls::Versions, http, process::Process};

use crate::kit::{backbone::Backbone, media};

/// Publishes pictures and sound with a key frame every 2 s, as the manual recommends.
pub fn publish(url: &str) -> Process {
    let clip = media::clip("size=320x180:rate=30", 44_100, "-bf 2 -g 60");
    Process::spawn(
        "ffmpeg (publisher)",
        media::play(&clip).args(["-f", "flv", url]),
    )
}

/// What a test reads in a playlist.
#[derive(Debug)]
pub struct Playlist {
    text: String,
    /// The names of each segment's parts, by its media sequence number.
    parts: BTreeMap<u64, Vec<String>>,
    /// The part that comes next.
    hint: Option<String>,
}

impl Playlist {
    pub fn parse(text: String) -> Playlist {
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
    pub fn newest_segment(&self) -> (&str, &[String]) {
        let name = self.text.lines().rfind(|line| !line.starts_with('#'));
        let name = name.expect("a segment");
        let mut all = self.parts.iter();
        let found = all.find(|(sequence, _)| name.ends_with(&format!("-{sequence}.m4s")));
        (name, found.expect("its parts are listed").1)
    }

    /// Waits for one with parts.
    pub async fn with_parts(base: &str) -> Playlist {
        eventually("a playlist with parts", async || {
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
    http::get_ok(url).await.body
}

/// A file that another edge has listed, which may be ahead of this one.
async fn get_once_made(base: &str, name: &str) -> Bytes {
    eventually(name, async || {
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
    eventually("the end of the playlist", async || {
        let reload = format!("{far}/index.m3u8?_HLS_msn={}", last + 2);
        let answer = http::get(&reload).await.ok()?;
        answer.text().contains("#EXT-X-ENDLIST").then_some(())
    })
    .await;
}
