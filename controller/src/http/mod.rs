//! HTTP for operators: JSON under `/api/v1/`, and the dashboard at `/`.
//!
//! Everything under `/api/v1/` except the OpenAPI document needs a token with a role that [`operations`] lists. `GET` changes nothing. The
//! document is generated: a handler's name is its operation ID and its doc comment is its description.

mod audit;
mod auth;
mod auth_webhooks;
mod author;
mod bookings;
mod capacity;
mod cdns;
mod classes;
mod csv;
mod database;
mod decks;
mod diagnosis;
mod discovery;
mod erasures;
mod events;
mod failure;
mod forward;
mod input;
mod keys;
mod limits;
pub mod listeners;
mod messages;
mod nodes;
mod outages;
mod overrides;
mod page;
pub mod problems;
mod prometheus;
mod recordings;
mod residency;
mod restreams;
mod room_control;
mod room_events;
mod rooms;
mod routes;
mod shares;
mod snapshots;
mod stream_keys;
mod tariffs;
mod tenants;
mod tokens;
mod usage;
mod version;
mod webhooks;

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::DefaultBodyLimit,
    http::{Method, StatusCode, Uri, header},
    middleware,
    response::{Html, IntoResponse, Response},
    routing::get,
};
use longspan_api::{ErrorCode, ErrorResponse};
use longspan_proto::ids::NodeId;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use utoipa::{
    OpenApi,
    openapi::{
        self, Content, Ref, RefOr, ResponseBuilder,
        security::{Http, HttpAuthScheme, SecurityScheme},
    },
};
use utoipa_axum::{
    router::{OpenApiRouter, UtoipaMethodRouter},
    routes,
};

pub use self::{
    auth::Principal,
    forward::{Forwarder, serve as serve_forwarded},
};
use self::{
    auth::{
        ADMINISTER, ADMINISTER_TENANT, MODERATE, MONITOR, OPERATE, OPERATE_TENANT, READ, READ_ROOM,
        READ_TENANT, Roles,
    },
    failure::{Failure, Reply},
};
use crate::driver::{Handle, Leadership, Message};
use longspan_core::state;
use longspan_platform::{Services, enrolment};

/// The dashboard, built from `web/src`.
const DASHBOARD: &str = include_str!("../../../web/dist/dashboard.html");
/// The page of a lesson, which edges serve too; here it also knows all rooms and links.
const LESSON: &str = include_str!("../../../web/dist/index.html");
const LESSON_SCRIPT: &str = include_str!("../../../web/dist/classroom.js");

/// Shared by all handlers.
#[derive(Clone)]
pub struct App {
    id: NodeId,
    handle: Handle,
    forwarder: Forwarder,
    token: Arc<str>,
    /// This controller's URL for operators.
    url: Option<String>,
    /// This controller's URL for nodes.
    grpc_url: Arc<str>,
    enrolment: enrolment::Shared,
    shutdown: CancellationToken,
}

impl App {
    pub fn new(
        (id, handle): (NodeId, Handle),
        forwarder: Forwarder,
        token: &str,
        (url, grpc_url): (Option<String>, &str),
        enrolment: enrolment::Shared,
        shutdown: CancellationToken,
    ) -> App {
        App {
            id,
            handle,
            forwarder,
            token: token.into(),
            url,
            grpc_url: grpc_url.into(),
            enrolment,
            shutdown,
        }
    }

