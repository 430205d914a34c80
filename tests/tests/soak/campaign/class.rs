//! The clients of one class. Each moves on to the next edge when it is refused or disconnected, and notes what it has done.

use std::{
    cell::{Cell, RefCell},
    ops::Range,
    time::Duration,
};

use futures_util::{SinkExt, future::join_all};
use longspan_tests::{eventually, http, websocket::WebSocket};
use serde_json::{Value, json};
use tokio::{
    sync::RwLock,
    time::{Instant, interval, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::plan::{Class, REGIONS, Role, User};
use crate::{
    kit::{
        backbone::Region,
        flv::{Recording, Tag, Viewer},
        rtmp::Encoder,
    },
    system::{
        autonomy::{Country, now_ms},
        recording::{items, text},
        tenants::Api,
    },
};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const CHAT_INTERVAL: Duration = Duration::from_secs(1);

/// What the clients of a class did. Times are Unix ms.
pub struct Held<'a> {
    pub class: &'a Class,
    /// Until the teacher requested its end, or all left.
    pub time: Range<u64>,
    pub visits: Vec<Visit<'a>>,
    pub ban: Ban,
    /// Where the room's next publisher begins in the clip, so that no frame is published twice.
    next_second: u32,
}

/// One connection with a valid token. The user is in the room while she waits for a stream, even if it does not come.
pub struct Visit<'a> {
    pub user: &'a User,
    pub edge: String,
    pub requested_ms: u64,
    pub is_served: bool,
    /// The response was 403, which an edge that learns of a ban late also gives to a user who was waiting.
    is_forbidden: bool,
    /// From the response until either side closed it.
    pub time: Range<u64>,
    /// The video that it sent or received.
    pub frames: Vec<Tag>,
    /// For each acknowledged message, the time from sending it first until the acknowledgement.
    pub messages: Vec<Range<u64>>,
}

pub struct Ban {
    pub identity: String,
    pub answered: std::time::Instant,
    pub unreached: Vec<String>,
}

struct Running<'a, 'b> {
    country: &'b Country,
    class: &'a Class,
    began: Instant,
    visits: RefCell<Vec<Visit<'a>>>,
    next_second: Cell<u32>,
    teachers_region: Cell<usize>,
    /// Users share it while they connect. The end waits for them, because a later arrival would begin another class.
    door: RwLock<()>,
    ended: CancellationToken,
}

enum Client {
    Encoder(Encoder),
    Player(Recording),
    Chat(Box<WebSocket>),
}

/// A chat session, which outlasts its connections.
struct Session {
    id: String,
    /// The first message that is not acknowledged.
    number: u64,
    sent_ms: Option<u64>,
}

pub async fn hold<'a>(country: &Country, class: &'a Class, before: Option<&Held<'_>>) -> Held<'a> {
    sleep(class.break_before).await;
    if let Some(home) = class.home {
        let room = json!({"room": class.room, "home": home});
        eventually("the room is created", async || {
            post(&country.school.api, "/rooms", &room).await
        })
        .await;
    }
    let start_ms = now_ms();
    country.report(&format!(
        "{} begins at {start_ms}, home {:?}",
        class.name, class.home
    ));
    let running = Running {
        country,
        class,
        began: Instant::now(),
        visits: RefCell::default(),
        next_second: Cell::new(before.map_or(0, |held| held.next_second)),
        teachers_region: Cell::new(class.users[0].region),
        door: RwLock::default(),
        ended: CancellationToken::new(),
    };
    let users = join_all(class.users.iter().map(|user| running.attend(user)));
    let (_, (ban, end_ms)) = tokio::join!(users, running.ban_and_end());
    let mut visits = running.visits.take();
    visits.retain(|it| {
        !it.is_forbidden || (it.user.identity == ban.identity && ban.unreached.contains(&it.edge))
    });
    Held {
        class,
        time: start_ms..end_ms,
        visits,
        ban,
        next_second: running.next_second.get(),
    }
}

