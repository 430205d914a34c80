//! Shares: lasting, revocable links to the replay page of one recording or class. A token is `ID.SECRET`, and the store has only
//! its hash. Times are Unix ms.

use std::{ops::Range, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::{
    control::{FindRecordingsRequest, FoundRecordings, ShareTerms},
    ids::{NodeId, Room, RoomName, Tenant},
    text::hex,
    time::Utc,
    version::CURRENT,
};
use longspan_store::{
    Author, Limit, Resource,
    archive::{Query, time_id},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Recordings, ReplayRights, links::is_playable};
use crate::{
    Error,
    erasures::Scope,
    jobs::placement::{Need, choose},
    secrets::{has_hash, random, secret_hash},
    stores::moves::GONE_MS,
};

/// Each interval, this many shares are checked for whether they still lead anywhere.
const TIDY_INTERVAL: Duration = Duration::from_secs(60);
const TIDIED: usize = 500;

/// What a share leads to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The recording with this ID.
    Recording(String),
    /// The recordings of the class with this ID.
    Class(String),
}

/// What the creator of a share chooses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewShare {
    /// What it leads to.
    pub subject: Subject,
    /// None: never.
    pub expires_ms: Option<u64>,
    /// It includes the MP4 files.
    pub download: bool,
    /// It includes the chat.
    pub chat: bool,
    /// The identity whose ban suspends it, and whose erasure deletes it.
    pub user: Option<String>,
}

/// A share as it is stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Share {
    /// The room's tenant.
    pub tenant: Tenant,
    room: Room,
    hash: String,
    created_ms: u64,
    created_by: String,
    title: Option<String>,
    /// The time of its class, once that has ended. The share may outlast the class's history.
    time: Option<Range<u64>>,
    #[serde(flatten)]
    chosen: NewShare,
}

impl Resource for Share {
    const KIND: &str = "share";
    const KEYS: &[&str] = &["recordings/shares/{}"];
    const LIMIT: Limit = Limit::shared(500_000, "shares", "revoke some, or give them a lifetime");
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.tenant.clone())
    }

    fn room(&self, _: &String) -> Option<Room> {
        Some(self.room.clone())
    }

    fn indexes(&self, _: &String) -> Vec<String> {
        Vec::from_iter(self.chosen.user.clone())
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        self.chosen.expires_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }
}

impl Share {
    fn name(&self) -> RoomName {
        RoomName {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
        }
    }

    pub(super) fn terms(&self) -> ShareTerms {
        ShareTerms {
            download: self.chosen.download,
            chat: self.chosen.chat,
            title: self.title.clone().unwrap_or_default(),
        }
    }