    /// Reads the state.
    async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&state::State) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let value = self.handle.inspect(read).await;
        value.ok_or_else(|| self.not_leading())
    }

    /// Reads the state once no computation of routes is running.
    async fn inspect_routes<T: Send + 'static>(
        &self,
        read: impl FnOnce(&state::State) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let value = self.handle.backbone.inspect_routes(read).await;
        value.map_err(|_| self.not_leading())
    }

    /// Sends a request to the loop.
    async fn request<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> Message,
    ) -> Result<T, Failure> {
        let answer = self.handle.request(message).await;
        answer.ok_or_else(|| self.not_leading())
    }

    /// The platform's services, if this controller leads.
    fn services(&self) -> Result<Arc<Services>, Failure> {
        self.handle.services().ok_or_else(|| self.not_leading())
    }

    /// The error of a follower that cannot forward. Released Ansible playbooks match "controller NAME leads" and "nobody leads".
    fn not_leading(&self) -> Failure {
        match &*self.handle.leadership.borrow() {
            Leadership::Own => Failure::unavailable("this controller is shutting down"),
            Leadership::Other(leader) => {
                // The same URL as this controller's own is one that only works on the leader's machine.
                let url = leader.http.clone().filter(|_| leader.http != self.url);
                let advice = match url {
                    Some(_) => "forwarding to it failed; retry, or send the request there",
                    None => {
                        "forwarding to it failed; retry, run the command on its machine, or set its controller.http_url"
                    }
                };
                let message = format!("not the leader: controller {} leads; {advice}", leader.id);
                let mut failure = Failure::unavailable(message);
                failure.body.leader = url;
                failure
            }
            Leadership::Unknown(why) => Failure::unavailable(format!("nobody leads: {why}")),
        }
    }
}

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Longspan operator API",
        description = "Served by each controller; a follower forwards to the leader. Every operation needs a bearer \
            token: the admin token, or an API token with one of the operation's roles (`x-roles`). An `app` token \
            reaches only its own tenant. `room_admin` is a user with `roomAdmin`, who sends the same requests to an edge."
),
    security(("admin" = [])),
    components(schemas(ErrorResponse))
)]
struct Document;

/// Restricts an operation to these roles, and says so in the document.
fn restrict(mut route: UtoipaMethodRouter<App>, roles: Roles) -> UtoipaMethodRouter<App> {
    for path in route.1.paths.values_mut() {
        for operation in path.get.iter_mut().chain(&mut path.post) {
            let extensions = operation.extensions.get_or_insert_default();
            extensions.insert("x-roles".into(), roles.into());
        }
    }
    let (schemas, paths, router) = route;
    (
        schemas,
        paths,
        router.route_layer(middleware::from_fn_with_state(roles, auth::authorize)),
    )
}

