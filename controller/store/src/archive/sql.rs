//! The statements on `longspan_history`. Values are always parameters.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc};

use tokio_postgres::{
    Client, Row,
    types::{ToSql, Type},
};

use super::{Columns, Erasure, Historic, Query, Retention, time_id};
use crate::{Error, resource::decode_up_to};

/// A statement with its parameters.
#[derive(Default)]
pub(super) struct Statement {
    text: String,
    values: Vec<(Box<dyn ToSql + Send + Sync>, Type)>,
}

impl Statement {
    pub async fn run(&self, client: &Client) -> Result<Vec<Row>, Error> {
        let values = self.values.iter();
        let values = values.map(|(value, kind)| (&**value as &(dyn ToSql + Sync), kind.clone()));
        let values: Vec<_> = values.collect();
        Ok(client.query_typed(&self.text, &values).await?)
    }

    /// Adds a parameter, and returns its placeholder.
    fn bind(&mut self, value: impl ToSql + Send + Sync + 'static, kind: Type) -> String {
        self.values.push((Box::new(value), kind));
        format!("${}", self.values.len())
    }

    /// PostgreSQL's text cannot hold NUL, which no column has.
    fn text(&mut self, text: &str) -> String {
        self.bind(text.replace('\0', "\u{1}"), Type::TEXT)
    }

    fn number(&mut self, number: u64) -> String {
        self.bind(signed(number), Type::INT8)
    }

    fn texts(&mut self, texts: impl IntoIterator<Item = String>) -> String {
        self.bind(Vec::from_iter(texts), Type::TEXT_ARRAY)
    }

    fn numbers(&mut self, numbers: impl IntoIterator<Item = u64>) -> String {
        let numbers = Vec::from_iter(numbers.into_iter().map(signed));
        self.bind(numbers, Type::INT8_ARRAY)
    }

    fn with(self, text: String) -> Statement {
        Statement { text, ..self }
    }

    /// The condition of a query on the table `h`.
    fn filter<R: Historic>(&mut self, query: &Query) -> String {
        let mut filter = format!("h.kind = {}", self.text(R::KIND));
        for (test, value) in [
            ("tenant =", &query.tenant),
            ("room =", &query.room),
            ("actor =", &query.actor),
            ("action =", &query.action),
            ("label =", &query.label),
            ("id >=", &query.first),
            ("id <", &query.below),
        ] {
            if !value.is_empty() {
                let _ = write!(filter, " AND h.{test} {}", self.text(value));
            }
        }
        for (test, time) in [("to_ms >=", query.from_ms), ("from_ms <", query.to_ms)] {
            if let Some(at_ms) = time {
                let _ = write!(filter, " AND h.{test} {}", self.number(at_ms));
            }
        }
        filter
    }

    /// A condition that leaves out these IDs.
    fn except(&mut self, ids: Vec<String>) -> String {
        format!("h.id NOT IN (SELECT unnest({}))", self.texts(ids))
    }

    /// An addition to a condition, which leaves out what these erasures of tenants and rooms cover.
    fn unerased(&mut self, erased: &[Arc<Erasure>]) -> String {
        if erased.is_empty() {
            return String::new();
        }
        let queries = || erased.iter().map(|erasure| erasure.query());
        let tenants = self.texts(queries().map(|query| query.tenant));
        let rooms = self.texts(queries().map(|query| query.room));
        let times = self.numbers(erased.iter().map(|erasure| erasure.before_ms));
        format!(
            " AND NOT EXISTS (SELECT FROM unnest({tenants}, {rooms}, {times}) e (tenant, room, before_ms)
              WHERE e.tenant = h.tenant AND e.room IN ('', h.room) AND h.from_ms <= e.before_ms OFFSET 0)"
        )
    }
}

