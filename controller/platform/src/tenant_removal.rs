//! Deletes a tenant with what it owns. Each kind of resource names its own tenant, so nothing here lists them.

use futures_util::future::BoxFuture;
use longspan_api::Erased;
use longspan_core::state::{State, controls::resource::Control, plan::Plan, query};
use longspan_proto::ids::{RoomName, Tenant};
use longspan_store::{Author, BULK, Resource, Revision};

use crate::{Error, Services, context::Context, erasures::Scope};

/// With `force` it ends the tenant's rooms, revokes its credentials and deletes its recordings; without, it must have
/// none. The tenant itself is deleted last, so a removal that is interrupted can be repeated. The same
/// transaction stores the [erasure](crate::erasures) of its data at the nodes.
pub fn remove<'a>(
    services: &'a Services,
    tenant: &'a Tenant,
    force: bool,
    author: &'a Author,
) -> BoxFuture<'a, Result<Erased, Error>> {
    Box::pin(async move {
        let Services { cx, tenants, .. } = services;
        if *tenant == Tenant::default_tenant() {
            return Err(Error::Refused(
                "the tenant default cannot be removed".into(),
            ));
        }
        tenants.get(tenant).await?;
        let name = tenant.clone();
        let used = (cx.backbone).inspect(move |state| {
            (
                query::edges_of_tenant(state, &name),
                query::rooms_in_use(state, &name),
            )
        });
        let (edges, rooms) = used.await?;
        // Their certificates would open a later tenant of the same name.
        if let Some(edge) = edges.first() {
            return Err(Error::Refused(format!(
                "tenant {tenant} has its own edge; revoke it first with longspan node revoke {edge}"
            )));
        }
        let mut in_use = cx.leader.in_use(tenant).await?;
        in_use.extend((!rooms.is_empty()).then_some((Control::KIND, rooms.len())));
        if !force && let archived @ 1.. = services.recordings.archived_of(tenant).await? {
            in_use.push(("archived recording", archived));
        }
        if !force && !in_use.is_empty() {
            let counts = in_use
                .iter()
                .map(|(kind, count)| format!("{kind}s: {count}"));
            return Err(Error::Refused(format!(
                "tenant {tenant} is in use ({}); use force to end, revoke and delete them",
                Vec::from_iter(counts).join(", ")
            )));
        }
        let mut unreached = Vec::new();
        for room in &rooms {
            unreached.extend(
                services
                    .rooms
                    .end_for_removal(room, author)
                    .await?
                    .unreached,
            );
        }
        // The ended rooms stay closed until their controls expire, for edges that were not reached.
        for rooms in rooms.chunks(BULK) {
            let forgotten = cx.change(|tx| {
                let names = Vec::from_iter(rooms.iter().map(RoomName::to_string)).join(", ");
                let action = format!("removed with the tenant {tenant}");
                tx.audit(author, Control::KIND, names, &action);
                (rooms.iter()).try_for_each(|room| services.rooms.forget(tx, room))
            });
            forgotten.await?;
        }
        let ended: Vec<String> = rooms.iter().map(Control::key).collect();
        remove_owned(cx, tenant, &ended, author).await?;
        let deleted = cx.leader.transact(|tx| {
            tx.audit(author, "tenant", tenant, "removed");
            tenants.delete(tx, tenant)?;
            (services.erasures).plan(tx, Scope::now(tenant, None, None))
        });
        let (erasure, deleted) = deleted.await?;
        // What was created for it meanwhile.
        let last = remove_owned(cx, tenant, &ended, author).await?;
        cx.backbone.in_effect(deleted.max(last)).await?;
        if !in_use.is_empty() {
            unreached.extend(services.keys.distribute().await?.unreached);
        }
        unreached.sort_by(|a, b| a.edge.cmp(&b.edge));
        unreached.dedup_by(|a, b| a.edge == b.edge);
        let erased = services.complete_erasure(&erasure).await?;
        Ok(Erased {
            unreached,
            ..erased
        })
    })
}

/// Removes the resources of all collections, then the room policies, which the state keeps. Returns the revision of the
/// last change in a collection, or 0.
async fn remove_owned(
    cx: &Context,
    tenant: &Tenant,
    kept: &[String],
    author: &Author,
) -> Result<Revision, Error> {
    let last = cx.leader.remove_owned(tenant, kept, author).await?;
    let action = format!("removed with the tenant {tenant}");
    let tenant = tenant.clone();
    let plan = move |state: &State| query::plan_policy_removal(state, &tenant);
    remove_policies(cx, plan, author, &action).await?;
    Ok(last)
}

/// Commits the transactions that the state plans, until there is none.
pub(crate) async fn remove_policies(
    cx: &Context,
    plan: impl Fn(&State) -> Option<Plan> + Clone + Send + 'static,
    author: &Author,
    action: &str,
) -> Result<(), Error> {
    while let Some(plan) = cx.backbone.inspect(plan.clone()).await? {
        let rooms: Vec<String> = plan.rooms().map(ToString::to_string).collect();
        let removed = cx.change_state(|tx| {
            cx.plans.write(tx, &plan)?;
            tx.audit(author, "room policy", rooms.join(", "), action);
            Ok(())
        });
        removed.await?;
    }
    Ok(())
}