/// The operations by the tag under which they are listed, each with the roles that may call it.
#[rustfmt::skip]
fn operations() -> Vec<(&'static str, OpenApiRouter<App>)> {
    macro_rules! all {
        ($($module:ident::$handler:ident => $roles:ident,)+) => {
            OpenApiRouter::new()$(.routes(restrict(routes!($module::$handler), $roles)))+
        };
    }
    vec![
        ("nodes", all![
            nodes::list_nodes => MONITOR,
            nodes::get_node => MONITOR,
            overrides::cordon_node => OPERATE,
            overrides::uncordon_node => OPERATE,
            overrides::drain_node => OPERATE,
            overrides::undrain_node => OPERATE,
            nodes::revoke_node => OPERATE,
            nodes::unrevoke_node => ADMINISTER,
            nodes::remove_node => OPERATE,
            outages::get_outages => READ,
            outages::accept_store => ADMINISTER,
            version::get_version => MONITOR,
            version::hold_version => OPERATE,
            version::release_version => OPERATE,
        ]),
        ("links", all![
            routes::list_links => MONITOR,
            diagnosis::get_link_history => MONITOR,
            overrides::cordon_link => OPERATE,
            overrides::uncordon_link => OPERATE,
            overrides::set_link_cost => OPERATE,
            overrides::set_link_price => OPERATE,
            tariffs::list_tariffs => MONITOR,
            tariffs::set_tariff => OPERATE,
            tariffs::remove_tariff => OPERATE,
        ]),
        ("routes", all![
            routes::get_route_table => MONITOR,
            routes::explain_route => READ,
            routes::get_topology => MONITOR,
            overrides::pin_route => OPERATE,
            overrides::unpin_route => OPERATE,
        ]),
        ("tenants", all![
            tenants::list_tenants => READ_TENANT,
            tenants::create_tenant => ADMINISTER,
            tenants::get_tenant => READ_TENANT,
            tenants::set_tenant => ADMINISTER,
            tenants::remove_tenant => ADMINISTER,
            erasures::list_erasures => READ_TENANT,
            usage::get_usage => READ_TENANT,
            usage::get_usage_csv => READ_TENANT,
        ]),
        ("rooms", all![
            rooms::list_rooms => READ_TENANT,
            room_control::create_room => OPERATE_TENANT,
            rooms::get_room => READ_ROOM,
            room_control::end_room => MODERATE,
            erasures::remove_room => OPERATE_TENANT,
            room_control::list_streams => READ_ROOM,
            room_control::stop_stream => MODERATE,
            rooms::trace_room => READ,
            diagnosis::diagnose_room => READ_TENANT,
            rooms::move_room => OPERATE,
            rooms::list_groups => MONITOR,
            outages::recover_group => ADMINISTER,
            rooms::list_policies => READ_TENANT,
            rooms::get_policy => READ_TENANT,
            rooms::set_policy => OPERATE_TENANT,
            residency::audit_residency => READ,
        ]),
        ("bookings", all![
            bookings::list_bookings => READ_TENANT,
            bookings::create_booking => OPERATE_TENANT,
            bookings::get_booking => READ_TENANT,
            bookings::change_booking => OPERATE_TENANT,
            bookings::cancel_booking => OPERATE_TENANT,
            bookings::end_booking => OPERATE_TENANT,
        ]),
        ("participants", all![
            room_control::list_participants => READ_ROOM,
            room_control::list_restrictions => READ_ROOM,
            room_control::remove_participant => MODERATE,
            room_control::ban_participant => MODERATE,
            room_control::unban_participant => MODERATE,
            room_control::set_permissions => MODERATE,
            erasures::erase_participant => OPERATE_TENANT,
        ]),
        ("messages", all![
            messages::list_messages => MODERATE,
            messages::send_message => MODERATE,
            messages::list_state => MODERATE,
            messages::set_state => MODERATE,
        ]),
        ("events", all![
            webhooks::list_webhooks => ADMINISTER_TENANT,
            webhooks::create_webhook => ADMINISTER_TENANT,
            webhooks::remove_webhook => ADMINISTER_TENANT,
            webhooks::enable_webhook => ADMINISTER_TENANT,
            webhooks::test_webhook => ADMINISTER_TENANT,
            webhooks::list_webhook_deliveries => ADMINISTER_TENANT,
            webhooks::redeliver_event => ADMINISTER_TENANT,
            webhooks::list_undelivered_events => ADMINISTER_TENANT,
            webhooks::redeliver_undelivered_events => ADMINISTER_TENANT,
            room_events::list_room_events => READ_ROOM,
            room_events::get_attendance => READ_ROOM,
            room_events::get_attendance_csv => READ_ROOM,
        ]),
        ("history", all![
            classes::list_classes => READ_TENANT,
            classes::list_classes_csv => READ_TENANT,
            classes::get_class => READ_TENANT,
            classes::get_class_report => READ_TENANT,
            classes::get_class_attendance => READ_TENANT,
            classes::get_class_attendance_csv => READ_TENANT,
            classes::list_class_messages => OPERATE_TENANT,
            classes::get_class_retention => READ_TENANT,
            classes::set_class_retention => ADMINISTER_TENANT,
            database::get_database => READ,
            database::set_database => ADMINISTER,
            database::remove_database => ADMINISTER,
        ]),
        ("recordings", all![
            recordings::start_recording => MODERATE,
            recordings::stop_recording => MODERATE,
            recordings::list_recordings => READ_TENANT,
            recordings::get_recording => READ_TENANT,
            recordings::link_recording => OPERATE_TENANT,
            shares::create_share => OPERATE_TENANT,
            shares::list_shares => READ_TENANT,
            shares::revoke_share => OPERATE_TENANT,
            recordings::verify_recording => OPERATE_TENANT,
            recordings::export_recording => OPERATE_TENANT,
            recordings::move_recording => ADMINISTER,
            recordings::scan_recordings => ADMINISTER,
            recordings::remove_recording => OPERATE_TENANT,
            recordings::list_recording_policies => READ_TENANT,
            recordings::set_recording_policy => OPERATE_TENANT,
            recordings::list_recording_stores => READ,
            recordings::set_recording_store => ADMINISTER,
            recordings::remove_recording_store => ADMINISTER,
        ]),
        ("slides", all![
            decks::list_decks => READ_TENANT,
            decks::get_deck => READ_TENANT,
            decks::move_deck => ADMINISTER,
            decks::remove_deck => OPERATE_TENANT,
        ]),
        ("restreams", all![
            restreams::add_restream => OPERATE_TENANT,
            restreams::list_restreams => READ_TENANT,
            restreams::remove_restream => OPERATE_TENANT,
        ]),
        ("cdns", all![
            cdns::list_cdns => READ_TENANT,
            cdns::set_cdn => OPERATE_TENANT,
            cdns::remove_cdn => OPERATE_TENANT,
        ]),
        ("credentials", all![
            auth_webhooks::list_auth_webhooks => ADMINISTER,
            auth_webhooks::set_auth_webhook => ADMINISTER,
            auth_webhooks::remove_auth_webhook => ADMINISTER,
            tokens::list_join_tokens => READ,
            tokens::create_join_token => ADMINISTER,
            tokens::revoke_join_token => ADMINISTER,
            keys::get_identity => READ_TENANT,
            keys::list_api_tokens => ADMINISTER,
            keys::create_api_token => ADMINISTER,
            keys::revoke_api_token => ADMINISTER,
            keys::list_keys => READ_TENANT,
            keys::create_key => ADMINISTER_TENANT,
            keys::bind_key => ADMINISTER,
            keys::set_key => ADMINISTER_TENANT,
            keys::revoke_key => ADMINISTER_TENANT,
            stream_keys::list_stream_keys => READ_TENANT,
            stream_keys::create_stream_key => ADMINISTER_TENANT,
            stream_keys::revoke_stream_key => ADMINISTER_TENANT,
        ]),
        ("activity", all![
            problems::list_problems => READ,
            problems::list_problem_history => READ,
            problems::get_problem_webhook => ADMINISTER,
            problems::set_problem_webhook => ADMINISTER,
            problems::remove_problem_webhook => ADMINISTER,
            overrides::list_overrides => READ,
            limits::list_limits => MONITOR,
            capacity::get_capacity => MONITOR,
            capacity::get_redundancy => MONITOR,
            audit::list_audit_records => READ,
            events::stream_events => READ,
        ]),
        ("discovery", all![
            discovery::list_controllers => MONITOR,
            discovery::list_addresses => MONITOR,
            prometheus::list_prometheus_targets => MONITOR,
            prometheus::get_node_metrics => MONITOR,
        ]),
    ]
}

