//! What the users of one class do: Li teaches, Anna watches at another edge, Eve is removed, Max is banned, and Raj is abroad.

use std::{any::Any, ops::Range, time::UNIX_EPOCH};

use longspan_tests::{eventually, http, token::sign_with};
use serde_json::{Value, json};

use super::country::Country;
use crate::{
    kit::{
        backbone::Region,
        flv::{Recording, Tag, Viewer},
        rtmp::Encoder,
    },
    system::{
        recording::text,
        tenants::{Api, Socket, claims},
    },
};

pub struct Class {
    /// Decides how it is held.
    pub number: u32,
    pub room: String,
    pub teacher_at: Region,
    pub student_at: Region,
    signing_key: Value,
    stream_key: Option<String>,
}

pub struct Running<'a> {
    held: Held<'a>,
    clients: Vec<Box<dyn Any>>,
    /// Anna's is the first. Empty with other clients.
    players: Vec<Recording>,
}

/// What the history must show.
pub struct Held<'a> {
    pub class: &'a Class,
    /// Sorted.
    pub participants: Vec<&'static str>,
    /// From before the first request until all have left, Unix ms.
    pub outer_ms: Range<u64>,
    /// While Li and Anna were certainly there.
    pub inner_ms: Range<u64>,
    pub messages: usize,
    /// The video frames that Anna received, and the bytes that all did. Unknown with other clients.
    pub received: Option<(usize, u64)>,
}

impl Class {
    /// What the school's backend does on the day before.
    pub async fn prepare(country: &Country, number: u32) -> Class {
        let region = |offset| country.regions[(number as usize + offset) % country.regions.len()];
        let (backbone, room) = (&country.backbone, format!("room-{number:02}"));
        let mut class = Class {
            number,
            room: room.clone(),
            teacher_at: backbone.region(region(0)),
            student_at: backbone.region(region(1)),
            signing_key: country.school.key.clone(),
            stream_key: None,
        };
        if class.has_home() {
            backbone.run_line(&format!(
                "room create {room} --tenant north --home {}",
                region(0)
            ));
            backbone.run_line(&format!(
                "participant ban {room} max --ttl 24h --tenant north"
            ));
        }
        if number.is_multiple_of(3) {
            let grant = json!({"room": room, "stream": "teacher", "identity": "li"});
            let key = country.school.api.post("/stream-keys", grant).await;
            class.stream_key = Some(text(&key["key"]).to_owned());
        }
        class
    }

    fn has_home(&self) -> bool {
        self.number.is_multiple_of(2)
    }

    /// Li then publishes a camera's and a microphone's track.
    pub fn uses_livekit(&self) -> bool {
        self.number == 7
    }

    /// Otherwise all just leave.
    pub fn is_ended_by_teacher(&self) -> bool {
        self.number % 10 != 5
    }

    pub fn token(&self, identity: &str) -> String {
        let mut claims = claims(&self.room, identity);
        if identity == "li" {
            claims["video"] = json!({"room": self.room, "roomJoin": true, "roomAdmin": true});
        }
        sign_with(&self.signing_key, &claims)
    }

