//! The destinations to which streams are restreamed.

use axum::Json;
use longspan_api::{
    PageQuery, RemoveRestreamRequest, Restream, RestreamPath, RestreamRequest, RestreamsQuery,
};
use longspan_proto::destination::Destination;

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, Query, parsed},
    page::Paging,
};
use longspan_platform::restreams::Near;

/// Restream a stream to a destination
///
/// The stream is pushed whenever it is published, until its class ends unless it is `permanent`. A stream has at most 20.
#[utoipa::path(post, path = "/restreams", request_body = RestreamRequest, responses((status = OK, body = Restream)))]
pub async fn add_restream(app: Call, Body(body): Body<RestreamRequest>) -> Reply<Restream> {
    let room = app.room(&body.room, body.tenant.as_deref())?;
    let streams = (
        parsed(&body.stream)?,
        body.audio_stream.as_deref().map(parsed).transpose()?,
    );
    let destination = Destination::parse(&body.url, body.key.as_deref()).map_err(Failure::bad)?;
    if body.region.is_some() && body.country.is_some() {
        return Err(Failure::bad("set either region or country, not both"));
    }
    let near = Near {
        region: body.region.as_deref().map(parsed).transpose()?,
        country: body.country.map(|it| it.to_ascii_uppercase()),
    };
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let services = app.services()?;
    Ok(Json(
        services
            .restreams
            .add(room, streams, &destination, near, body.permanent, &author)
            .await?,
    ))
}

/// List restream destinations, without their keys
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/restreams", params(RestreamsQuery, PageQuery), responses((status = OK, body = Vec<Restream>)))]
pub async fn list_restreams(
    app: Call,
    paging: Paging,
    Query(query): Query<RestreamsQuery>,
) -> Reply<Vec<Restream>> {
    let tenant = query.tenant.as_deref();
    let room = query.room.map(|it| app.room(&it, tenant)).transpose()?;
    let tenant = app.tenant_filter(tenant)?;
    let restreams = app
        .services()?
        .restreams
        .list(tenant.as_ref(), room.as_ref())
        .await?;
    Ok(Json(paging.cut(restreams, |restream| restream.id.clone())))
}

/// Remove a restream destination
///
/// Its connection is closed, and its key is deleted.
#[utoipa::path(post, path = "/restreams/{id}/remove", params(RestreamPath),
    request_body = Option<RemoveRestreamRequest>, responses((status = OK, body = Restream)))]
pub async fn remove_restream(
    app: Call,
    path: Path<RestreamPath>,
    Body(body): Body<RemoveRestreamRequest>,
) -> Reply<Restream> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let services = app.services()?;
    Ok(Json(
        services
            .restreams
            .remove(&path.id, app.own_tenant(), &author)
            .await?,
    ))
}
