//! Sets the CDNs of tenants and rooms. The controller never contacts one.

use longspan_api as api;

use super::{Author, Error, Platform, records};
use crate::state::{
    cdns::{Cdn, Scope},
    key::{Key, PlatformKey},
};

/// The settings of one tenant.
const MAX_SETTINGS: usize = 10_000;

fn name((tenant, room): &Scope) -> String {
    (room.as_ref()).map_or(tenant.to_string(), |room| format!("{tenant}/{room}"))
}

fn key((tenant, room): Scope) -> String {
    Key::Platform(PlatformKey::Cdn(tenant, room)).to_string()
}

impl Platform {
    /// Creates or replaces a setting.
    pub async fn set_cdn(
        &self,
        scope: Scope,
        cdn: Cdn,
        author: &Author,
    ) -> Result<api::Cdn, Error> {
        self.tenant(&scope.0).await?;
        let new = (scope.clone(), cdn.clone());
        let known = self.inspect(move |state| {
            let count = state.cdns(Some(&new.0.0)).len();
            (state.cdn_view(&new.0, &new.1), count)
        });
        let (view, count) = known.await?;
        if let Some(why) = view.forbidden {
            let name = name(&scope);
            return Err(Error::Refused(format!("{name} cannot use this CDN: {why}")));
        }
        let revision = records::update(self.store(), &key(scope.clone()), |before| match before {
            None if count >= MAX_SETTINGS => Err(Error::Refused(format!(
                "the limit of {MAX_SETTINGS} CDN settings per tenant is reached"
            ))),
            _ => Ok(Some(cdn.clone())),
        })
        .await?;
        let action = format!("set to {}", cdn.url.as_deref().unwrap_or("off"));
        self.audit(author, "cdn", name(&scope), &action).await;
        self.mirrored(revision).await.map(|()| view)
    }

    /// Removes a setting, and returns it.
    pub async fn remove_cdn(&self, scope: Scope, author: &Author) -> Result<api::Cdn, Error> {
        let mut removed = None;
        let revision = records::update::<Cdn>(self.store(), &key(scope.clone()), |before| {
            removed = before;
            Ok(None)
        })
        .await?;
        let name = name(&scope);
        let removed = removed.ok_or_else(|| Error::NotFound(format!("CDN setting of {name}")))?;
        self.audit(author, "cdn", name, "removed").await;
        self.mirrored(revision).await?;
        self.inspect(move |state| state.cdn_view(&scope, &removed))
            .await
    }
}
