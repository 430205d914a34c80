//! Commands against a mock controller: its responses become tables, JSON and exit codes.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    thread,
};

use serde_json::{Value, json};

use super::{refused, run};

/// The URL of a mock controller.
pub struct Controller(String);

impl Controller {
    /// Responds to each path below `/api/v1` until the test's process ends. A string is sent as it is.
    pub fn start(respond: impl Fn(&str) -> (u16, Value) + Send + 'static) -> Controller {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let request = lines.next().unwrap_or_default();
                lines.take_while(|header| !header.is_empty()).for_each(drop);
                let path = request.split(' ').nth(1).unwrap_or_default();
                let (status, body) = respond(path.trim_start_matches("/api/v1"));
                let body = body.as_str().map_or_else(|| body.to_string(), Into::into);
                let head = format!("Content-Length: {}\r\nConnection: close", body.len());
                let _ = (&stream)
                    .write_all(format!("HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}").as_bytes());
            }
        });
        Controller(url)
    }

    pub fn args<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        line.split(' ').chain(["--controller", &self.0]).collect()
    }

    pub fn output(&self, line: &str) -> String {
        let (code, out, errors) = run(&self.args(line));
        assert_eq!(code, 0, "{line}: {errors}");
        out
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.output(&format!("{line} -o json"))).expect("JSON")
    }
}

/// Ignores the padding of columns.
#[track_caller]
pub fn assert_lines(out: &str, expected: &[&str]) {
    let squeeze = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let lines: Vec<String> = out.lines().map(squeeze).collect();
    for line in expected {
        assert!(
            lines.iter().any(|it| it == line),
            "{line:?} is not in\n{out}"
        );
    }
}

pub fn error(status: u16, error: &str, message: &str) -> (u16, Value) {
    (status, json!({"error": error, "message": message}))
}

fn with(mut object: Value, more: Value) -> Value {
    let fields = object.as_object_mut().expect("an object");
    fields.extend(more.as_object().cloned().expect("an object"));
    object
}

fn node(id: &str, more: Value) -> Value {
    let node = json!({
        "id": id, "role": "relay", "boot": "01", "region": "hk", "zone": "hk", "country": "HK", "city": "",
        "lat": 22.3, "lon": 114.2, "quic": [], "http": "", "rtmp": "", "admin": "", "version": "0.1.0",
        "attached": [], "up": true, "state": "up", "groups": [], "leads": 0, "edges": 0, "rooms": 0,
        "members": 0, "viewers": 0, "publishers": 0,
    });
    with(node, more)
}

fn link(from: &str, to: &str, more: Value) -> Value {
    let link = json!({
        "from": from, "to": to, "net": "internet", "up": true, "loss": 0.0, "rate_mbps": 0.0, "capacity_mbps": 100.0,
        "full": false, "price": 0.0, "neighbours": true, "overrides": [], "since_ms": 0,
    });
    with(link, more)
}

fn set(kind: &str) -> Value {
    json!({"kind": kind, "reason": "cables", "owner": "ann", "since_ms": 0})
}

fn problem(more: Value) -> Value {
    let problem = json!({
        "id": "pr-1", "severity": "info", "cause": "maintenance", "object": "node a", "message": "cordoned (ann: cables)",
        "since_ms": 0, "classes": 0, "people": 0, "rooms": [], "is_last_known": false, "nodes": [], "links": [],
    });
    with(problem, more)
}

