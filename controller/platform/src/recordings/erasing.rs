//! Removes a participant from recordings (docs/decisions/erasure.md).
//!
//! A search adds the erasure to each recording that may have her. Every finish then applies it, until no copy and no spool can
//! bring her back. Only then does the recording forget her identity.

use longspan_api::{ErasedRecording, ErasedStreams};
use longspan_core::state::query;
use longspan_proto::{
    control::{RecordingErasure, RecordingSummary},
    own_stream::{fingerprint, is_owner, stream_of},
    version::CURRENT,
};

use super::{
    Recordings,
    recording::{Erasing, Facts, Phase, Recording},
};
use crate::{
    Error,
    erasures::Scope,
    jobs::{Feature, WORKING},
};

/// An erasure is complete this long after it was applied, in ms. By then edges have stopped serving the earlier version.
const SERVED_MS: u64 = 6_000;
/// The recordings that are read at once.
const PAGE: usize = 200;
// limit: recordings that edges erase participants from at once | backbone: none | Further ones wait
const ERASED_AT_ONCE: usize = 32;
// limit: pending erasures of one recording | room | Further ones wait
const MAX_ERASURES: usize = 64;
// limit: recordings in the dry run of an erasure | tenant | It is refused; name a room
const MAX_PREVIEWED: usize = 10_000;

impl Recording {
    /// Whether its last finish has found this participant; none: that is not known.
    fn shows(&self, identity: &str) -> Option<bool> {
        let it = &self.progress;
        let is_empty = it.failure.is_some() && it.finished > 0 && it.bytes == 0;
        match &it.people {
            Some(people) => Some(people.all.contains(&fingerprint(&stream_of(identity)))),
            None => (is_empty || (it.ended_ms > 0 && it.recorders.is_empty())).then_some(false),
        }
    }

    fn may_have(&self, identity: &str) -> bool {
        let may_grow = self.progress.recorders.iter().any(|it| !it.is_done);
        match self.phase() {
            Phase::Recording | Phase::Finishing => true,
            Phase::Stored => may_grow || self.shows(identity) != Some(false),
            Phase::Deleting | Phase::Deleted => false,
        }
    }

    fn has_erasure(&self, id: &str) -> bool {
        self.progress.erasures.iter().any(|it| it.erasure.id == id)
    }

    /// Those that a finish applies. The first one applies none: it finds out who appears.
    pub(super) fn due_erasures(&self) -> Vec<RecordingErasure> {
        let all = self.progress.erasures.iter();
        Vec::from_iter(
            all.filter(|it| it.is_requested)
                .map(|it| it.erasure.clone()),
        )
    }

    /// Takes what a finish says of people. Returns whether it is the first that has applied one of the erasures.
    pub(super) fn note_erased(&mut self, summary: &RecordingSummary, now_ms: u64) -> bool {
        let (it, mut is_new) = (&mut self.progress, false);
        // An empty store may only be the wrong one.
        if summary.people.is_some() || !summary.is_empty {
            it.people = summary.people.clone().map(Box::new);
        }
        it.export.take_if(|it| it.bytes > 0 && summary.lacks_export);
        for Erasing {
            erasure,
            applied_ms,
            ..
        } in &mut it.erasures
        {
            if *applied_ms > 0 || !summary.erased.contains(&erasure.id) {
                continue;
            }
            (*applied_ms, is_new) = (now_ms, true);
            // Her streams would otherwise return as gaps.
            let own = fingerprint(&stream_of(&erasure.identity));
            let has_taught = it
                .people
                .as_ref()
                .is_some_and(|it| it.teachers.contains(&own));
            it.published.retain(|known| {
                let known = &known.publication;
                let is_hers = match known.publisher.as_str() {
                    "" => is_owner(&known.stream, &erasure.identity),
                    publisher => publisher == erasure.identity,
                };
                !is_hers || known.start_ms >= erasure.before_ms || (has_taught && !erasure.streams)
            });
        }
        is_new
    }

    /// Requests a finish for each erasure that needs one, and forgets those that are complete.
    pub(super) fn advance_erasures(&mut self, facts: &Facts) {
        let mut all = std::mem::take(&mut self.progress.erasures);
        for due in all.iter_mut().filter(|it| !it.is_requested) {
            if self.progress.finished > 0 && self.shows(&due.erasure.identity) != Some(false) {
                (due.is_requested, self.progress.needs_finish) = (true, true);
                // An export that is under way starts again afterwards.
                (self.progress.export.iter_mut()).for_each(|export| export.worker = None);
            }
        }
        let it = &self.progress;
        let may_return = |edge| facts.edges.contains_key(edge) || facts.absent.down.contains(edge);
        let is_final = self.phase() == Phase::Stored
            && it.sequels.values().all(|it| it.is_listed)
            && !(it.recorders.iter()).any(|it| !it.is_done && may_return(&it.edge));
        let is_everywhere = it.moving.is_none() && !it.copies.has_other_than(self.version());
        all.retain(|it| {
            let is_applied = (1..=facts.now_ms.saturating_sub(SERVED_MS)).contains(&it.applied_ms);
            !is_final || (it.is_requested && !(is_applied && is_everywhere))
        });
        self.progress.erasures = all;
    }

