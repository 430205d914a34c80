//! The transcoded renditions of a generation. The publisher's edge is their origin wherever they are transcoded, so it
//! sees the demand of the whole backbone, and viewers do not notice when a job moves.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use longspan_media::{Catalog, MAX_RENDITIONS, Player, Profile, Sample};
use longspan_proto::{control::TranscodeOffer, ids::TrackId};
use longspan_relay::node::Handle;
use longspan_rooms::{Origin, Room, clock::sleep_until_some, origin};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    demand::{Demand, Demands, Source},
    output::Output,
};
use crate::subscribe::VideoSubscription;

/// How long a rendition is transcoded after its last subscriber has left.
const LINGER: Duration = Duration::from_secs(5);
/// How long the last frames of a generation may take.
const DRAIN: Duration = Duration::from_secs(3);

/// Ends them when dropped.
pub(crate) struct TranscodedRenditions {
    node: Handle,
    room: Arc<Room>,
    /// The ID of any track of the generation.
    generation: TrackId,
    demands: Arc<Demands>,
    source: Arc<Source>,
    /// Each with whether its track is published.
    known: BTreeMap<Profile, (Arc<Demand>, bool)>,
    ended: CancellationToken,
}

impl TranscodedRenditions {
    pub(crate) fn new(
        node: Handle,
        room: Arc<Room>,
        generation: TrackId,
        demands: Arc<Demands>,
    ) -> TranscodedRenditions {
        demands.prepare();
        TranscodedRenditions {
            node,
            room,
            generation,
            demands,
            source: Arc::default(),
            known: BTreeMap::new(),
            ended: CancellationToken::new(),
        }
    }

    /// The source has begun a group of video.
    pub(crate) fn group_began(&self, group: u64) {
        self.source.newest_group.store(group, Ordering::Relaxed);
    }

    /// Waits until [`list`](TranscodedRenditions::list) has to be called again. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.source.changed.notified().await;
    }

    /// Lists the renditions that suit the stream and can be had, or why one cannot.
    pub(crate) fn list(&mut self, catalog: &mut Catalog) {
        catalog.renditions.retain(|rendition| !rendition.transcoded);
        catalog.transcoding_error = catalog
            .is_encrypted
            .then(|| "it is end-to-end encrypted".to_owned());
        let Some(video) = catalog.video().filter(|_| !catalog.is_encrypted).cloned() else {
            return;
        };
        for profile in Profile::ALL {
            if !profile.suits(catalog, self.known.contains_key(&profile))
                || catalog.renditions.len() >= MAX_RENDITIONS
            {
                continue;
            }
            let (demand, is_published) = self.known.entry(profile).or_insert_with(|| {
                let id = TrackId {
                    track: profile.track(),
                    ..self.generation.clone()
                };
                let is_essential =
                    profile == Profile::Compatible && !Player::Container.decodes(&video);
                (self.demands.add(id, &self.source, is_essential), false)
            });
            let refusal = demand.offer.borrow().refusal.clone();
            if !refusal.is_empty() {
                catalog.transcoding_error.get_or_insert(refusal);
                continue;
            }
            if !std::mem::replace(is_published, true) {
                let output = Output::new(self.node.publish(demand.id.clone()));
                let rendition = Rendition {
                    node: self.node.clone(),
                    room: self.room.clone(),
                    demand: demand.clone(),
                    ended: self.ended.clone(),
                };
                tokio::spawn(rendition.run(output));
            }
            catalog.renditions.push(profile.rendition(&video));
        }
    }
}

impl Drop for TranscodedRenditions {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

/// Copies the frames of one job after another to a rendition's track.
struct Rendition {
    node: Handle,
    room: Arc<Room>,
    demand: Arc<Demand>,
    ended: CancellationToken,
}

impl Rendition {
    async fn run(self, mut output: Output) {
        while !self.ended.is_cancelled() {
            self.serve(&mut output).await;
            self.demand.set_needed(false);
            // A cache keeps a track's last group, which would be old for the next viewer.
            drop(output);
            if self.ended.is_cancelled() {
                return;
            }
            output = Output::new(self.node.publish(self.demand.id.clone()));
        }
    }

    /// Returns when it has been needed and no longer is, or the generation has ended.
    async fn serve(&self, output: &mut Output) {
        let (mut subscribed, mut offers) =
            (output.track.subscribed(), self.demand.offer.subscribe());
        let (mut job, mut input, mut is_needed, mut until) = (String::new(), None, false, None);
        let mut has_changed = true;
        loop {
            if std::mem::replace(&mut has_changed, true) {
                let offer = offers.borrow_and_update().clone();
                let is_wanted = *subscribed.borrow_and_update() || offer.is_required;
                is_needed |= is_wanted;
                until = (is_needed && !is_wanted).then(|| until.unwrap_or(Instant::now() + LINGER));
                self.demand.set_needed(is_needed);
                if is_needed && job != offer.track {
                    (input, job) = (self.subscribe(&offer), offer.track);
                }
            }
            tokio::select! {
                Ok(()) = subscribed.changed() => {}
                Ok(()) = offers.changed() => {}
                frame = next_of(&mut input) => {
                    has_changed = false;
                    match frame {
                        Some(frame) => {
                            output.publish(frame);
                            self.demand.advance(output.newest);
                        }
                        None => { input = None; self.demand.job_ended(); }
                    }
                }
                () = sleep_until_some(until) => return,
                () = self.ended.cancelled() => break,
            }
        }
        let rest = async {
            while let Some(input) = &mut input
                && let Some(frame) = input.next().await
            {
                output.publish(frame);
            }
        };
        let _ = timeout(DRAIN, rest).await;
    }

    fn subscribe(&self, offer: &TranscodeOffer) -> Option<VideoSubscription> {
        let own = &self.demand.id;
        let state = self.room.state().borrow().clone();
        let named = state.and_then(|state| origin(&state, &own.stream));
        let worker = Origin {
            node: offer.edge.parse().ok()?,
            generation: own.generation,
            hls_base: 0,
            ticket: named.map(|named| named.ticket).unwrap_or_default(),
        };
        let id = TrackId {
            track: offer.track.parse().ok()?,
            ..own.clone()
        };
        Some(VideoSubscription::new(
            &self.node,
            id,
            &worker,
            self.demand.first_group(),
        ))
    }
}

async fn next_of(input: &mut Option<VideoSubscription>) -> Option<Sample> {
    match input {
        Some(input) => input.next().await,
        None => std::future::pending().await,
    }
}
