//! Capacity planning.

use std::{collections::BTreeMap, time::Duration};

use axum::Json;
use longspan_api::{Capacity, CapacityQuery, Expected, Redundancy, SinglePoint};
use longspan_platform::capacity::LEAD;

use super::{
    Failure, Reply,
    auth::Call,
    discovery::announced,
    input::{Query, seconds, within},
};

const DAY: Duration = Duration::from_secs(86_400);
// limit: participants that a room expects, in each region | room | The request is refused
const MAX_EXPECTED: u32 = 1_000_000;

/// Get the edges that each region needs
///
/// A new leader responds with 503 until it knows the load. An autoscaler should then change nothing.
#[utoipa::path(get, path = "/capacity", params(CapacityQuery), responses((status = OK, body = Capacity)))]
pub async fn get_capacity(app: Call, Query(asked): Query<CapacityQuery>) -> Reply<Capacity> {
    let lead = asked
        .lead_s
        .map_or(Ok(LEAD), |s| seconds("lead_s", s, Duration::ZERO, DAY))?;
    let ahead = asked.ahead_s.map_or(Ok(DAY / 4), |s| {
        seconds("ahead_s", s, Duration::ZERO, DAY * 7)
    })?;
    let services = app.services()?;
    Ok(Json(
        services
            .capacity
            .forecast(asked.region.as_deref(), lead, ahead)
            .await?,
    ))
}

/// Get the single points of failure
#[utoipa::path(get, path = "/capacity/redundancy", responses((status = OK, body = Redundancy)))]
pub async fn get_redundancy(app: Call) -> Reply<Redundancy> {
    let mut all = app.services()?.capacity.redundancy().await?;
    let mut has_standby = false;
    for id in announced(&app)
        .await
        .map_err(Failure::unavailable)?
        .keys()
        .filter(|id| ***id != *app.id)
    {
        has_standby = has_standby || super::discovery::is_running_controller(&app, id).await?;
    }
    all.single_points
        .extend((!has_standby).then(|| SinglePoint {
            kind: "controller".into(),
            name: app.id.to_string(),
            classes: 0,
            effects: vec!["classes continue, but no edge can join and the API stops".into()],
        }));
    Ok(Json(all))
}

/// The expected size and the duration in a request, if they are valid. `field` is the name of the duration.
pub async fn expected(
    app: &Call,
    (participants, by_region): (Option<u32>, Option<BTreeMap<String, u32>>),
    (field, duration_s): (&str, Option<f64>),
) -> Result<Expected, Failure> {
    let duration = duration_s.map(|s| seconds(field, s, Duration::from_secs(1), DAY));
    let expected = Expected {
        expected_participants: participants,
        expected_by_region: by_region.unwrap_or_default(),
        expected_duration_s: duration.transpose()?.map(|time| time.as_secs() as u32),
    };
    for count in expected
        .expected_by_region
        .values()
        .chain(&expected.expected_participants)
    {
        within("the expected size", *count, 0..=MAX_EXPECTED)?;
    }
    let regions = Vec::from_iter(expected.expected_by_region.keys().cloned());
    if !regions.is_empty() {
        app.services()?.capacity.check_regions(regions).await?;
    }
    Ok(expected)
}