    fn preview(&self, identity: &str, erases_taught: bool) -> ErasedRecording {
        let own = fingerprint(&stream_of(identity));
        let people = self.progress.people.as_ref();
        ErasedRecording {
            id: self.id.clone(),
            room: self.room.to_string(),
            started_ms: self.started_ms,
            streams: match people.filter(|it| it.all.contains(&own)) {
                None => ErasedStreams::Unknown,
                Some(it) if it.teachers.contains(&own) && !erases_taught => ErasedStreams::Kept,
                Some(it) if it.speakers.contains(&own) => ErasedStreams::Erased,
                Some(_) => ErasedStreams::Absent,
            },
            has_export: self.progress.export.as_ref().is_some_and(|it| it.bytes > 0),
        }
    }
}

impl Recordings {
    /// Deletes the participant's shares, and adds the erasure with this ID to her recordings. `below` is the ID of the last one
    /// that was searched. Returns whether none is left. Cancel-safe.
    pub(crate) async fn begin_erasure(
        &self,
        id: &str,
        scope: &Scope,
        below: &mut String,
    ) -> Result<bool, Error> {
        self.erase_shares(scope).await?;
        let erasure = RecordingErasure {
            id: id.into(),
            identity: scope.identity.clone().unwrap_or_default(),
            before_ms: scope.before_ms,
            streams: scope.streams,
        };
        let version = self.cx.backbone.inspect(query::backbone_version).await?;
        let mut busy = (self.all.read().await?.find(WORKING))
            .filter(|(_, it)| it.progress.worker.is_some() && !it.due_erasures().is_empty())
            .count();
        loop {
            let query = scope.history().query().below(Some(below));
            let page = self.all.list(query, PAGE, |_| true).await?;
            for (key, found) in &page {
                if found.may_have(&erasure.identity) && !found.has_erasure(id) {
                    let required = version.require(CURRENT, "erasure in recordings");
                    required.map_err(|why| Error::Refused(why.to_string()))?;
                    if busy >= ERASED_AT_ONCE || found.progress.erasures.len() >= MAX_ERASURES {
                        return Ok(false);
                    }
                    self.add_erasure(found, &erasure).await?;
                    busy += usize::from(found.progress.finished > 0);
                }
                below.clone_from(key);
            }
            if page.len() < PAGE {
                return Ok(true);
            }
        }
    }

    /// A recording that was found in the database returns to the store.
    async fn add_erasure(
        &self,
        found: &Recording,
        erasure: &RecordingErasure,
    ) -> Result<(), Error> {
        let added = self.cx.change_state(|tx| {
            let mut recording = (self.all.get(tx, &found.id)?).unwrap_or_else(|| found.clone());
            if recording.progress.deleted_ms > 0 || recording.has_erasure(&erasure.id) {
                return Ok(());
            }
            recording.progress.erasures.push(Erasing {
                erasure: erasure.clone(),
                ..Erasing::default()
            });
            self.save(tx, &recording)
        });
        added.await.inspect(|()| self.board.wake())
    }

    /// Why recordings that were found may still have the participant of an erasure.
    pub(crate) fn erasure_left(&self, id: &str) -> Result<Option<String>, Error> {
        let all = self.all.view()?;
        let mut left = all.find(WORKING).filter(|(_, it)| it.has_erasure(id));
        let Some((first, recording)) = left.next() else {
            return Ok(None);
        };
        let why = match recording.phase() {
            Phase::Recording => format!("{first} is in progress, and is changed when it ends"),
            _ => format!(
                "{first} waits for the edges that have a copy or a spool of it; see longspan recording show"
            ),
        };
        Ok(Some(match left.count() {
            0 => why,
            more => format!("{why}; {more} more"),
        }))
    }

    /// The recordings that an erasure of a participant would change, or may.
    pub(crate) async fn preview_erasure(
        &self,
        scope: &Scope,
    ) -> Result<Vec<ErasedRecording>, Error> {
        let identity = scope.identity.as_deref().unwrap_or_default();
        let query = scope.history().query();
        let found = (self
            .all
            .list(query, MAX_PREVIEWED + 1, |it| it.may_have(identity)))
        .await?;
        if found.len() > MAX_PREVIEWED {
            let why = format!("more than {MAX_PREVIEWED} recordings would be listed; name a room");
            return Err(Error::Refused(why));
        }
        let previews = found
            .iter()
            .map(|(_, it)| it.preview(identity, scope.streams));
        Ok(previews.collect())
    }
}