fn signed(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

pub(super) fn unsigned(row: &Row, column: usize) -> u64 {
    row.get::<_, i64>(column).try_into().unwrap_or(0)
}

/// The result of a statement that selects IDs and values. A value of a newer version is none.
pub(super) fn decode<R: Historic>(rows: &[Row]) -> Vec<(String, Option<Arc<R>>)> {
    let value = |row: &Row| decode_up_to(R::VERSION, row.get::<_, Option<&str>>(1)?).map(Arc::new);
    rows.iter().map(|row| (row.get(0), value(row))).collect()
}

/// A page of IDs and values, without what these erasures of tenants and rooms cover.
pub(super) fn page<R: Historic>(query: &Query, erased: &[Arc<Erasure>], limit: usize) -> Statement {
    let mut sql = Statement::default();
    let (filter, unerased) = (sql.filter::<R>(query), sql.unerased(erased));
    sql.with(format!(
        "SELECT id, value FROM longspan_history h WHERE {filter}{unerased} ORDER BY id DESC LIMIT {limit}"
    ))
}

/// The same for an erasure of an identity: a value that does not contain it as a JSON string is none.
pub(super) fn mentions<R: Historic>(query: &Query, identity: &str, limit: usize) -> Statement {
    let mut sql = Statement::default();
    let json = serde_json::Value::from(identity).to_string();
    let (filter, json) = (sql.filter::<R>(query), sql.text(&json));
    sql.with(format!(
        "SELECT id, CASE WHEN strpos(value, {json}) > 0 THEN value END
         FROM (SELECT id, value FROM longspan_history h WHERE {filter} ORDER BY id DESC LIMIT {limit}) page"
    ))
}

/// The lowest and the highest ID of the audit records in a query's time. Without these, the planner would look for the
/// records of an earlier day from the newest one.
pub(super) fn id_bounds(query: &Query) -> Statement {
    /// The records at each end of the period that are examined. A wrong clock reorders fewer than those of a day.
    const ENDS: usize = 20_000;
    let mut sql = Statement::default();
    let from = sql.number(query.from_ms.unwrap_or(0));
    let to = sql.number(query.to_ms.unwrap_or(u64::MAX));
    let period = format!(
        "SELECT id FROM longspan_history WHERE actor <> '' AND from_ms >= {from} AND from_ms < {to} ORDER BY from_ms"
    );
    sql.with(format!(
        "SELECT (SELECT min(id) FROM ({period} LIMIT {ENDS}) earliest),
                (SELECT max(id) FROM ({period} DESC LIMIT {ENDS}) latest)"
    ))
}

/// IDs and values that have expired as [`Retention::expiry`] says, except those with these IDs.
pub(super) fn expired<R: Historic>(
    retention: &Retention,
    now_ms: u64,
    except: Vec<String>,
    limit: usize,
) -> Statement {
    let mut sql = Statement::default();
    let rules = || retention.rules.iter();
    let ends =
        || rules().map(|(_, keep_ms)| now_ms.saturating_sub(*keep_ms) * u64::from(*keep_ms > 0));
    let tenants = sql.texts(rules().map(|((tenant, _), _)| tenant.clone()));
    let rooms = sql.texts(rules().map(|((_, room), _)| room.clone()));
    let ids = sql.texts(ends().map(|end_ms| time_id(retention.prefix, end_ms + 1)));
    let (ends, now) = (sql.numbers(ends()), sql.number(now_ms));
    let (kind, except) = (sql.text(R::KIND), sql.except(except));
    let select =
        format!("SELECT h.id, h.value FROM longspan_history h WHERE h.kind = {kind} AND {except}");
    let due = "h.id < r.below AND h.to_ms <= r.end_ms";
    let is_other_room = "h.tenant || '/' || h.room NOT IN (SELECT tenant || '/' || room FROM rules WHERE room <> '')";
    // The order makes each part use the index that ends at `below`.
    let first = format!("ORDER BY h.id LIMIT {limit}");
    sql.with(format!(
        "WITH rules AS (SELECT * FROM unnest({tenants}, {rooms}, {ids}, {ends}) r (tenant, room, below, end_ms))
         ({select} AND h.expires_ms <= {now} AND {is_other_room} ORDER BY h.expires_ms LIMIT {limit})
         UNION ALL SELECT h.* FROM rules r, LATERAL (
             {select} AND h.tenant = r.tenant AND h.room = r.room AND h.room <> '' AND {due} {first}
         ) h WHERE r.room <> ''
         UNION ALL SELECT h.* FROM rules r, LATERAL (
             {select} AND h.tenant = r.tenant AND {due} AND h.expires_ms IS NULL AND {is_other_room} {first}
         ) h WHERE r.room = '' AND r.tenant <> ''
         UNION ALL SELECT h.* FROM rules r, LATERAL (
             {select} AND {due} AND h.expires_ms IS NULL AND {is_other_room}
             AND h.tenant NOT IN (SELECT tenant FROM rules WHERE room = '') {first}
         ) h WHERE r.tenant = ''
         LIMIT {limit}"
    ))
}

/// The number of rows and the length of their values, without these IDs.
pub(super) fn count<R: Historic>(query: &Query, except: Vec<String>) -> Statement {
    let mut sql = Statement::default();
    let (filter, except) = (sql.filter::<R>(query), sql.except(except));
    sql.with(format!(
        "SELECT count(*), coalesce(sum(octet_length(value)), 0)::bigint FROM longspan_history h WHERE {filter} AND {except}"
    ))
}

/// Tenant, room and the sum of `bytes`: for each of these rooms, without what the erasures cover; else for each tenant
/// with an empty room.
pub(super) fn sizes<R: Historic>(
    rooms: Option<&[(String, String)]>,
    erased: &[Arc<Erasure>],
    except: Vec<String>,
) -> Statement {
    let mut sql = Statement::default();
    let filter = format!(
        "h.kind = {} AND h.bytes > 0 AND {}",
        sql.text(R::KIND),
        sql.except(except)
    );
    let Some(rooms) = rooms else {
        return sql.with(format!(
            "SELECT tenant, '', sum(bytes)::bigint FROM longspan_history h WHERE {filter} GROUP BY tenant"
        ));
    };
    let tenants = sql.texts(rooms.iter().map(|(tenant, _)| tenant.clone()));
    let rooms = sql.texts(rooms.iter().map(|(_, room)| room.clone()));
    let unerased = sql.unerased(erased);
    sql.with(format!(
        "SELECT tenant, room, sum(bytes)::bigint FROM unnest({tenants}, {rooms}) r (tenant, room)
         JOIN longspan_history h USING (tenant, room) WHERE h.room <> '' AND {filter}{unerased} GROUP BY tenant, room"
    ))
}

/// Changes of one kind: rows with their values, and the IDs of deleted ones.
#[derive(Default)]
pub(super) struct Changes {
    pub put: BTreeMap<String, (Columns, String)>,
    pub deleted: Vec<String>,
}

impl Changes {
    pub fn put<R: Historic>(&mut self, id: &R::Id, value: &R) {
        let (columns, text) = (
            value.columns(id),
            crate::resource::encode_as(R::VERSION, value),
        );
        self.put.insert(columns.id.clone(), (columns, text));
    }

    /// They can be applied any number of times.
    pub fn statements<R: Historic>(self) -> Vec<Statement> {
        let mut statements = Vec::new();
        if !self.deleted.is_empty() {
            let mut sql = Statement::default();
            let (kind, ids) = (sql.text(R::KIND), sql.texts(self.deleted));
            statements.push(sql.with(format!(
                "DELETE FROM longspan_history WHERE kind = {kind} AND id = ANY ({ids})"
            )));
        }
        if !self.put.is_empty() {
            statements.push(upsert(R::KIND, self.put.into_values().unzip()));
        }
        statements
    }
}

fn upsert(kind: &str, (rows, values): (Vec<Columns>, Vec<String>)) -> Statement {
    const CHANGED: &str =
        "tenant, room, actor, action, label, from_ms, to_ms, bytes, expires_ms, value";
    let texts: [fn(&Columns) -> &String; 6] = [
        |row| &row.id,
        |row| &row.tenant,
        |row| &row.room,
        |row| &row.actor,
        |row| &row.action,
        |row| &row.label,
    ];
    let numbers: [fn(&Columns) -> u64; 3] = [|row| row.from_ms, |row| row.to_ms, |row| row.bytes];
    let (mut sql, mut arrays) = (Statement::default(), Vec::new());
    for column in texts {
        arrays.push(sql.texts(rows.iter().map(|row| column(row).replace('\0', "\u{1}"))));
    }
    for column in numbers {
        arrays.push(sql.numbers(rows.iter().map(column)));
    }
    let expiries = Vec::from_iter(rows.iter().map(|row| row.expires_ms.map(signed)));
    arrays.extend([sql.bind(expiries, Type::INT8_ARRAY), sql.texts(values)]);
    let (kind, arrays) = (sql.text(kind), arrays.join(", "));
    let new = CHANGED.replace(", ", ", excluded.");
    sql.with(format!(
        "INSERT INTO longspan_history (kind, id, {CHANGED}) SELECT {kind}, * FROM unnest({arrays})
         ON CONFLICT (kind, id) DO UPDATE SET ({CHANGED}) = (excluded.{new})"
    ))
}

/// The time of the last write, Unix ms.
pub(super) fn written() -> Statement {
    Statement::default().with("SELECT written_ms FROM longspan_meta".into())
}

/// Raises it.
pub(super) fn raise_written() -> Statement {
    let now = "(extract(epoch FROM now()) * 1000)::bigint";
    Statement::default().with(format!(
        "UPDATE longspan_meta SET written_ms = greatest(written_ms + 1, {now})"
    ))
}
