//! HTTP for operators: JSON under `/api/v1/`, and the dashboard at `/`.
//!
//! Everything under `/api/v1/` except the OpenAPI document needs the admin token. `GET` changes nothing. The
//! document is generated: a handler's name is its operation ID and its doc comment is its description.

mod audit;
mod auth;
mod discovery;
mod events;
mod failure;
mod input;
mod nodes;
mod overrides;
mod prometheus;
mod rooms;
mod routes;
mod stream_keys;
mod tokens;

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::DefaultBodyLimit,
    http::{Method, StatusCode, Uri, header},
    middleware,
    response::{Html, IntoResponse, Response},
    routing::get,
};
use longspan_api::{ErrorCode, ErrorResponse, Event};
use longspan_proto::ids::NodeId;
use tokio::{net::TcpListener, sync::oneshot};
use tokio_util::sync::CancellationToken;
use utoipa::{
    OpenApi,
    openapi::{
        self, Content, Ref, RefOr, ResponseBuilder,
        security::{Http, HttpAuthScheme, SecurityScheme},
    },
};
use utoipa_axum::{router::OpenApiRouter, routes};

use self::failure::{Failure, Reply};
use crate::{
    driver::{Handle, Leadership, Message},
    enrolment, state,
};

/// The dashboard, built from `web/src`.
const DASHBOARD: &str = include_str!("../../../web/dist/dashboard.html");
/// The page of a lesson, which edges serve too; here it also knows all rooms and links.
const LESSON: &str = include_str!("../../../web/dist/index.html");

/// Shared by all handlers.
#[derive(Clone)]
pub struct App {
    id: NodeId,
    handle: Handle,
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
        id: NodeId,
        handle: Handle,
        token: &str,
        (url, grpc_url): (Option<String>, &str),
        enrolment: enrolment::Shared,
        shutdown: CancellationToken,
    ) -> App {
        App {
            id,
            handle,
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

    /// Sends a request to the loop.
    async fn request<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> Message,
    ) -> Result<T, Failure> {
        let answer = self.handle.request(message).await;
        answer.ok_or_else(|| self.not_leading())
    }

    /// For changes that bypass the state: only the leader's events reach the audit log.
    async fn require_leader(&self) -> Result<(), Failure> {
        self.inspect(|_| ()).await
    }

    async fn report(&self, event: Event) {
        // Fails only while the controller stops.
        let _ = self.handle.messages.send(Message::Report(event)).await;
    }

    /// The error of a follower. Released Ansible playbooks match "controller NAME leads" and "nobody leads".
    fn not_leading(&self) -> Failure {
        match &*self.handle.leadership.borrow() {
            Leadership::Own => Failure::unavailable("this controller is shutting down"),
            Leadership::Other(leader) => {
                // The same URL as this controller's own is one that only works on the leader's machine.
                let url = leader.http.clone().filter(|_| leader.http != self.url);
                let advice = match url {
                    Some(_) => "send the request there",
                    None => "run the command on its machine, or set its controller.http_url",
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
        description = "Served by each controller on `controller.http_listen`. Every operation needs the admin token \
            as a bearer token. A follower responds to most operations with 503 and the leader's URL."
    ),
    security(("admin" = [])),
    components(schemas(ErrorResponse))
)]
struct Document;

/// The operations, by the tag under which they are listed.
fn operations() -> [(&'static str, OpenApiRouter<App>); 7] {
    macro_rules! all {
        ($($module:ident::$handler:ident),+) => {
            OpenApiRouter::new()$(.routes(routes!($module::$handler)))+
        };
    }
    [
        (
            "nodes",
            all![
                nodes::list_nodes,
                nodes::get_node,
                overrides::cordon_node,
                overrides::uncordon_node,
                overrides::drain_node,
                overrides::undrain_node,
                nodes::revoke_node,
                nodes::unrevoke_node,
                nodes::remove_node
            ],
        ),
        (
            "links",
            all![
                routes::list_links,
                overrides::cordon_link,
                overrides::uncordon_link,
                overrides::set_link_cost,
                overrides::set_link_price
            ],
        ),
        (
            "routes",
            all![
                routes::get_route_table,
                routes::explain_route,
                routes::get_topology,
                overrides::pin_route,
                overrides::unpin_route
            ],
        ),
        (
            "rooms",
            all![
                rooms::list_rooms,
                rooms::get_room,
                rooms::trace_room,
                rooms::move_room,
                rooms::list_groups,
                rooms::list_policies,
                rooms::get_policy,
                rooms::set_policy
            ],
        ),
        (
            "credentials",
            all![
                tokens::list_join_tokens,
                tokens::create_join_token,
                tokens::revoke_join_token,
                stream_keys::list_stream_keys,
                stream_keys::create_stream_key,
                stream_keys::revoke_stream_key
            ],
        ),
        (
            "activity",
            all![
                overrides::list_overrides,
                audit::list_audit_records,
                events::stream_events
            ],
        ),
        (
            "discovery",
            all![
                discovery::list_controllers,
                discovery::list_addresses,
                prometheus::list_prometheus_targets
            ],
        ),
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
    api.layer(DefaultBodyLimit::max(input::MAX_BODY))
        .route_layer(middleware::from_fn_with_state(app.clone(), auth::guard))
        .route("/api/v1/openapi.json", get(async move || Json(document)))
        .route("/", get(async || page(DASHBOARD)))
        .route("/index.html", get(async || page(DASHBOARD)))
        .route("/lesson", get(async || page(LESSON)))
        .fallback(missing)
        .method_not_allowed_fallback(wrong_method)
        .with_state(app)
}

/// Serves until `shutdown`.
pub async fn serve(app: App, listener: TcpListener) -> std::io::Result<()> {
    let shutdown = app.shutdown.clone();
    axum::serve(listener, router(app))
        .with_graceful_shutdown(shutdown.cancelled_owned())
        .await
}

fn page(html: &'static str) -> Response {
    ([(header::CACHE_CONTROL, "no-cache")], Html(html)).into_response()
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
