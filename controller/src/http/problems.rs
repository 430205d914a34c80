//! The list of problems, its history, and its webhook.

use std::time::Duration;

use axum::Json;
use longspan_api::{
    PageQuery, Problem, ProblemCause, ProblemHistoryQuery, ProblemWebhook, ProblemWebhookRequest,
    ProblemsQuery, RemoveProblemWebhookRequest,
};
use longspan_store::archive;
use tokio::time::sleep;

use super::{
    App, Failure, Reply,
    auth::Call,
    discovery::controllers,
    input::{Body, Query},
    page::Paging,
};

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

/// Get the problem webhook
#[utoipa::path(get, path = "/problem-webhook", responses((status = OK, body = ProblemWebhook)))]
pub async fn get_problem_webhook(app: Call) -> Reply<ProblemWebhook> {
    let webhook = app.services()?.problems.webhook.get().await?;
    webhook
        .map(Json)
        .ok_or_else(|| Failure::not_found("no problem webhook is set"))
}

/// Set the problem webhook
///
/// The leader posts to it when a warning or a critical problem begins, worsens or ends. Only this response has the secret.
#[utoipa::path(post, path = "/problem-webhook", request_body = ProblemWebhookRequest, responses((status = OK, body = ProblemWebhook)))]
pub async fn set_problem_webhook(
    app: Call,
    Body(body): Body<ProblemWebhookRequest>,
) -> Reply<ProblemWebhook> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(
        app.services()?
            .problems
            .webhook
            .set(&body.url, &author)
            .await?,
    ))
}

/// Remove the problem webhook
#[utoipa::path(post, path = "/problem-webhook/remove", request_body = RemoveProblemWebhookRequest,
    responses((status = OK, body = ProblemWebhook)))]
pub async fn remove_problem_webhook(
    app: Call,
    Body(body): Body<RemoveProblemWebhookRequest>,
) -> Reply<ProblemWebhook> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(
        app.services()?.problems.webhook.remove(&author).await?,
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
