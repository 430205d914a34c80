//! Muxes a stream's samples into one format, once for all viewers of that format.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use longspan_media::{Catalog, Kind, Sample, flv, fmp4};
use longspan_proto::time::Time;

/// The format a viewer receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Format {
    /// An endless FLV file.
    Flv,
    /// An endless fragmented MP4 file.
    Mp4,
    /// The same for a player that also decodes Opus, so that no audio is transcoded.
    Mp4WithOpus,
    /// FLV tag bodies, for RTMP.
    Rtmp,
}

impl Format {
    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Format::Flv => "flv",
            Format::Mp4 | Format::Mp4WithOpus => "mp4",
            Format::Rtmp => "rtmp",
        }
    }
}

/// What a viewer needs before the frames that refer to it. Changes only at a video key frame.
#[derive(Debug)]
pub struct Header {
    /// The viewers' tracks.
    pub catalog: Arc<Catalog>,
    /// For a new viewer: the beginning of the file. Empty for RTMP, which sends the catalog's metadata and
    /// decoder configs.
    pub file_start: Bytes,
    /// For a viewer that had another header. Empty for RTMP.
    pub update: Bytes,
}

/// The size of the FLV file header and the first back pointer, in bytes. Only the beginning of a file has
/// them.
const FLV_FILE_HEADER: usize = 13;

/// The size of the back pointer that ends an FLV tag, in bytes.
const FLV_BACK_POINTER: usize = 4;

impl Header {
    fn new(format: Format, catalog: &Arc<Catalog>) -> Header {
        let (file_start, update) = match format {
            Format::Flv => {
                let header = flv::header(catalog);
                let update = header.slice(FLV_FILE_HEADER..);
                (header, update)
            }
            Format::Mp4 | Format::Mp4WithOpus => {
                let init = fmp4::init(catalog);
                (init.clone(), init)
            }
            Format::Rtmp => (Bytes::new(), Bytes::new()),
        };
        Header {
            catalog: catalog.clone(),
            file_start,
            update,
        }
    }
}

/// A sample muxed into one format. Its viewers share it.
#[derive(Debug, Clone)]
pub struct Frame {
    /// What a viewer needs first. Frames with the same header share it.
    pub header: Arc<Header>,
    /// Video or audio.
    pub kind: Kind,
    /// Decode time in µs on the viewers' timeline.
    pub timestamp: u64,
    /// A viewer can start at this frame.
    pub key: bool,
    /// An FLV tag, MP4 boxes, or a tag body.
    pub bytes: Bytes,
    /// Where an audio sample's data is in `bytes`.
    pub(super) data: Range<u32>,
    /// When it was muxed.
    pub muxed_at: Time,
    /// The size of all frames before it. Set by its [`Ring`](super::ring::Ring).
    pub(super) offset: u64,
}

impl Frame {
    /// About what a frame takes in memory beside its bytes.
    pub(super) const OVERHEAD: usize = 128;

    /// What it takes in memory, in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() + Frame::OVERHEAD
    }

    /// The sample of an audio frame.
    pub(super) fn audio_sample(&self) -> Sample {
        Sample {
            kind: Kind::Audio,
            timestamp: self.timestamp,
            composition: 0,
            key: true,
            discardable: false,
            repeated: false,
            config: None,
            group_start: None,
            data: self
                .bytes
                .slice(self.data.start as usize..self.data.end as usize),
        }
    }
}

/// Makes frames of one format from samples.
#[derive(Debug)]
pub(super) struct Muxer {
    format: Format,
    /// The catalog of the last sample.
    catalog: Arc<Catalog>,
    header: Arc<Header>,
    /// The state of the MP4 file; unused for other formats.
    mp4: fmp4::LiveMuxer,
}

impl Muxer {
    pub(super) fn new(format: Format, catalog: &Arc<Catalog>) -> Muxer {
        Muxer {
            format,
            catalog: catalog.clone(),
            header: Arc::new(Header::new(format, catalog)),
            mp4: fmp4::LiveMuxer::new(catalog),
        }
    }

    /// Sets the catalog that the next samples belong to.
    pub(super) fn set_catalog(&mut self, catalog: &Arc<Catalog>) {
        if Arc::ptr_eq(&self.catalog, catalog) {
            return;
        }
        self.catalog = catalog.clone();
        self.mp4.set_catalog(catalog);
        let header = Header::new(self.format, catalog);
        // Browsers restart their decoders at each init segment, so it is sent only if it differs.
        if matches!(self.format, Format::Flv | Format::Rtmp)
            || self.header.file_start != header.file_start
        {
            self.header = Arc::new(header);
        }
    }

    /// Copies the sample's data once, for all viewers.
    pub(super) fn mux(&mut self, now: Time, sample: &Sample) -> Frame {
        let bytes = match self.format {
            Format::Flv => flv::sample_tag(self.catalog.video_codec(), sample),
            Format::Mp4 | Format::Mp4WithOpus => self.mp4.fragment(sample),
            Format::Rtmp => flv::sample_body(self.catalog.video_codec(), sample),
        };
        self.frame(now, sample, bytes)
    }

    /// The same for consecutive audio samples, at least one. In MP4 they share a fragment.
    pub(super) fn mux_audio(&mut self, now: Time, samples: &[Sample]) -> Vec<Frame> {
        match self.format {
            Format::Mp4 | Format::Mp4WithOpus => {
                let bytes = self.mp4.audio_fragment(samples);
                vec![self.frame(now, &samples[0], bytes)]
            }
            Format::Flv | Format::Rtmp => {
                samples.iter().map(|sample| self.mux(now, sample)).collect()
            }
        }
    }

    fn frame(&self, now: Time, sample: &Sample, bytes: Bytes) -> Frame {
        let end = match self.format {
            Format::Flv => bytes.len() - FLV_BACK_POINTER,
            _ => bytes.len(),
        };
        Frame {
            header: self.header.clone(),
            kind: sample.kind,
            timestamp: sample.timestamp,
            key: sample.is_video_key(),
            data: end.saturating_sub(sample.data.len()) as u32..end as u32,
            bytes,
            muxed_at: now,
            offset: 0,
        }
    }
}
