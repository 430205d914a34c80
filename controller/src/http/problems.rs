//! The list of problems, and its history.

use std::time::Duration;

use axum::Json;
use longspan_api::{PageQuery, Problem, ProblemCause, ProblemHistoryQuery, ProblemsQuery};
use longspan_store::archive;
use tokio::time::sleep;

use super::{App, Reply, auth::Call, discovery::controllers, input::Query, page::Paging};

/// How often the leader's services and the other controllers are checked, and how often it is checked whether this one leads.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(15);
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(1);

/// List the present problems
///
/// The worst first. `longspan status`, the dashboard and the alerts show this list. The key for `after` is `id`.
#[utoipa::path(get, path = "/problems", params(ProblemsQuery, PageQuery), responses((status = OK, body = Vec<Problem>)))]
pub async fn list_problems(
    app: Call,
    paging: Paging,
    Query(query): Query<ProblemsQuery>,
) -> Reply<Vec<Problem>> {
    let services = app.services()?;
    let mut all = match query.fresh {
        Some(true) => {
            services.check_upkeep(controllers(&app).await).await;
            services.problems.update().await?
        }
        _ => services.problems.list().await?,
    };
    all.retain(|it| may_see(&app, it));
    Ok(Json(paging.cut(all, |it| it.id.clone())))
}

/// List the problems of a period
///
/// The newest first, each with its worst severity and figures. Ended ones are kept for 90 days. The key for `after` is `id`.
#[utoipa::path(get, path = "/problems/history", params(ProblemHistoryQuery, PageQuery), responses((status = OK, body = Vec<Problem>)))]
pub async fn list_problem_history(
    app: Call,
    paging: Paging,
    Query(period): Query<ProblemHistoryQuery>,
) -> Reply<Vec<Problem>> {
    let query = archive::Query {
        from_ms: period.from_ms,
        to_ms: period.to_ms,
        ..Default::default()
    };
    let (query, limit, services) = (
        query.below(paging.after.as_deref()),
        paging.limit()?,
        app.services()?,
    );
    Ok(Json(
        services
            .problems
            .history(query, limit, |it| may_see(&app, it))
            .await?,
    ))
}

/// Only administrators may list webhooks.
fn may_see(app: &Call, problem: &Problem) -> bool {
    problem.cause != ProblemCause::Webhook || app.is_administrator()
}

/// Makes the checks that are too slow for every computation of the list, whenever this controller leads.
pub async fn keep_checking(app: App) {
    loop {
        let Ok(services) = app.services() else {
            sleep(FOLLOWER_INTERVAL).await;
            continue;
        };
        services.check_upkeep(controllers(&app).await).await;
        drop(services);
        sleep(UPKEEP_INTERVAL).await;
    }
}
