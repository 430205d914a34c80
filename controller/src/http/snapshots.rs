//! Holds back the response to a change until relays have it in their snapshots.

use std::time::Duration;

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use longspan_platform::Error;
use tokio::time::timeout;

use super::App;

/// A relay that takes longer gets the change after the response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// See the [module](self). The change is stored, so nothing here makes the request fail.
pub async fn confirm(State(app): State<App>, request: Request, next: Next) -> Response {
    let services = app
        .handle
        .services()
        .filter(|_| !request.method().is_safe());
    let Some(snapshots) = services.map(|it| it.snapshots.clone()) else {
        return next.run(request).await;
    };
    let before = snapshots.changes().await;
    let response = next.run(request).await;
    let confirmed = async {
        if before? != snapshots.changes().await? {
            snapshots.confirm().await?;
        }
        Ok::<_, Error>(())
    };
    if response.status().is_success() {
        let _ = timeout(TIMEOUT, confirmed).await;
    }
    response
}
