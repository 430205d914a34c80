//! Who sends a request, and what they may do.

use std::{ops::Deref, time::Instant};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::{
    extract::{FromRequestParts, Query, Request, State},
    http::{HeaderMap, StatusCode, header, request::Parts},
    middleware::Next,
    response::Response,
};
use longspan_api::{ApiRole, ErrorCode, TenantQuery};
use longspan_proto::ids::{RoomName, Tenant};

use super::{App, Failure, author};
use longspan_clock::unix_ms;
use longspan_platform::api_tokens;
use longspan_store::Author;

/// The role of a user whose access token has `roomAdmin`, and who sends requests through an edge.
const ROOM_ADMIN: &str = "room_admin";

/// The roles that may call an operation.
pub type Roles = &'static [&'static str];

/// Reads what has no data of users.
pub const MONITOR: Roles = &["monitor", "viewer", "operator", "admin"];
/// Reads the state of the backbone.
pub const READ: Roles = &["viewer", "operator", "admin"];
/// Changes nodes, links and routes.
pub const OPERATE: Roles = &["operator", "admin"];
/// Manages tenants and the backbone's credentials.
pub const ADMINISTER: Roles = &["admin"];
/// Reads what belongs to a tenant.
pub const READ_TENANT: Roles = &["viewer", "operator", "admin", "app"];
/// Creates and configures a tenant's rooms.
pub const OPERATE_TENANT: Roles = &["operator", "admin", "app"];
/// Manages a tenant's credentials.
pub const ADMINISTER_TENANT: Roles = &["admin", "app"];
/// Reads a room.
pub const READ_ROOM: Roles = &["viewer", "operator", "admin", "app", ROOM_ADMIN];
/// Moderates a room.
pub const MODERATE: Roles = &["operator", "admin", "app", ROOM_ADMIN];

/// Who sent a request.
#[derive(Debug, Clone)]
pub enum Principal {
    /// The bearer of the admin token.
    Admin,
    /// The bearer of a named token.
    Token {
        name: String,
        role: ApiRole,
        tenant: Option<Tenant>,
    },
    /// A user with `roomAdmin`, as an edge has verified.
    RoomAdmin { room: RoomName, identity: String },
}

impl Principal {
    fn role(&self) -> &str {
        match self {
            Principal::Admin => "admin",
            Principal::Token { role, .. } => role.as_str(),
            Principal::RoomAdmin { .. } => ROOM_ADMIN,
        }
    }
}

/// Finds the request's principal, or rejects it.
pub async fn authenticate(
    State(app): State<App>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    if request.extensions().get::<Principal>().is_none() {
        let principal = principal(&app, bearer(request.headers())?).await?;
        request.extensions_mut().insert(principal);
    }
    Ok(next.run(request).await)
}

/// Rejects requests of other roles.
pub async fn authorize(
    State(roles): State<Roles>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let role = request.extensions().get().map_or("", Principal::role);
    if !roles.contains(&role) {
        let allowed = roles.join(", ");
        return Err(forbidden(format!(
            "the role {role} does not allow this; it requires one of: {allowed}"
        )));
    }
    Ok(next.run(request).await)
}

fn bearer(headers: &HeaderMap) -> Result<&str, Failure> {
    let header = headers.get(header::AUTHORIZATION);
    let header = header.ok_or_else(|| {
        unauthorized("missing admin token or API token (Authorization: Bearer TOKEN)")
    })?;
    // RFC 9110 §11.1: the scheme's case does not matter.
    match header.to_str().ok().and_then(|it| it.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(token.trim()),
        _ => Err(unauthorized(
            "invalid Authorization header: expected Bearer TOKEN",
        )),
    }
}

async fn principal(app: &App, token: &str) -> Result<Principal, Failure> {
    // In constant time for tokens of the right length.
    if verify_slices_are_equal(token.as_bytes(), app.token.as_bytes()).is_ok() {
        return Ok(Principal::Admin);
    }
    let name = api_tokens::name(token).ok_or_else(|| unauthorized("invalid admin token"))?;
    let tokens = &app.services()?.api_tokens;
    let found = tokens.verify(&name, token).await?;
    let token = found.ok_or_else(|| unauthorized("invalid API token; it may have been revoked"))?;
    if token.expires_ms.is_some_and(|at| at <= unix_ms()) {
        return Err(unauthorized("the API token has expired"));
    }
    if let Some(limit) = token.rate_limit
        && !tokens.admit(&name, limit, Instant::now())
    {
        metrics::counter!("longspan_rejected_total", "reason" => "rate_limited").increment(1);
        let why = format!("API token {name} has exceeded its rate limit of {limit} per second");
        return Err(Failure::new(
            StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::RateLimited,
            why,
        ));
    }
    Ok(Principal::Token {
        name: name.into(),
        role: token.role.clone(),
        tenant: token.tenant.clone(),
    })
}

