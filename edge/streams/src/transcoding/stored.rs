//! Converts the segments of recordings for players that need H.264 and AAC.

use std::{ops::Range, sync::OnceLock, thread::available_parallelism};

use longspan_jobs::Ffmpeg;
use longspan_media::{MAX_TRANSCODED_PIXELS, Profile, Sample, VideoTrack};
use longspan_transcode::{aac_of_opus, video::Settings};
use tokio::{sync::Semaphore, task::spawn_blocking};

/// The encoder assumes it for all segments, so that they get the same decoder config.
const FRAME_RATE: u32 = 30;

/// An edge's means to convert stored media. Audio needs no ffmpeg.
pub struct Converter {
    /// Set once it has passed its test.
    pub(super) ffmpeg: OnceLock<Ffmpeg>,
    /// One for each two cores. Further segments wait.
    turns: Semaphore,
}

impl Default for Converter {
    fn default() -> Converter {
        let cores = available_parallelism().map_or(1, usize::from);
        Converter {
            ffmpeg: OnceLock::new(),
            turns: Semaphore::new(cores.div_ceil(2)),
        }
    }
}

impl Converter {
    /// What converts this video, or why nothing does.
    pub fn ffmpeg_for(&self, video: &VideoTrack) -> Result<&Ffmpeg, String> {
        let VideoTrack { width, height, .. } = *video;
        if u64::from(width) * u64::from(height) > MAX_TRANSCODED_PIXELS {
            return Err(format!(
                "the video has {width}x{height} pixels; at most 4096x2304 are converted"
            ));
        }
        self.ffmpeg.get().ok_or_else(|| {
            let codec = video.codec();
            format!("converting {codec} needs an edge that transcodes, and this one does not")
        })
    }

    /// H.264 of the frames from the timestamp `from` on. `frames` begin with a key frame. The first result has its decoder config.
    pub async fn video(
        &self,
        track: &VideoTrack,
        mut frames: Vec<Sample>,
        from: u64,
    ) -> Result<Vec<Sample>, String> {
        let ffmpeg = self.ffmpeg_for(track)?;
        if let Some(first) = frames.first_mut() {
            first.config = Some(track.config.clone());
        }
        let settings = Settings {
            profile: Profile::Compatible,
            encoder: ffmpeg.encoder,
            framerate: FRAME_RATE,
            codec: track.codec(),
            from,
        };
        let _turn = self.turns.acquire().await;
        ffmpeg.convert(settings, &frames).await
    }

    /// See [`aac_of_opus`].
    pub async fn audio(
        &self,
        earlier: Vec<Sample>,
        packets: Vec<Sample>,
        time: Range<u64>,
    ) -> Result<(Vec<Sample>, u64), String> {
        let _turn = self.turns.acquire().await;
        let converted = spawn_blocking(move || aac_of_opus(&earlier, &packets, time));
        converted.await.map_err(|why| why.to_string())
    }
}
