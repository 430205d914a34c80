//! Tariffs and spending: `/api/v1/tariffs`.

use std::ops::RangeInclusive;

use axum::Json;
use longspan_api::{NetPath, NetSpending, PageQuery, RemoveTariffRequest, Spending, TariffRequest};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, parsed, within},
    overrides::PRICES,
    page::Paging,
};

/// Up to the highest capacity of a link.
const COMMITTED_MBPS: RangeInclusive<f64> = 0.0..=4_000_000.0;
/// Costs are counted in billionths in 64 bits.
const BUDGETS: RangeInclusive<f64> = 0.0..=10_000_000_000.0;

/// List the tariffs of networks, with this month's spending
///
/// The key for `after` is `net`.
#[utoipa::path(get, path = "/tariffs", params(PageQuery), responses((status = OK, body = Spending)))]
pub async fn list_tariffs(app: Call, paging: Paging) -> Reply<Spending> {
    let mut spending = app.services()?.metering.spending().await?;
    spending.nets = paging.cut(spending.nets, |net| net.net.clone());
    Ok(Json(spending))
}

/// Set a network's price, committed rate or budget
///
/// Each track then takes the cheapest path that delivers it on time. The price of a single link takes precedence.
#[utoipa::path(post, path = "/tariffs/{net}", params(NetPath),
    request_body = TariffRequest, responses((status = OK, body = NetSpending)))]
pub async fn set_tariff(
    app: Call,
    path: Path<NetPath>,
    Body(body): Body<TariffRequest>,
) -> Reply<NetSpending> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    let settings = [
        ("price", body.price, PRICES),
        ("committed_mbps", body.committed_mbps, COMMITTED_MBPS),
        ("budget", body.budget, BUDGETS),
    ];
    if settings.iter().all(|(_, value, _)| value.is_none()) {
        return Err(Failure::bad("give price, committed_mbps or budget"));
    }
    for (name, value, range) in settings {
        value.map(|it| within(name, it, range)).transpose()?;
    }
    if body.price.is_some_and(|it| it > 0.0 && it < 1e-6) {
        return Err(Failure::bad("price must be 0 or at least 0.000001"));
    }
    let net = parsed(&path.net)?;
    Ok(Json(
        app.services()?
            .metering
            .set_tariff(&net, &body, &author)
            .await?,
    ))
}

/// Remove a network's tariff
#[utoipa::path(post, path = "/tariffs/{net}/remove", params(NetPath),
    request_body = Option<RemoveTariffRequest>, responses((status = OK, body = NetSpending)))]
pub async fn remove_tariff(
    app: Call,
    path: Path<NetPath>,
    Body(body): Body<RemoveTariffRequest>,
) -> Reply<NetSpending> {
    let (net, author) = (
        parsed(&path.net)?,
        app.author(body.reason.as_deref(), body.owner.as_deref())?,
    );
    Ok(Json(
        app.services()?
            .metering
            .remove_tariff(&net, &author)
            .await?,
    ))
}
