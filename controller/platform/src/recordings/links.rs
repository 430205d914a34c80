//! Signed links to recordings. Edges have no key: they ask the leader what a link is for.

use std::ops::Range;

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use longspan_api::{RecordingLink, RecordingState};
use longspan_clock::unix_ms;
use longspan_core::state::jobs::RoomActivity;
use longspan_proto::{
    control::{FoundExport, FoundRecording, FoundRecordings},
    ids::{NodeId, RoomName, Tenant},
    text::hex,
};
use longspan_store::{Author, Resource, archive::Query};

use super::{Recordings, recording::Recording};
use crate::{
    Error,
    classes::attended,
    jobs::placement::{Edge, Edges, Need, choose, explain},
    stores,
    vault::Cipher,
};

/// Links expire on the hour, so that all users get the same one and a CDN can share the responses.
const HOUR_MS: u64 = 3_600_000;
/// The lifetime of a link to a recording in progress.
const IN_PROGRESS_MS: u64 = 6 * HOUR_MS;
/// Reports of damage have a recording verified at most this often.
const VERIFY_PAUSE_MS: u64 = 10 * 60_000;
/// The recordings that a user is offered.
const LISTED: usize = 100;

/// Why a link is not served.
#[derive(Debug)]
pub enum LinkError {
    /// It has expired.
    Expired,
    /// Anything else.
    Other(Error),
}

impl From<Error> for LinkError {
    fn from(error: Error) -> LinkError {
        LinkError::Other(error)
    }
}

/// Which of a room's recordings a user gets.
#[derive(Debug, Default)]
pub struct ReplayRights {
    /// Also one in progress.
    pub live: bool,
    /// Only those of the classes at these times; none: all.
    pub classes: Option<Vec<Range<u64>>>,
    /// The ID of the share on which her links depend, and when that expires, Unix ms.
    pub share: Option<(String, u64)>,
}

impl ReplayRights {
    fn allow(&self, recording: &Recording) -> bool {
        let ended_ms = Some(recording.progress.ended_ms).filter(|ms| *ms > 0);
        let time = recording.started_ms..ended_ms.unwrap_or(u64::MAX);
        let is_hers = |class| attended::is_of(&time, class) && !recording.progress.has_rehearsal;
        (self.live || ended_ms.is_some())
            && (self.classes.as_ref()).is_none_or(|all| all.iter().any(is_hers))
    }
}

fn sign(cipher: &Cipher, id: &str, expires_ms: u64, share: Option<&str>) -> String {
    let key = &hmac::Key::new(hmac::HMAC_SHA256, &cipher.derive("replay links"));
    let mut signed = format!("{id}.{}", expires_ms / 1_000);
    signed.extend(share.map(|share| format!(".{share}")));
    format!(
        "{signed}.{}",
        hex(&hmac::sign(key, signed.as_bytes()).as_ref()[..16])
    )
}

/// A link lasts for a whole replay at half speed, and an hour more.
fn expiry(recording: &Recording, now_ms: u64) -> u64 {
    let length_ms = recording
        .progress
        .ended_ms
        .checked_sub(recording.started_ms);
    let hours = length_ms
        .map_or(IN_PROGRESS_MS, |it| 2 * it + HOUR_MS)
        .div_ceil(HOUR_MS);
    now_ms.next_multiple_of(HOUR_MS) + hours * HOUR_MS
}

/// Whether an edge without its directory can read it from other edges. They must all be of this release.
fn is_fetched(recording: &Recording, room: &RoomActivity) -> bool {
    recording.store.is_none() && recording.progress.finished > 0 && room.is_upgraded
}

/// What an edge requires to serve it.
fn need<'a>(recording: &'a Recording, room: &'a RoomActivity) -> Need<'a> {
    let need = recording.need(room, false);
    Need {
        directory: need.directory.filter(|_| !is_fetched(recording, room)),
        ..need
    }
}

/// The URL of an edge that can serve a recording, with a slash; empty if `preferred` can.
fn base_url(
    recording: &Recording,
    room: &RoomActivity,
    edges: &Edges,
    preferred: Option<&NodeId>,
) -> Result<String, Error> {
    let room = recording.confined(room);
    let need = need(recording, &room);
    let preferred = preferred.and_then(|it| edges.get(it));
    let recorder = spooling_edge(recording, need, edges, preferred);
    let is_preferred = |edge: &Edge| preferred.is_some_and(|it| it.info.id == edge.info.id);
    if let Some(recorder) = recorder.filter(|edge| !is_preferred(edge)) {
        return Ok(format!("{}/", recorder.info.http.trim_end_matches('/')));
    } else if preferred.is_some_and(|it| it.obstacle(need).is_none()) {
        return Ok(String::new());
    }
    match choose(
        edges.values().filter(|it| !it.info.http.is_empty()),
        need,
        &[],
    ) {
        Some(edge) => Ok(format!("{}/", edge.info.http.trim_end_matches('/'))),
        None => Err(Error::Unavailable(format!(
            "no edge can serve {} ({})",
            recording.id,
            explain(edges, need)
        ))),
    }
}