    fn view(&self, id: &str) -> api::Share {
        let (recording, class) = match self.chosen.subject.clone() {
            Subject::Recording(id) => (Some(id), None),
            Subject::Class(id) => (None, Some(id)),
        };
        api::Share {
            id: id.into(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            recording,
            class,
            user: self.chosen.user.clone(),
            download: self.chosen.download,
            chat: self.chosen.chat,
            created_ms: self.created_ms,
            created_by: self.created_by.clone(),
            expires_ms: self.chosen.expires_ms,
            token: None,
            url: None,
        }
    }

    /// The action in the audit log.
    fn creation(&self) -> String {
        let with = |is_included| if is_included { "with" } else { "without" };
        let it = &self.chosen;
        let lifetime = (it.expires_ms).map_or("for ever".into(), |ms| format!("until {}", Utc(ms)));
        format!(
            "created {} download and {} chat, {lifetime}",
            with(it.download),
            with(it.chat)
        )
    }

    fn audited(&self, id: &str) -> String {
        let (Subject::Recording(subject) | Subject::Class(subject)) = &self.chosen.subject;
        format!("{id} for {subject} of {}", self.name())
    }
}

impl Recordings {
    /// Shares a recording or class of this tenant, or of any. Only the result has the token.
    pub async fn share(
        &self,
        chosen: NewShare,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Share, Error> {
        let version = self.cx.backbone.inspect(query::backbone_version).await?;
        (version.require(CURRENT, "a share")).map_err(|why| Error::Refused(why.to_string()))?;
        let (name, title) = match &chosen.subject {
            Subject::Class(id) => {
                let (name, label) = self.classes.locate(id, tenant).await?;
                (name, label.title)
            }
            Subject::Recording(id) => match self.find(id, tenant).await? {
                found if is_playable(&found) => (found.name(), found.progress.class_title.clone()),
                found => {
                    let why = format!(
                        "recording {id} cannot be played: its state is {}",
                        found.state()
                    );
                    return Err(Error::Refused(why));
                }
            },
        };
        let now_ms = unix_ms();
        let id = time_id("shr-", now_ms) + &hex(&random::<3>()?);
        let token = format!("{id}.{}", hex(&random::<16>()?));
        let edge = self.page_url(&name).await?;
        let url = edge.map(|edge| format!("{edge}/classroom/{}?share={token}", name.room));
        let share = Share {
            tenant: name.tenant,
            room: name.room,
            hash: secret_hash(token.as_bytes()),
            created_ms: now_ms,
            created_by: author.owner.clone(),
            title,
            time: None,
            chosen,
        };
        let created = self.cx.change(|tx| {
            self.tenants.require(tx, &share.tenant)?;
            tx.audit(author, Share::KIND, share.audited(&id), &share.creation());
            Ok(self.shares.put(tx, &id, &share)?)
        });
        created.await?;
        Ok(api::Share {
            token: Some(token),
            url,
            ..share.view(&id)
        })
    }

    /// The URL of an edge that may serve a room, preferably one that lasts.
    async fn page_url(&self, name: &RoomName) -> Result<Option<String>, Error> {
        let room = &self.board.settled_activity(&self.cx.backbone, name).await?;
        let need = Need {
            room,
            directory: None,
            spools: false,
        };
        Ok(self.board.edges(|edges| {
            let public = || edges.values().filter(|it| !it.info.http.is_empty());
            let lasting = choose(public().filter(|it| !it.info.is_ephemeral), need, &[]);
            let edge = lasting.or_else(|| choose(public(), need, &[]))?;
            Some(edge.info.http.trim_end_matches('/').to_owned())
        }))
    }

    /// One page of the shares of a scope, the newest first.
    pub async fn shares(&self, scope: &Query, limit: usize) -> Result<Vec<api::Share>, Error> {
        let (all, now_ms) = (self.shares.read().await?, unix_ms());
        let tenant = scope.tenant.parse().ok();
        let own = all.of_tenant(tenant.as_ref()).rev().filter(|(id, it)| {
            (scope.below.is_empty() || **id < scope.below)
                && (scope.room.is_empty() || *it.room == *scope.room)
                && !it.has_expired(now_ms)
        });
        Ok(own.take(limit).map(|(id, it)| it.view(id)).collect())
    }

    /// Deletes a share of this tenant, or of any.
    pub async fn revoke_share(
        &self,
        id: &String,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<api::Share, Error> {
        let unknown = || Error::NotFound(format!("share {}", id.escape_debug()));
        let found = self.shares.read().await?.get(id).cloned();
        let found = found.filter(|it| tenant.is_none_or(|own| *own == it.tenant));
        let found = found.ok_or_else(unknown)?;
        let revoked = self.cx.change(|tx| {
            tx.audit(author, Share::KIND, found.audited(id), "revoked");
            self.shares.delete(tx, id)?.ok_or_else(unknown)
        });
        Ok(revoked.await?.view(id))
    }

    /// The share with this token, and its ID.
    pub async fn find_share<'a>(&self, token: &'a str) -> Result<(&'a str, Arc<Share>), Error> {
        let (id, _) = token.split_once('.').unwrap_or_default();
        Ok((id, self.valid_share(id, Some(token)).await?))
    }

    /// Without a token the caller has checked the signature of a link.
    pub(super) async fn valid_share(
        &self,
        id: &str,
        token: Option<&str>,
    ) -> Result<Arc<Share>, Error> {
        let refusal = || {
            Error::Refused("this link is invalid, has expired, or was revoked or suspended".into())
        };
        let (found, now_ms) = (
            self.shares.read().await?.get(&id.to_owned()).cloned(),
            unix_ms(),
        );
        let share =
            found.filter(|it| token.is_none_or(|token| has_hash(token.as_bytes(), &it.hash)));
        let share = (share.filter(|it| !it.has_expired(now_ms))).ok_or_else(refusal)?;
        if let Some(user) = &share.chosen.user
            && let Some(restriction) = self.rooms.restriction(share.name(), user).await?
            && restriction.banned_until_ms > now_ms
        {
            return Err(refusal());
        }
        Ok(share)
    }

    /// The recordings of a share that have ended, with links for a user at `edge`.
    pub async fn offer_share(
        &self,
        edge: &NodeId,
        id: &str,
        share: &Share,
        request: &FindRecordingsRequest,
    ) -> Result<FoundRecordings, Error> {
        let mut rights = ReplayRights {
            share: Some((id.into(), share.chosen.expires_ms.unwrap_or(u64::MAX))),
            ..ReplayRights::default()
        };
        let wanted = match &share.chosen.subject {
            Subject::Recording(own) => own,
            Subject::Class(class) => {
                rights.classes = Some(Vec::from_iter(self.class_time(share, class).await?));
                &request.id
            }
        };
        let room = share.name();
        let recordings = self.offer(edge, &room, wanted, request.avoids_cdn, &rights);
        Ok(FoundRecordings {
            recordings: recordings.await?,
            share: Some(share.terms()),
        })
    }

    async fn class_time(&self, share: &Share, class: &str) -> Result<Option<Range<u64>>, Error> {
        match &share.time {
            Some(time) => Ok(Some(time.clone())),
            None => self.classes.time_of(&share.name(), class).await,
        }
    }

    /// Deletes the shares whose user is erased.
    pub(super) async fn erase_shares(&self, scope: &Scope) -> Result<(), Error> {
        let (erasure, all) = (scope.message(), &self.shares);
        let ids: Vec<_> = (all.read().await?.find(&erasure.identity))
            .filter(|(_, it)| erasure.covers_room(&it.name()) && it.created_ms < scope.before_ms)
            .map(|(id, _)| id.clone())
            .collect();
        for id in &ids {
            self.cx.change(|tx| Ok(all.delete(tx, id)?)).await?;
        }
        Ok(())
    }

    /// Runs while this controller leads.
    pub(crate) fn tidy_shares(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // A new leader begins anywhere, so that all have their turn even if leaders change often.
            let mut next = unix_ms() as usize;
            loop {
                sleep(TIDY_INTERVAL).await;
                let due = self.shares.view().map_or(Vec::new(), |all| {
                    next %= all.count(None).max(1);
                    let due = all
                        .all()
                        .skip(next)
                        .chain(all.all().take(next))
                        .take(TIDIED);
                    Vec::from_iter(due.map(|(id, it)| (id.clone(), it.clone())))
                });
                next += due.len();
                for (id, share) in due {
                    if let Err(why) = self.tidy_share(&id, &share).await {
                        tracing::debug!(%why, "cannot check a share");
                        break;
                    }
                }
            }
        })
    }

