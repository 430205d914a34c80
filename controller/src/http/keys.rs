//! Signing keys and API tokens: `/api/v1/keys` and `/api/v1/api-tokens`.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    ApiRole, ApiToken, ApiTokenRequest, Applied, BindRequest, CredentialPath, Identity,
    KeySettings, NewSigningKey, PageQuery, RevokeRequest, Revoked, SigningKey, SigningKeyRequest,
    TenantFilter,
};
use longspan_proto::ids::NodeId;

use super::{
    Failure, Reply,
    auth::{Call, forbidden},
    input::{Body, Path, Query, parsed, seconds, within},
    page::Paging,
};
use longspan_clock::unix_ms;
use longspan_platform::keys::{NewKey, public};

const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Names of credentials follow the rules of nodes' names.
fn name(what: &str, text: &str) -> Result<NodeId, Failure> {
    text.parse().map_err(|_| {
        Failure::bad(format!(
            "invalid {what} {text:?}: use 1 to 63 lowercase letters, digits and hyphens"
        ))
    })
}

/// List the keys that sign users' access tokens
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/keys", params(TenantFilter, PageQuery), responses((status = OK, body = Vec<SigningKey>)))]
pub async fn list_keys(
    app: Call,
    paging: Paging,
    Query(only): Query<TenantFilter>,
) -> Reply<Vec<SigningKey>> {
    let tenant = app.tenant_filter(only.tenant.as_deref())?;
    let keys = app.services()?.keys.list(tenant.as_ref()).await?;
    Ok(Json(paging.cut(keys, |key| key.id.clone())))
}

/// Create a key that signs the access tokens of one tenant
#[utoipa::path(post, path = "/keys", request_body = Option<SigningKeyRequest>,
    responses((status = OK, body = NewSigningKey)))]
pub async fn create_key(app: Call, Body(body): Body<SigningKeyRequest>) -> Reply<NewSigningKey> {
    let (tenant, author) = (
        app.tenant(body.tenant.as_deref())?,
        app.author(None, body.owner.as_deref())?,
    );
    // It would hide a key of that ID in an edge's own file.
    if body.id.is_some() && app.own_tenant().is_some() {
        return Err(forbidden(
            "only administrators may choose a key's ID; omit id",
        ));
    }
    let id = body.id.map(|id| name("key ID", &id)).transpose()?;
    let new = match (body.public_key, body.kid, body.jwks_url) {
        (None, None, None) => NewKey::Secret,
        (None, None, Some(url)) => NewKey::KeySet(url),
        (Some(text), kid, None) => {
            let key = public::parse(&text);
            let mut key = key.map_err(|why| Failure::bad(format!("invalid public_key: {why}")))?;
            key.kid = kid.unwrap_or(key.kid);
            within("the length of kid", key.kid.len(), 0..=public::MAX_KID)?;
            NewKey::Public(key)
        }
        (None, Some(_), _) => return Err(Failure::bad("kid only applies to public_key")),
        (Some(_), _, Some(_)) => {
            return Err(Failure::bad(
                "public_key and jwks_url are mutually exclusive",
            ));
        }
    };
    let services = app.services()?;
    Ok(Json(
        services
            .keys
            .create(&tenant, id.map(Into::into), new, &author)
            .await?,
    ))
}

/// Bind a key from a key file to one tenant, or to all
#[utoipa::path(post, path = "/keys/{id}/bind", params(CredentialPath),
    request_body = BindRequest, responses((status = OK, body = Applied)))]
pub async fn bind_key(
    app: Call,
    path: Path<CredentialPath>,
    Body(body): Body<BindRequest>,
) -> Reply<Applied> {
    if body.tenant.is_some() == body.all_tenants {
        return Err(Failure::bad("set either tenant or all_tenants"));
    }
    let tenant = body.tenant.as_deref().map(parsed).transpose()?;
    let author = app.author(None, body.owner.as_deref())?;
    Ok(Json(
        app.services()?
            .keys
            .bind(&path.id, tenant.as_ref(), &author)
            .await?,
    ))
}