#[test]
fn errors_become_exit_codes() {
    let controller = Controller::start(|path| match path {
        "/nodes/a/cordon" => (200, json!({"target": "node a", "changed": true})),
        "/rooms/m%C3%A4th" => error(404, "not_found", "room not found"),
        "/routes/pin" => error(409, "refused", "no link from a to b is up"),
        "/links/a/b/price" => error(400, "bad_request", "price must be between"),
        "/rooms" => error(403, "forbidden", "not with this token"),
        "/links" => error(503, "unavailable", "nobody leads"),
        "/nodes" => (200, json!([{"id": 7}])),
        _ => error(401, "unauthorized", "invalid admin token"),
    });
    assert_eq!(
        controller.output("node cordon a --reason r"),
        "node a: cordoned\n"
    );
    for (line, code, words) in [
        ("room show mäth", 3, "room not found"),
        ("route pin a b --reason r", 4, "no link from a to b is up"),
        ("link price a b nan --reason r", 2, "not a number"),
        ("link price a b dear --reason r", 2, "not a number"),
        ("link price a b -1 --reason r", 2, "price must be between"),
        ("room ls", 4, "not with this token"),
        ("link ls", 1, "nobody leads"),
        ("node ls", 1, "unexpected response"),
        ("route table x", 4, "LONGSPAN_ADMIN_TOKEN"),
        ("events", 4, "LONGSPAN_ADMIN_TOKEN"),
        ("status", 4, "LONGSPAN_ADMIN_TOKEN"),
    ] {
        refused(&controller.args(line), code, &[words]);
    }
}

#[test]
fn fields_and_values_of_a_newer_controller_are_passed_on() {
    let newer =
        json!({"role": "recorder", "state": "asleep", "override": set("throttle"), "gpus": [1.5]});
    let newer = node("a", newer);
    let nodes = json!([newer]);
    let controller = Controller::start(move |path| match path {
        "/nodes" => (200, nodes.clone()),
        _ => (200, nodes[0].clone()),
    });
    assert_lines(
        &controller.output("node ls"),
        &["a recorder hk - asleep 0.1.0 - - - - -"],
    );
    let shown = controller.output("node show a");
    assert_lines(
        &shown,
        &["Override: throttle (set by ann at 1970-01-01T00:00:00Z): cables"],
    );
    assert_eq!(controller.json("node show a"), newer);
}

#[test]
fn packet_loss_is_in_percent_and_times_are_dates() {
    let controller = Controller::start(|path| match path {
        "/links" => (
            200,
            json!([link("hk-relay-1", "sg-relay-1", json!({"loss": 0.021}))]),
        ),
        "/nodes/a" => {
            let certificate = json!({"ends_s": 951_782_400, "late_s": 951_782_000});
            let status = json!({"subscriptions": 0, "tracks": 0, "relays": 0, "edges": 0, "certificate": certificate});
            (200, node("a", json!({"status": status})))
        }
        _ => (200, json!([])),
    });
    for line in ["link ls", "link show hk-relay-1 sg-relay-1", "top"] {
        let out = controller.output(line);
        assert!(out.contains(" 2.1 ") && !out.contains("0.021"), "{out}");
    }
    let shown = controller.output("node show a");
    assert_lines(&shown, &["Certificate expires: 2000-02-29T00:00:00Z"]);
    refused(
        &controller.args("link show hk-relay-1 sg-rely-1"),
        3,
        &["did you mean sg-relay-1?"],
    );
}

