//! A leased line beside the internet across the border, with tariffs. `--nocapture` prints how long the moves take.

use std::time::{Duration, Instant};

use longspan_tests::{asserts_punctuality, eventually_within, http};

use crate::{
    clients::{chromium::Page, pages::dashboard},
    kit::{
        backbone::Backbone,
        flv::{Viewer, assert_intact},
        media,
    },
};

/// Tracks return 10 s after the link is seen to have healed, and later if it seemed to before.
const HEALING_DEADLINE: Duration = Duration::from_secs(240);

/// Waits until the relay gets the lesson's audio and video over these nets.
async fn until_on(admin: &str, wanted: [&str; 2]) {
    let (began, url) = (Instant::now(), format!("{admin}/debug/state"));
    let is_so = async || {
        let state = http::get(&url).await.ok()?.json();
        let tracks = state["state"]["tracks"].as_array()?;
        let net = |name: &str| {
            let of_name =
                |it: &&serde_json::Value| it["track"].as_str().is_some_and(|it| it.contains(name));
            tracks.iter().find(of_name)?["net"].as_str()
        };
        ([net("/audio@")?, net("/video@")?] == wanted).then_some(())
    };
    eventually_within(
        HEALING_DEADLINE,
        &format!("audio and video on {wanted:?}"),
        is_so,
    )
    .await;
    println!(
        "audio and video on {wanted:?} after {:.1?}",
        began.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn audio_then_video_take_the_line_and_return() {
    let backbone = Backbone::start(&[
        "--no-sample",
        "--regions",
        "hk,cn-shanghai",
        "--nets",
        "leased",
    ]);
    let [abroad, china] = ["hk", "cn-shanghai"].map(|it| backbone.region(it));
    let run = |command: &str| backbone.run_line(command);
    run("tariff set internet --price 0.15");
    run("tariff set leased --price 0.96 --force");
    let _publisher = media::publish(&format!("{}/live/math/teacher", abroad.rtmp), None);
    let url = format!("{}/live/math/teacher.flv", china.http);
    let viewer = Viewer::once_live(&url).await;
    let (received, relay) = (viewer.record(), &china.relay_admin);
    until_on(relay, ["internet", "internet"]).await;

    let degrade = "lab link degrade hk cn-shanghai --net internet";
    run(&format!("{degrade} --loss 15%"));
    until_on(relay, ["leased", "internet"]).await;
    let explained = run("route explain math --from cn-shanghai");
    assert!(
        explained.contains("too many late frames") && explained.contains("COST/H"),
        "{explained}"
    );
    // Now a lost packet can be sent again only once in time.
    run(&format!("{degrade} --loss 15% --delay 100ms"));
    until_on(relay, ["leased", "leased"]).await;

    run("lab link restore hk cn-shanghai --net internet");
    until_on(relay, ["internet", "internet"]).await;

    let spent = async || {
        let month = backbone.api("/api/v1/tariffs").await;
        let leased = month["nets"][1]["spent"].as_f64()?;
        (leased > 0.0 && month["premium_only"].as_f64() > month["spent"].as_f64()).then_some(leased)
    };
    let spent = eventually_within(HEALING_DEADLINE, "spending", spent).await;
    run("tariff set leased --price 0.1");
    until_on(relay, ["leased", "leased"]).await;
    run(&format!("tariff set leased --budget {}", spent / 2.0));
    until_on(relay, ["internet", "internet"]).await;
    assert!(run("status").contains("all tracks avoid it"));
    let (dashboard, token) = dashboard::address(&backbone);
    let mut page = Page::open(&format!("{dashboard}#token={token}")).await;
    shows_the_budget(&mut page).await;

    let count = received.pictures().len();
    eventually_within(HEALING_DEADLINE, "more video", async || {
        received.pictures().len() > count + 30
    })
    .await;
    assert_intact(&received.pictures(), 40);
    for [from, to] in received.timestamps(8).array_windows() {
        let is_next = from < to && (to - from <= 30 || !asserts_punctuality());
        assert!(is_next, "audio at {to} ms follows that at {from} ms");
    }
}

async fn shows_the_budget(page: &mut Page) {
    let shows = |id: &str, text: &str| {
        format!("document.getElementById({id:?})?.textContent.includes({text:?})")
    };
    dashboard::until(
        page,
        "the warning",
        &shows("problems", "Budget: net leased"),
    )
    .await;
    dashboard::open(page, "costs").await;
    dashboard::until(page, "the saving", &shows("live", "internet only")).await;
}