/// Allow or forbid a key's tokens to call LiveKit's server API
#[utoipa::path(post, path = "/keys/{id}/settings", params(CredentialPath),
    request_body = KeySettings, responses((status = OK, body = SigningKey)))]
pub async fn set_key(
    app: Call,
    path: Path<CredentialPath>,
    Body(body): Body<KeySettings>,
) -> Reply<SigningKey> {
    let (services, author) = (app.services()?, app.author(None, body.owner.as_deref())?);
    let key = (services.keys).set_server_api(&path.id, app.own_tenant(), body.server_api, &author);
    Ok(Json(key.await?))
}

/// Revoke a signing key
///
/// Its tokens are refused from now on, and their sessions end.
#[utoipa::path(post, path = "/keys/{id}/revoke", params(CredentialPath),
    request_body = Option<RevokeRequest>, responses((status = OK, body = Applied)))]
pub async fn revoke_key(
    app: Call,
    path: Path<CredentialPath>,
    Body(body): Body<RevokeRequest>,
) -> Reply<Applied> {
    let author = app.author(None, body.owner.as_deref())?;
    Ok(Json(
        app.services()?
            .keys
            .revoke(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}

/// List API tokens
///
/// The key for `after` is `name`.
#[utoipa::path(get, path = "/api-tokens", params(PageQuery), responses((status = OK, body = Vec<ApiToken>)))]
pub async fn list_api_tokens(app: Call, paging: Paging) -> Reply<Vec<ApiToken>> {
    let tokens = app.services()?.api_tokens.list().await?;
    Ok(Json(paging.cut(tokens, |token| token.name.clone())))
}

/// Create a named token for this API
#[utoipa::path(post, path = "/api-tokens", request_body = ApiTokenRequest, responses((status = OK, body = ApiToken)))]
pub async fn create_api_token(app: Call, Body(body): Body<ApiTokenRequest>) -> Reply<ApiToken> {
    let (name, author) = (
        name("name", &body.name)?,
        app.author(None, body.owner.as_deref())?,
    );
    let tenant = match (&body.role, body.tenant) {
        (ApiRole::Other(role), _) => {
            return Err(Failure::bad(format!(
                "invalid role {role:?}: expected monitor, viewer, operator, admin or app"
            )));
        }
        (ApiRole::App, Some(tenant)) => Some(parsed(&tenant)?),
        (ApiRole::App, None) => return Err(Failure::bad("the role app requires a tenant")),
        (_, Some(_)) => return Err(Failure::bad("only the role app has a tenant")),
        (_, None) => None,
    };
    let ttl = body
        .ttl_s
        .map(|s| seconds("ttl_s", s, MIN_TTL, MAX_TTL))
        .transpose()?;
    let rate_limit = body
        .rate_limit
        .map(|limit| within("rate_limit", limit, 1..=100_000));
    let expires_ms = ttl.map(|ttl| unix_ms() + ttl.as_millis() as u64);
    let services = app.services()?;
    Ok(Json(
        services
            .api_tokens
            .create(
                name,
                (body.role, tenant),
                expires_ms,
                rate_limit.transpose()?,
                &author,
            )
            .await?,
    ))
}

/// Revoke an API token, by its name
#[utoipa::path(post, path = "/api-tokens/{id}/revoke", params(CredentialPath),
    request_body = Option<RevokeRequest>, responses((status = OK, body = Revoked)))]
pub async fn revoke_api_token(
    app: Call,
    Path(path): Path<CredentialPath>,
    Body(body): Body<RevokeRequest>,
) -> Reply<Revoked> {
    let (name, author) = (
        name("name", &path.id)?,
        app.author(None, body.owner.as_deref())?,
    );
    app.services()?.api_tokens.revoke(&name, &author).await?;
    Ok(Json(Revoked {
        id: path.id,
        revoked: true,
    }))
}

/// Get the role and the tenant of the request's token
#[utoipa::path(get, path = "/me", responses((status = OK, body = Identity)))]
pub async fn get_identity(app: Call) -> Reply<Identity> {
    Ok(Json(Identity {
        role: app.role().to_owned(),
        tenant: app.own_tenant().map(ToString::to_string),
    }))
}
