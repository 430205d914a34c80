//! A lesson without an encoder: the teacher begins in the browser, and a student is called on stage.

use std::{any::Any, sync::Arc};

use longspan_tests::eventually;

use crate::{
    clients::chromium::{Browser, Page},
    kit::backbone::Backbone,
};

/// So many pictures in one element span a key frame: a player that fails and begins again does not get there.
const STEADY: u64 = 15;

const DESKTOP: [u32; 2] = [1_280, 800];
const PHONE: [u32; 2] = [360, 740];

#[tokio::test(flavor = "multi_thread")]
async fn a_student_is_called_on_stage_and_leaves_it_without_a_reload() {
    on_stage_and_back("", "WebRTC").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_student_who_watches_by_mp4_is_called_on_stage_and_leaves_it() {
    on_stage_and_back("?via=mp4", "MP4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_student_who_watches_by_hls_is_called_on_stage_and_leaves_it() {
    on_stage_and_back("?via=hls", "HLS").await;
}

/// `transport`: how a student with this `query` in the link watches among the audience.
async fn on_stage_and_back(query: &str, transport: &str) {
    let watches = format!("document.getElementById('transport').textContent === '{transport}'");
    // WebRTC does not carry the age of a frame.
    let delay = if transport == "WebRTC" {
        ""
    } else {
        ", \\d+ ms"
    };
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,hk,sg"]);
    let browser = Browser::start().await;
    let mut teacher = join(&backbone, &browser, "cn-beijing", "?as=teacher", DESKTOP).await;
    let mut student = join(&backbone, &browser, "sg", query, PHONE).await;

    // Nothing is sent before she says so.
    click(&mut teacher, "#teach").await;
    go_on_stage(&mut teacher).await;
    plays(&mut student).await;
    is(
        &mut student,
        "the student's page is one of the audience",
        &watches,
    )
    .await;
    is(
        &mut student,
        "the way of the picture is told in words",
        // On a busy machine either page may have gone on at another edge.
        &format!("/^((Beijing|Hong Kong|Singapore)( → )?)+{delay}$/.test(document.getElementById('route').textContent)"),
    )
    .await;
    let opened = student.eval("performance.timeOrigin").await;

    click(&mut student, "#raise").await;
    click(&mut teacher, "#hands li[data-member] button").await;
    go_on_stage(&mut student).await;
    plays(&mut teacher).await;
    is(
        &mut student,
        "who is on stage hears the others over WebRTC",
        "document.getElementById('transport').textContent === 'WebRTC'",
    )
    .await;
    plays(&mut student).await;

    click(&mut teacher, "#stage li[data-member]:last-child button").await;
    is(
        &mut student,
        "the student sends nothing any more, and watches on",
        &format!("document.getElementById('leave').hidden && {watches}"),
    )
    .await;
    plays(&mut student).await;
    is(
        &mut teacher,
        "the teacher is alone on stage",
        "document.querySelectorAll('.tile').length === 1",
    )
    .await;
    assert_eq!(student.eval("performance.timeOrigin").await, opened);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_teachers_picture_goes_on_when_her_edge_is_killed() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,cn-shanghai,hk"]);
    let browser = Browser::start().await;
    let mut teacher = join(&backbone, &browser, "cn-shanghai", "?as=teacher", DESKTOP).await;
    let mut student = join(&backbone, &browser, "hk", "", PHONE).await;
    click(&mut teacher, "#teach").await;
    go_on_stage(&mut teacher).await;
    plays(&mut student).await;

    backbone.run_line("lab node kill cn-shanghai-edge-1");
    eventually("she publishes at another edge", async || {
        let room = backbone.room("hk", "math").await;
        let origin = room["streams"][0]["origin"].as_str()?.to_owned();
        (origin != "cn-shanghai-edge-1").then_some(())
    })
    .await;
    plays(&mut student).await;
}

/// Opens both classroom links, and returns the pages once the student sees the teacher.
pub async fn class_in_browser(teacher: &str, student: &str) -> Box<dyn Any> {
    let browser = Browser::start().await;
    let mut teacher = Page::open_in(&browser, teacher, DESKTOP).await;
    let mut student = Page::open_in(&browser, student, PHONE).await;
    click(&mut teacher, "#teach").await;
    go_on_stage(&mut teacher).await;
    plays(&mut student).await;
    Box::new([teacher, student])
}

async fn join(
    backbone: &Backbone,
    browser: &Arc<Browser>,
    region: &str,
    query: &str,
    size: [u32; 2],
) -> Page {
    let url = format!("{}/classroom/math{query}", backbone.region(region).http);
    let mut page = Page::open_in(browser, &url, size).await;
    is(
        &mut page,
        "the page is in the room",
        "document.getElementById('raise')?.disabled === false",
    )
    .await;
    page
}

/// Answers the question for camera and microphone.
async fn go_on_stage(page: &mut Page) {
    const READY: &str =
        "document.getElementById('studio').open && !document.getElementById('go').disabled";
    is(page, "the camera is shown to its owner", READY).await;
    click(page, "#go").await;
}

/// Clicks as soon as there is something to click on.
async fn click(page: &mut Page, what: &str) {
    let expression = format!(
        "(() => {{ const it = document.querySelector({what:?}); if (!it || it.hidden || it.disabled) return false; it.click(); return true; }})()"
    );
    is(page, what, &expression).await;
}

/// Waits until the picture of another one moves.
async fn plays(page: &mut Page) {
    let moves = format!(
        "(() => {{
          const before = window.pictures ?? [];
          window.pictures = [...document.querySelectorAll('.tile video.front')].map((it) => it.getVideoPlaybackQuality().totalVideoFrames);
          return pictures.some((now, at) => now > before[at] && now > {STEADY});
        }})()"
    );
    page.eval("window.pictures = []").await;
    is(page, "the picture of another one moves", &moves).await;
}

async fn is(page: &mut Page, what: &str, expression: &str) {
    const SHOWN: &str = "JSON.stringify([location.href, document.body?.innerText, window.pictures, document.querySelector('#log')?.textContent])";
    eventually(what, async || match page.eval(expression).await == true {
        true => Ok(()),
        false => Err(page.eval(SHOWN).await),
    })
    .await;
}
