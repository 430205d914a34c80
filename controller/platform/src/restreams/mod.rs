//! Restreams: the controller stores each destination, and an edge pushes to it as a [job](super::jobs).
//!
//! * `restream`: one destination and its next step; `lead`: takes those steps; `registry`: the leader's copy.

mod lead;
mod registry;
mod restream;
#[cfg(test)]
mod tests;

use longspan_api as api;
use longspan_proto::{
    destination::Destination,
    ids::{RoomName, Stream, Tenant},
    text::hex,
};

use self::{
    registry::Registry,
    restream::{Progress, Restream, Secrets},
};
pub use self::{registry::Restreams, restream::Near};
use super::{Author, Error, Platform, random};
use crate::{clock::unix_ms, state::State};

/// The most destinations of a stream, of a tenant, and in all. The leader looks at each one several times a second.
const MAX_PER_STREAM: usize = 20;
const MAX_PER_TENANT: usize = 1_000;
const MAX_RESTREAMS: usize = 10_000;

impl Platform {
    /// Adds a destination to a stream.
    pub async fn add_restream(
        &self,
        room: RoomName,
        stream: Stream,
        destination: &Destination,
        near: Near,
        author: &Author,
    ) -> Result<api::Restream, Error> {
        self.outbound.check_for_edges(&destination.host).await?;
        let near = self.locate(&room, near).await?;
        let cipher = self.vault.open(self.store()).await?;
        let mut registry = self.lock_restreams().await?;
        self.tenant(&room.tenant).await?;
        let (now_ms, suffix) = (unix_ms(), hex(&random::<3>()?));
        let new = Restream {
            id: format!("rs-{now_ms:011x}{suffix}"),
            tenant: room.tenant,
            room: room.room,
            stream,
            url: destination.to_string(),
            secrets: Some(Secrets {
                url: cipher.seal(&destination.url())?,
                key: cipher.seal(&destination.key)?,
            }),
            near,
            created_ms: now_ms,
            created_by: author.owner.clone(),
            progress: Progress::default(),
        };
        registry.cipher = Some(cipher);
        registry.admit(&new, destination)?;
        self.change_restream(&mut registry, new, author, "added")
            .await
    }

    /// The destinations of a room, of a tenant, or all; the oldest first.
    pub async fn list_restreams(
        &self,
        tenant: Option<&Tenant>,
        room: Option<&RoomName>,
    ) -> Result<Vec<api::Restream>, Error> {
        let registry = self.lock_restreams().await?;
        let wanted = registry
            .of(tenant)
            .filter(|it| room.is_none_or(|room| *room == it.name()));
        Ok(self
            .jobs
            .edges(|edges| wanted.map(|it| it.view(edges)).collect()))
    }

    /// Removes a destination of this tenant, or of any.
    pub async fn remove_restream(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Restream, Error> {
        let mut registry = self.lock_restreams().await?;
        let found = registry.of(tenant).find(|it| it.id == id).cloned();
        let mut restream =
            found.ok_or_else(|| Error::NotFound(format!("restream {}", id.escape_debug())))?;
        restream.remove(unix_ms(), &self.webhook_ids(&restream.tenant).await?);
        self.change_restream(&mut registry, restream, author, "removed")
            .await
    }

    /// Removes a tenant's destinations.
    pub(super) async fn remove_restreams(&self, tenant: &Tenant) -> Result<(), Error> {
        let mut registry = self.lock_restreams().await?;
        let mut own: Vec<_> = registry.of(Some(tenant)).cloned().collect();
        own.iter_mut().for_each(|it| it.remove(unix_ms(), &[]));
        self.store_restreams(&mut registry, own).await
    }

    async fn change_restream(
        &self,
        registry: &mut Registry,
        restream: Restream,
        author: &Author,
        action: &str,
    ) -> Result<api::Restream, Error> {
        let view = self.jobs.edges(|edges| restream.view(edges));
        let name = format!(
            "{} of {}/{} to {}",
            view.id,
            restream.name(),
            view.stream,
            view.url
        );
        self.store_restreams(registry, vec![restream]).await?;
        self.audit(author, "restream", name, action).await;
        Ok(view)
    }

    /// Checks that the named place has an edge that the room may use, and adds a region's country.
    async fn locate(&self, room: &RoomName, near: Near) -> Result<Near, Error> {
        let place = match (&near.region, &near.country) {
            (Some(region), _) => format!("the region {region}"),
            (None, Some(country)) => format!("the country {country:?}"),
            (None, None) => return Ok(near),
        };
        let name = room.clone();
        let known =
            self.inspect(move |state: &State| (state.job_edges(), state.room_activity(&name)));
        let (edges, activity) = known.await?;
        let mut there = edges.into_iter().filter(|it| near.has(it)).peekable();
        if there.peek().is_none() {
            return Err(Error::Invalid(format!("no edge is in {place}")));
        }
        let edge = there.find(|it| activity.allows(&it.country));
        let edge = edge
            .ok_or_else(|| Error::Refused(format!("{place} is outside the residency of {room}")))?;
        let country = Some(edge.country).filter(|it| !it.is_empty());
        Ok(Near { country, ..near })
    }
}

impl Registry {
    /// The destinations of this tenant, or of any, that are not removed.
    fn of(&self, tenant: Option<&Tenant>) -> impl Iterator<Item = &Restream> {
        let all = self.all.values().map(|it| &**it);
        all.filter(move |it| it.secrets.is_some() && tenant.is_none_or(|own| *own == it.tenant))
    }

    /// The URL and the key of a destination.
    fn reveal(&self, restream: &Restream) -> Option<(String, String)> {
        let (cipher, Secrets { url, key }) = (self.cipher.as_ref()?, restream.secrets.as_ref()?);
        Some((cipher.reveal(url).ok()?, cipher.reveal(key).ok()?))
    }

    /// Checks the limits, and that the stream does not have this destination: two pushes would displace each other.
    fn admit(&self, new: &Restream, destination: &Destination) -> Result<(), Error> {
        let of_stream = || {
            self.of(Some(&new.tenant))
                .filter(|it| (&it.room, &it.stream) == (&new.room, &new.stream))
        };
        let secrets = Some((destination.url(), destination.key.clone()));
        if let Some(same) = of_stream().find(|it| self.reveal(it) == secrets) {
            return Err(Error::Refused(format!(
                "the stream has this destination already: {}",
                same.id
            )));
        }
        let of_tenant = self.all.values().filter(|it| it.tenant == new.tenant);
        for (count, limit, scope) in [
            (of_stream().count(), MAX_PER_STREAM, "per stream"),
            (of_tenant.count(), MAX_PER_TENANT, "per tenant"),
            (self.all.len(), MAX_RESTREAMS, "in all"),
        ] {
            if count >= limit {
                return Err(Error::Refused(format!(
                    "the limit of {limit} restream destinations {scope} is reached"
                )));
            }
        }
        Ok(())
    }
}
