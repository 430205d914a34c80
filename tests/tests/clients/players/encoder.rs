//! A teacher's encoder whose camera, microphone and clock do what a test wants.
//!
//! Each of its pictures has a mark, a shade of grey on its left half, so that a player can be asked which
//! ones it shows.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use longspan_tests::eventually_within;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use crate::kit::{flv::Parser, media::ffmpeg, rtmp::Publisher};

/// Pictures a second, which is also the distance between key frames.
const RATE: usize = 25;
const SAMPLE_RATE: u64 = 48_000;
/// Samples of an AAC frame.
const AAC_FRAME: u64 = 1_024;

/// Marks are 1 to this; 0 is black.
pub const MARKS: u8 = 12;
/// Luma of a mark, and from one to the next: 16 is black.
pub const SHADE: u8 = 16;

/// A size of the pictures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    Wide,
    Narrow,
}

/// What the encoder does.
#[derive(Debug, Clone, Copy)]
pub struct Scene {
    pub camera: bool,
    pub microphone: bool,
    pub size: Size,
    pub mark: u8,
    /// Added to its timestamps, in ms.
    pub clock: i64,
    /// Nothing is sent, over an open connection.
    pub paused: bool,
}

/// Everything it can send, encoded once.
pub struct Material {
    script: Bytes,
    sizes: [Pictures; 2],
    sound_config: Bytes,
    sound: Vec<Bytes>,
}

#[derive(Default)]
struct Pictures {
    config: Bytes,
    /// By mark: one second each, which begins with a key frame.
    seconds: Vec<Vec<Bytes>>,
}

impl Material {
    pub fn encode() -> Material {
        let mut material = Material {
            script: Bytes::new(),
            sizes: Default::default(),
            sound_config: Bytes::new(),
            sound: Vec::new(),
        };
        for (size, (width, height)) in [(Size::Wide, (160, 180)), (Size::Narrow, (120, 180))] {
            let mut parser = Parser::default();
            parser.push(&film(width, height));
            let pictures = &mut material.sizes[size as usize];
            material.sound.clear(); // the same in both
            while let Some(tag) = parser.next() {
                match (tag.kind, tag.config) {
                    (18, _) => material.script = tag.body,
                    (9, true) => pictures.config = tag.body,
                    (9, false) => {
                        if tag.key {
                            pictures.seconds.push(Vec::with_capacity(RATE));
                        }
                        let second = pictures.seconds.last_mut();
                        second.expect("a key frame leads").push(tag.body);
                    }
                    (_, true) => material.sound_config = tag.body,
                    (_, false) => material.sound.push(tag.body),
                }
            }
            assert_eq!(pictures.seconds.len(), usize::from(MARKS) + 1);
            assert!(pictures.seconds.iter().all(|second| second.len() == RATE));
        }
        material
    }
}

