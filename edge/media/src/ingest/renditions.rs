//! The tracks of a multitrack stream after the first of their kind (Enhanced RTMP, version 2).

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use longspan_proto::ids::Track;
use serde_json::{Map, Value as Json};

use super::{
    Ingested,
    audio_clock::AudioClock,
    description::{aac_track, video_track},
    error::IngestError,
};
use crate::{
    AudioCodec, Codec, Content, Kind, MAX_RENDITIONS, Packet, Rendition, Sample, TrackInfo,
    VideoConfig, aac,
};

/// What a packet of a rendition gives.
#[derive(Debug)]
pub(super) enum Taken {
    /// The catalog has to name a track, or another decoder config.
    Changed,
    /// A sample with its decoder config.
    Sample(Track, Sample),
    Nothing,
}

#[derive(Debug, Default)]
pub(super) struct Renditions {
    /// By kind and number.
    tracks: BTreeMap<(u8, u8), Known>,
    /// The video tracks are simulcast layers of the first one.
    pub(super) simulcast: bool,
}

#[derive(Debug)]
struct Known {
    kind: Kind,
    config: Bytes,
    decoder: Decoder,
    /// Black frames have replaced it, until its next key frame.
    is_black: bool,
}

#[derive(Debug)]
enum Decoder {
    Video(Arc<dyn VideoConfig>),
    Aac(aac::Config, AudioClock),
}

impl Renditions {
    /// Takes a packet of another track than the first. `timestamp` is its time on the stream's timeline; `None` before the
    /// first track has one. `first_is_black`: the camera is off.
    pub(super) fn take(
        &mut self,
        packet: Packet,
        timestamp: Option<u64>,
        first_is_black: bool,
    ) -> Result<Taken, IngestError> {
        let kind = packet.codec.kind();
        let key = (kind as u8, packet.track);
        let known = self.tracks.get_mut(&key);
        match packet.content {
            Content::Config(config) => {
                let is_black = known.as_ref().is_some_and(|known| known.is_black);
                let is_known = known.is_some_and(|known| known.config == config);
                if is_known || config.is_empty() {
                    return Ok(Taken::Nothing);
                }
                let decoder = match packet.codec {
                    Codec::Video(codec) => Decoder::Video(codec.parse_config(&config)?),
                    Codec::Audio(AudioCodec::Aac) => {
                        Decoder::Aac(aac::Config::parse(&config)?, AudioClock::default())
                    }
                    Codec::Audio(AudioCodec::Opus) => return Err(IngestError::SecondOpus),
                };
                if self.tracks.len() == MAX_RENDITIONS && !self.tracks.contains_key(&key) {
                    return Err(IngestError::TooManyTracks);
                }
                let known = Known {
                    kind,
                    config,
                    decoder,
                    is_black,
                };
                self.tracks.insert(key, known);
                Ok(Taken::Changed)
            }
            Content::Media {
                key: is_key,
                composition,
                data,
            } => {
                let Some((known, timestamp)) = known.zip(timestamp) else {
                    return Ok(Taken::Nothing);
                };
                // Its decoder config can change only where the first track begins a group.
                known.is_black &= first_is_black || !is_key;
                if known.is_black {
                    return Ok(Taken::Nothing);
                }
                let (timestamp, discardable, data) = match &mut known.decoder {
                    Decoder::Video(config) if !config.has_picture(&data) => {
                        return Ok(Taken::Nothing);
                    }
                    Decoder::Video(config) => {
                        let discardable = !is_key && config.is_discardable(&data);
                        (timestamp, discardable, config.for_container(data))
                    }
                    Decoder::Aac(config, clock) => {
                        (clock.map(config, timestamp / 1_000), false, data)
                    }
                };
                let sample = Sample {
                    kind,
                    timestamp,
                    composition,
                    key: is_key,
                    discardable,
                    repeated: false,
                    config: Some(known.config.clone()),
                    group_start: None,
                    data,
                };
                Ok(Taken::Sample(name(kind, packet.track), sample))
            }
        }
    }

    /// A black frame of the first track, for each simulcast layer: they show the same camera.
    pub(super) fn black_layers(&mut self, frame: &Sample) -> Vec<Ingested> {
        let tracks = self.tracks.iter_mut();
        let layers = tracks.filter(|(_, known)| self.simulcast && known.kind == Kind::Video);
        let black = |((_, number), known): (&(u8, u8), &mut Known)| {
            known.is_black = true;
            Ingested::Rendition(name(Kind::Video, *number), frame.clone())
        };
        layers.map(black).collect()
    }

    /// Describes the tracks. What the publisher says of them is in the metadata, by their number.
    pub(super) fn describe(&self, metadata: &Map<String, Json>) -> Vec<Rendition> {
        let describe = |((_, number), known): (&(u8, u8), &Known)| {
            let map = match known.kind {
                Kind::Video => "videoTrackIdInfoMap",
                Kind::Audio => "audioTrackIdInfoMap",
            };
            let said = metadata
                .get(map)
                .and_then(|map| map.get(number.to_string()))
                .and_then(Json::as_object)
                .cloned()
                .unwrap_or_default();
            let text = |name: &str| said.get(name).and_then(Json::as_str).map(str::to_owned);
            let (name, config) = (name(known.kind, *number), known.config.clone());
            Rendition {
                track: match &known.decoder {
                    Decoder::Video(parsed) => {
                        TrackInfo::Video(video_track(name, config, &**parsed, &said))
                    }
                    Decoder::Aac(parsed, _) => {
                        TrackInfo::Audio(aac_track(name, config, parsed, &said))
                    }
                },
                language: text("language"),
                label: text("title"),
                layer: self.simulcast && known.kind == Kind::Video,
                transcoded: false,
            }
        };
        self.tracks.iter().map(describe).collect()
    }
}

/// `audio-1` for the second audio track of an encoder that counts from 0.
fn name(kind: Kind, number: u8) -> Track {
    Track::new(&format!("{kind}-{number}")).expect("letters, a hyphen and digits")
}