impl<'a> Running<'a, '_> {
    async fn ban_and_end(&self) -> (Ban, u64) {
        sleep_until(self.began + self.class.ban_at).await;
        let identity = format!("max-{}", self.class.name);
        let reply = self
            .moderate(
                &format!("participants/{identity}/ban"),
                json!({"ttl_s": 3_600}),
            )
            .await;
        let unreached = items(&reply["unreached"]).iter();
        let ban = Ban {
            identity,
            answered: Instant::now().into_std(),
            unreached: unreached
                .map(|entry| text(&entry["edge"]).to_owned())
                .collect(),
        };
        sleep_until(self.began + self.class.length).await;
        let _door = self.door.write().await;
        let end_ms = now_ms();
        if self.class.is_ended_by_teacher {
            self.moderate("end", json!({"closed_for_s": self.class.closed_for_s}))
                .await;
        }
        self.ended.cancel();
        (ban, end_ms)
    }

    async fn moderate(&self, operation: &str, body: Value) -> Value {
        let Class {
            name, room, users, ..
        } = self.class;
        let mut region = self.teachers_region.get();
        let (edge, reply) = eventually(operation, async || {
            let site = self.site(region);
            region += 1;
            let api = Api {
                base: site.http,
                token: self.token(&users[0]),
            };
            let reply = post(&api, &format!("/rooms/{room}/{operation}"), &body).await;
            reply.map(|reply| (site.edge, reply))
        })
        .await;
        self.country
            .report(&format!("{name}: {operation} at {edge}: {reply}"));
        reply
    }

    async fn attend(&self, user: &'a User) {
        let leaves = async || match user.leaves_at {
            Some(time) => sleep_until(self.began + time).await,
            None => self.ended.cancelled().await,
        };
        let mut session = Session {
            id: format!("{:032x}", rand::random::<u128>()),
            number: 1,
            sent_ms: None,
        };
        sleep_until(self.began + user.joins_at).await;
        let mut region = user.region;
        loop {
            let door = self.door.read().await;
            if self.began.elapsed() >= user.leaves_at.unwrap_or(self.class.length) {
                return;
            }
            let site = self.site(region);
            let requested_ms = now_ms();
            let client = self.connect(user, &site).await;
            drop(door);
            let mut visit = Visit {
                user,
                edge: site.edge,
                requested_ms,
                is_served: client.is_ok(),
                is_forbidden: client.as_ref().is_err_and(|why| why.starts_with("403")),
                time: now_ms()..now_ms(),
                frames: Vec::new(),
                messages: Vec::new(),
            };
            let refusal = client.as_ref().err().cloned().unwrap_or_default();
            if let Ok(mut client) = client {
                if user.role == Role::Teaches {
                    self.teachers_region.set(region);
                }
                tokio::select! {
                    () = client.run(&mut session, &mut visit.messages) => {}
                    () = leaves() => {}
                }
                visit.time.end = now_ms();
                visit.frames = client.frames();
                if let (Role::Teaches, Some(last)) = (user.role, visit.frames.last()) {
                    self.next_second.set(last.timestamp / 1_000 + 1);
                }
            }
            if !refusal.contains("Connection refused") {
                let (Visit { edge, time, .. }, who) = (&visit, &user.identity);
                if !visit.is_forbidden {
                    let step = format!("{who} was at {edge} during {time:?} {refusal}");
                    self.country.report(&step);
                }
                self.visits.borrow_mut().push(visit);
            }
            region += 1;
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn connect(&self, user: &User, site: &Region) -> Result<Client, String> {
        let (room, token) = (self.class.room, self.token(user));
        Ok(match user.role {
            Role::Teaches => {
                let url = format!("{}/live/{room}/teacher?token={token}", site.rtmp);
                Client::Encoder(Encoder::start_at(&url, self.next_second.get()).await?)
            }
            Role::Watches => {
                let url = format!("{}/live/{room}/teacher.flv?token={token}", site.http);
                Client::Player(Viewer::open(&url).await?.record())
            }
            Role::Chats => {
                let url = format!("{}/rooms/{room}/messages?token={token}", site.http);
                let socket = WebSocket::connect(&url, &[]).await;
                Client::Chat(Box::new(socket.map_err(|error| error.to_string())?))
            }
        })
    }

    fn token(&self, user: &User) -> String {
        match user.role {
            Role::Teaches => self.country.school.teacher(self.class.room, &user.identity),
            _ => self.country.school.student(self.class.room, &user.identity),
        }
    }

    fn site(&self, region: usize) -> Region {
        self.country
            .backbone
            .region(REGIONS[region % REGIONS.len()])
    }
}

impl Client {
    /// Returns when the edge has closed the connection.
    async fn run(&mut self, session: &mut Session, messages: &mut Vec<Range<u64>>) {
        match self {
            Client::Encoder(encoder) => {
                eventually("the encoder's end", async || encoder.is_over()).await
            }
            Client::Player(player) => {
                eventually("the player's end", async || player.is_over()).await
            }
            Client::Chat(socket) => drop(session.chat(socket, messages).await),
        }
    }

    fn frames(self) -> Vec<Tag> {
        match self {
            Client::Encoder(encoder) => encoder.pictures(),
            Client::Player(player) => player.pictures(),
            Client::Chat(_) => Vec::new(),
        }
    }
}

impl Session {
    /// Sends its numbers as text, and repeats each until it is acknowledged. Returns `None` when the connection ends.
    async fn chat(&mut self, socket: &mut WebSocket, messages: &mut Vec<Range<u64>>) -> Option<()> {
        let hello = json!({"t": "hello", "session": self.id});
        socket.stream.send(hello.to_string().into()).await.ok()?;
        while socket.receive().await.ok()?["t"] != "welcome" {}
        let mut ticks = interval(CHAT_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    let body = json!({"text": self.number.to_string()});
                    let message = json!({"t": "pub", "n": self.number, "class": "log", "topic": "chat", "body": body});
                    self.sent_ms.get_or_insert_with(now_ms);
                    socket.stream.send(message.to_string().into()).await.ok()?;
                }
                reply = socket.receive() => {
                    let reply = reply.ok()?;
                    if reply["t"] == "ack" && reply["n"] == self.number {
                        messages.push(self.sent_ms.take().expect("it was sent")..now_ms());
                        self.number += 1;
                    }
                }
            }
        }
    }
}

/// Unlike [`Api::post`], it expects that the server may be down.
async fn post(api: &Api, path: &str, body: &Value) -> Result<Value, String> {
    let request = http::Request::new("POST", &format!("{}/api/v1{path}", api.base));
    let request = request.header("content-type", "application/json");
    let answer = request.bearer(Some(&api.token)).body(body).send().await?;
    match answer.status {
        200 => Ok(answer.json()),
        _ => Err(answer.text().into_owned()),
    }
}

impl Held<'_> {
    pub fn visits_of(&self, identity: &str) -> impl Iterator<Item = &Visit<'_>> {
        self.visits
            .iter()
            .filter(move |visit| visit.user.identity == identity)
    }

    /// The visits in which the teacher published.
    pub fn publications(&self) -> impl Iterator<Item = &Visit<'_>> {
        self.visits_of(&self.class.users[0].identity)
    }
}
