//! One destination of a stream, and its next step. Pure.

use longspan_api::{self as api, RestreamState, RoomEventType};
use longspan_proto::{
    control::JobStatus,
    ids::{NodeId, Region, Room, RoomName, Stream, Tenant},
};
use longspan_room::recording::Class;
use longspan_store::{Limit, Resource};
use serde::{Deserialize, Serialize};

use crate::{
    jobs::WORKING,
    jobs::placement::{Edge, Edges, Need, choose, explain_by},
    vault::{Cipher, Sealed},
};
use longspan_core::state::jobs::{JobEdge, RoomActivity};

/// An edge that asks to be replaced keeps a job for this long, in ms, so that jobs do not circle between such edges.
const MIN_STAY_MS: u64 = 5_000;
/// Different errors of one outage that webhooks get.
const MAX_ERRORS: usize = 4;
/// Events that wait for webhooks. Beyond it the oldest are dropped.
const MAX_EVENTS: usize = 16;

/// A destination of a stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Restream {
    pub id: String,
    pub tenant: Tenant,
    pub room: Room,
    pub stream: Stream,
    /// The stream whose audio it prefers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audio: Option<Stream>,
    /// Without secrets.
    pub url: String,
    /// None: it is removed, and stays until its events are delivered.
    pub secrets: Option<Secrets>,
    pub near: Near,
    pub created_ms: u64,
    pub created_by: String,
    /// It is removed when its class is over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends_with_class: bool,
    #[serde(default)]
    pub progress: Progress,
}

impl Resource for Restream {
    const KIND: &str = "restream";
    const KEYS: &[&str] = &["restreams/{}"];
    /// The leader looks at each one several times a second.
    const LIMIT: Limit = Limit {
        per_tenant: 1_000,
        ..Limit::shared(10_000, "restream destinations", "remove unused ones")
    };
    /// In the order of creation.
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.tenant.clone())
    }

    fn room(&self, _: &String) -> Option<Room> {
        Some(self.room.clone())
    }

    fn indexes(&self, _: &String) -> Vec<String> {
        vec![WORKING.into()]
    }
}

/// The complete URL, and the stream key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Secrets {
    pub url: Sealed,
    pub key: Sealed,
}

/// Where the destination is, as far as the tenant has named it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Near {
    /// Its edges are preferred.
    pub region: Option<Region>,
    /// Its edges come next.
    pub country: Option<String>,
}

/// What the leader changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The edge that has the job.
    pub edge: Option<NodeId>,
    /// When it got it, which also tells its job from earlier ones.
    pub assigned_ms: u64,
    pub is_live: bool,
    /// The last error since it was live.
    pub error: Option<String>,
    /// The errors since then that webhooks are sent.
    pub reported: Vec<String>,
    /// The events that webhooks still have to get, the oldest first.
    pub events: Vec<Event>,
    /// The number of the last event.
    pub last_event: u64,
    /// What has been seen of its class since its stream was first published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<Class>,
}

/// An event for webhooks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    pub number: u64,
    pub kind: RoomEventType,
    pub at_ms: u64,
    pub edge: Option<NodeId>,
    pub reason: Option<String>,
    /// The IDs of the webhooks that have not got it.
    pub waiting: Vec<String>,
}

/// What the next step depends on.
pub struct Facts<'a> {
    pub now_ms: u64,
    pub room: &'a RoomActivity,
    pub is_published: bool,
    /// The controller has just been elected, and edges may not have reached it yet.
    pub is_new_leader: bool,
    /// Why no job can be made, such as a key that cannot be decrypted.
    pub fault: Option<&'a str>,
    /// The IDs of the tenant's webhooks.
    pub webhooks: &'a [String],
}

impl Near {
    /// Whether an edge is in the named region, or without one in the named country.
    pub fn has(&self, edge: &JobEdge) -> bool {
        match &self.region {
            Some(region) => *region == edge.region,
            None => self.has_country_of(edge),
        }
    }

    fn has_country_of(&self, edge: &JobEdge) -> bool {
        self.country.as_ref() == Some(&edge.country)
    }
}

impl Restream {
    pub fn name(&self) -> RoomName {
        RoomName {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
        }
    }

    /// The complete URL and the key.
    pub fn reveal(&self, cipher: &Cipher) -> Option<(String, String)> {
        let Secrets { url, key } = self.secrets.as_ref()?;
        Some((cipher.reveal(url).ok()?, cipher.reveal(key).ok()?))
    }

