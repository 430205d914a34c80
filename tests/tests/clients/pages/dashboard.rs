//! The operators' dashboard in a real browser.

use longspan_tests::eventually;
use serde_json::Value;

use crate::{
    clients::chromium::Page,
    kit::{backbone::Backbone, flv::Viewer, media::Publisher},
};

const ARGS: [&str; 3] = ["--no-sample", "--regions", "cn-shanghai,hk,sg"];

/// Waits until an expression is true in the page.
pub async fn until(page: &mut Page, what: &str, expression: &str) {
    eventually(what, async || page.eval(expression).await == true).await;
}

pub async fn click(page: &mut Page, selector: &str) {
    until(
        page,
        selector,
        &format!("!!document.querySelector({selector:?})"),
    )
    .await;
    let click = format!(
        "document.querySelector({selector:?}).dispatchEvent(new MouseEvent('click', {{ bubbles: true }}))"
    );
    page.eval(&click).await;
}

/// Goes to a page, such as `nodes?filter=hk`, once the dashboard has loaded.
pub async fn open(page: &mut Page, name: &str) {
    until(
        page,
        "the navigation",
        "!!document.querySelector('#sections a')",
    )
    .await;
    page.eval(&format!("location.hash = '#/' + {name:?}")).await;
}

pub fn address(backbone: &Backbone) -> (String, String) {
    let text = |key: &str| backbone.info[key].as_str().expect("text").to_owned();
    (text("dashboard"), text("admin_token"))
}

