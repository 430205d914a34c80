//! Tenants, classes, recordings and usage in the dashboard, in a real browser.

use longspan_tests::{eventually, postgres::Postgres};
use serde_json::json;

use super::dashboard::{address, click, open, until};
use crate::{
    clients::chromium::Page,
    kit::backbone::Backbone,
    system::tenants::{Api, School, Socket, claims},
};

const CLASS: &str = "#paged [href^='#/class?']";
const NAME: &str = "<b id=injected>王芳</b>";

async fn shows(page: &mut Page, text: &str) {
    let shown = format!("document.getElementById('lists')?.innerText.includes({text:?})");
    until(page, text, &shown).await;
}

async fn filter(page: &mut Page, field: &str, value: &str) {
    let form = "document.getElementById('query')";
    page.eval(&format!(
        "{form}.elements.{field}.value = {value:?}; {form}.requestSubmit()"
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_leads_to_its_classes_attendance_recordings_and_usage() {
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    let admin = Api::admin(&backbone);
    let mut postgres = Postgres::start(None).await;
    admin
        .post("/database", json!({"url": postgres.url()}))
        .await;
    // They fill the first page.
    for number in 0..50 {
        let tenant = json!({"tenant": format!("academy-{number}")});
        admin.post("/tenants", tenant).await;
    }
    let school = School::create(&admin, "north").await;
    let mut student = claims("math", "007");
    student["name"] = NAME.into();
    let (edge, token) = (backbone.region("hk").http, school.sign(&student));
    let _student = Socket::join(&edge, "math", &token).await.unwrap();
    let recording = school.api.post("/rooms/math/recordings/start", json!({}));
    let recording = recording.await["id"].as_str().expect("an ID").to_owned();
    eventually("the class has its participant", async || {
        let attendance = school.api.get("/rooms/math/attendance").await;
        let classes = school.api.get("/classes").await;
        attendance["participants"][0].is_object() && classes["classes"][0].is_object()
    })
    .await;

    let (url, token) = address(&backbone);
    let mut page = Page::open(&format!("{url}#token={token}")).await;
    until(
        &mut page,
        "the map",
        "!!document.querySelector('#map .node')",
    )
    .await;
    click(&mut page, "#section-tenants").await;
    click(&mut page, "#paged [data-page=next]").await;
    click(&mut page, "#paged [href='#/classes?tenant=north']").await;
    shows(&mut page, "north/math").await;
    click(&mut page, CLASS).await;
    shows(&mut page, NAME).await;
    shows(&mut page, &recording).await;
    assert_eq!(
        page.eval("!!document.getElementById('injected')").await,
        false
    );
    page.eval("history.back()").await;
    until(
        &mut page,
        "the list",
        &format!("!!document.querySelector({CLASS:?})"),
    )
    .await;

    let requests = |path: &str| {
        format!(
            "performance.getEntriesByType('resource').filter((entry) => entry.name.includes('/api/v1/{path}')).length"
        )
    };
    page.eval("performance.clearResourceTimings()").await;
    until(
        &mut page,
        "two polls",
        &format!("{} >= 2", requests("nodes")),
    )
    .await;
    assert_eq!(page.eval(&requests("classes")).await, 0);

    filter(&mut page, "room", "art").await;
    shows(&mut page, "No results").await;
    filter(&mut page, "room", "no name").await;
    shows(&mut page, "Request failed").await;
    open(&mut page, "classes?search=王芳").await;
    shows(&mut page, "north/math").await;
    filter(&mut page, "search", "李").await;
    shows(&mut page, "No results").await;
    open(&mut page, "recordings?tenant=north&room=math").await;
    shows(&mut page, &recording).await;
    eventually("the room's usage", async || {
        school.api.get("/usage?by=room").await["rows"][0]["room"] == "math"
    })
    .await;
    open(&mut page, "usage?by=room").await;
    shows(&mut page, "north/math").await;
    open(&mut page, "audit").await;
    click(&mut page, "#paged [data-page=next]").await;
    shows(&mut page, "academy-0:").await;

    let token = admin
        .post(
            "/api-tokens",
            json!({"name": "staff", "role": "app", "tenant": "north"}),
        )
        .await;
    let mut staff = Page::open(&format!(
        "{url}#token={}",
        token["token"].as_str().expect("a token")
    ))
    .await;
    shows(&mut staff, "north/math").await;
    let offered = "[...document.querySelectorAll('#sections a, [data-select], [data-do]')].map((it) => it.id)";
    assert_eq!(
        staff.eval(offered).await,
        json!(["section-classes", "section-tenants"])
    );
    click(&mut staff, "#live [href^='#/why']").await;
    until(
        &mut staff,
        "its diagnosis",
        "!!document.getElementById('why-summary')",
    )
    .await;
    drop(staff);

    postgres.kill();
    open(&mut page, "classes").await;
    shows(&mut page, "This list is unavailable").await;
    postgres.restart().await;
    eventually("the database is back", async || {
        admin.get("/database").await["state"] == "connected"
    })
    .await;
    click(&mut page, "#paged [data-page=retry]").await;
    shows(&mut page, "north/math").await;
}
