//! History that is loaded with SQL, in the rows' stored format (`controller/store/src/archive`).
//!
//! Classes, attendance and audit records are copies of what the controller wrote on day 1. Recordings and the usage of
//! days are composed here.

use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_command::Outcome;

use super::{Calendar, DAY_MS, postgres::Postgres};

/// 45 minutes at 2.5 Mbit/s.
const LESSON_BYTES: u64 = 843_750_000;
/// Days that are loaded at once.
const LOADERS: usize = 2;

/// Keeps the rows of day 1 for [`load`]. The audit records are those of the classes.
pub async fn keep_first_day(postgres: &Postgres) -> Outcome {
    let kept = postgres.query(
        "CREATE TABLE first_day AS SELECT *, row_number() OVER (PARTITION BY kind ORDER BY id) AS number
         FROM longspan_history WHERE kind IN ('class', 'attendance') OR label IN ('room', 'room_policy')
         ORDER BY from_ms",
    );
    kept.await.map(drop)
}

/// Adds the history of these days. Each class gets this many attendees. The secondary indexes are built anew, which takes
/// half the time of updating them.
pub async fn load(
    postgres: &Postgres,
    calendar: Calendar,
    days: Range<u32>,
    attendees: u32,
) -> Outcome {
    const INDEXES: &str = "FROM pg_indexes WHERE tablename = 'longspan_history' AND indexname <> 'longspan_history_pkey'";
    let newest =
        "SELECT left(max(id), 12)::bigint FROM longspan_history WHERE kind = 'audit record'";
    let daily = postgres
        .number("SELECT count(*) FROM first_day WHERE kind = 'audit record'")
        .await?;
    // The margin is for the audit records that are still in the store.
    let first_number = postgres.number(newest).await? + 1_000;
    let create = postgres
        .query(&format!("SELECT indexdef || ';' {INDEXES}"))
        .await?;
    let drop = postgres
        .query(&format!(
            "SELECT 'DROP INDEX ' || indexname || ';' {INDEXES}"
        ))
        .await?;
    postgres.query(&drop).await?;
    let loaded = stream::iter(days.zip(0..)).map(Ok).try_for_each_concurrent(
        LOADERS,
        async |(day, earlier)| {
            copy_day(
                postgres,
                calendar,
                day,
                attendees,
                first_number + earlier * daily,
            )
            .await?;
            add_recordings(postgres, calendar, day).await
        },
    );
    loaded.await?;
    postgres
        .query(&format!(
            "SET maintenance_work_mem = '512MB'; {create} ANALYZE longspan_history"
        ))
        .await?;
    Ok(())
}

