//! One lesson, four players: hls.js, mpegts.js, mpv and our page, while the encoder does what encoders do.
//!
//! After each step every player must show the pictures that were taken after it, and go on, without being
//! opened again. One that does not is opened again, so that the next steps tell of themselves.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use longspan_tests::eventually;
use tokio::time::{Instant, timeout_at};

use super::{
    encoder::{Encoder, Material, Scene, Size},
    player::{PACE, Pages, Player, Sample},
};
use crate::{clients::chromium::Browser, kit::backbone::Backbone};

/// How long a player may take to go on after a step, of which HLS is some seconds behind.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(40);

/// How long an encoder that is told to reconnect waits (OBS's default).
const RECONNECT: Duration = Duration::from_secs(2);

const LESSON: Scene = Scene {
    camera: true,
    microphone: true,
    size: Size::Wide,
    mark: 1,
    clock: 0,
    paused: false,
};

#[tokio::test(flavor = "multi_thread")]
async fn they_play_on_whatever_the_encoder_does() {
    let pages = Pages::serve().await;
    let material = tokio::task::spawn_blocking(Material::encode);
    let backbone = Backbone::start(&["--no-sample", "--regions", "cn-beijing,sg"]);
    let material = Arc::new(material.await.expect("encoded"));

    let mut class = Class::start(&backbone, &pages, &material, "camera", LESSON).await;
    class.step("the start", |_| ()).await;
    class
        .step("the sound is off", |it| it.microphone = false)
        .await;
    class
        .step("the sound is on", |it| it.microphone = true)
        .await;
    class
        .step("the camera is off", |it| it.camera = false)
        .await;
    class.step("the camera is on", |it| it.camera = true).await;
    class
        .step("another picture size", |it| it.size = Size::Narrow)
        .await;
    class.encoder.change(|it| it.paused = true);
    tokio::time::sleep(Duration::from_secs(10)).await;
    class.step("a pause of 10 s", |it| it.paused = false).await;
    class.encoder.reconnect(RECONNECT).await;
    class.step("a reconnect", |_| ()).await;
    class
        .step("the clock jumps forward", |it| it.clock += 3_600_000)
        .await;
    class
        .step("the clock jumps back", |it| it.clock -= 3_600_000)
        .await;
    let mut failures = class.end();

    let silent = Scene {
        microphone: false,
        ..LESSON
    };
    let mut class = Class::start(&backbone, &pages, &material, "silent", silent).await;
    class.step("a start without a microphone", |_| ()).await;
    class
        .step("a microphone joins", |it| it.microphone = true)
        .await;
    failures.extend(class.end());

    let unseen = Scene {
        camera: false,
        ..LESSON
    };
    let mut class = Class::start(&backbone, &pages, &material, "unseen", unseen).await;
    class.step("a start without a camera", |_| ()).await;
    class.step("a camera joins", |it| it.camera = true).await;
    failures.extend(class.end());
    // The first line decides whether CI may run the test again.
    failures.sort_by_key(|failure| failure.starts_with("not within"));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// An encoder, and those who watch it in another region.
struct Class {
    encoder: Encoder,
    scene: Scene,
    watching: Vec<Watching>,
    failures: Vec<String>,
}

impl Class {
    async fn start(
        backbone: &Backbone,
        pages: &Pages,
        material: &Arc<Material>,
        room: &str,
        scene: Scene,
    ) -> Class {
        let url = format!("{}/live/{room}/teacher", backbone.region("cn-beijing").rtmp);
        let encoder = Encoder::start(url, material.clone(), scene).await;
        eventually("the stream is known at the far edge", async || {
            let told = backbone.room("sg", room).await;
            let streams = told["streams"].as_array()?;
            (!streams.is_empty()).then_some(())
        })
        .await;
        let http = backbone.region("sg").http;
        let browser = Browser::start().await;
        let watching = Kind::ALL.map(|kind| kind.open(&browser, &http, &pages.url, room));
        Class {
            encoder,
            scene,
            watching: join_all(watching).await,
            failures: Vec::new(),
        }
    }

    /// Changes what the encoder does, and waits until everybody has gone on after it.
    async fn step(&mut self, name: &str, change: impl FnOnce(&mut Scene)) {
        change(&mut self.scene);
        self.scene.mark += 1;
        let scene = self.scene;
        self.encoder.change(|it| *it = scene);
        let began = Instant::now();
        let steps = self.watching.iter_mut().map(async |it| {
            let stood = it.goes_on(&scene).await.err()?;
            it.player.open_again().await;
            Some(format!("{stood} ({:?}, after {name})", it.kind))
        });
        let failures: Vec<String> = join_all(steps).await.into_iter().flatten().collect();
        println!("{name}: {:.1?}, {failures:#?}", began.elapsed());
        self.failures.extend(failures);
    }

    fn end(self) -> Vec<String> {
        self.failures
    }
}

/// How much of what is new a player must play, in s.
const PLAYED: f64 = 1.5;
/// The same where no new pictures mark it: longer than any player is behind, in s.
const PLAYED_UNMARKED: f64 = 8.0;
/// How many new pictures it must show. A second has 25.
const PICTURES: u64 = 20;

/// Somebody who watches.
struct Watching {
    kind: Kind,
    player: Player,
}

impl Watching {
    /// Waits until it plays what was sent in this scene; else says how far it came.
    async fn goes_on(&mut self, scene: &Scene) -> Result<(), String> {
        let enough = if scene.camera {
            PLAYED
        } else {
            PLAYED_UNMARKED
        };
        let (mut time, mut pictures, mut sound) = (0.0, 0, 0);
        let mut last: Option<Sample> = None;
        let deadline = Instant::now() + RECOVERY_DEADLINE;
        let mut tick = tokio::time::interval(PACE);
        while Instant::now() < deadline {
            tick.tick().await;
            // One that hangs does not answer.
            let Ok(now) = timeout_at(deadline, self.player.sample()).await else {
                break;
            };
            let Some(now) = now? else { continue };
            let is_new = !scene.camera || now.mark == Some(scene.mark);
            if let Some(last) = last.replace(now.clone())
                && is_new
            {
                // A jump is no playing, and another element or decoder counts anew.
                let step = now.time - last.time;
                time += if (0.0..2.0).contains(&step) {
                    step
                } else {
                    0.0
                };
                pictures += now.pictures.saturating_sub(last.pictures);
                sound += now.sound.saturating_sub(last.sound);
            }
            let is_seen = !scene.camera || pictures >= PICTURES;
            let is_heard = !scene.microphone || sound > 0;
            if time >= enough && is_seen && is_heard {
                return Ok(());
            }
        }
        let last = last.unwrap_or_default();
        Err(format!(
            "not within {RECOVERY_DEADLINE:?}: it played {time:.1} s, {pictures} frames, {sound} of audio of mark {}; \
             at last {:.1} s, mark {:?}; it said {:?}",
            scene.mark, last.time, last.mark, last.said
        ))
    }
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    HlsJs,
    MpegtsJs,
    MpvHls,
    MpvFlv,
    Page,
}

impl Kind {
    const ALL: [Kind; 5] = [
        Kind::HlsJs,
        Kind::MpegtsJs,
        Kind::MpvHls,
        Kind::MpvFlv,
        Kind::Page,
    ];

    /// Watches a room at an edge.
    async fn open(self, browser: &Arc<Browser>, http: &str, pages: &str, room: &str) -> Watching {
        let flv = format!("{http}/live/{room}/teacher.flv");
        let hls = format!("{http}/hls/{room}/teacher/index.m3u8");
        let page = async |url: String| Player::page(browser, url).await;
        let player = match self {
            Kind::HlsJs => page(format!("{pages}/hls.html?url={hls}")).await,
            Kind::MpegtsJs => page(format!("{pages}/mpegts.html?url={flv}")).await,
            Kind::MpvHls => Player::mpv(hls),
            Kind::MpvFlv => Player::mpv(flv),
            Kind::Page => page(format!("{http}/classroom/{room}?via=mp4")).await,
        };
        Watching { kind: self, player }
    }
}
