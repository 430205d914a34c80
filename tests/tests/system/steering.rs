//! Users are sent to the best edge, and away from a full one.

use std::{collections::BTreeMap, sync::Arc};

use http_body_util::BodyExt;
use hyper::{Response, body::Incoming};
use longspan_tests::{eventually, http, within};
use serde_json::{Value, json};
use tokio::{sync::Semaphore, task::JoinSet};

use super::tenants::Api;
use crate::kit::{backbone::Backbone, flv::Viewer, media};

const REGIONS: [&str; 3] = ["hk", "sg", "jp-tokyo"];
/// Documentation addresses (RFC 5737), which appear only in headers.
const RULES: &str = "192.0.2.0/24 = sg, 198.51.100.0/24 = jp-tokyo";
const IN_SG: (&str, &str) = ("x-forwarded-for", "192.0.2.7");
const IN_TOKYO: (&str, &str) = ("x-forwarded-for", "198.51.100.7");
/// Viewers that connect at once: fewer than a listener's backlog.
const CONNECTING: usize = 300;

/// Each edge's `limits.viewers`. The full size is `LONGSPAN_TEST_VIEWERS=1000`.
fn limit() -> usize {
    let set = std::env::var("LONGSPAN_TEST_VIEWERS");
    set.map_or(20, |it| it.parse().expect("a number"))
}

async fn send(method: &str, url: &str, headers: &[(&str, &str)]) -> Response<Incoming> {
    let mut request = http::Request::new(method, url);
    for (name, value) in headers {
        request = request.header(name, value);
    }
    request.open().await.expect("a response")
}

async fn json_of(response: Response<Incoming>) -> Value {
    http::Answer::read(response).await.expect("a body").json()
}

fn location(response: &Response<Incoming>) -> String {
    assert_eq!(response.status(), 307);
    let location = response.headers()["location"].to_str();
    location.expect("text").to_owned()
}

/// Each edge's load in the operator API.
async fn loads(backbone: &Backbone) -> Vec<Value> {
    let nodes = backbone.api("/api/v1/nodes").await;
    let nodes = nodes.as_array().expect("a list").iter();
    let edges = nodes.filter(|node| node["role"] == "edge");
    edges.map(|edge| edge["status"]["load"].clone()).collect()
}