#[test]
fn paths_are_shown_in_the_direction_of_the_frames() {
    let leg = |node: &str, price: f64| {
        json!({"node": node, "net": "internet", "delay_ms": 0, "raw_delay_ms": 0, "jitter_ms": 1, "repair_ms": 0,
               "hop_ms": 0.5, "operator_ms": 0, "price": price, "delivery": {"mode": "fragments", "why": "loss"}})
    };
    let ruled_out =
        json!({"nodes": ["d", "a"], "cost_ms": 21.0, "because": ["d is cordoned", "full"]});
    let why = json!({
        "from": "c", "origin": "a", "class": "", "budget_ms": 150, "attached": [], "hold_ms": 0,
        "candidates": [{"rank": "backup", "nodes": ["b", "a"], "cost_ms": 548.74, "delay_ms": 25, "jitter_ms": 2.74,
                        "operator_ms": 500, "standby_ms": 20, "legs": [leg("b", 0.25), leg("a", 0.5)]}],
        "passed_over_pins": ["a pin is ignored"], "ruled_out": [ruled_out],
        "moves": [{"at_ms": 0, "class": 0, "from": "c", "to": "a", "before": ["a"], "after": [], "reason": "r"}],
    });
    let room =
        |streams| json!({"room": "math", "tenant": "default", "from": "c", "streams": streams});
    let controller = Controller::start(move |path| match path {
        "/routes/explain?room=math&from=c&tenant=default" => {
            (200, room(json!([{"stream": "teacher", "why": why}])))
        }
        "/routes/explain?room=math&from=c&tenant=quiet" => (200, room(json!([]))),
        _ => (
            200,
            json!({"node": "c", "version": "1", "routes": {"a": [{"nodes": ["b", "a"], "nets": [], "cost_ms": 1.5}]}}),
        ),
    });
    assert_lines(
        &controller.output("route explain math --from c"),
        &[
            "teacher: from a to c",
            "backup 548.7 25 2.7 0 1 500 20 0.75 a → b → c -",
            "a → b uses fragments: loss",
            "b → c uses fragments: loss",
            "a pin is ignored",
            "excluded: a → d → c, 21 ms: d is cordoned; full",
            "1970-01-01T00:00:00Z switched from a → c to no path: r",
        ],
    );
    let quiet = controller.output("route explain math --from c --tenant quiet");
    assert_eq!(quiet, "No streams are published in math.\n");
    assert_lines(&controller.output("route table c"), &["a 1.5 a → b → c"]);
    assert_eq!(
        controller.json("route table c")["routes"]["a"][0]["nodes"][0],
        "b"
    );
}

#[test]
fn a_drain_ends_with_the_next_step() {
    let status = json!({"subscriptions": 4, "tracks": 1, "relays": 0, "edges": 0});
    let controller = Controller::start(move |path| match path {
        "/nodes/a" => (
            200,
            node("a", json!({"state": "drained", "override": set("drain")})),
        ),
        "/nodes/b" => (
            200,
            node(
                "b",
                json!({"state": "draining", "override": set("drain"), "status": status}),
            ),
        ),
        _ => (200, node("c", json!({}))),
    });
    let out = controller.output("node drain a --reason r --deadline 0s");
    assert!(
        out.ends_with("run longspan node undrain a --reason …\n"),
        "{out}"
    );
    let next = [
        "4 subscriptions, 1 track,",
        "show b --watch",
        "undrain b --reason",
    ];
    refused(
        &controller.args("node drain b --reason r --deadline 0s"),
        1,
        &next,
    );
    refused(
        &controller.args("node drain c --reason r"),
        1,
        &["cancelled"],
    );
}

/// A follower that names `leader`, or knows none.
fn follower(leader: Option<String>) -> Controller {
    Controller::start(move |path| match path {
        "/controllers" => {
            let one = |id: &str, reachable| json!({"id": id, "url": id, "reachable": reachable});
            let all = [one("c1", true), one("c2", true), one("c3", false)];
            let store_error = leader.is_none().then_some("etcd is unreachable");
            (
                200,
                json!({"leader": leader.as_ref().map(|_| "c1"), "store_error": store_error, "controllers": all}),
            )
        }
        _ if path.starts_with("/events") => {
            (200, json!("data: {\"t\":\"store_lost\",\"at_ms\":0}\n\n"))
        }
        _ => (
            503,
            json!({"error": "unavailable", "message": "nobody leads", "leader": leader}),
        ),
    })
}