/// The routes under `/api/v1`, and their OpenAPI document.
fn api() -> (Router<App>, openapi::OpenApi) {
    let error = Content::new(Some(Ref::from_schema_name("ErrorResponse")));
    let error = ResponseBuilder::new()
        .description("Error")
        .content("application/json", error)
        .build();
    let mut api = OpenApiRouter::new();
    for (tag, mut tagged) in operations() {
        let paths = tagged.get_openapi_mut().paths.paths.values_mut();
        for operation in paths.flat_map(|path| path.get.iter_mut().chain(&mut path.post)) {
            operation.tags = Some(vec![tag.to_owned()]);
            let responses = &mut operation.responses.responses;
            if let Some(RefOr::T(success)) = responses.get_mut("200") {
                success.description = "Success".into();
            }
            responses.insert("default".into(), error.clone().into());
        }
        api = api.merge(tagged);
    }
    let mut document = Document::openapi();
    let bearer = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("admin", bearer);
    OpenApiRouter::with_openapi(document)
        .nest("/api/v1", api)
        .split_for_parts()
}

/// All routes.
pub fn router(app: App) -> Router {
    let (api, document) = api();
    let document = Arc::new(document);
    let api = api.route_layer(middleware::from_fn_with_state(
        app.clone(),
        snapshots::confirm,
    ));
    api.route_layer(middleware::from_fn_with_state(
        app.clone(),
        auth::authenticate,
    ))
    .route_layer(middleware::from_fn_with_state(
        app.clone(),
        forward::to_leader,
    ))
    .layer(DefaultBodyLimit::max(input::MAX_BODY))
    .route("/api/v1/openapi.json", get(async move || Json(document)))
    .route("/", get(async || page(DASHBOARD)))
    .route("/index.html", get(async || page(DASHBOARD)))
    .route("/lesson", get(async || page(LESSON)))
    .route("/scripts/classroom.js", get(lesson_script))
    .fallback(missing)
    .method_not_allowed_fallback(wrong_method)
    .with_state(app)
}

fn page(html: &'static str) -> Response {
    ([(header::CACHE_CONTROL, "no-cache")], Html(html)).into_response()
}

async fn lesson_script() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/javascript; charset=utf-8"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, LESSON_SCRIPT).into_response()
}

async fn missing(uri: Uri) -> Failure {
    Failure::not_found(format!("no such route: {}", uri.path()))
}

async fn wrong_method(method: Method, uri: Uri) -> Failure {
    let message = format!("{method} is not allowed at {}", uri.path());
    Failure::new(
        StatusCode::METHOD_NOT_ALLOWED,
        ErrorCode::MethodNotAllowed,
        message,
    )
}
