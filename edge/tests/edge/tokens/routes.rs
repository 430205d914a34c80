//! The table in `routes.txt`.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;

/// Whose token a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    NoToken,
    /// Any user of the room in the path.
    User,
    /// One who may publish there.
    Publisher,
    /// One with `roomAdmin`.
    Admin,
    /// Any user. The token names the room.
    Livekit,
    /// The controller checks the token: see `tests/tests/system/tenants/server_api.rs`.
    ServerApi,
    /// An agent's worker, and no user.
    Worker,
}

/// A line of the table.
#[derive(Debug)]
pub struct Route {
    pub method: &'static str,
    pub path: &'static str,
    /// The value of `{file}`.
    pub file: &'static str,
    pub kind: Kind,
    /// The response to a valid token.
    pub success: String,
}

pub fn all() -> impl Iterator<Item = Route> {
    let lines = include_str!("routes.txt").lines();
    let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.flat_map(|row| {
        let columns = Vec::from_iter(row.split_whitespace());
        files(columns[1]).iter().map(move |file| Route {
            method: columns[0],
            path: columns[1],
            file,
            kind: serde_json::from_value(columns[2].into()).expect(row),
            success: columns[3..].join(" "),
        })
    })
}

/// A route is tried with each format that it serves.
fn files(path: &str) -> &'static [&'static str] {
    match path.ends_with("{file}") {
        true if path.contains("/live/") => &["teacher.flv", "teacher.mp4"],
        true => &["master.m3u8", "index.m3u8"],
        false => &[""],
    }
}

#[test]
fn the_table_has_every_route() {
    let (mut served, mut ids) = (BTreeSet::new(), BTreeSet::new());
    let document = json!(longspan_edge::openapi());
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let id = operation["operationId"].as_str().unwrap();
            assert!(ids.insert(id), "two operations have the ID {id}");
            let needs_token = operation["security"] != json!([{}]);
            served.insert((method.to_uppercase(), path.as_str(), needs_token));
        }
    }
    // The document lacks the routes that are added as `.route("PATH", method(handler))`.
    let router = include_str!("../../../src/http/router.rs");
    for arguments in router.split(".route(").skip(1) {
        let mut arguments = arguments.split([',', '(']).map(str::trim);
        let path = arguments.next().unwrap().trim_matches('"');
        served.insert((arguments.next().unwrap().to_uppercase(), path, true));
    }
    let listed: BTreeSet<_> = all()
        .filter(|route| route.method != "RTMP")
        .map(|route| (route.method.into(), route.path, route.kind != Kind::NoToken))
        .collect();
    let differing = Vec::from_iter(served.symmetric_difference(&listed));
    assert!(differing.is_empty(), "update routes.txt: {differing:?}");
}
