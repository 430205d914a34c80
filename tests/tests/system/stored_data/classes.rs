//! The fixtures of release 0.3.0.
//!
//! `1937b12` adds a class, a deck of slides and a recording of format 2 to the resources of `4372360`. For `1937b12-history`, that
//! release continued it with a database and a class of two participants. The `.sql` file is from `pg_dump --inserts --no-owner`.

use std::fs;

use longspan_tests::{http, postgres::Postgres};

use super::{
    Clock, assert_responses, open,
    platform::{ARGS, assert_described, expected},
    stored, unpack,
};
use crate::{
    kit::{backbone::Backbone, namespace::has_run_inside},
    system::recording::{get, hashes, link, run, text},
};

/// Unix time at the beginning of the hour after the fixture's. Its deck and its ban have not expired then.
const NEXT_HOUR: i64 = 1_798_711_200;
/// An hour after the dump.
const AFTER_THE_DUMP: i64 = NEXT_HOUR + 45 * 86_400;

#[tokio::test(flavor = "multi_thread")]
async fn resources_slides_and_the_recording_can_be_read() {
    if has_run_inside() {
        return;
    }
    let clock = Clock::at(NEXT_HOUR);
    let backbone = open("1937b12", &ARGS, &clock.env()).await;
    assert_described(&backbone, &clock).await;

    let (edge, expected) = (backbone.region("hk").http, expected(&backbone));
    let (deck, replay) = (text(&expected["slide"][0]), link(&edge, "math").await);
    let file = fs::read(
        backbone
            .data()
            .join(format!("recordings/default/math/{deck}/1")),
    )
    .expect("the page");
    assert_eq!(file.len(), expected["slide"][1]);
    for url in [
        format!("{edge}/rooms/math/decks/{deck}/1"),
        format!("{replay}slides/{deck}/1"),
    ] {
        assert_eq!(
            http::get(&url).await.expect("the edge answers").body,
            file,
            "{url}"
        );
    }
    let captions = get(format!("{replay}captions/en.vtt")).await;
    assert!(captions.contains("Good morning"), "{captions}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_in_its_database_can_be_read() {
    let postgres = Postgres::start(None).await;
    postgres.query(&fs::read_to_string(stored("1937b12-history.sql")).expect("the dump"));
    let clock = Clock::at(AFTER_THE_DUMP);
    let backbone = Backbone::start_in(unpack("1937b12-history"), &ARGS, &clock.env());
    let url_file = backbone.data().join("database-url");
    fs::write(&url_file, postgres.url()).expect("written");
    run(
        &backbone,
        &format!("database set --url-file {}", url_file.display()),
    );

    assert_responses(&backbone, "1937b12-history").await;
    let replay = link(&backbone.region("cn-beijing").http, "math").await;
    let [video, _] = hashes(format!("{replay}streams/teacher/index.m3u8"));
    assert_eq!(video.len(), 210);
}