    pub fn job_id(&self) -> String {
        format!("{}-{:x}", self.id, self.progress.assigned_ms)
    }

    pub fn state(&self) -> RestreamState {
        let it = &self.progress;
        match () {
            () if self.secrets.is_none() => RestreamState::Removed,
            () if it.is_live => RestreamState::Live,
            () if it.error.is_some() => RestreamState::Retrying,
            () if it.edge.is_some() => RestreamState::Connecting,
            () => RestreamState::Waiting,
        }
    }

    /// Whether it has a job, or waits for an edge.
    pub fn is_running(&self) -> bool {
        self.progress.edge.is_some() || self.progress.error.is_some()
    }

    /// Takes the next step. A new job is counted in `edges`, so that those of one round are spread.
    pub fn advance(&mut self, facts: &Facts, edges: &mut Edges) {
        let edge = self.progress.edge.as_ref().and_then(|it| edges.get(it));
        let is_unheard = self.progress.edge.is_some() && edge.is_none_or(|it| it.report.is_none());
        if self.secrets.is_some() && self.ends_with_class && self.is_class_over(facts) {
            self.end(facts.now_ms, facts.webhooks, "class_ended");
            self.secrets = None;
        }
        if self.secrets.is_none() || facts.room.is_uncertain || (facts.is_new_leader && is_unheard)
        {
            return;
        }
        let status = self.status(edges);
        let is_live = status
            .and_then(|it| it.restream)
            .is_some_and(|it| it.is_live);
        // The edge keeps its connection for a while, in case another publisher follows.
        if !facts.is_published && !is_live {
            if !facts.room.is_unheard {
                self.end(facts.now_ms, facts.webhooks, "stream_ended");
            }
            return;
        }
        if let Some(fault) = facts.fault {
            // An edge would get no job, and so report nothing.
            self.progress.edge = None;
            return self.fail(facts, fault.to_owned());
        }
        let needs_edge = match (self.progress.edge.clone(), edge) {
            (None, _) => true,
            (Some(id), Some(edge)) if !facts.room.allows(&edge.info.country) => {
                self.fail(facts, format!("edge {id} is outside the room's residency"));
                self.progress.edge = None;
                true
            }
            (Some(_), Some(edge)) if !edge.is_lost => {
                status.inspect(|it| self.follow(facts, it, is_live));
                let has_stayed = facts.now_ms >= self.progress.assigned_ms + MIN_STAY_MS;
                has_stayed && status.is_some_and(|it| it.is_failing)
            }
            // Without a replacement it keeps the job: it may have lost only the controller.
            (Some(id), _) => {
                self.fail(facts, format!("edge {id} does not respond"));
                true
            }
        };
        if needs_edge {
            self.assign(facts, edges);
        }
    }

    /// By the rules of a recording. A class behind a closed border may still be running.
    fn is_class_over(
        &mut self,
        &Facts {
            now_ms,
            room,
            is_published,
            ..
        }: &Facts,
    ) -> bool {
        if is_published {
            self.progress.class.get_or_insert_default().has_begun = true;
        }
        let is_unknown = room.is_uncertain || room.is_unheard;
        let class = self.progress.class.as_mut().filter(|_| !is_unknown);
        let is_over = class.is_some_and(|class| {
            class.observe(now_ms, room.published_ms.is_some(), room.has_sessions);
            class.end(now_ms, None).is_some()
        });
        is_over || room.ended_ms > self.created_ms
    }

    /// Deletes the secrets, and with them the job.
    pub fn remove(&mut self, now_ms: u64, webhooks: &[String]) {
        self.end(now_ms, webhooks, "removed");
        self.secrets = None;
    }

    /// A webhook needs this event no more.
    pub fn delivered(&mut self, number: u64, webhook: &str) {
        let events = &mut self.progress.events;
        for event in events.iter_mut().filter(|it| it.number == number) {
            event.waiting.retain(|it| it != webhook);
        }
        events.retain(|it| !it.waiting.is_empty());
    }

