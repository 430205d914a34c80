//! One generation of a stream that is published at this edge: its claim, its numbers and its tracks.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_media::{
    AudioCodec, Catalog, CatalogError, Grouper, GrouperOutput, Kind, Sample,
    hls::{SplitCounter, extra_segments},
    voices,
};
use longspan_proto::{
    ids::{Generation, Stream, Track, TrackId},
    wire::{Flags, Frame, Priority},
};
use longspan_relay::{
    node::{Claim, ClaimError, Handle, Publisher},
    pools::User,
};
use longspan_rooms::Room;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    conversion::{Conversion, Target},
    error::{MediaError, Refused},
    history::Extent,
    publications::{HlsNumbers, Publications, Registration},
    renditions::Renditions,
    slots::Applicant,
    voice::Voice,
};
use crate::transcoding::TranscodedRenditions;

/// How long a controller may take to answer a claim. The node tries the others meanwhile.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Publishes one generation's tracks.
pub(super) struct PublishedGeneration {
    pub(super) generation: Generation,
    pub(super) registration: Registration,
    pub(super) extent: Arc<Mutex<Extent>>,
    node: Handle,
    pub(super) applicant: Applicant,
    /// Of its first group.
    hls_numbers: HlsNumbers,
    grouper: Grouper,
    newest_group: u64,
    splits: SplitCounter,
    catalog: Option<Catalog>,
    catalog_track: Publisher,
    /// The number of the next group of `catalog_track`.
    next_catalog_group: u64,
    /// These are published at once, so that edges can subscribe to them together with the catalog, and save a round
    /// trip.
    video_track: Publisher,
    /// `None`: a [`Conversion`] has it, which makes it of the other one.
    aac_track: Option<Publisher>,
    opus_track: Option<Publisher>,
    /// Tells the conversion that the generation has ended.
    conversion: Option<DropGuard>,
    renditions: Renditions,
    voice: Voice,
    pub(super) transcoded: TranscodedRenditions,
}

impl PublishedGeneration {
    /// Claims the stream, unless there is an `answer` already.
    pub(super) async fn claim(
        node: &Handle,
        publications: &Arc<Publications>,
        in_room: Arc<Room>,
        stream: &Stream,
        identity: &str,
        answer: Option<Result<Claim, ClaimError>>,
    ) -> Result<PublishedGeneration, Refused> {
        if stream.is_reserved() {
            return Err(Refused::Reserved(stream.to_string()));
        }
        let room = &in_room.name().clone();
        let user = User::new(room, identity);
        let slot = publications.reserve(&room.tenant, user)?;
        let claim = async {
            match answer {
                Some(answer) => answer,
                None => node.claim(room, stream, identity).await,
            }
        };
        let claim = match timeout(CLAIM_TIMEOUT, claim).await {
            Ok(Ok(claim)) => claim,
            Ok(Err(ClaimError::Held { message })) => return Err(Refused::Held(message)),
            Ok(Err(ClaimError::Refused { message })) => return Err(Refused::Refused(message)),
            Ok(Err(ClaimError::Unavailable(why))) => return Err(Refused::Unavailable(why)),
            Err(_) => {
                let why = format!("timed out after {} s", CLAIM_TIMEOUT.as_secs());
                return Err(Refused::Unavailable(why));
            }
        };
        let generation = claim.generation;
        let registration = slot.register(room.clone(), stream.clone(), generation, identity);
        let publish = |track| {
            node.publish(TrackId {
                room: room.clone(),
                stream: stream.clone(),
                track,
                generation,
            })
        };
        let catalog_track = publish(Track::new("catalog").expect("a constant of letters"));
        Ok(PublishedGeneration {
            renditions: Renditions::new(node.clone(), catalog_track.id().clone()),
            voice: Voice::new(
                publish(voices::track()),
                in_room.clone(),
                publications.voices,
            ),
            transcoded: TranscodedRenditions::new(
                node.clone(),
                in_room,
                catalog_track.id().clone(),
                publications.demands.clone(),
            ),
            extent: publications.history.begin(catalog_track.id()),
            generation,
            hls_numbers: registration
                .continued_numbers(claim.previous)
                .unwrap_or(HlsNumbers {
                    sequence: claim.hls_base,
                    discontinuity: None,
                    target: None,
                }),
            registration,
            grouper: Grouper::new(),
            newest_group: 0,
            splits: SplitCounter::default(),
            catalog: None,
            catalog_track,
            next_catalog_group: 0,
            video_track: publish(Kind::Video.track()),
            aac_track: Some(publish(AudioCodec::Aac.track())),
            opus_track: Some(publish(AudioCodec::Opus.track())),
            conversion: None,
            node: node.clone(),
            applicant: Applicant::new(&publications.conversions, &room.tenant, user),
        })
    }

