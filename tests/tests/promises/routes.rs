//! HTTP routes: the listed ones that are served, those of the operator API's OpenAPI document, and those in the sources.

use std::fs;

use hyper::{Method, StatusCode};
use longspan_tests::http;
use serde_json::Value;

use super::list::{List, Names};
use crate::{kit::backbone::Backbone, structure};

/// What stands for the parameters of paths and queries: things that are there.
pub struct Real {
    pub room: &'static str,
    pub stream: &'static str,
    pub node: &'static str,
    pub link: [&'static str; 2],
}

/// Lines are `LISTENER METHOD PATH`, and for fields of the operators' API `LISTENER METHOD PATH FIELD`.
pub async fn served(backbone: &Backbone, listed: &Names, real: &Real) -> Names {
    let mut found = Names::new();
    let described = described(&backbone.api("/api/v1/openapi.json").await);
    let token = backbone.info["admin_token"].as_str().expect("admin_token");
    for line in listed.union(&described) {
        let parts: Vec<&str> = line.split(' ').collect();
        let [listener, method, path] = parts[..] else {
            continue;
        };
        let region = &backbone.info["regions"][0];
        let base = match listener {
            "controller" => &backbone.info["dashboard"],
            "edge" => &region["edge"]["http"],
            "admin" => &region["relay"]["admin"],
            _ => panic!("no listener {listener}: {line}"),
        };
        let base = base.as_str().expect("a URL").trim_end_matches('/');
        let url = format!("{base}{}", real.fill(path));
        // Edges would take the operator's token for a user's.
        let token = (listener == "controller").then_some(token);
        let (status, slug) = ask(method.parse().expect("a method"), &url, token).await;
        // Requests that would change something are invalid, so nothing changes.
        let expected = match (listener, method) {
            ("edge", _) if path.starts_with("/api/") => slug == "token_missing",
            ("edge", _) if path.starts_with("/go/") => {
                status.is_success() || status.is_redirection()
            }
            ("edge", _) if path.starts_with("/playback/") => slug == "bad_request",
            ("edge", _) if path.starts_with("/cdn/") => slug == "link_invalid",
            ("edge", _) if path.ends_with("/validate") || path == "/settings/regions" => {
                slug == "token_missing"
            }
            ("edge", _) if path.starts_with("/twirp/") => status == StatusCode::NOT_IMPLEMENTED,
            ("edge", _)
                if path.starts_with("/p2p/")
                    || path.starts_with("/rtc")
                    || path == "/agent"
                    || path.ends_with("/socket") =>
            {
                slug == "not_a_websocket"
            }
            ("edge", _) if path.starts_with("/replay/") || path.starts_with("/shares/") => {
                status == StatusCode::FORBIDDEN && slug == "link_invalid"
            }
            // It is served only with its version.
            ("edge", _) if path == "/scripts/classroom.js" => {
                ask(Method::POST, &url, token).await.0 == StatusCode::METHOD_NOT_ALLOWED
            }
            ("edge", _) if path.contains("{deck}") => slug == "unknown_slides",
            ("edge", "POST") if path.ends_with("/decks") => slug == "bad_request",
            ("edge", "POST") if path.ends_with("/export") => slug == "unknown_recording",
            ("edge", "POST" | "PUT" | "PATCH") => status == StatusCode::UNSUPPORTED_MEDIA_TYPE,
            ("edge", _) if path.ends_with("{session}") => slug == "unknown_session",
            // An unknown id and an unknown path have the same error, but only a known path rejects a method.
            (_, "POST") if status == StatusCode::NOT_FOUND => {
                ask(Method::GET, &url, token).await.0 == StatusCode::METHOD_NOT_ALLOWED
            }
            (_, "GET") if path.ends_with("/recordings/{id}") || path.ends_with("/decks/{id}") => {
                ask(Method::POST, &url, token).await.0 == StatusCode::METHOD_NOT_ALLOWED
            }
            (_, "POST") => status == StatusCode::BAD_REQUEST,
            // The sample lesson has no renditions.
            _ if path.contains("{track}") => slug == "unknown_track",
            // It needs a WebSocket handshake.
            _ if listener == "edge" && path.ends_with("/messages") => {
                status.is_client_error() && !is_missing(status)
            }
            _ => status.is_success(),
        };
        if expected {
            found.insert(line.clone());
        }
    }
    // The document leaves `format` out, because generated clients cannot parse its response.
    for line in listed.iter().filter(|line| line.ends_with(" ?format")) {
        let base = backbone.info["dashboard"].as_str().expect("a URL");
        let path = real.fill(line.split(' ').nth(2).expect("a path"));
        let status = async |format: &str| {
            let url = format!("{}{path}?format={format}", base.trim_end_matches('/'));
            ask(Method::GET, &url, Some(token)).await.0
        };
        if status("csv").await.is_success() && status("xml").await == StatusCode::BAD_REQUEST {
            found.insert(line.clone());
        }
    }
    let fields = described.into_iter();
    found.extend(fields.filter(|line| line.split(' ').count() == 4));
    found
}

/// `Err` has the paths in the sources of the edge and of the admin listener that match no listed route.
fn check_sources(listed: &Names) -> Result<(), String> {
    let mut unlisted = Names::new();
    for (listener, place) in [("edge", "edge"), ("admin", "src")] {
        let mut files = Vec::new();
        structure::sources(&structure::root().join(place), &mut files);
        for file in files {
            let text = fs::read_to_string(file).expect("a readable source");
            let is_listed = |pattern: &&str| {
                let lines = listed.iter().filter(|line| line.starts_with(listener));
                let mut paths = lines.filter_map(|line| line.split(' ').nth(2));
                paths.any(|path| matches(pattern, path))
            };
            let paths = declared(&text).filter(|pattern| !is_listed(pattern));
            unlisted.extend(paths.map(|path| format!("{listener} METHOD {path}\n")));
        }
    }
    if unlisted.is_empty() {
        return Ok(());
    }
    let unlisted: String = unlisted.into_iter().collect();
    Err(format!(
        "Add these routes to lists/routes.txt, one line per method:\n{unlisted}"
    ))
}

/// The literal paths in axum's `.route("…"` and utoipa's `path = "…"`, outside of the file's unit tests.
fn declared(source: &str) -> impl Iterator<Item = &str> {
    let code = source
        .split("#[cfg(test)]\nmod tests")
        .next()
        .unwrap_or(source);
    let arguments = [".route(", "path ="].into_iter();
    let arguments = arguments.flat_map(move |marker| code.split(marker).skip(1));
    let literals = arguments.filter_map(|it| it.trim_start().strip_prefix('"')?.split('"').next());
    literals.filter(|path| path.starts_with('/'))
}

fn matches(pattern: &str, path: &str) -> bool {
    let (pattern, path) = (pattern.split('/'), path.split('/'));
    let is_match = |(pattern, part): (&str, &str)| pattern == part || pattern.starts_with('{');
    pattern.clone().count() == path.clone().count() && pattern.zip(path).all(is_match)
}

#[test]
fn every_route_in_the_sources_is_listed() {
    let mut listed = List::open("routes.txt").names;
    check_sources(&listed).unwrap_or_else(|unlisted| panic!("{unlisted}"));
    listed.retain(|line| !line.contains("/whip/"));
    assert!(check_sources(&listed).is_err_and(|why| why.contains("/whip/{room}/{stream}\n")));
}

fn is_missing(status: StatusCode) -> bool {
    status == StatusCode::NOT_FOUND || status == StatusCode::METHOD_NOT_ALLOWED
}

impl Real {
    pub fn fill(&self, path: &str) -> String {
        let [from, to] = self.link;
        let path = path
            .replace("{room}", self.room)
            .replace("{stream}", self.stream)
            .replace("{track}", "audio-1")
            .replace("{session}", "unknown")
            .replace("{deck}", "unknown")
            .replace("{page}", "1")
            .replace("{share}", "unknown")
            .replace("{tenant}", "default")
            .replace("{identity}", "anna")
            .replace("{name}", "unknown")
            .replace("{link}/{*file}", "unsigned/manifest.json")
            .replace("{signature}/{*file}", "unsigned/index.m3u8")
            .replace("{operation}", "participants")
            .replace("{service}/{method}", "livekit.SIP/ListSIPTrunk")
            .replace("{id}", self.node)
            .replace("{from}", from)
            .replace("{to}", to);
        match path.as_str() {
            "/api/v1/routes/table" => format!("{path}?node={}", self.node),
            "/api/v1/routes/explain" => format!("{path}?room={}&from={}", self.room, self.node),
            _ => path,
        }
    }
}

/// The operators' API with parameters of queries and fields of bodies.
fn described(document: &Value) -> Names {
    let mut names = Names::new();
    for (path, verbs) in document["paths"].as_object().expect("paths") {
        for (verb, of) in verbs.as_object().expect("verbs") {
            let line = format!("controller {} {path}", verb.to_uppercase());
            let parameters = of["parameters"].as_array().into_iter().flatten();
            let queries = parameters.filter(|parameter| parameter["in"] == "query");
            let queries = queries.filter_map(|parameter| parameter["name"].as_str());
            names.extend(queries.map(|name| format!("{line} ?{name}")));
            let body = &of["requestBody"]["content"]["application/json"]["schema"];
            let named = body["$ref"]
                .as_str()
                .and_then(|to| document.pointer(&to[1..]));
            let fields = named.unwrap_or(body)["properties"]
                .as_object()
                .into_iter()
                .flatten();
            names.extend(fields.map(|(name, _)| format!("{line} {name}")));
            names.insert(line);
        }
    }
    names
}

/// The status, and the slug of an error. Other bodies are not read: some are endless.
async fn ask(method: Method, url: &str, token: Option<&str>) -> (StatusCode, Value) {
    let body = if method == Method::POST { "{" } else { "" };
    let request = http::Request::new(method.as_str(), url).bearer(token);
    let response = request.body(body).open().await.expect("a response");
    let status = response.status();
    if !status.is_client_error() {
        return (status, Value::Null);
    }
    let answer = http::Answer::read(response).await.expect("a body");
    let error: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    (status, error["error"].clone())
}
