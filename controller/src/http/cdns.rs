//! CDNs in front of rooms: `/api/v1/cdns`.

use std::collections::BTreeSet;

use axum::{Json, http::Uri};
use longspan_api::{Cdn, CdnRequest, PageQuery, RemoveCdnRequest, TenantQuery};
use longspan_topology::graph::country;

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Query, parsed, within},
    page::{Paging, scope_key},
};
use longspan_core::state::{
    cdns::{self, Scope},
    query,
};

/// A path is used for a third of this. Viewers then renew about once a minute.
const DEFAULT_TTL_S: f64 = 180.0;
const MIN_TTL_S: f64 = 6.0;
const MAX_TTL_S: f64 = 3_600.0;
/// The URL is part of each update of a room.
const MAX_URL: usize = 256;

/// List the CDNs of tenants and rooms
///
/// The key for `after` is `TENANT/ROOM`, or `TENANT/` for a tenant's own.
#[utoipa::path(get, path = "/cdns", params(TenantQuery, PageQuery), responses((status = OK, body = Vec<Cdn>)))]
pub async fn list_cdns(
    app: Call,
    paging: Paging,
    Query(query): Query<TenantQuery>,
) -> Reply<Vec<Cdn>> {
    let tenant = app.tenant_filter(query.tenant.as_deref())?;
    let cdns = app.inspect(move |state| query::cdns(state, tenant.as_ref()));
    Ok(Json(
        paging.cut(cdns.await?, |cdn| scope_key(&cdn.tenant, &cdn.room)),
    ))
}

/// Set the CDN of a tenant or room
///
/// It is refused if the residency of the room, or the tenant's default, does not include the CDN's countries.
#[utoipa::path(post, path = "/cdns", request_body = CdnRequest, responses((status = OK, body = Cdn)))]
pub async fn set_cdn(app: Call, Body(body): Body<CdnRequest>) -> Reply<Cdn> {
    let scope = scope(&app, body.tenant.as_deref(), body.room.as_deref())?;
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let url = match (body.url, body.off) {
        (Some(url), false) => Some(base_url(&url)?),
        (None, true) if scope.1.is_some() => None,
        (None, true) => return Err(Failure::bad("off requires a room")),
        _ => return Err(Failure::bad("set either url or off")),
    };
    let ttl_s = body.ttl_s.unwrap_or(DEFAULT_TTL_S);
    let cdn = cdns::Cdn {
        url,
        above: body.above.unwrap_or(0),
        ttl_s: within("ttl_s", ttl_s, MIN_TTL_S..=MAX_TTL_S)? as u32,
        countries: countries(&body.countries.unwrap_or_default())?,
        replay: !body.no_replay,
        expiry: {
            let scope = scope.clone();
            app.inspect(move |state| query::cdn_expiry(state, &scope))
                .await?
        },
    };
    let services = app.services()?;
    Ok(Json(services.cdns.set(scope, cdn, &author).await?))
}

/// Remove the CDN setting of a tenant or room
///
/// Edges refuse the signed paths of a room that is left without a CDN, and its viewers return to them.
#[utoipa::path(post, path = "/cdns/remove", request_body = Option<RemoveCdnRequest>,
    responses((status = OK, body = Cdn)))]
pub async fn remove_cdn(app: Call, Body(body): Body<RemoveCdnRequest>) -> Reply<Cdn> {
    let scope = scope(&app, body.tenant.as_deref(), body.room.as_deref())?;
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(app.services()?.cdns.remove(scope, &author).await?))
}

fn scope(app: &Call, tenant: Option<&str>, room: Option<&str>) -> Result<Scope, Failure> {
    Ok((app.tenant(tenant)?, room.map(parsed).transpose()?))
}

fn base_url(url: &str) -> Result<String, Failure> {
    let is_plain = |c: char| c.is_ascii_graphic() && !"?#@\"\\".contains(c);
    let is_http = url.parse().is_ok_and(|it: Uri| {
        matches!(it.scheme_str(), Some("http" | "https"))
            && it.host().is_some_and(|it| !it.is_empty())
    });
    match is_http && url.len() <= MAX_URL && url.chars().all(is_plain) {
        true => Ok(url.trim_end_matches('/').to_owned()),
        false => Err(Failure::bad(format!(
            "invalid url: expected http(s)://HOST[/PATH] of at most {MAX_URL} bytes, without a query or credentials"
        ))),
    }
}

fn countries(codes: &[String]) -> Result<BTreeSet<String>, Failure> {
    let checked = codes.iter().map(|code| {
        Some(code.to_ascii_uppercase())
            .filter(|it| country(it).is_some())
            .ok_or_else(|| {
                Failure::bad(format!(
                    "invalid country {code:?}: expected a code such as CN"
                ))
            })
    });
    checked.collect()
}