/// Waits until every edge steers users to all three.
async fn wait_for_steering(backbone: &Backbone) {
    for region in REGIONS {
        let url = format!("{}/go/edges/lesson", backbone.region(region).http);
        eventually("three edges", async || {
            let edges = http::get(&url).await.ok()?.json();
            (edges.as_array()?.len() == 3).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_times_an_edges_limit_ask_it_at_once_and_all_are_served() {
    let limit = limit();
    let env = [("LONGSPAN_LIMITS_VIEWERS", &*limit.to_string())];
    let backbone = Backbone::start_with(&["--regions", &REGIONS.join(",")], &env);
    wait_for_steering(&backbone).await;
    let url = format!("{}/live/lesson/teacher.flv", backbone.region("hk").http);
    eventually("the lesson", async || {
        send("HEAD", &url, &[]).await.status() == 200
    })
    .await;

    let connecting = Arc::new(Semaphore::new(CONNECTING));
    let mut crowd = JoinSet::new();
    for _ in 0..3 * limit {
        let (mut url, connecting) = (url.clone(), connecting.clone());
        crowd.spawn(async move {
            let _turn = connecting.acquire().await;
            let mut response = send("GET", &url, &[]).await;
            if response.status() == 307 {
                url = location(&response);
                response = send("GET", &url, &[]).await;
            }
            if response.status() != 200 {
                panic!("{url}: {}", json_of(response).await);
            }
            (url, response.into_body())
        });
    }
    let mut viewers = crowd.join_all().await;
    let mut served = BTreeMap::<&str, usize>::new();
    for (url, body) in &mut viewers {
        let first = within("media", body.frame()).await;
        let first = first.expect("a frame").expect("no error");
        assert!(first.data_ref().is_some_and(|it| it.starts_with(b"FLV")));
        *served.entry(url).or_default() += 1;
    }
    eprintln!("viewers by URL: {served:?}");
    assert_eq!(served.values().copied().collect::<Vec<_>>(), [limit; 3]);

    // An edge redirects only once.
    let again = send("GET", &format!("{url}?redirected=1"), &[]).await;
    assert_eq!(json_of(again).await["error"], "too_many_viewers");
    eventually("the load in the API", async || {
        let is_full = |load: &Value| {
            load["sessions"].as_u64() >= Some(limit as u64) && load["viewers"] == limit
        };
        let loads = loads(&backbone).await;
        loads.iter().all(is_full) && loads.iter().any(|it| it["bps"].as_u64() > Some(0))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_leads_to_the_users_edge_and_allows_what_the_token_does() {
    let env = [
        ("LONGSPAN_STEERING_RULES", RULES),
        ("LONGSPAN_PROXY_TRUSTED", "127.0.0.1"),
    ];
    let backbone = Backbone::start_with(&["--regions", &REGIONS.join(",")], &env);
    wait_for_steering(&backbone).await;
    let [hk, sg, tokyo] = REGIONS.map(|region| backbone.region(region).http);
    let mint = ["key", "token", "--room", "lesson", "--identity", "anna"];
    let token = backbone.run_ok(&mint);
    let (token, bearer) = (token.trim(), format!("Bearer {}", token.trim()));
    let go = async |method: &str, path: &str, from| {
        let headers = [("authorization", &*bearer), from];
        send(method, &format!("{hk}/go{path}"), &headers).await
    };
    let error = async |url: &str| json_of(send("GET", url, &[]).await).await["error"].clone();

    let flv = location(&go("GET", "/live/lesson/teacher.flv?audio=aac", IN_SG).await);
    let expected = format!("{sg}/live/lesson/teacher.flv?audio=aac&token=go1.");
    assert!(flv.starts_with(&expected) && !flv.contains(token), "{flv}");
    let mut viewer = Viewer::once_live(&flv).await;
    assert!(viewer.next_video().await.is_some());
    assert_eq!(error(&flv.replace(&sg, &tokyo)).await, "token_invalid");
    assert_eq!(
        error(&flv.replace("teacher", "other")).await,
        "token_invalid"
    );

    // The offer is checked after the credential.
    let whep = location(&go("POST", "/whep/lesson/teacher", IN_TOKYO).await);
    assert!(whep.starts_with(&format!("{tokyo}/whep/")), "{whep}");
    assert_eq!(send("POST", &whep, &[]).await.status(), 415);
    let as_whip = whep.replace("/whep/", "/whip/");
    assert_eq!(send("POST", &as_whip, &[]).await.status(), 401);
    assert_eq!(go("POST", "/whip/lesson/anna", IN_SG).await.status(), 403);
    let page = location(&go("GET", "/classroom/lesson", IN_TOKYO).await);
    assert_eq!(page, format!("{tokyo}/classroom/lesson"));

    // Longer than a segment, so the player reloads the playlist.
    let hls = location(&go("GET", "/hls/lesson/teacher/index.m3u8", IN_SG).await);
    let url = hls.clone();
    let played = tokio::task::spawn_blocking(move || media::decode(&url, 240)).await;
    let (frames, _, complaints) = played.expect("ffmpeg ends");
    assert!(frames > 100, "{frames}: {complaints}");

    // A draining edge passes its players on, with a credential for the next one.
    let sg_edge = backbone.region("sg").edge;
    let reason = json!({ "reason": "test" });
    Api::admin(&backbone)
        .post(&format!("/nodes/{sg_edge}/drain"), reason.clone())
        .await;
    let moved = eventually("a redirect", async || {
        let response = send(
            "GET",
            &hls.replace("/hls/lesson/teacher/index.m3u8", "/live/lesson/teacher.flv"),
            &[],
        )
        .await;
        (response.status() == 307).then(|| location(&response))
    })
    .await;
    assert!(Viewer::open(&moved).await.is_ok(), "{moved}");

    let policy = |country: &str| json!({ "residency": [country], "residency_scope": "media", "force": true, "reason": "test" });
    Api::admin(&backbone)
        .post("/rooms/lesson/policy", policy("JP"))
        .await;
    eventually("the edge in Japan", async || {
        let edges = json_of(go("GET", "/edges/lesson", IN_SG).await).await;
        (edges.as_array()?.len() == 1 && edges[0]["http"] == tokyo).then_some(())
    })
    .await;
    let fresh = location(&go("GET", "/live/lesson/teacher.flv", IN_SG).await);
    assert!(fresh.starts_with(&tokyo), "{fresh}");
    Api::admin(&backbone)
        .post("/rooms/lesson/policy", policy("SG"))
        .await;
    eventually("no edge", async || {
        let refusal = json_of(go("GET", "/edges/lesson", IN_SG).await).await;
        refusal["error"] == "no_edge"
    })
    .await;

    Api::admin(&backbone)
        .post("/rooms/lesson/participants/anna/remove", reason)
        .await;
    eventually("the removal", async || {
        send("HEAD", &fresh, &[]).await.status() == 403
    })
    .await;
    assert_eq!(error(&fresh).await, "removed");
}

mod soak {
    use super::*;

    /// The limit is so low that the sample lesson and this test's requests exceed it.
    #[tokio::test(flavor = "multi_thread")]
    async fn an_edge_at_its_cpu_limit_refuses_viewers_and_reports_that_it_is_full() {
        let env = [
            ("LONGSPAN_OVERLOAD_CPU_PERCENT", "0.001"),
            ("LONGSPAN_OVERLOAD_DELAY_MS", "0"),
        ];
        let backbone = Backbone::start_with(&["--regions", "hk"], &env);
        let url = format!("{}/live/lesson/teacher.flv", backbone.region("hk").http);
        eventually("a refusal", async || {
            let response = send("GET", &url, &[]).await;
            let is_refused =
                response.status() == 503 && json_of(response).await["error"] == "overloaded";
            let load = loads(&backbone).await.pop()?;
            (is_refused && load["viewers"].is_u64() && load["max_viewers"] == load["viewers"])
                .then_some(())
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn nobody_is_steered_to_an_edge_whose_public_url_does_not_lead_to_it() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let server = tokio::spawn(axum::serve(listener, axum::Router::new()).into_future());
        let env = [("LONGSPAN_HTTP_PUBLIC_URL", &*url)];
        let backbone = Backbone::start_with(&["--no-sample", "--regions", "hk,sg"], &env);
        eventually("the failed checks", async || {
            let has_failed =
                |load: &Value| load["url_error"] == "it leads to no edge (status 404 Not Found)";
            loads(&backbone).await.iter().all(has_failed)
        })
        .await;
        let hk = backbone.region("hk").http;
        let stays = send("GET", &format!("{hk}/go/live/a/b.flv?track=low"), &[]).await;
        assert_eq!(location(&stays), "../../../live/a/b.flv?track=low");
        let listed = json_of(send("GET", &format!("{hk}/edges"), &[]).await).await;
        assert_eq!(listed.as_array().map(Vec::len), Some(2));
        server.abort();
    }
}
