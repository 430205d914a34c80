//! The platform's backend and its users: holds a day's classes, and verifies that history has each once.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    net::SocketAddr,
    time::{Duration, Instant},
};

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use longspan_command::{Failure, Outcome, http::Api};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Args, Calendar, patiently};
use crate::{
    member_socket::{self, Socket},
    report::{Distribution, round},
};

const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// A tenant with its `app` token and its signing key.
struct School {
    name: String,
    token: String,
    key: Value,
}

pub struct Platform<'a> {
    args: &'a Args,
    calendar: Calendar,
    edge: SocketAddr,
    schools: Vec<School>,
    /// Requests and joins that failed and were repeated.
    pub retries: Cell<u64>,
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl<'a> Platform<'a> {
    pub async fn new(
        args: &'a Args,
        calendar: Calendar,
        api: &Api,
        edge: SocketAddr,
    ) -> Outcome<Platform<'a>> {
        let mut platform = Platform {
            args,
            calendar,
            edge,
            schools: Vec::new(),
            retries: Cell::new(0),
        };
        for n in 0..args.tenants {
            let name = format!("school-{n}");
            api.post("/tenants", &json!({ "tenant": name })).await?;
            let app = json!({ "name": name, "role": "app", "tenant": name });
            let token = text(&api.post("/api-tokens", &app).await?["token"]);
            let key = api.post("/keys", &json!({ "tenant": name })).await?;
            platform.schools.push(School { name, token, key });
        }
        Ok(platform)
    }

    fn school(&self, class: u32) -> &School {
        &self.schools[class as usize % self.schools.len()]
    }

    pub fn tenant(&self, class: u32) -> &str {
        &self.school(class).name
    }

    /// The copies of day 1 replace `day-1-` in a name.
    pub fn room(&self, day: u32, class: u32) -> String {
        match self.args.new_rooms {
            true => format!("day-{day}-class-{class}"),
            false => format!("class-{class}"),
        }
    }

    /// The API with the token of a class's tenant.
    pub fn app(&self, api: &Api, class: u32) -> Api {
        let token = Some(self.school(class).token.clone());
        Api {
            token,
            ..api.clone()
        }
    }

    /// Holds all classes of a day, as fast as they go.
    pub async fn hold_day(&self, api: &Api, day: u32) -> Outcome<Value> {
        let (began, creations) = (Instant::now(), RefCell::new(Distribution::new()));
        let held = self.each(0..self.args.classes, async |class| {
            let (app, room, began) = (self.app(api, class), self.room(day, class), Instant::now());
            self.retry("a room is created", async || create_room(&app, &room).await)
                .await?;
            creations.borrow_mut().record(began.elapsed());
            let joins = (0..self.args.participants).map(async |user| {
                let token = self
                    .school(class)
                    .sign(&room, user, self.calendar.start_ms(day + 1));
                self.retry("a user has joined", async || self.join(&room, &token).await)
                    .await
            });
            let _members = try_join_all(joins).await?;
            self.retry("a room has ended", async || end_room(&app, &room).await)
                .await
        });
        held.await?;
        let rate = f64::from(self.args.classes) / began.elapsed().as_secs_f64();
        Ok(
            json!({ "classes_per_s": round(rate, 1), "create_room_ms": creations.into_inner().json() }),
        )
    }

    async fn each<T>(
        &self,
        all: impl IntoIterator<Item = T>,
        work: impl AsyncFn(T) -> Outcome,
    ) -> Outcome {
        let all = stream::iter(all).map(Ok);
        all.try_for_each_concurrent(usize::from(self.args.concurrency), |item| work(item))
            .await
    }

    async fn retry<T>(&self, what: &str, attempt: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
        match attempt().await {
            Ok(result) => Ok(result),
            Err(why) => {
                if self.retries.replace(self.retries.get() + 1) < 10 {
                    eprintln!("retrying until {what}: {why}");
                }
                patiently(what, attempt).await
            }
        }
    }

    /// Returns when the room's log has acknowledged the member's message.
    async fn join(&self, room: &str, token: &str) -> Outcome<Socket> {
        let url = format!("ws://{}/rooms/{room}/messages?token={token}", self.edge);
        let chat =
            json!({ "t": "pub", "n": 1, "class": "log", "topic": "chat", "body": "Good morning" });
        let joined = timeout(JOIN_TIMEOUT, async {
            let mut socket = member_socket::join(&url, rand::random()).await?;
            member_socket::request(&mut socket, &chat, "ack").await?;
            Ok(socket)
        });
        joined.await.map_err(Failure::failed)?
    }

    /// Fails unless `GET /classes` lists each class of a day once, and each has its participants' attendance.
    pub async fn verify_day(&self, api: &Api, day: u32) -> Outcome {
        let expected = (0..self.args.classes)
            .map(|class| (self.tenant(class).to_owned(), self.room(day, class)));
        let expected = BTreeSet::from_iter(expected);
        let listed = patiently(
            "each class of the day is listed once, as ended",
            async || {
                let mut listed = self.list_day(api, day).await?;
                let count = listed.len();
                listed.retain(|class| class["attendance"] == "complete");
                let rooms = listed
                    .iter()
                    .map(|class| (text(&class["tenant"]), text(&class["room"])));
                match expected.difference(&rooms.collect()).count() {
                    0 if count == expected.len() => Ok(listed),
                    missing => Err(Failure::failed(format!(
                        "day {day} lists {count} of {} classes, and {missing} are missing or incomplete",
                        expected.len()
                    ))),
                }
            },
        );
        let verified = self.each(listed.await?, async |class| {
            let attendance = api
                .get(&format!("/classes/{}/attendance", text(&class["id"])))
                .await?;
            let all = attendance["participants"].as_array().into_iter().flatten();
            let have_left = all.filter(|attendee| attendee["last_left_ms"].is_u64());
            match have_left.count() == usize::from(self.args.participants) {
                true => Ok(()),
                false => Err(Failure::failed(format!(
                    "{class} has the wrong attendance: {attendance}"
                ))),
            }
        });
        verified.await
    }

    async fn list_day(&self, api: &Api, day: u32) -> Outcome<Vec<Value>> {
        let (period, mut classes, mut after) =
            (self.calendar.period(day, day), Vec::new(), String::new());
        loop {
            let page = api
                .get(&format!("/classes?{period}&limit=1000{after}"))
                .await?;
            classes.extend(page["classes"].as_array().into_iter().flatten().cloned());
            match page["next"].as_str() {
                Some(next) => after = format!("&after={next}"),
                None => return Ok(classes),
            }
        }
    }
}

impl School {
    /// A user's access token.
    fn sign(&self, room: &str, user: u8, expires_ms: u64) -> String {
        let claims = json!({
            "iss": self.key["id"],
            "sub": format!("student-{user:08}"),
            "name": format!("Student {user}"),
            "exp": expires_ms / 1_000,
            "video": { "room": room, "roomJoin": true },
        });
        let parts = [json!({ "alg": "HS256" }), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let key = hmac::Key::new(hmac::HMAC_SHA256, text(&self.key["secret"]).as_bytes());
        let signed = parts.join(".");
        format!(
            "{signed}.{}",
            URL_SAFE_NO_PAD.encode(hmac::sign(&key, signed.as_bytes()))
        )
    }
}

pub async fn create_room(api: &Api, room: &str) -> Outcome {
    let request = json!({ "room": room, "policy": { "mode": "lecture" } });
    api.post("/rooms", &request).await.map(drop)
}

pub async fn end_room(api: &Api, room: &str) -> Outcome {
    api.post(&format!("/rooms/{room}/end"), &json!({}))
        .await
        .map(drop)
}