#[tokio::test(flavor = "multi_thread")]
async fn it_shows_a_link_that_is_cut_until_it_is_repaired() {
    let backbone = Backbone::start(&ARGS);
    let (url, token) = address(&backbone);
    let mut page = Page::open(&format!("{url}#token={token}")).await;
    // On a busy machine links are slow; down they are not.
    let well =
        "!!document.querySelector('#map .link') && !document.querySelector('#map .link.cut')";
    until(&mut page, "the map shows no fault", well).await;
    assert_eq!(page.eval("location.hash").await, "", "the token is hidden");

    let lab = |verb: &str| {
        backbone.run_ok(&["lab", "link", verb, "hk", "sg"]);
    };
    lab("cut");
    let drawn = "!!document.querySelector('#map .link.cut:not(.ok)')";
    until(&mut page, "the map shows the fault", drawn).await;
    click(&mut page, "#problems [data-select='regions/hk/sg']").await;
    click(&mut page, "#details [data-do=cordon]").await;
    until(
        &mut page,
        "a preview of the cordon",
        "/affected|changed/.test(document.querySelector('dialog[open] .preview')?.textContent)",
    )
    .await;
    click(&mut page, "dialog .cancel").await;
    click(
        &mut page,
        "#details [data-select='link/hk-relay-1/sg-relay-1']",
    )
    .await;
    let title = "document.getElementById('details-title').textContent";
    until(
        &mut page,
        "the link's figures are shown",
        &format!("{title} === 'hk-relay-1 – sg-relay-1'"),
    )
    .await;
    // Addresses of a room or an edge were those of the lesson's page.
    let old = format!("{url}#token={token}&edge=sg-edge-1");
    let mut lesson = Page::open(&old).await;
    eventually("the lesson's page is opened", async || {
        let lesson = lesson.address().await;
        lesson.starts_with(&format!("{url}lesson#"))
    })
    .await;
    lab("restore");
    until(&mut page, "it is well again", well).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_signs_in_drains_a_relay_and_takes_it_back() {
    let backbone = Backbone::start(&ARGS);
    let _publisher = Publisher::start(
        &format!("{}/live/math/teacher", backbone.region("sg").rtmp),
        0,
    );
    eventually("a placement group", async || {
        backbone.api("/api/v1/groups").await[0].is_object()
    })
    .await;
    let (url, token) = address(&backbone);
    let mut page = Page::open(&url).await;
    let sign_in = async |page: &mut Page, token: &str| {
        let fill = format!(
            "document.getElementById('token').value = {token:?}; document.getElementById('sign-in').requestSubmit(); 1"
        );
        page.eval(&fill).await;
    };
    let asked = "document.getElementById('sign-in')?.hidden === false";
    until(&mut page, "the token is asked for", asked).await;
    sign_in(&mut page, "not-it").await;
    let refused = "document.getElementById('token-problem').textContent !== ''";
    until(&mut page, "a wrong token is refused", refused).await;
    sign_in(&mut page, &token).await;

    click(&mut page, "#section-network").await;
    let has_load = "/\\d %.*\\d Mbit/.test(document.querySelector('#live tr:has([data-select=\"node/hk-relay-1\"])')?.textContent)";
    until(&mut page, "a relay's CPU and bitrate", has_load).await;
    let top = "document.querySelector('#live table').getBoundingClientRect().top";
    assert!(page.eval(top).await.as_f64().expect("pixels") < 200.0);
    click(&mut page, "#live [data-select='node/hk-relay-1']").await;
    click(&mut page, "#details [data-do=drain]").await;
    let preview = "document.querySelectorAll('dialog[open] .preview li').length > 0";
    until(&mut page, "what moves is shown before it is asked", preview).await;
    assert_eq!(
        backbone.api("/api/v1/overrides").await,
        Value::Array(vec![])
    );

    // What an operator writes is text, whatever it looks like.
    let confirm = |reason: &str| {
        format!(
            "document.querySelector('dialog [name=reason]').value = {reason:?}; document.querySelector('dialog form').requestSubmit(); 1"
        )
    };
    page.eval(&confirm("<b id=injected>new kernel</b>")).await;
    let drained = "/drain/.test(document.querySelector('#details .state')?.textContent)";
    until(&mut page, "the relay drains", drained).await;
    let warned =
        "document.getElementById('done').textContent.includes('no other relay can replace')";
    until(&mut page, "the preview's warning stays", warned).await;
    let overrides = backbone.api("/api/v1/overrides").await;
    assert_eq!(overrides[0]["target"], "node hk-relay-1");
    assert_eq!(overrides[0]["reason"], "<b id=injected>new kernel</b>");

    click(&mut page, "#tab-overrides").await;
    let shown = "document.getElementById('live').textContent.includes('<b id=injected>')";
    until(&mut page, "the reason is shown", shown).await;
    assert_eq!(
        page.eval("document.getElementById('injected')").await,
        Value::Null
    );
    click(&mut page, "#live [data-back]").await;
    until(
        &mut page,
        "the form is open",
        "!!document.querySelector('dialog[open] form')",
    )
    .await;
    page.eval(&confirm("back")).await;
    let up = "document.querySelector('#details .state').matches('.ok')";
    until(&mut page, "the relay is in service again", up).await;
    assert_eq!(
        backbone.api("/api/v1/overrides").await,
        Value::Array(vec![])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_that_stops_a_class_needs_the_box_that_forces_it() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk,sg"]);
    backbone.run_line("tenant set default --residency HK --residency-scope media");
    let _publisher = Publisher::start(
        &format!("{}/live/math/teacher", backbone.region("hk").rtmp),
        0,
    );
    let flv = format!("{}/live/math/teacher.flv", backbone.region("sg").http);
    let _viewer = Viewer::once_live(&flv).await.record();
    eventually("the controller knows the viewer", async || {
        let (.., warning) = backbone.run(&["node", "drain", "hk-relay-1", "--dry-run"]);
        warning.contains("1 running class")
    })
    .await;
    let (url, token) = address(&backbone);
    let mut page = Page::open(&format!("{url}#token={token}")).await;
    open(&mut page, "nodes").await;
    click(&mut page, "#live [data-select='node/hk-relay-1']").await;
    click(&mut page, "#details [data-do=drain]").await;
    let shows = |part: &str| {
        format!(
            "/1 running class/.test(document.querySelector('dialog[open] {part}')?.textContent)"
        )
    };
    until(&mut page, "the class is named", &shows(".preview")).await;
    let confirm = "document.querySelector('dialog [name=reason]').value = 'test'; document.querySelector('dialog form').requestSubmit(); 1";
    page.eval(confirm).await;
    until(&mut page, "it is refused", &shows("[role=alert]")).await;
    assert_eq!(
        backbone.api("/api/v1/overrides").await,
        Value::Array(vec![])
    );
    click(&mut page, "dialog [name=force]").await;
    page.eval(confirm).await;
    eventually("the drain", async || {
        backbone.api("/api/v1/overrides").await[0]["target"] == "node hk-relay-1"
    })
    .await;
}
