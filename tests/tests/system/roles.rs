//! Every operation of the operator API against every role and against a foreign tenant.
//!
//! The requests are generated from the served document, so a new operation fails here until it is listed in
//! [`CONTROLLER`]. Its required fields need a [`value`], and a new kind of object a line in [`OBJECTS`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{SystemTime, UNIX_EPOCH},
};

use longspan_tests::{eventually, http, token::sign_with};
use serde_json::{Map, Value, json};
use tokio_tungstenite::connect_async;

use crate::kit::backbone::Backbone;

/// The tenant that all requests are about. No response to another tenant may contain its name.
const OWN: &str = "north";
const FOREIGN: &str = "south";
const ROOM: &str = "math";

const MONITOR: &str = "monitor viewer operator admin";
const READ: &str = "viewer operator admin";
const OPERATE: &str = "operator admin";
const ADMINISTER: &str = "admin";
const READ_TENANT: &str = "viewer operator admin app";
const OPERATE_TENANT: &str = "operator admin app";
const ADMINISTER_TENANT: &str = "admin app";
const READ_ROOM: &str = "viewer operator admin app room_admin";
const MODERATE: &str = "operator admin app room_admin";

/// The roles that may call the controller's operations.
#[rustfmt::skip]
const CONTROLLER: &[(&str, &str)] = &[
    (MONITOR, "list_nodes get_node get_version list_links get_link_history list_tariffs get_route_table get_topology"),
    (MONITOR, "list_groups list_limits get_capacity get_redundancy list_controllers list_addresses list_prometheus_targets"),
    (READ, "explain_route trace_room"),
    (READ, "list_join_tokens list_overrides list_audit_records stream_events audit_residency"),
    (OPERATE, "cordon_node uncordon_node drain_node undrain_node revoke_node remove_node"),
    (READ, "get_outages list_problems list_problem_history"),
    (ADMINISTER, "get_problem_webhook set_problem_webhook remove_problem_webhook"),
    (READ_TENANT, "get_identity"),
    (MONITOR, "get_node_metrics"),
    (ADMINISTER, "accept_store recover_group"),
    (OPERATE, "hold_version release_version"),
    (OPERATE, "set_tariff remove_tariff"),
    (OPERATE, "cordon_link uncordon_link set_link_cost set_link_price pin_route unpin_route move_room"),
    (ADMINISTER, "unrevoke_node create_tenant set_tenant remove_tenant bind_key"),
    (ADMINISTER, "create_join_token revoke_join_token list_api_tokens create_api_token revoke_api_token"),
    (READ_TENANT, "list_tenants get_tenant list_rooms list_policies get_policy list_keys list_stream_keys"),
    (READ_TENANT, "get_usage get_usage_csv"),
    (OPERATE_TENANT, "create_room set_policy"),
    (OPERATE_TENANT, "remove_room erase_participant"),
    (READ_TENANT, "list_erasures"),
    (ADMINISTER_TENANT, "create_key set_key revoke_key create_stream_key revoke_stream_key"),
    (ADMINISTER_TENANT, "list_webhooks create_webhook remove_webhook"),
    (ADMINISTER_TENANT, "enable_webhook test_webhook list_webhook_deliveries redeliver_event"),
    (ADMINISTER_TENANT, "list_undelivered_events redeliver_undelivered_events"),
    (ADMINISTER, "list_auth_webhooks set_auth_webhook remove_auth_webhook"),
    (MODERATE, "start_recording stop_recording"),
    (READ_TENANT, "list_recordings get_recording list_recording_policies"),
    (OPERATE_TENANT, "link_recording verify_recording export_recording remove_recording set_recording_policy"),
    (OPERATE_TENANT, "create_share revoke_share"),
    (READ_TENANT, "list_shares"),
    (READ, "list_recording_stores"),
    (ADMINISTER, "set_recording_store remove_recording_store move_recording scan_recordings"),
    (OPERATE_TENANT, "add_restream remove_restream"),
    (READ_TENANT, "list_restreams"),
    (READ_TENANT, "list_decks get_deck"),
    (ADMINISTER, "move_deck"),
    (OPERATE_TENANT, "remove_deck"),
    (READ_ROOM, "list_room_events get_attendance get_attendance_csv"),
    (READ_TENANT, "list_classes get_class get_class_attendance get_class_attendance_csv get_class_retention"),
    (READ_TENANT, "list_classes_csv get_class_report list_bookings get_booking"),
    (OPERATE_TENANT, "create_booking change_booking cancel_booking end_booking"),
    (ADMINISTER_TENANT, "set_class_retention"),
    (OPERATE_TENANT, "list_class_messages"),
    (READ, "get_database"),
    (ADMINISTER, "set_database remove_database"),
    (READ_TENANT, "diagnose_room"),
    (READ_TENANT, "list_cdns"),
    (OPERATE_TENANT, "set_cdn remove_cdn"),
    (MODERATE, "list_messages send_message list_state set_state"),
    (READ_ROOM, "get_room list_streams list_participants list_restrictions"),
    (MODERATE, "end_room stop_stream remove_participant ban_participant unban_participant set_permissions"),
];

