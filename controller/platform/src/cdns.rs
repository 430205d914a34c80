//! Sets the CDNs of tenants and rooms. The controller never contacts one.

use longspan_api as api;
use longspan_core::state::{
    cdns::{Cdn, Scope},
    query,
};
use longspan_store::{Author, Collection, Resource};

use crate::{Error, context::Context, tenants::Tenants};

/// See the [module](self).
pub struct Cdns {
    cx: Context,
    tenants: Tenants,
    cdns: Collection<Cdn>,
}

fn name((tenant, room): &Scope) -> String {
    (room.as_ref()).map_or(tenant.to_string(), |room| format!("{tenant}/{room}"))
}

impl Cdns {
    pub(crate) fn new(cx: &Context, tenants: &Tenants) -> Cdns {
        Cdns {
            cx: cx.clone(),
            tenants: tenants.clone(),
            cdns: cx.leader.collection(),
        }
    }

    /// Creates or replaces a setting.
    pub async fn set(&self, scope: Scope, cdn: Cdn, author: &Author) -> Result<api::Cdn, Error> {
        let (name, view) = (name(&scope), self.view(scope.clone(), cdn.clone()).await?);
        let set = self.cx.change_state(|tx| {
            self.tenants.require(tx, &scope.0)?;
            if let Some(why) = &view.forbidden {
                return Err(Error::Refused(format!("{name} cannot use this CDN: {why}")));
            }
            let action = format!("set to {}", cdn.url.as_deref().unwrap_or("off"));
            tx.audit(author, Cdn::KIND, &name, &action);
            Ok(self.cdns.put(tx, &scope, &cdn)?)
        });
        set.await.map(|()| view)
    }

    /// Removes a setting, and returns it.
    pub async fn remove(&self, scope: Scope, author: &Author) -> Result<api::Cdn, Error> {
        let name = name(&scope);
        let removed = self.cx.change_state(|tx| {
            tx.audit(author, Cdn::KIND, &name, "removed");
            let before = self.cdns.delete(tx, &scope)?;
            before.ok_or_else(|| Error::NotFound(format!("CDN setting of {name}")))
        });
        let removed = removed.await?;
        self.view(scope, removed).await
    }

    async fn view(&self, scope: Scope, cdn: Cdn) -> Result<api::Cdn, Error> {
        let view = self
            .cx
            .backbone
            .inspect(move |state| query::cdn_view(state, &scope, &cdn));
        view.await
    }
}