    pub fn view(&self, edges: &Edges) -> api::Restream {
        let counts = self
            .status(edges)
            .and_then(|it| it.restream)
            .unwrap_or_default();
        api::Restream {
            id: self.id.clone(),
            tenant: self.tenant.to_string(),
            room: self.room.to_string(),
            stream: self.stream.to_string(),
            audio_stream: self.audio.as_ref().map(Stream::to_string),
            url: self.url.clone(),
            region: self.near.region.clone().map(Into::into),
            country: self.near.country.clone(),
            created_ms: self.created_ms,
            created_by: self.created_by.clone(),
            permanent: !self.ends_with_class,
            state: self.state(),
            error: self.progress.error.clone(),
            edge: self.progress.edge.clone().map(Into::into),
            connections: counts.connections,
            sent_bytes: counts.sent_bytes,
            skipped_frames: counts.skipped_frames,
        }
    }

    fn status<'a>(&self, edges: &'a Edges) -> Option<&'a JobStatus> {
        let edge = edges.get(self.progress.edge.as_ref()?);
        edge.filter(|it| !it.is_lost)?.status(&self.job_id())
    }

    fn follow(&mut self, facts: &Facts, status: &JobStatus, is_live: bool) {
        let was_live = std::mem::replace(&mut self.progress.is_live, is_live);
        if is_live && !was_live {
            (self.progress.error, self.progress.reported) = (None, Vec::new());
            self.emit(
                facts.now_ms,
                facts.webhooks,
                RoomEventType::RestreamStarted,
                None,
            );
        } else if !is_live && !status.error.is_empty() {
            self.fail(facts, status.error.clone());
        }
    }

    fn assign(&mut self, facts: &Facts, edges: &mut Edges) {
        let need = Need {
            room: facts.room,
            directory: None,
            spools: false,
        };
        let is_other = |it: &&Edge| Some(&it.info.id) != self.progress.edge.as_ref();
        let among = |is_near: &dyn Fn(&JobEdge) -> bool| {
            let able = edges
                .values()
                .filter(is_other)
                .filter(|it| obstacle(it, need).is_none());
            Some(
                choose(able.filter(|it| is_near(&it.info)), need, &[])?
                    .info
                    .id
                    .clone(),
            )
        };
        let chosen = among(&|it| self.near.has(it))
            .or_else(|| among(&|it| self.near.has_country_of(it)))
            .or_else(|| among(&|_| true));
        if let Some(id) = chosen {
            edges
                .entry(id.clone())
                .and_modify(|edge| _ = edge.jobs.add(&facts.room.tenant, 1));
            let it = &mut self.progress;
            (it.edge, it.is_live) = (Some(id), false);
            it.assigned_ms = facts.now_ms.max(it.assigned_ms + 1);
        } else if self.progress.edge.is_none() && !facts.is_new_leader {
            let why = explain_by(edges, |it| obstacle(it, need));
            self.fail(facts, format!("no edge can push the stream ({why})"));
        }
    }

    fn fail(&mut self, facts: &Facts, why: String) {
        let reported = &mut self.progress.reported;
        if reported.len() < MAX_ERRORS && !reported.contains(&why) {
            reported.push(why.clone());
            self.emit(
                facts.now_ms,
                facts.webhooks,
                RoomEventType::RestreamFailed,
                Some(&why),
            );
        }
        (self.progress.is_live, self.progress.error) = (false, Some(why));
    }

    fn end(&mut self, now_ms: u64, webhooks: &[String], reason: &str) {
        if self.is_running() {
            self.emit(now_ms, webhooks, RoomEventType::RestreamEnded, Some(reason));
            let it = &mut self.progress;
            (it.edge, it.is_live, it.error, it.reported) = (None, false, None, Vec::new());
        }
    }

    fn emit(&mut self, at_ms: u64, webhooks: &[String], kind: RoomEventType, reason: Option<&str>) {
        let it = &mut self.progress;
        if webhooks.is_empty() {
            return;
        } else if it.events.len() == MAX_EVENTS {
            it.events.remove(0);
        }
        it.last_event += 1;
        it.events.push(Event {
            number: it.last_event,
            kind,
            at_ms,
            edge: it.edge.clone(),
            reason: reason.map(Into::into),
            waiting: webhooks.to_vec(),
        });
    }
}

/// Why an edge can take no further restream, if it cannot.
fn obstacle<'a>(edge: &'a Edge, need: Need) -> Option<&'a str> {
    edge.obstacle(need).or(match edge.info.is_free {
        true => edge.lacks_slot(need.room),
        false => Some("it is cordoned, draining or not attached to a relay"),
    })
}
