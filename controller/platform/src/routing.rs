//! Operators' overrides, and the policies of rooms. The state checks each request, and [plans](longspan_core::state::plan) it.

use std::time::Duration;

use longspan_core::state::{
    OverrideRequest, PolicyRequest, RequestError, State, plan::Plan, query, refusal,
};
use longspan_store::{self as store, Transaction};
use tokio::time::sleep;

use crate::{Error, context::Context};

/// How often a request is planned while others change the same resources, and the longest first pause. Rooms that are
/// created together race to store a new policy class.
const ATTEMPTS: u32 = 16;
const PAUSE: Duration = Duration::from_millis(10);

/// See the [module](self).
pub struct Routing(pub(crate) Context);

impl Routing {
    /// Sets or ends an override. Returns `false` if there was nothing to end.
    pub async fn set_override(&self, request: OverrideRequest) -> Result<bool, RequestError> {
        let subject = request.subject();
        self.commit(subject, move |state| query::plan_override(state, &request))
            .await
    }

    /// Changes a room's policy.
    pub async fn set_policy(&self, request: PolicyRequest) -> Result<(), RequestError> {
        let subject = format!("the policy of {}", request.room);
        let plan = move |state: &State| query::plan_policy(state, &request).map(Some);
        self.commit(subject, plan).await.map(drop)
    }

    /// Returns when the state has the change.
    async fn commit(
        &self,
        subject: String,
        plan: impl Fn(&State) -> Result<Option<Plan>, RequestError> + Clone + Send + 'static,
    ) -> Result<bool, RequestError> {
        let Context {
            backbone,
            leader,
            plans,
            ..
        } = &self.0;
        let unavailable = |why: Error| RequestError::Unavailable(why.to_string());
        let failed = |why| refusal(why, &subject, "was changed");
        for attempt in 1..=ATTEMPTS {
            let Some(plan) = backbone
                .inspect(plan.clone())
                .await
                .map_err(unavailable)??
            else {
                return Ok(false);
            };
            let mut tx = Transaction::default();
            plans.write(&mut tx, &plan).map_err(failed)?;
            match leader.commit(tx).await {
                Err(store::Error::Conflict) => {
                    sleep((PAUSE * attempt).mul_f64(rand::random())).await
                }
                committed => {
                    let in_effect = backbone.in_effect(committed.map_err(failed)?);
                    return in_effect.await.map(|()| true).map_err(unavailable);
                }
            }
        }
        Err(failed(store::Error::Conflict))
    }
}