/// The recorder nearest to `near`, while a bucket lacks the last half minute.
fn spooling_edge<'a>(
    recording: &Recording,
    need: Need,
    edges: &'a Edges,
    near: Option<&Edge>,
) -> Option<&'a Edge> {
    let it = &recording.progress;
    let is_behind = it.is_packed && it.finished == 0 && recording.store.is_some();
    let recorders = it.recorders.iter().filter(|recorder| {
        let is_last = it.ended_ms > 0 && recorder.until_ms >= it.ended_ms;
        is_behind && !recorder.is_done && (is_last || recording.is_healthy(recorder, edges))
    });
    let able = recorders.filter_map(|recorder| edges.get(&recorder.edge));
    let able = able.filter(|edge| edge.obstacle(need).is_none() && !edge.info.http.is_empty());
    able.min_by_key(|Edge { info, .. }| {
        near.map(|near| {
            (
                near.info.id != info.id,
                near.info.region != info.region,
                near.info.country != info.country,
            )
        })
    })
}

/// The URL of the room's CDN, with a slash, if that may serve the recording. It can ask any edge, so the recording must be
/// finished, and all edges must be able to read it.
fn cdn_url(recording: &Recording, room: &RoomActivity, edges: &Edges) -> Option<String> {
    let it = &recording.progress;
    let mut present = edges.values().filter(|edge| edge.is_present());
    let is_everywhere = recording.store.is_some()
        || is_fetched(recording, room)
        || present.all(|edge| edge.directory() == it.directory);
    let cdn = room
        .cdn
        .as_ref()
        .filter(|_| it.finished > 0 && is_everywhere)?;
    Some(format!(
        "{}/",
        cdn.replay_url(&recording.confined(room).countries)?
    ))
}

impl Recordings {
    /// Also returns whether it leads to a CDN.
    async fn link(
        &self,
        recording: &Recording,
        room: &RoomActivity,
        edge: Option<&NodeId>,
        share: Option<&(String, u64)>,
    ) -> Result<(RecordingLink, bool), Error> {
        let expires_ms = expiry(recording, unix_ms()).min(share.map_or(u64::MAX, |it| it.1));
        let share = share.map(|(id, _)| id.as_str());
        let signed = sign(&self.cx.cipher().await?, &recording.id, expires_ms, share);
        let cdn = self.board.edges(|edges| cdn_url(recording, room, edges));
        let is_cdn = cdn.is_some();
        let direct = || {
            self.board
                .edges(|edges| base_url(recording, room, edges, edge))
        };
        let url = format!("{}replay/{signed}/", cdn.map_or_else(direct, Ok)?);
        Ok((RecordingLink { url, expires_ms }, is_cdn))
    }