/// The operations that create something of a tenant's, and those that list it.
const OBJECTS: &[(&str, &str)] = &[
    ("create_room", "list_rooms"),
    ("set_policy", "list_policies"),
    ("set_cdn", "list_cdns"),
    ("create_key", "list_keys"),
    ("create_webhook", "list_webhooks"),
    ("create_stream_key", "list_stream_keys"),
    ("start_recording", "list_recordings"),
    ("add_restream", "list_restreams"),
    ("create_booking", "list_bookings"),
    ("set_recording_policy", "list_recording_policies"),
];

/// Optional fields that requests have, where the operation knows them.
const OPTIONAL: [&str; 7] = [
    "url",
    "tenant",
    "closed_for_s",
    "age_s",
    "audio",
    "keep_s",
    "timeout_s",
];

/// The value of a parameter or field. Nodes do not exist, so that allowed requests leave the backbone intact.
fn value(name: &str) -> Value {
    match name {
        "tenant" => OWN.into(),
        "room" => ROOM.into(),
        "role" => "viewer".into(),
        "group" => "9.9".into(),
        "closed_for_s" | "keep_s" => 0.into(),
        // It is invalid, because an authorization webhook that nobody serves would lock the users out.
        "timeout_s" => 0.into(),
        "ttl_s" | "age_s" => 60.into(),
        "audio" | "server_api" => true.into(),
        // Nothing listens there.
        "url" => "http://127.0.0.1:0/".into(),
        "topic" | "key" | "body" => "text".into(),
        "endpoint" | "bucket" | "country" | "access_key" | "secret_key" => "text".into(),
        "id" | "node" | "from" | "to" | "region" | "name" | "reason" | "identity" | "stream"
        | "net" | "event" | "store" => "absent".into(),
        _ => panic!("{name} is required, and has no value yet"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_admits_only_its_roles_and_its_tenant() {
    let world = World::start().await;
    let operations = &world.operations;
    let expected = expectations(CONTROLLER, operations);
    for (creation, list) in OBJECTS {
        world.create(creation).await;
        let own = world.call(list, Some(&world.tokens["app"]), false).await;
        assert!(own.body.contains(OWN), "{list}: {own:?}");
    }
    for (id, operation) in operations {
        let roles: BTreeSet<&str> = expected[id.as_str()].split(' ').collect();
        let documented = operation.document["x-roles"].as_array().expect("x-roles");
        let documented = documented.iter().filter_map(Value::as_str).collect();
        assert_eq!(roles, documented, "the documented roles of {id}");
        world.create("create_room").await;
        check_tenants(&world, operation, roles.contains("app")).await;
        check_room_admins(&world, operation, roles.contains("room_admin")).await;
        check_api_tokens(&world, operation, &roles).await;
    }
}

async fn check_api_tokens(world: &World, operation: &Operation, roles: &BTreeSet<&str>) {
    let id = &operation.id;
    let teacher = world.jwt(OWN, OWN, ROOM, true);
    for token in [None, Some("lsa_admin_wrong"), Some(&teacher)] {
        let reply = world.call(id, token, true).await;
        assert_eq!(reply.status, 401, "{id} with {token:?}: {reply:?}");
    }
    for role in ["monitor", "viewer", "operator", "admin", "app"] {
        let reply = world.call(id, Some(&world.tokens[role]), true).await;
        match roles.contains(role) {
            true => assert!(reply.is_admitted(), "{id} as {role}: {reply:?}"),
            false => assert_eq!(reply.status, 403, "{id} as {role}: {reply:?}"),
        }
    }
}

/// A foreign app is refused if it names the tenant or one of its objects, and otherwise learns nothing of it.
async fn check_tenants(world: &World, operation: &Operation, is_for_apps: bool) {
    let (id, foreign) = (&operation.id, Some(world.tokens["foreign"].as_str()));
    let [named, unnamed] = [true, false].map(|named| operation.call(named));
    let reply = world.call(id, foreign, true).await;
    if !is_for_apps || named.mentions(OWN) {
        assert_eq!(reply.status, 403, "{id} as a foreign app: {reply:?}");
    }
    if !is_for_apps || unnamed.mentions(OWN) {
        return;
    }
    let reply = world.call(id, foreign, false).await;
    assert!(!reply.body.contains(OWN), "{id} leaks: {reply:?}");

    let Some((collection, _)) = operation.path.split_once("/{id}") else {
        return;
    };
    let mut all = world.operations.values();
    let creation = all.find(|it| match collection {
        "/api/v1/recordings" => it.id == "start_recording",
        _ => it.path == collection && it.method == "POST",
    });
    let object = match collection {
        "/api/v1/classes" => world.class().await,
        "/api/v1/shares" => {
            let mut call = world.operations["create_share"].call(true);
            call.body = json!({"class": world.class().await["id"]});
            let own = Some(world.tokens["app"].as_str());
            assert_eq!(call.send(&world.controller, foreign).await.status, 404);
            call.send(&world.controller, own).await.json()
        }
        // Only an edge adds one. web/client/test/slides.test.mjs has this check.
        "/api/v1/decks" => return,
        _ => world.create(&creation.expect("a creation").id).await,
    };
    let object = object["id"].as_str().expect("an ID");
    let call = Call {
        path: unnamed.path.replacen("absent", object, 1),
        ..unnamed
    };
    let reply = call.send(&world.controller, foreign).await;
    let later_errors = [
        "event not found",
        "its state is recording",
        "no edge can export it",
        "has started; to end it",
        "has no report",
    ];
    let is_found = |reply: &Reply| {
        reply.status == 200 || later_errors.iter().any(|it| reply.body.contains(it))
    };
    assert!(
        matches!(reply.status, 403 | 404) && !is_found(&reply),
        "{id}: {reply:?}"
    );
    let own = Some(world.tokens["app"].as_str());
    let reply = call.send(&world.controller, own).await;
    assert!(is_found(&reply), "{id} as its owner: {reply:?}");
    // There are more operations on a webhook than a tenant may have webhooks.
    if collection == "/api/v1/webhooks" {
        let removal = Call {
            method: "POST".into(),
            path: format!("{collection}/{object}/remove"),
            body: json!({}),
        };
        removal.send(&world.controller, own).await;
    }
}

async fn check_room_admins(world: &World, operation: &Operation, is_allowed: bool) {
    let id = &operation.id;
    let send = async |token: Option<&str>, named| {
        let call = operation.call(named);
        // An edge forwards for a room once the controller knows that it serves it.
        let what = format!("the edge forwards {id}");
        eventually(&what, async || {
            Some(call.send(&world.edge, token).await).filter(|it| it.status < 502)
        })
        .await
    };
    let refused = |who: &str, reply: Reply, status| {
        let is_unrouted = reply.body.contains("unknown_path") || reply.status == 405;
        let is_refused = reply.status == status || (is_unrouted && !is_allowed);
        assert!(is_refused, "{id} as {who}: {reply:?}");
    };
    refused("nobody", send(None, true).await, 401);
    let admin = Some(world.tokens["admin"].as_str());
    refused("an API token", send(admin, true).await, 401);
    for (who, token) in [
        ("a student", world.jwt(OWN, OWN, ROOM, false)),
        ("another room's teacher", world.jwt(OWN, OWN, "art", true)),
        ("a forger", world.jwt(FOREIGN, OWN, ROOM, true)),
    ] {
        refused(who, send(Some(&token), true).await, 403);
    }
    let foreign = world.jwt(FOREIGN, FOREIGN, ROOM, true);
    refused("a foreign teacher", send(Some(&foreign), true).await, 403);
    if is_allowed {
        let reply = send(Some(&foreign), false).await;
        assert!(!reply.body.contains(OWN), "{id} leaks: {reply:?}");
    }
    let reply = send(Some(&world.jwt(OWN, OWN, ROOM, true)), true).await;
    match is_allowed {
        true => assert_eq!(reply.status, 200, "{id} as the teacher: {reply:?}"),
        false => refused("the teacher", reply, 403),
    }
}

/// A backbone whose edge requires tokens, with two tenants and a token of each role.
struct World {
    _backbone: Backbone,
    controller: String,
    edge: String,
    /// The controller's, by ID.
    operations: BTreeMap<String, Operation>,
    /// By role; `foreign` is the other tenant's app.
    tokens: BTreeMap<&'static str, String>,
    /// By tenant.
    keys: BTreeMap<&'static str, Value>,
}

impl World {
    async fn start() -> World {
        let args = ["--no-sample", "--regions", "hk"];
        let backbone = Backbone::start_with(&args, &[("LONGSPAN_AUTH_OPEN", "false")]);
        let info = |name: &str| backbone.info[name].as_str().expect("text").to_owned();
        let controller = info("dashboard").trim_end_matches('/').to_owned();
        let create = async |path: &str, body: Value| {
            let (method, path) = ("POST".into(), format!("/api/v1/{path}"));
            let call = Call { method, path, body };
            let reply = call.send(&controller, Some(&info("admin_token"))).await;
            reply.json()
        };
        let (mut keys, mut tokens) = (BTreeMap::new(), BTreeMap::new());
        for tenant in [OWN, FOREIGN] {
            create("tenants", json!({ "tenant": tenant })).await;
            keys.insert(tenant, create("keys", json!({ "tenant": tenant })).await);
        }
        for (name, role, tenant) in [
            ("monitor", "monitor", None),
            ("viewer", "viewer", None),
            ("operator", "operator", None),
            ("admin", "admin", None),
            ("app", "app", Some(OWN)),
            ("foreign", "app", Some(FOREIGN)),
        ] {
            let request = json!({ "name": name, "role": role, "tenant": tenant });
            let created = create("api-tokens", request).await;
            tokens.insert(name, created["token"].as_str().expect("text").to_owned());
        }
        let world = World {
            operations: operations(&controller, "/api/v1/openapi.json").await,
            edge: backbone.region("hk").http,
            _backbone: backbone,
            controller,
            tokens,
            keys,
        };
        for tenant in [OWN, FOREIGN] {
            let (call, token) = (
                Call::get("/rooms/art"),
                world.jwt(tenant, tenant, "art", false),
            );
            assert_eq!(call.send(&world.edge, Some(&token)).await.status, 200);
        }
        world
    }

    async fn call(&self, id: &str, token: Option<&str>, names_tenant: bool) -> Reply {
        let call = self.operations[id].call(names_tenant);
        call.send(&self.controller, token).await
    }

    /// Creates an object of [`OWN`].
    async fn create(&self, id: &str) -> Value {
        self.call(id, Some(&self.tokens["app"]), true).await.json()
    }

    /// A class of [`OWN`], which a join starts.
    async fn class(&self) -> Value {
        let (edge, token) = (
            self.edge.replacen("http", "ws", 1),
            self.jwt(OWN, OWN, ROOM, false),
        );
        let socket = connect_async(format!("{edge}/rooms/{ROOM}/messages?token={token}")).await;
        socket.expect("a join");
        let listed = async || self.create("list_classes").await["classes"].get(0).cloned();
        eventually("a class", listed).await
    }

    /// A user's token, signed with the key of `signer`.
    fn jwt(&self, signer: &str, tenant: &str, room: &str, is_admin: bool) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let claims = json!({
            "sub": "li", "exp": now.expect("after 1970").as_secs() + 3_600, "tenant": tenant,
            "video": { "room": room, "roomJoin": true, "roomAdmin": is_admin },
        });
        sign_with(&self.keys[signer], &claims)
    }
}

/// An operation of an OpenAPI document.
struct Operation {
    id: String,
    method: String,
    path: String,
    document: Value,
    /// The schema of its JSON body, or null.
    body: Value,
}

async fn operations(base: &str, path: &str) -> BTreeMap<String, Operation> {
    let all = Call::get(path).send(base, None).await.json();
    let mut operations = BTreeMap::new();
    for (path, methods) in all["paths"].as_object().expect("paths") {
        for (method, document) in methods.as_object().expect("methods") {
            let schema = &document["requestBody"]["content"]["application/json"]["schema"];
            // An optional body is one of null and a reference.
            let mut choices = schema["oneOf"]
                .as_array()
                .into_iter()
                .flatten()
                .chain([schema]);
            let reference = choices.find_map(|it| it["$ref"].as_str()?.strip_prefix('#'));
            let operation = Operation {
                id: document["operationId"].as_str().expect("an ID").to_owned(),
                method: method.to_uppercase(),
                path: path.clone(),
                document: document.clone(),
                body: reference
                    .and_then(|it| all.pointer(it))
                    .cloned()
                    .unwrap_or_default(),
            };
            let same = operations.insert(operation.id.clone(), operation);
            assert!(same.is_none(), "{method} {path} has another operation's ID");
        }
    }
    operations
}

/// What a table says of each operation. It must list them all, and no others.
fn expectations(
    table: &[(&'static str, &'static str)],
    operations: &BTreeMap<String, Operation>,
) -> BTreeMap<&'static str, &'static str> {
    let rows = table.iter();
    let expected: BTreeMap<_, _> = rows
        .flat_map(|(access, ids)| ids.split(' ').map(move |id| (id, *access)))
        .collect();
    let listed: BTreeSet<&str> = expected.keys().copied().collect();
    let served = operations.keys().map(String::as_str).collect();
    let different: Vec<_> = listed.symmetric_difference(&served).collect();
    assert!(
        different.is_empty(),
        "in only one of the table and the document: {different:?}"
    );
    expected
}

impl Operation {
    /// A request with all that is required. `names_tenant`: also with an optional `tenant`.
    fn call(&self, names_tenant: bool) -> Call {
        let is_wanted = |name: &str| OPTIONAL.contains(&name) && (names_tenant || name != "tenant");
        let text = |name: &str| value(name).to_string().replace('"', "");
        let (mut path, mut query) = (self.path.clone(), Vec::new());
        for parameter in self.document["parameters"].as_array().into_iter().flatten() {
            let name = parameter["name"].as_str().expect("a name");
            if parameter["in"] == "path" {
                path = path.replace(&format!("{{{name}}}"), &text(name));
            } else if parameter["in"] == "query"
                && (parameter["required"] == true || (name == "tenant" && names_tenant))
            {
                query.push(format!("{name}={}", text(name)));
            }
        }
        if !query.is_empty() {
            path = format!("{path}?{}", query.join("&"));
        }
        let is_required = |name: &str| {
            let mut required = self.body["required"].as_array().into_iter().flatten();
            required.any(|it| it == name)
        };
        let fields = self.body["properties"].as_object().into_iter().flatten();
        let fields = fields.filter(|(name, _)| is_required(name) || is_wanted(name));
        let mut body: Map<_, _> = fields
            .map(|(name, _)| (name.clone(), value(name)))
            .collect();
        if self.id == "add_restream" {
            // Another one each time. Its stream is never published, so nothing connects to it.
            body["url"] = format!("rtmp://{}/live/key", longspan_tests::free_address()).into();
        } else if self.id == "create_booking" {
            // Another room each time, so that they neither overlap nor close the room of the other operations.
            body["room"] = format!("booked-{}", rand::random::<u64>()).into();
        }
        Call {
            method: self.method.clone(),
            path,
            body: body.into(),
        }
    }
}

#[derive(Debug)]
struct Call {
    method: String,
    path: String,
    body: Value,
}

#[derive(Debug)]
struct Reply {
    status: u16,
    /// Empty for events, which do not end.
    body: String,
}

impl Call {
    fn get(path: &str) -> Call {
        Call {
            method: "GET".into(),
            path: path.into(),
            body: Value::Null,
        }
    }

    fn mentions(&self, text: &str) -> bool {
        self.path.contains(text) || self.body.to_string().contains(text)
    }

    async fn send(&self, base: &str, token: Option<&str>) -> Reply {
        let url = format!("{base}{}", self.path);
        let request = http::Request::new(&self.method, &url).bearer(token);
        let body = matches!(&*self.method, "POST" | "PUT").then(|| self.body.to_string());
        let response = request.body(body.unwrap_or_default()).open().await;
        let response = response.expect("a response");
        let status = response.status().as_u16();
        let body = match response.headers().get("content-type") {
            Some(kind) if kind == "text/event-stream" => String::new(),
            _ => http::Answer::read(response).await.unwrap().text().into(),
        };
        Reply { status, body }
    }
}

impl Reply {
    /// Whether it passed authorization. What it names may not exist.
    fn is_admitted(&self) -> bool {
        !matches!(self.status, 401 | 403 | 500..)
    }

    /// The body of a success.
    fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        serde_json::from_str(&self.body).expect("JSON")
    }
}