/// Adds a day's classes, attendance and usage, and its audit records with the numbers after `last_number`.
async fn copy_day(
    postgres: &Postgres,
    calendar: Calendar,
    day: u32,
    attendees: u32,
    last_number: u64,
) -> Outcome {
    let (start_ms, shift_ms) = (calendar.start_ms(day), u64::from(day - 1) * DAY_MS);
    let lesson_ms = calendar.morning_ms(day);
    let sql = format!(
        r#"WITH visitors AS (
             SELECT string_agg(format('["%s","Student %s",%s,%s,1,%s]', left(md5(n || '/{day}'), 8), n,
                 {lesson_ms} + n * 997, {lesson_ms} + 2700000 - n * 89, 2700000 - n * 1086), ',') AS list
             FROM generate_series(1, {attendees}) n
           ), shifted AS (
             SELECT kind, number, tenant, replace(room, 'day-1-', 'day-{day}-') AS room, from_ms + {shift_ms} AS from_ms,
                 to_ms + {shift_ms} AS to_ms, expires_ms + {shift_ms} AS expires_ms, actor, action, label, bytes,
                 replace(replace(replace(value, 'day-1-', 'day-{day}-'),
                     from_ms::text, (from_ms + {shift_ms})::text), to_ms::text, (to_ms + {shift_ms})::text) AS value
             FROM first_day
           )
           INSERT INTO longspan_history (kind, id, tenant, room, from_ms, to_ms, expires_ms, actor, action, label, bytes, value)
           SELECT kind, CASE kind
               WHEN 'audit record' THEN lpad((number + {last_number})::text, 12, '0') || '-' || from_ms
               ELSE 'cls-' || lpad(to_hex(from_ms), 11, '0') || left(encode(sha256((tenant || '/' || room)::bytea), 'hex'), 12)
                   || CASE kind WHEN 'attendance' THEN '.0000' ELSE '' END
             END, tenant, room, from_ms, to_ms, expires_ms, actor, action, label, bytes, CASE kind
               WHEN 'attendance' THEN split_part(value, '"visitors":', 1) || '"visitors":[' || (SELECT list FROM visitors) || ']}}'
               WHEN 'class' THEN regexp_replace(value, '"participants":\d+', '"participants":{attendees}')
               ELSE value
             END
           FROM shifted;
           INSERT INTO longspan_history (kind, id, tenant, room, from_ms, to_ms, expires_ms, actor, action, label, bytes, value)
           SELECT 'usage of a day', to_char(to_timestamp({start_ms} / 1000) AT TIME ZONE 'UTC', '"days/"YYYY-MM-DD"/00"'),
               '', '', {start_ms}, {start_ms} + {DAY_MS}, {start_ms} + 430 * {DAY_MS}::bigint, '', '', '', 0,
               '{{"v":1,"rows":[' || string_agg(format(
                   '{{"tenant":["%s","",[0,0,0,%s,%s]]}},{{"tenant":["%1$s","internet",[%4$s]]}}', tenant,
                   classes * {attendees} * 2700000, classes * {attendees} * {LESSON_BYTES}, classes * {LESSON_BYTES}
               ), ',') || ']}}'
           FROM (SELECT tenant, count(*) AS classes FROM first_day WHERE kind = 'class' GROUP BY tenant) tenants"#
    );
    postgres.query(&sql).await.map(drop)
}

/// The condition for the classes of a day.
pub fn classes_of(calendar: Calendar, day: u32) -> String {
    let [first, below] = [day, day + 1].map(|day| calendar.start_ms(day));
    format!("kind = 'class' AND id >= 'cls-{first:011x}' AND id < 'cls-{below:011x}'")
}

/// Adds a finished recording to each class of a day.
pub async fn add_recordings(postgres: &Postgres, calendar: Calendar, day: u32) -> Outcome {
    let classes = classes_of(calendar, day);
    let recorder = |edge| {
        format!(
            r#"{{"edge":"{edge}","country":"CN","since_ms":%4$s,"until_ms":%5$s,"is_done":true}}"#
        )
    };
    let recorders = ["cn-beijing-edge-1", "cn-beijing-edge-2"]
        .map(recorder)
        .join(",");
    let value = format!(
        r#"{{"v":1,"id":"%1$s","tenant":"%2$s","room":"%3$s","started_ms":%4$s,"started_by":"policy","store":null,
        "ended_ms":%5$s,"country":"CN","directory":"","recorders":[{recorders}],"has_begun":true,"unpublished_ms":0,
        "empty_ms":0,"blocks_policy":false,"needs_finish":false,"worker":null,"finished":1,"bytes":{LESSON_BYTES},
        "streams":3,"gaps":0,"failure":null,"deleted_ms":0,"is_purged":false,"events":[],"class":"%6$s"}}"#
    );
    let value = value.replace(char::is_whitespace, "");
    let sql = format!(
        "INSERT INTO longspan_history (kind, id, tenant, room, from_ms, to_ms, actor, action, label, bytes, value)
         SELECT 'recording', own_id, tenant, room, from_ms, to_ms + 1, '', '', '', {LESSON_BYTES},
             format('{value}', own_id, tenant, room, from_ms, to_ms + 1, id)
         FROM (SELECT *, 'rec-' || substr(id, 5, 17) AS own_id FROM longspan_history WHERE {classes} ORDER BY id) classes"
    );
    postgres.query(&sql).await.map(drop)
}
