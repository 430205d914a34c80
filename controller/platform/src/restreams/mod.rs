//! Restreams: the controller stores each destination, and an edge pushes to it as a [job](super::jobs).
//!
//! * `restream`: one destination and its next step; `lead`: its jobs and events.

mod lead;

mod restream;
#[cfg(test)]
mod tests;

use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_core::state::{State, query};
use longspan_proto::{
    destination::Destination,
    ids::{RoomName, Stream, Tenant},
    text::hex,
};
use longspan_store::{Author, Collection, Resource, Table, Transaction};
use metrics::describe_gauge;

pub use self::restream::Near;
use self::restream::{Progress, Restream, Secrets};
use crate::{
    Error,
    context::Context,
    jobs::{Board, Feature},
    secrets::random,
    tenants::Tenants,
    webhooks::Webhooks,
};

/// The most destinations of a stream.
// limit: restream destinations per stream | room | A further one is refused
const MAX_PER_STREAM: usize = 20;

/// See the [module](self).
pub struct Restreams {
    cx: Context,
    tenants: Tenants,
    webhooks: Webhooks,
    board: Board,
    all: Collection<Restream>,
    /// Held while a destination is added, because it is checked against the others of its stream.
    adding: tokio::sync::Mutex<()>,
}

impl Restreams {
    pub(crate) fn new(
        cx: &Context,
        tenants: &Tenants,
        webhooks: &Webhooks,
        board: &Board,
    ) -> Restreams {
        describe_gauge!(
            "longspan_restreams",
            "Restream destinations at the leader, by state (waiting, connecting, live, retrying)"
        );
        Restreams {
            cx: cx.clone(),
            tenants: tenants.clone(),
            webhooks: webhooks.clone(),
            board: board.clone(),
            all: cx.leader.collection(),
            adding: Default::default(),
        }
    }

    /// Adds a destination to a stream. It gets the audio of the second stream while that is published.
    pub async fn add(
        &self,
        room: RoomName,
        (stream, audio): (Stream, Option<Stream>),
        destination: &Destination,
        near: Near,
        is_permanent: bool,
        author: &Author,
    ) -> Result<api::Restream, Error> {
        self.cx
            .settings
            .outbound
            .check_for_edges(&destination.host)
            .await?;
        let audio = audio.filter(|audio| *audio != stream);
        let near = self.locate(&room, near).await?;
        let cipher = self.cx.cipher().await?;
        let _one_at_a_time = self.adding.lock().await;
        let (now_ms, suffix) = (unix_ms(), hex(&random::<3>()?));
        let new = Restream {
            id: format!("rs-{now_ms:011x}{suffix}"),
            tenant: room.tenant,
            room: room.room,
            stream,
            audio,
            url: destination.to_string(),
            secrets: Some(Secrets {
                url: cipher.seal(&destination.url())?,
                key: cipher.seal(&destination.key)?,
            }),
            near,
            created_ms: now_ms,
            created_by: author.owner.clone(),
            ends_with_class: !is_permanent,
            progress: Progress::default(),
        };
        let secrets = Some((destination.url(), destination.key.clone()));
        let added = self.cx.change(|tx| {
            self.tenants.require(tx, &new.tenant)?;
            let all = self.all.scan(tx)?;
            let others = listed(&all, Some(&new.tenant));
            let others: Vec<_> = others
                .filter(|other| (&other.room, &other.stream) == (&new.room, &new.stream))
                .collect();
            // Two pushes would displace each other.
            if let Some(same) = others.iter().find(|other| other.reveal(&cipher) == secrets) {
                return Err(Error::Refused(format!(
                    "the stream has this destination already: {}",
                    same.id
                )));
            } else if others.len() >= MAX_PER_STREAM {
                return Err(Error::Refused(format!(
                    "the limit of {MAX_PER_STREAM} restream destinations per stream is reached"
                )));
            }
            self.save_audited(tx, &new, author, "added")
        });
        added.await.inspect(|_| self.board.wake())
    }

    /// The destinations of a room, of a tenant, or all; the oldest first.
    pub async fn list(
        &self,
        tenant: Option<&Tenant>,
        room: Option<&RoomName>,
    ) -> Result<Vec<api::Restream>, Error> {
        let all = self.all.read().await?;
        let wanted = listed(&all, tenant)
            .filter(|restream| room.is_none_or(|room| *room == restream.name()));
        Ok(self
            .board
            .edges(|edges| wanted.map(|restream| restream.view(edges)).collect()))
    }

    /// Removes a destination of this tenant, or of any.
    pub async fn remove(
        &self,
        id: &String,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Restream, Error> {
        let removed = self.cx.change(|tx| {
            let found = self.all.get(tx, id)?.filter(|restream| {
                restream.secrets.is_some() && tenant.is_none_or(|own| *own == restream.tenant)
            });
            let mut restream =
                found.ok_or_else(|| Error::NotFound(format!("restream {}", id.escape_debug())))?;
            restream.remove(unix_ms(), &self.webhooks.ids(&restream.tenant)?);
            self.save_audited(tx, &restream, author, "removed")
        });
        removed.await.inspect(|_| self.board.wake())
    }

    fn save_audited(
        &self,
        tx: &mut Transaction,
        restream: &Restream,
        author: &Author,
        action: &str,
    ) -> Result<api::Restream, Error> {
        let Restream {
            id, stream, url, ..
        } = restream;
        let name = format!("{id} of {}/{stream} to {url}", restream.name());
        tx.audit(author, Restream::KIND, name, action);
        self.save(tx, restream)?;
        Ok(self.board.edges(|edges| restream.view(edges)))
    }

    /// Checks that the named place has an edge that the room may use, and adds a region's country.
    async fn locate(&self, room: &RoomName, near: Near) -> Result<Near, Error> {
        let place = match (&near.region, &near.country) {
            (Some(region), _) => format!("the region {region}"),
            (None, Some(country)) => format!("the country {country:?}"),
            (None, None) => return Ok(near),
        };
        let name = room.clone();
        let known = self.cx.backbone.inspect(move |state: &State| {
            (query::job_edges(state), query::room_activity(state, &name))
        });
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

/// The destinations of this tenant, or of any, that are not removed.
fn listed<'a>(
    all: &'a Table<Restream>,
    tenant: Option<&Tenant>,
) -> impl Iterator<Item = &'a Restream> + use<'a> {
    let own = all.of_tenant(tenant).map(|(_, restream)| &**restream);
    own.filter(|restream| restream.secrets.is_some())
}