    /// A link for an operator or an application.
    pub async fn create_link(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<RecordingLink, Error> {
        let recording = self.find(id, tenant).await?;
        if !is_playable(&recording) {
            return Err(Error::Refused(format!(
                "recording {id} cannot be played: its state is {}",
                recording.state()
            )));
        }
        let (link, _) = self
            .link(
                &recording,
                &self
                    .board
                    .settled_activity(&self.cx.backbone, &recording.name())
                    .await?,
                None,
                None,
            )
            .await?;
        let audited = self.cx.change(|tx| {
            tx.concerns(&recording.tenant);
            tx.audit(author, Recording::KIND, id, "opened");
            Ok(())
        });
        audited.await.map(|()| link)
    }

    /// A room's recordings with links, for a user at `edge`. `id` selects one, unless it is empty.
    pub async fn offer(
        &self,
        edge: &NodeId,
        room: &RoomName,
        id: &str,
        avoids_cdn: bool,
        rights: &ReplayRights,
    ) -> Result<Vec<FoundRecording>, Error> {
        let is_playable = |recording: &Recording| is_playable(recording) && rights.allow(recording);
        let mut recordings = match id {
            "" => {
                let listed = self
                    .all
                    .list(Query::of(None, Some(room)), LISTED, is_playable)
                    .await?;
                listed.into_iter().map(|(_, recording)| recording).collect()
            }
            id => Vec::from_iter(self.all.find(id, &room.tenant).await?),
        };
        recordings.retain(|recording| is_playable(recording) && recording.room == room.room);
        let (mut activity, mut found, mut failure) = (
            self.board.settled_activity(&self.cx.backbone, room).await?,
            Vec::new(),
            None,
        );
        activity.cdn.take_if(|_| avoids_cdn);
        for recording in recordings {
            match self
                .link(&recording, &activity, Some(edge), rights.share.as_ref())
                .await
            {
                Ok((RecordingLink { url, expires_ms }, is_cdn)) => found.push(FoundRecording {
                    is_cdn,
                    export: (self
                        .board
                        .edges(|edges| recording.export_view(&activity, edges)))
                    .map(|export| FoundExport {
                        state: export.state.to_string(),
                        percent: export.percent,
                        bytes: export.bytes,
                        problem: export.problem.unwrap_or_default(),
                    }),
                    recording: Some(recording.stored(None)),
                    state: recording.state().to_string(),
                    url,
                    expires_ms,
                }),
                Err(why) => failure = Some(why),
            }
        }
        failure.filter(|_| found.is_empty()).map_or(Ok(found), Err)
    }

    /// What an edge needs to serve a link. `is_damaged`: it has found an object to be missing or different.
    pub async fn open_link(
        &self,
        edge: &NodeId,
        link: &str,
        is_damaged: bool,
    ) -> Result<FoundRecordings, LinkError> {
        let mut parts = link.split('.');
        let (id, expires_s) = (parts.next().unwrap_or_default(), parts.next());
        let expires_ms = expires_s
            .and_then(|it| it.parse::<u64>().ok()?.checked_mul(1_000))
            .unwrap_or(0);
        let cipher = self.cx.cipher().await?;
        // The last part is the signature.
        let share = parts.next().filter(|_| parts.next().is_some());
        let expected = sign(&cipher, id, expires_ms, share);
        if verify_slices_are_equal(link.as_bytes(), expected.as_bytes()).is_err() {
            return Err(Error::Refused("this link is invalid".into()).into());
        } else if expires_ms <= unix_ms() {
            return Err(LinkError::Expired);
        }
        let share = match share {
            Some(id) => Some(self.valid_share(id, None).await?.terms()),
            None => None,
        };
        let recording = match self.find(id, None).await {
            Ok(recording) if is_playable(&recording) => recording,
            Ok(_) | Err(Error::NotFound(_)) => {
                return Err(Error::Refused("this recording has been deleted".into()).into());
            }
            Err(why) => return Err(why.into()),
        };
        let bucket = stores::bucket(
            &*self.stores.buckets.view().map_err(Error::from)?,
            recording.store.as_ref(),
            Some(&cipher),
        );
        let it = &recording.progress;
        if is_damaged && it.worker.is_none() && unix_ms() >= it.verified_ms + VERIFY_PAUSE_MS {
            let author = self.cx.author(&format!("{edge} has found damage"));
            self.verify(id, None, &author).await?;
        }
        let room = recording.confined(
            &self
                .board
                .settled_activity(&self.cx.backbone, &recording.name())
                .await?,
        );
        let remote = self.board.edges(|edges| {
            let known = edges.get(edge).filter(|edge| edge.is_present());
            let known = known.ok_or_else(|| {
                Error::Unavailable("this edge has just connected; try again".into())
            })?;
            let refusal = |why| {
                Error::Refused(format!(
                    "this edge cannot serve the recording: {why}; request a new link"
                ))
            };
            if let Some(why) = known.obstacle(need(&recording, &room)) {
                return Err(refusal(why));
            } else if !is_fetched(&recording, &room)
                || recording.directories().contains(&known.directory())
            {
                return Ok(None);
            }
            let why = || Error::Unavailable("no connected edge has this recording".into());
            recording
                .remote(&room, edges, edge)
                .map(Some)
                .ok_or_else(why)
        })?;
        let bucket = bucket.map_err(Error::Unavailable)?;
        let recordings = vec![FoundRecording {
            recording: Some(remote.unwrap_or_else(|| recording.stored(bucket.as_ref()))),
            state: recording.state().to_string(),
            url: String::new(),
            is_cdn: false,
            export: None,
            expires_ms,
        }];
        Ok(FoundRecordings { recordings, share })
    }
}

pub(super) fn is_playable(recording: &Recording) -> bool {
    let is_empty = recording.state() == RecordingState::Failed && recording.progress.finished > 0;
    recording.progress.deleted_ms == 0 && !recording.progress.recorders.is_empty() && !is_empty
}