    pub(super) fn catalog(&self) -> Option<&Catalog> {
        self.catalog.as_ref()
    }

    /// Publishes a new catalog. Sets its HLS fields. `wall` is the wall clock in µs since the Unix epoch.
    pub(super) fn set_catalog(
        &mut self,
        mut catalog: Catalog,
        wall: u64,
    ) -> Result<(), CatalogError> {
        catalog.hls_base = self.hls_numbers.sequence;
        catalog.hls_discontinuity = self.hls_numbers.discontinuity;
        catalog.hls_target = self.hls_numbers.target;
        (catalog.hls_breaks, catalog.hls_splits) = Default::default();
        catalog.transcoding_limit = self.applicant.refusal();
        catalog.is_voice_complete = catalog.has_voice && self.voice.is_complete;
        if let Some(before) = &mut self.catalog {
            catalog.hls_discontinuity = before.hls_discontinuity;
            catalog.hls_breaks = std::mem::take(&mut before.hls_breaks);
            catalog.hls_target = before.hls_target;
            catalog.epoch = before.epoch;
            catalog.hls_splits = std::mem::take(&mut before.hls_splits);
        }
        if catalog.opus.is_none() {
            let audio = catalog.audio();
            catalog.opus = audio.and_then(|audio| longspan_transcode::opus_track(&audio.config));
        }
        if catalog.audience.is_some() {
            self.extent.lock().set_private();
        }
        match catalog.is_encrypted {
            true => self.extent.lock().set_encrypted(),
            false => self.convert_audio(&catalog),
        }
        self.grouper.set_configs(&catalog);
        self.transcoded.list(&mut catalog);
        self.renditions.set_catalog(&catalog);
        self.publish_catalog(catalog.encode()?, wall);
        self.catalog = Some(catalog);
        Ok(())
    }

    /// Publishes the catalog again if other audio or video can be transcoded than before.
    pub(super) fn announce_transcoding(&mut self, wall: u64) -> Result<(), CatalogError> {
        let Some(mut next) = self.catalog.clone() else {
            return Ok(());
        };
        next.transcoding_limit = self.applicant.refusal();
        self.transcoded.list(&mut next);
        self.change_catalog(wall, |catalog, _| {
            std::mem::replace(catalog, next) != *catalog
        })
    }

    /// Publishes the catalog again with another audience.
    pub(super) fn set_audience(
        &mut self,
        audience: Vec<String>,
        wall: u64,
    ) -> Result<(), CatalogError> {
        self.change_catalog(wall, |catalog, _| {
            catalog.audience.replace(audience) != catalog.audience
        })
    }

    /// Publishes the catalog again if `change` returns `true`.
    fn change_catalog(
        &mut self,
        wall: u64,
        change: impl FnOnce(&mut Catalog, &mut SplitCounter) -> bool,
    ) -> Result<(), CatalogError> {
        let Some(catalog) = &mut self.catalog else {
            return Ok(());
        };
        if change(catalog, &mut self.splits) {
            let payload = catalog.encode()?;
            self.publish_catalog(payload, wall);
        }
        Ok(())
    }

    /// Starts to make the audio track that the publisher does not send. Once: a publisher keeps its codec.
    fn convert_audio(&mut self, catalog: &Catalog) {
        if catalog.audio().is_none() || catalog.opus.is_none() {
            return;
        }
        let (source, target, to) = match catalog.published_audio() {
            AudioCodec::Aac => (&self.aac_track, &mut self.opus_track, AudioCodec::Opus),
            AudioCodec::Opus => (&self.opus_track, &mut self.aac_track, AudioCodec::Aac),
        };
        let Some(source) = source.as_ref().map(|source| source.id().clone()) else {
            return;
        };
        let Some(target) = target.take() else {
            return;
        };
        let ended = CancellationToken::new();
        self.conversion = Some(ended.clone().drop_guard());
        let conversion = Conversion {
            node: self.node.clone(),
            source,
            to,
            target: Target::new(target, to),
            applicant: self.applicant.clone(),
            ended,
        };
        tokio::spawn(conversion.run());
    }