/// An FLV file with a second of each mark; `width` is that of each half.
fn film(width: u32, height: u32) -> Vec<u8> {
    let grey = format!(
        "color=black:size=2x2:rate={RATE},format=yuv420p,\
         geq=lum='16+{SHADE}*floor(T)':cb=128:cr=128,scale={width}:{height}:flags=neighbor,setsar=1"
    );
    let moving = format!("testsrc2=size={width}x{height}:rate={RATE}");
    let sound = format!("sine=frequency=440:sample_rate={SAMPLE_RATE}");
    let mut command = ffmpeg();
    for source in [grey, moving, sound] {
        command.args(["-f", "lavfi", "-i", &source]);
    }
    command
        .args(["-filter_complex", "[0][1]hstack,format=yuv420p"])
        .args(["-t", &(MARKS + 1).to_string(), "-c:v", "libx264"])
        .args(["-preset", "veryfast", "-bf", "2", "-flags", "+cgop"])
        .args(["-g", &RATE.to_string(), "-sc_threshold", "0"])
        .args(["-c:a", "aac", "-ac", "2", "-f", "flv"])
        .args(["-flvflags", "no_sequence_end", "-"]);
    let output = command.output().expect("ffmpeg runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    output.stdout
}

/// An encoder at work.
pub struct Encoder {
    url: String,
    material: Arc<Material>,
    scene: Arc<Mutex<Scene>>,
    task: JoinHandle<String>,
}

impl Encoder {
    /// Publishes at `rtmp://HOST:PORT/live/KEY`.
    pub async fn start(url: String, material: Arc<Material>, scene: Scene) -> Encoder {
        let scene = Arc::new(Mutex::new(scene));
        let task = connect(&url, &material, &scene).await;
        Encoder {
            url,
            material,
            scene,
            task,
        }
    }

    /// Changes what it does, with the next frame; its video with the next key frame.
    pub fn change(&self, change: impl FnOnce(&mut Scene)) {
        assert!(!self.task.is_finished(), "the edge sent the encoder away");
        change(&mut self.scene.lock().expect("nobody panics with it"));
    }

    /// Breaks its connection off and publishes anew after a while, as encoders do; its clock begins anew.
    pub async fn reconnect(&mut self, after: Duration) {
        self.task.abort();
        tokio::time::sleep(after).await;
        self.task = connect(&self.url, &self.material, &self.scene).await;
    }
}

impl Drop for Encoder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn connect(
    url: &str,
    material: &Arc<Material>,
    scene: &Arc<Mutex<Scene>>,
) -> JoinHandle<String> {
    let accepted = eventually_within(RECONNECT_DEADLINE, "a publisher is accepted", async || {
        let accepted = Publisher::connect(url).await;
        accepted.inspect_err(|error| println!("{error}")).ok()
    });
    let sending = Sending {
        publisher: accepted.await,
        material: material.clone(),
        size: None,
        is_sound_described: false,
        second: None,
    };
    let scene = scene.clone();
    tokio::spawn(async move {
        let Err(error) = sending.run(&scene).await;
        println!("the encoder was sent away: {error}"); // read where the test fails
        error
    })
}

/// How long an edge may refuse a publisher, after its last connection broke off.
const RECONNECT_DEADLINE: Duration = Duration::from_secs(20);

struct Sending {
    publisher: Publisher,
    material: Arc<Material>,
    /// That of the decoder config sent last.
    size: Option<Size>,
    is_sound_described: bool,
    /// The size and mark of the pictures that follow the last key frame; none without one.
    second: Option<(Size, u8)>,
}

impl Sending {
    /// Sends in real time until the connection breaks.
    async fn run(mut self, scene: &Mutex<Scene>) -> Result<std::convert::Infallible, String> {
        let began = Instant::now();
        self.publisher.send(18, 0, self.script()).await?;
        let (mut pictures, mut sounds) = (0, 0);
        loop {
            let picture_due = Duration::from_millis(pictures as u64 * 1_000 / RATE as u64);
            let sound_due = Duration::from_micros(sounds * AAC_FRAME * 1_000_000 / SAMPLE_RATE);
            let due = picture_due.min(sound_due);
            sleep_until(began + due).await;
            let now = *scene.lock().expect("nobody panics with it");
            // Timestamps wrap at 2^32.
            let timestamp = (due.as_millis() as i64 + now.clock) as u32;
            if due == picture_due {
                self.picture(pictures % RATE, timestamp, &now).await?;
                pictures += 1;
            } else {
                self.sound(sounds as usize, timestamp, &now).await?;
                sounds += 1;
            }
        }
    }

    /// `onMetaData` as encoders send it.
    fn script(&self) -> Bytes {
        const SET: &[u8] = b"\x02\x00\x0d@setDataFrame";
        [SET, &self.material.script].concat().into()
    }

    async fn picture(&mut self, at: usize, timestamp: u32, scene: &Scene) -> Result<(), String> {
        // Video stops right after a key frame, which is the worst moment for mpegts.js.
        if (!scene.camera || scene.paused) && (at == 1 || self.second.is_none()) {
            self.second = None;
        } else if at == 0 {
            self.second = Some((scene.size, scene.mark));
        }
        let Some((size, mark)) = self.second else {
            return Ok(());
        };
        let pictures = &self.material.sizes[size as usize];
        if self.size.replace(size) != Some(size) {
            let config = pictures.config.clone();
            self.publisher.send(9, timestamp, config).await?;
        }
        let body = pictures.seconds[usize::from(mark)][at].clone();
        self.publisher.send(9, timestamp, body).await
    }

    async fn sound(&mut self, at: usize, timestamp: u32, scene: &Scene) -> Result<(), String> {
        if !scene.microphone || (scene.paused && self.second.is_none()) {
            return Ok(());
        }
        if !std::mem::replace(&mut self.is_sound_described, true) {
            let config = self.material.sound_config.clone();
            self.publisher.send(8, timestamp, config).await?;
        }
        let body = self.material.sound[at % self.material.sound.len()].clone();
        self.publisher.send(8, timestamp, body).await
    }
}
