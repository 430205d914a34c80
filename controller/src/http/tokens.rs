//! Join tokens: `/api/v1/join-tokens`.

use std::{net::IpAddr, time::Duration};

use axum::Json;
use ipnet::IpNet;
use longspan_api::{
    self as api, CredentialPath, CredentialState, ErrorCode, JoinToken, JoinTokenRequest,
    NewJoinToken, PageQuery, Place, RevokeRequest, Revoked,
};
use longspan_proto::{
    ids::{Region, Tenant},
    join_token::Role,
};
use longspan_topology::{
    graph,
    places::{self, Found},
};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, parsed, seconds, within},
    page::Paging,
};
use longspan_clock::unix_ms;
use longspan_platform::enrolment::{Error, NewToken, resource::Kind};

const DEFAULT_TTL: Duration = Duration::from_secs(3_600);
const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The most machines that can join with one token.
const MAX_USES: u32 = 1_000;
/// The networks of a tenant's edge. They stand in its certificate and in the directory.
const MAX_SERVES: usize = 16;
/// Longer than a reboot takes.
const DEFAULT_REMOVE_AFTER: Duration = Duration::from_secs(600);

/// Create a join token, with which a machine joins the backbone
#[utoipa::path(post, path = "/join-tokens",
    request_body = JoinTokenRequest, responses((status = OK, body = NewJoinToken)))]
pub async fn create_join_token(
    app: Call,
    Body(body): Body<JoinTokenRequest>,
) -> Reply<NewJoinToken> {
    let author = app.author(None, body.owner.as_deref())?;
    let role = match &body.role {
        api::Role::Relay => Role::Relay,
        api::Role::Edge => Role::Edge,
        api::Role::Controller => Role::Controller,
        api::Role::Other(other) => {
            let message = format!("invalid role {other:?}: expected relay, edge or controller");
            return Err(Failure::bad(message));
        }
    };
    let enrolment = app.enrolment.as_ref().ok_or_else(|| {
        let message = "this controller has no certificates ([tls]), which nodes need to join";
        Failure::conflict(ErrorCode::NoCaKey, message)
    })?;
    // Checked early: only the leader's settings decide what is allowed.
    let services = app.services()?;
    let ttl = body
        .ttl_s
        .map_or(Ok(DEFAULT_TTL), |s| seconds("ttl_s", s, MIN_TTL, MAX_TTL))?;
    let uses = within("uses", body.uses.unwrap_or(1), 1..=MAX_USES)?;
    let place = place(&body)?;
    let new = NewToken {
        kind: kind(&app, role, &body).await?,
        place: place.clone(),
        ttl,
        uses,
        remove_after: remove_after(&body)?,
    };
    let token = services
        .members
        .create_token(enrolment, new, &author)
        .await
        .map_err(failure)?;
    Ok(Json(NewJoinToken {
        id: token.id_text(),
        token: token.to_string(),
        controller: enrolment.url.clone(),
        role: body.role,
        place,
        uses,
        ttl_s: ttl.as_secs(),
    }))
}

/// List join tokens
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/join-tokens", params(PageQuery), responses((status = OK, body = Vec<JoinToken>)))]
pub async fn list_join_tokens(app: Call, paging: Paging) -> Reply<Vec<JoinToken>> {
    let tokens = app.services()?.members.tokens().await?;
    let tokens = tokens.into_iter().map(|(id, token)| JoinToken {
        id,
        state: match token.uses_left {
            0 => CredentialState::Used,
            _ if token.ends_ms < unix_ms() => CredentialState::Expired,
            _ => CredentialState::Active,
        },
        role: token.kind.role().name().into(),
        tenant: token.kind.scope().map(|it| it.tenant),
        serves: token.kind.scope().map(|it| it.serves).unwrap_or_default(),
        region: token.place.region,
        uses_left: token.uses_left,
        remove_after_s: token.remove_after_s,
        ends_ms: token.ends_ms,
        used_by: token.used_by.into_iter().map(Into::into).collect(),
    });
    Ok(Json(paging.cut(tokens.collect(), |token| token.id.clone())))
}

/// Revoke a join token
///
/// Machines that have joined with it are not affected.
#[utoipa::path(post, path = "/join-tokens/{id}/revoke", params(CredentialPath),
    request_body = Option<RevokeRequest>, responses((status = OK, body = Revoked)))]