#[test]
fn status_at_a_follower_shows_the_leaders_problems() {
    let leader = Controller::start(|path| match path {
        "/nodes" => {
            let cordoned = json!({"state": "cordoned", "override": set("cordon"), "certificate": "expires in 5 h"});
            let down = json!({"role": "edge", "up": false, "state": "down", "down_ms": 0});
            (
                200,
                json!([node("a", cordoned), node("b", json!({})), node("c", down)]),
            )
        }
        "/links" => {
            let links = [
                link("a", "b", json!({"loss": 0.02, "state": "lossy"})),
                link("b", "a", json!({"loss": 0.019})),
                link("b", "a", json!({"net": "leased", "up": false})),
                link(
                    "b",
                    "a",
                    json!({"net": "former", "up": false, "neighbours": false}),
                ),
                link("c", "a", json!({"up": false})),
            ];
            (200, json!(links))
        }
        "/problems?fresh=true" => {
            let details = json!({
                "severity": "critical", "object": "partition", "message": "cn cut off \x1b[2J", "since_ms": 1_000, "classes": 7,
                "people": 90, "rooms": ["t/a", "t/b", "t/c", "t/d", "t/e", "t/f"], "is_last_known": true,
                "response": "It waits", "next_step": "Look", "command": "longspan node status",
            });
            (200, json!([problem(details), problem(json!({}))]))
        }
        "/rooms" => (200, json!([])),
        _ => error(404, "not_found", "no such route"),
    });
    let expected = "\
Controllers:  c1 (leader), c2, c3 (unreachable)
Nodes:        2 of 3 up (2 relays, 1 edge)
Versions:     0.1.0 (3 nodes), unknown (3 controllers)
Links:        2 of 4 up, 1 degraded
Rooms:        0 (0 streams, 0 viewers, 0 members)
On time:      -

critical  partition: cn cut off \\u{1b}[2J
          Time:     since 1970-01-01T00:00:01Z
          Classes:  7, 90 users, as last known: t/a, t/b, t/c, t/d, t/e and 2 more
          Response: It waits
          Next:     Look: longspan node status
info      node a: cordoned (ann: cables)
";
    let follower = follower(Some(leader.0.clone()));
    assert_eq!(follower.output("status"), expected);
    assert_eq!(follower.json("status")["nodes"]["up"], 2);
}

#[test]
fn status_names_the_versions_and_a_check_that_fails() {
    let controller = Controller::start(|path| match path {
        "/controllers" => {
            let one = |id, version| json!({"id": id, "url": "", "version": version});
            let all = [one("c1", "0.2.0"), one("c2", "0.1.0")];
            (200, json!({"leader": "c1", "controllers": all}))
        }
        "/nodes" => {
            let one = |id, version| node(id, json!({"version": version}));
            (200, json!([one("a", "0.1.0"), one("b", "0.2.0")]))
        }
        "/version" => error(404, "not_found", "no such route"),
        "/problems?fresh=true" => error(503, "unavailable", "busy"),
        _ => (200, json!([])),
    });
    let expected = [
        "Versions: 0.2.0 (1 controller, 1 node), 0.1.0 (1 controller, 1 node)",
        "warning checks: could not read the list of problems: busy",
    ];
    assert_lines(&controller.output("status"), &expected);
    assert_eq!(
        controller.json("status")["versions"][1],
        json!({"version": "0.1.0", "controllers": ["c2"], "nodes": ["a"]})
    );
}

#[test]
fn version_tells_a_leader_of_the_previous_release_from_a_wrong_url() {
    let previous = Controller::start(|path| match path {
        "/controllers" => (200, json!({"leader": "c1", "controllers": []})),
        _ => error(404, "not_found", "no such route"),
    });
    let (_, _, errors) = run(&previous.args("version"));
    assert!(errors.contains("the leader runs release 0.9.0"), "{errors}");

    let wrong = Controller::start(|_| error(404, "not_found", "no such route"));
    let (_, _, errors) = run(&wrong.args("version"));
    assert!(errors.contains("no such route"), "{errors}");
}

#[test]
fn version_names_what_holds_the_backbone_back() {
    let controller = Controller::start(|path| match path {
        "/controllers" => (200, json!({"leader": "c1", "controllers": []})),
        "/version" => {
            let behind = [
                json!({"name": "c2", "kind": "controller", "release": "0.9.0", "is_up": null}),
                json!({"name": "a", "kind": "edge", "release": "0.9.0", "is_up": false}),
            ];
            let hold = json!({"owner": "ann", "reason": "a trial", "since_ms": 0});
            let backbone =
                json!({"version": "0.9", "target": "0.10", "hold": hold, "behind": behind});
            (200, backbone)
        }
        _ => (200, json!([])),
    });
    let expected = [
        "Version: 0.9",
        "Rises to: 0.10, when all nodes and controllers are upgraded, and the hold is released",
        "c2 controller 0.9.0 -",
        "a edge 0.9.0 down",
    ];
    assert_lines(&controller.output("version"), &expected);
}

#[test]
fn without_a_leader_status_and_events_show_what_is_known() {
    let controller = follower(None);
    let (code, out, errors) = run(&controller.args("status"));
    assert_eq!(code, 1, "{errors}");
    let expected = [
        "Controllers: c1, c2, c3 (unreachable)",
        "Nodes: -",
        "critical store: etcd is unreachable",
        "critical control plane: nobody leads",
    ];
    assert_lines(&out, &expected);
    let (code, out, errors) = run(&controller.args("events"));
    assert!(code == 0 && errors.contains("nobody leads"), "{errors}");
    assert_lines(
        &out,
        &["1970-01-01T00:00:00Z store_lost store: unreachable"],
    );
}

#[test]
fn events_are_the_leaders_and_one_line_each() {
    let events = [
        json!({"t": "node_removed", "at_ms": 0, "node": "a", "reason": "two\nlines", "owner": "ann"}),
        json!({"t": "route_switched", "at_ms": 0, "class": 0, "from": "c", "to": "a", "before": [],
               "after": ["b", "a"], "reason": "faster"}),
        json!({"t": "recording_started", "at_ms": 0}),
    ];
    let stream: String = events
        .iter()
        .map(|it| format!(":\n\ndata: {it}\n\n"))
        .collect();
    let leader = Controller::start(move |path| match path {
        "/overrides" => (200, json!([])),
        _ => (200, json!(stream)),
    });
    let controller = follower(Some(leader.0));
    let expected = r#"1970-01-01T00:00:00Z  node_removed        node a: removed by ann: two lines
1970-01-01T00:00:00Z  route_switched      route from a to c: now a → b → c: faster
1970-01-01T00:00:00Z  recording_started   {"at_ms":0,"t":"recording_started"}
"#;
    assert_eq!(controller.output("events"), expected);
    let first = expected.split_inclusive('\n').next().unwrap();
    assert_eq!(
        controller.output("events --type stream,node --limit 1"),
        first
    );
    let lines = events.map(|event| format!("{event}\n")).concat();
    assert_eq!(controller.output("events -o json"), lines);
}

#[test]
fn link_states_are_shown() {
    let controller = Controller::start(|path| match path {
        "/links" => {
            let policed = json!({"state": "policed", "estimated_mbps": 1.04, "overloaded": true, "full": true});
            let links = [
                link("a", "b", policed),
                link(
                    "a",
                    "b",
                    json!({"net": "line", "state": "ok", "loss": 0.03}),
                ),
                link("b", "a", json!({"state": "ok", "transport": "tcp"})),
                link("b", "d", json!({"state": "small_mtu", "transport": "tcp"})),
            ];
            (200, json!(links))
        }
        "/controllers" => (200, json!({"leader": "c1", "controllers": []})),
        "/nodes" | "/rooms" => (200, json!([])),
        _ => error(404, "not_found", "no such route"),
    });
    let expected = [
        "Links: 4 of 4 up, 3 degraded",
        "warning checks: the leader runs release 0.9.0, which lists no problems; upgrade the controllers",
    ];
    assert_lines(&controller.output("status"), &expected);
    let list = controller.output("link ls");
    for cell in [" policed,overloaded ", " ~1.0 ", " ok,tcp "] {
        assert!(list.contains(cell), "{list}");
    }
    let expected = [
        "Condition: policed",
        "Estimated capacity: 1.0 Mbit/s",
        "Packet loss: 0.0 % (last 60 s)",
    ];
    assert_lines(&controller.output("link show a b"), &expected);
}