    /// Notes when its class has ended, and deletes it if it will never lead to a recording.
    async fn tidy_share(&self, id: &String, share: &Share) -> Result<(), Error> {
        let (mut next, name) = (share.clone(), share.name());
        let is_wanted = match &share.chosen.subject {
            Subject::Recording(recording) => exists(self.find(recording, None).await)?,
            Subject::Class(class) => match self.class_time(share, class).await? {
                None => exists(self.classes.locate(class, None).await)?,
                Some(time) if time.end == u64::MAX => true,
                Some(time) => {
                    let during = Query {
                        from_ms: Some(time.start),
                        to_ms: Some(time.end),
                        ..Query::of(None, Some(&name))
                    };
                    // An edge may still report a recording that it has made without a controller.
                    let is_recent = unix_ms() < time.end + 2 * GONE_MS;
                    next.time = Some(time);
                    is_recent || !self.all.list(during, 1, is_playable).await?.is_empty()
                }
            },
        };
        let tidied = self.cx.change(|tx| match self.shares.get(tx, id)? {
            Some(_) if !is_wanted => Ok(self.shares.delete(tx, id).map(drop)?),
            Some(stored) if stored != next => Ok(self.shares.put_beyond_limit(tx, id, &next)?),
            _ => Ok(()),
        });
        tidied.await
    }
}

fn exists<T>(found: Result<T, Error>) -> Result<bool, Error> {
    match found {
        Err(Error::NotFound(_)) => Ok(false),
        found => found.map(|_| true),
    }
}

#[cfg(test)]
mod tests {
    use longspan_store::{decode, encode};

    use super::*;

    #[test]
    fn version_1_opens_and_expires_at_its_time() {
        let fixture = include_str!("share-v1.json").trim();
        let share: Share = decode(fixture).unwrap();
        assert_eq!(encode(&share), fixture);
        assert_eq!(share.view("shr-1").class.as_deref(), Some("cls-1"));
        assert!(!share.has_expired(8_999) && share.has_expired(9_000));
    }
}
