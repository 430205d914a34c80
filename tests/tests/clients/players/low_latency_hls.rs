//! hls.js plays low-latency HLS.

use longspan_tests::eventually;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
};

use super::player::{Pages, Player};
use crate::{
    clients::chromium::Browser,
    kit::backbone::Backbone,
    system::low_latency_hls::{Playlist, publish},
};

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
    let told = eventually("hls.js loads parts", async || {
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
    eventually("the player continues", async || {
        let sample = player.sample().await.expect("it plays")?;
        let from = *from.get_or_insert(sample.time);
        (sample.time >= from + seconds).then_some(())
    })
    .await;
}