    pub(super) async fn begin(
        &self,
        other_clients: &impl AsyncFn(&Class) -> Option<Box<dyn Any>>,
    ) -> Running<'_> {
        let mut running = Running {
            held: Held {
                class: self,
                participants: vec!["anna", "li"],
                outer_ms: now_ms()..u64::MAX,
                inner_ms: 0..u64::MAX,
                messages: 0,
                received: None,
            },
            clients: Vec::from_iter(other_clients(self).await),
            players: Vec::new(),
        };
        if running.clients.is_empty() {
            running.connect().await;
        }
        running.held.inner_ms.start = now_ms();
        let (url, token) = (
            format!("{}/rooms/{}", self.student_at.http, self.room),
            self.token("anna"),
        );
        eventually("Anna is told of the recording", async || {
            let room = http::get_as(&url, Some(&token)).await;
            room.is_ok_and(|room| room.json()["recording"].is_string())
        })
        .await;
        running
    }

    pub async fn assert_closed(&self) {
        self.assert_refused(&self.token("anna"), "room_ended").await;
    }

    async fn assert_refused(&self, token: &str, error: &str) {
        for site in [&self.teacher_at, &self.student_at] {
            let refusal = Viewer::open(&self.url(site, token)).await.err();
            let is_right = refusal.as_ref().is_some_and(|it| it.contains(error));
            assert!(is_right, "{}: {refusal:?} instead of {error}", site.edge);
        }
    }

    fn url(&self, site: &Region, token: &str) -> String {
        format!("{}/live/{}/teacher.flv?token={token}", site.http, self.room)
    }

    async fn watch(&self, site: &Region, token: &str) -> Recording {
        let player = Viewer::once_live(&self.url(site, token)).await.record();
        let what = format!("video at {}", site.edge);
        eventually(&what, async || player.pictures().len() >= 10).await;
        player
    }

    async fn moderate(&self, operation: &str) {
        let api = Api {
            base: self.teacher_at.http.clone(),
            token: self.token("li"),
        };
        api.post(&format!("/rooms/{}/{operation}", self.room), json!({}))
            .await;
    }
}

impl<'a> Running<'a> {
    async fn connect(&mut self) {
        let class = self.held.class;
        let with_token = format!("{}/teacher?token={}", class.room, class.token("li"));
        let name = class.stream_key.as_ref().unwrap_or(&with_token);
        let encoder = Encoder::start(&format!("{}/live/{name}", class.teacher_at.rtmp)).await;
        self.clients
            .push(Box::new(encoder.expect("the encoder is accepted")));
        let anna = class.token("anna");
        self.players
            .push(class.watch(&class.student_at, &anna).await);
        if class.has_home() {
            class.assert_refused(&class.token("max"), "banned").await;
            let socket = Socket::join(&class.student_at.http, &class.room, &anna).await;
            let mut socket = socket.expect("a room with a home has its log");
            assert!(socket.chats().await);
            self.held.messages += 1;
            self.clients.push(Box::new(socket));
        }
        if matches!(class.number % 10, 1 | 2) {
            self.remove_student().await;
        }
    }

    async fn remove_student(&mut self) {
        let class = self.held.class;
        let token = class.token("eve");
        let player = class.watch(&class.student_at, &token).await;
        class.moderate("participants/eve/remove").await;
        eventually("Eve is disconnected", async || player.is_over()).await;
        class.assert_refused(&token, "removed").await;
        self.held.participants.insert(1, "eve");
        self.players.push(player);
    }

    pub async fn join_from(&mut self, abroad: &Region) {
        let class = self.held.class;
        self.players
            .push(class.watch(abroad, &class.token("raj")).await);
        self.held.participants.push("raj");
    }

    /// Waits until Anna has another second of video, and returns all of it.
    pub async fn continues(&self) -> Vec<Tag> {
        let player = &self.players[0];
        let wanted = player.pictures().len() + 10;
        eventually("Anna's video continues", async || {
            assert!(!player.is_over(), "Anna was disconnected");
            Some(player.pictures()).filter(|all| all.len() >= wanted)
        })
        .await
    }

    pub async fn end(mut self) -> Held<'a> {
        let frames = match self.players.is_empty() {
            true => None,
            false => Some(self.continues().await.len()),
        };
        self.held.inner_ms.end = now_ms();
        if self.held.class.is_ended_by_teacher() {
            self.held.class.moderate("end").await;
            let have_left = async || self.players.iter().all(Recording::is_over);
            eventually("the students are disconnected", have_left).await;
        }
        self.held.received = frames.zip(Some(self.players.iter().map(Recording::bytes).sum()));
        self.held.outer_ms.end = now_ms();
        println!("{} has ended", self.held.class.room);
        self.held
    }
}

pub fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}