    fn publish_catalog(&mut self, payload: Bytes, wall: u64) {
        self.catalog_track.group(self.next_catalog_group, 0, wall);
        self.next_catalog_group += 1;
        let flags = Flags {
            key: true,
            ..Flags::default()
        };
        self.catalog_track.frame(Frame {
            timestamp: 0,
            flags,
            priority: Priority::State,
            payload,
        });
    }

    /// Publishes a sample. `is_own`: it is no replacement for the publisher's video. `wall` is the wall clock in µs since
    /// the Unix epoch.
    pub(super) fn publish(
        &mut self,
        sample: Sample,
        is_own: bool,
        wall: u64,
    ) -> Result<(), MediaError> {
        // The newer generation continues with the next HLS number.
        if self.registration.is_superseded() {
            return Ok(());
        }
        let (kind, timestamp) = (sample.kind, sample.timestamp);
        let outputs = self.grouper.push(sample, wall)?;
        if let Some(first) = outputs.first() {
            let mut extent = self.extent.lock();
            if let GrouperOutput::Group { group, .. } = first {
                extent.group(kind, *group, wall / 1_000);
            }
            extent.frame(kind, is_own, wall / 1_000);
        }
        for output in outputs {
            match output {
                GrouperOutput::Group {
                    kind,
                    group,
                    timestamp,
                    origin_time,
                    config_changed,
                } => {
                    self.newest_group = self.newest_group.max(group);
                    self.change_catalog(wall, |catalog, splits| {
                        if config_changed {
                            catalog.add_break(group);
                        }
                        let is_first = catalog.epoch.is_none();
                        let epoch = origin_time.wrapping_sub(timestamp) as i64;
                        catalog.epoch.get_or_insert(epoch);
                        splits.begin(catalog, group, timestamp) || config_changed || is_first
                    })?;
                    self.store_next_numbers();
                    if let Some(track) = self.track(kind) {
                        track.group(group, timestamp, origin_time);
                    }
                    self.renditions.group_began(kind, group, timestamp);
                    if kind == Kind::Video {
                        self.transcoded.group_began(group);
                    }
                }
                GrouperOutput::Frame { kind, frame } => {
                    if let Some(track) = self.track(kind) {
                        track.frame(frame);
                    }
                }
            }
        }
        let mut is_split = false;
        self.change_catalog(wall, |catalog, splits| {
            let is_leading = kind == Kind::Video || !catalog.has(Kind::Video);
            is_split = is_leading && splits.advance(catalog, timestamp);
            is_split
        })?;
        if is_split {
            self.store_next_numbers();
        }
        Ok(self.renditions.advance(kind, timestamp, wall)?)
    }

    /// See [`Voice::publish`].
    pub(super) fn publish_voice(
        &mut self,
        sample: Sample,
        level: Option<i8>,
        wall: u64,
    ) -> Result<(), MediaError> {
        if self.registration.is_superseded() {
            return Ok(());
        }
        self.voice.publish(sample, level, wall)?;
        let has_withheld = !self.voice.is_complete;
        Ok(self.change_catalog(wall, |catalog, _| {
            has_withheld && std::mem::take(&mut catalog.is_voice_complete)
        })?)
    }

    /// Publishes a sample of a rendition that the catalog names, with its decoder config.
    pub(super) fn publish_rendition(
        &mut self,
        name: &Track,
        sample: Sample,
        wall: u64,
    ) -> Result<(), MediaError> {
        if self.registration.is_superseded() {
            return Ok(());
        }
        Ok(self.renditions.publish(name, sample, wall)?)
    }

    /// The track of what the publisher sends.
    fn track(&self, kind: Kind) -> Option<&Publisher> {
        let audio = self.catalog.as_ref().map(Catalog::published_audio);
        match (kind, audio) {
            (Kind::Video, _) => Some(&self.video_track),
            (Kind::Audio, Some(AudioCodec::Opus)) => self.opus_track.as_ref(),
            (Kind::Audio, _) => self.aac_track.as_ref(),
        }
    }

    /// Stores the HLS numbers that follow the newest group.
    fn store_next_numbers(&self) {
        let (Some(catalog), group) = (&self.catalog, self.newest_group) else {
            return;
        };
        self.registration.store_next_numbers(HlsNumbers {
            sequence: catalog.hls_base + group + 1 + extra_segments(catalog, group + 1),
            discontinuity: Some(catalog.discontinuity(group) + 1),
            target: catalog.hls_target,
        });
    }
}