fn unauthorized(message: &str) -> Failure {
    metrics::counter!("longspan_rejected_total", "reason" => "admin_token").increment(1);
    Failure::new(StatusCode::UNAUTHORIZED, ErrorCode::Unauthorized, message)
}

pub fn forbidden(message: impl ToString) -> Failure {
    metrics::counter!("longspan_rejected_total", "reason" => "forbidden").increment(1);
    Failure::new(StatusCode::FORBIDDEN, ErrorCode::Forbidden, message)
}

/// The [`App`], as the request's principal may use it.
pub struct Call {
    app: App,
    principal: Principal,
    /// The query parameter `tenant`, which also counts where the body names the tenant.
    queried: Option<String>,
}

impl FromRequestParts<App> for Call {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Call, Failure> {
        let principal = parts.extensions.get().cloned();
        let Query(TenantQuery { tenant }) =
            Query::try_from_uri(&parts.uri).map_err(|why| Failure::bad(why.body_text()))?;
        Ok(Call {
            queried: tenant,
            app: app.clone(),
            principal: principal.ok_or_else(|| unauthorized("missing token"))?,
        })
    }
}

impl Deref for Call {
    type Target = App;

    fn deref(&self) -> &App {
        &self.app
    }
}

impl Call {
    pub fn role(&self) -> &str {
        self.principal.role()
    }

    pub fn is_administrator(&self) -> bool {
        ADMINISTER.contains(&self.role())
    }

    /// The only tenant that the caller may access; none: any.
    pub fn own_tenant(&self) -> Option<&Tenant> {
        match &self.principal {
            Principal::Admin => None,
            Principal::Token { tenant, .. } => tenant.as_ref(),
            Principal::RoomAdmin { room, .. } => Some(&room.tenant),
        }
    }

    /// The tenant to which a list is limited; none: all.
    pub fn tenant_filter(&self, named: Option<&str>) -> Result<Option<Tenant>, Failure> {
        let queried = self.queried.as_deref();
        if named
            .zip(queried)
            .is_some_and(|(named, queried)| named != queried)
        {
            return Err(Failure::bad(
                "the query and the request name different tenants",
            ));
        }
        let named = named.or(queried);
        match (
            named.map(Tenant::new).transpose().map_err(Failure::bad)?,
            self.own_tenant(),
        ) {
            (Some(named), Some(own)) if named != *own => Err(forbidden(format!(
                "this token is for the tenant {own}, not for {named}"
            ))),
            (named, own) => Ok(named.or(own.cloned())),
        }
    }

    /// The named tenant, else the caller's own, else `default`.
    pub fn tenant(&self, named: Option<&str>) -> Result<Tenant, Failure> {
        Ok(self
            .tenant_filter(named)?
            .unwrap_or_else(Tenant::default_tenant))
    }

    /// A room that the caller may access.
    pub fn room(&self, room: &str, tenant: Option<&str>) -> Result<RoomName, Failure> {
        let name = RoomName {
            tenant: self.tenant(tenant)?,
            room: room.parse().map_err(Failure::bad)?,
        };
        match &self.principal {
            Principal::RoomAdmin { room, .. } if *room != name => Err(forbidden(format!(
                "this token is for the room {}",
                room.room
            ))),
            _ => Ok(name),
        }
    }

    /// The owner for the audit log. Only the admin token, which has no name, may claim one.
    pub fn owner(&self, claimed: Option<&str>) -> Result<String, Failure> {
        match &self.principal {
            Principal::Admin => author::owner(claimed),
            Principal::Token { name, .. } => Ok(format!("token:{name}")),
            Principal::RoomAdmin { identity, .. } => {
                Ok(format!("user:{}", identity.escape_debug()))
            }
        }
    }

    /// The owner and an optional reason.
    pub fn author(&self, reason: Option<&str>, owner: Option<&str>) -> Result<Author, Failure> {
        Ok(Author {
            reason: author::reason(reason.unwrap_or_default())?,
            owner: self.owner(owner)?,
        })
    }

    /// A required reason, and the owner.
    pub fn reason_and_owner(
        &self,
        reason: &str,
        owner: Option<&str>,
    ) -> Result<(String, String), Failure> {
        match self.author(Some(reason), owner)? {
            author if author.reason.is_empty() => {
                Err(Failure::bad("reason is required for the audit log"))
            }
            author => Ok((author.reason, author.owner)),
        }
    }
}