pub async fn revoke_join_token(
    app: Call,
    Path(path): Path<CredentialPath>,
    Body(body): Body<RevokeRequest>,
) -> Reply<Revoked> {
    let author = app.author(None, body.owner.as_deref())?;
    let id = path.id;
    app.services()?.members.revoke_token(&id, &author).await?;
    Ok(Json(Revoked { id, revoked: true }))
}

/// What the token's machines become.
async fn kind(app: &Call, role: Role, body: &JoinTokenRequest) -> Result<Kind, Failure> {
    let tenant: Tenant = match &body.tenant {
        None if body.serves.is_empty() => return Ok(Kind::Role(role)),
        None => return Err(Failure::bad("serves requires tenant")),
        Some(_) if role != Role::Edge => {
            return Err(Failure::bad("only edges can be confined to a tenant"));
        }
        Some(tenant) => parsed(tenant)?,
    };
    within("the length of serves", body.serves.len(), 0..=MAX_SERVES)?;
    let serves = body.serves.iter().map(|text| {
        let address = text.parse::<IpAddr>().map(IpNet::from);
        match text.parse::<IpNet>().or(address) {
            Ok(block) => Ok(block.trunc().to_string()),
            Err(_) => Err(Failure::bad(format!(
                "invalid serves {text:?}: expected an IP address or a CIDR block, such as 203.0.113.0/24"
            ))),
        }
    });
    let serves = serves.collect::<Result<_, _>>()?;
    app.services()?.tenants.get(&tenant).await?;
    let tenant = tenant.to_string();
    Ok(Kind::TenantEdge { tenant, serves })
}

/// `None` unless the token is ephemeral.
fn remove_after(body: &JoinTokenRequest) -> Result<Option<Duration>, Failure> {
    let after = match (body.ephemeral, body.remove_after_s) {
        (Some(true), None) => DEFAULT_REMOVE_AFTER,
        (Some(true), Some(s)) => seconds("remove_after_s", s, MIN_TTL, MAX_TTL)?,
        (_, Some(_)) => return Err(Failure::bad("remove_after_s requires ephemeral")),
        (_, None) => return Ok(None),
    };
    if body.role != api::Role::Edge {
        return Err(Failure::bad("only edges can be ephemeral"));
    }
    Ok(Some(after))
}

/// The location in the request, or else that of a known cloud region or city.
fn place(body: &JoinTokenRequest) -> Result<Place, Failure> {
    let region: Region = parsed(&body.region)?;
    let given = match (&body.country, body.lat, body.lon) {
        (None, None, None) => None,
        (Some(country), Some(lat), Some(lon)) => {
            let country = country.to_ascii_uppercase();
            if graph::country(&country).is_none() {
                let message = format!(
                    "invalid country {country:?}: expected two letters (ISO 3166-1), such as SG"
                );
                return Err(Failure::bad(message));
            }
            if !(lat.abs() <= 90.0 && lon.abs() <= 180.0) {
                return Err(Failure::bad(format!(
                    "invalid coordinates {lat},{lon}: expected LAT,LON in degrees"
                )));
            }
            Some((country, lat, lon))
        }
        _ => return Err(Failure::bad("country, lat and lon must be set together")),
    };
    if let Some((country, lat, lon)) = given {
        return Ok(Place {
            region: region.to_string(),
            country,
            city: body.city.clone().unwrap_or_default(),
            lat,
            lon,
        });
    }
    match places::find(&region) {
        Found::Place(known) => Ok(Place {
            region: region.to_string(),
            country: known.country.to_owned(),
            city: known.city.to_owned(),
            lat: known.lat,
            lon: known.lon,
        }),
        Found::Several(places) => {
            let places: Vec<String> = places
                .iter()
                .map(|place| format!("{}-{}", place.country.to_ascii_lowercase(), place.slug))
                .collect();
            Err(Failure::bad(format!(
                "region {region} is ambiguous; use one of {}, or set its country and coordinates",
                places.join(", ")
            )))
        }
        Found::Unknown => {
            let near = longspan_core::state::nearest(&region, places::names());
            let hint = near.map_or_else(String::new, |near| format!(" (did you mean {near}?)"));
            Err(Failure::bad(format!(
                "unknown region {region}{hint}; set its country and coordinates"
            )))
        }
    }
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Store(longspan_store::Error::Limit(_)) => Failure::bad(error),
        Error::Platform(why) => why.into(),
        Error::Store(_) => Failure::unavailable(error),
        Error::OneController => Failure::conflict(ErrorCode::OneController, error),
        _ => Failure::bad(error),
    }
}
