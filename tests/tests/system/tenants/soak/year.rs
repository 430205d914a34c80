//! A year of classes in PostgreSQL.

use std::time::Instant;

use longspan_tests::{eventually, postgres::Postgres};
use serde_json::Value;

use crate::{
    kit::backbone::Backbone,
    system::{recording::items, tenants::history::set_database},
};

/// Adds 5,000 classes in 200 tenants to the day that lies `days` back. Every tenth is impaired.
fn add_day(postgres: &Postgres, days: u32) {
    postgres.query(&format!(
        "INSERT INTO longspan_history
         SELECT 'class', 'cls-' || lpad(to_hex(at), 11, '0') || left(md5(room), 12), tenant, room, at, at + 2700000, NULL, '',
             CASE WHEN lost > 0 THEN 'impaired' ELSE '' END, '', 0,
             json_build_object('v', 1, 'tenant', tenant, 'room', room, 'started_ms', at, 'first_seq', 1, 'is_confined', false,
                 'end', json_build_object('at_ms', at + 2700000, 'reason', 'ended', 'participants', 30, 'participant_ms', 81000000,
                     'lists', 1, 'is_complete', true, 'usage', NULL, 'is_settled', true,
                     'quality', json_build_object('impaired_participants', least(lost, 30), 'without_audio_s', lost,
                         'without_video_s', lost, 'mean_interrupted_s', lost, 'cause', 'publisher', 'is_complete', true)))
         FROM generate_series(0, 4999) n, LATERAL (
             SELECT extract(epoch FROM current_date - {days})::bigint * 1000 + n * 17000 AS at, 'school-' || n % 200 AS tenant,
                 'room-' || n AS room, CASE WHEN n % 10 = 0 THEN 2 + n % 97 ELSE 0 END AS lost
         ) class"
    ));
}

/// `--no-capture` prints the times.
#[tokio::test(flavor = "multi_thread")]
async fn the_impaired_classes_of_a_day_are_found_in_a_year() {
    let postgres = Postgres::start(None).await;
    let backbone = Backbone::start(&["--no-sample", "--regions", "hk"]);
    assert_eq!(set_database(&backbone, &postgres.url(), &[]).0, 0);
    eventually("the table exists", async || {
        postgres.query("SELECT to_regclass('longspan_history') IS NOT NULL") == "t"
    })
    .await;
    (1..=365).for_each(|days| add_day(&postgres, days));
    postgres.query("ANALYZE longspan_history");

    let midnight = |days| postgres.query(&format!("SELECT current_date - {days}")) + "T00:00:00Z";
    let mut times = [2, 50, 100, 150, 200, 250, 300, 350, 365].map(|days| {
        let (from, to, began) = (midnight(days), midnight(days - 1), Instant::now());
        let line = format!("class ls --impaired --from {from} --to {to} --limit 1000 -o json");
        let (list, took) = (backbone.run_line(&line), began.elapsed());
        let list: Value = serde_json::from_str(&list).unwrap();
        let lost = |class: &Value| class["quality"]["mean_interrupted_s"].as_f64().unwrap();
        let lost = Vec::from_iter(items(&list["classes"]).iter().map(lost));
        assert!(
            lost.len() == 500 && lost.is_sorted_by(|a, b| a >= b),
            "{lost:?}"
        );
        took
    });
    times.sort();
    println!("{times:.2?}");
}
