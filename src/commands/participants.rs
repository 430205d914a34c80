//! `longspan participant …`

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use longspan_api::{
    BanRequest, ParticipantRequest, Participants, Permissions, PermissionsRequest, Restriction,
};
use longspan_command::{
    Context, Outcome, Watch,
    http::{Api, escape},
    output, table,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    changes::{self, Audit},
    erasures, pages, printable,
    room_name::Name,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List a room's participants
    Ls {
        #[command(flatten)]
        room: Name,
        #[command(flatten)]
        watch: Watch,
    },
    /// Disconnect a participant and refuse the tokens issued so far; a new token is accepted
    Remove {
        #[command(flatten)]
        who: Who,
        #[command(flatten)]
        audit: Audit,
    },
    /// Remove a participant, and also refuse new tokens for a time
    Ban {
        #[command(flatten)]
        who: Who,
        /// Duration of the ban, such as 30m or 7d
        #[arg(long, value_name = "TIME", value_parser = output::duration)]
        ttl: Duration,
        #[command(flatten)]
        audit: Audit,
    },
    /// Lift a ban or removal, so that all of the participant's tokens are accepted again
    Unban {
        #[command(flatten)]
        who: Who,
        #[command(flatten)]
        audit: Audit,
    },
    /// Allow a participant to publish, whatever the token says
    Allow(Change),
    /// Forbid a participant to publish, also in open sessions
    Forbid(Change),
    /// Return a participant's permissions to what the token allows
    Reset(Who),
    Erase(erasures::EraseParticipant),
    /// List the identities that are removed or banned, or whose permissions were changed
    Restrictions {
        #[command(flatten)]
        room: Name,
        #[command(flatten)]
        watch: Watch,
    },
}

/// An identity in a room.
#[derive(Debug, Args)]
pub struct Who {
    #[command(flatten)]
    room: Name,
    /// The participant's identity (the subject of the token)
    identity: String,
}

/// The arguments of `allow` and `forbid`.
#[derive(Debug, Args)]
pub struct Change {
    #[command(flatten)]
    who: Who,
    /// What to allow or forbid
    #[arg(required = true, value_enum, value_delimiter = ',')]
    kinds: Vec<Kind>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Audio,
    Video,
    Messages,
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let request = |Audit { reason, owner }| ParticipantRequest {
        reason,
        owner: owner.name(),
    };
    match verb {
        Verb::Ls { room, watch } => {
            let api = context.api()?;
            let once = async || printable::show(context.format, all(&api, &room).await?, list);
            watch.repeat(once).await
        }
        Verb::Remove { who, audit } => {
            who.apply(context, "remove", &request(audit), "removed")
                .await
        }
        Verb::Ban { who, ttl, audit } => {
            let body = BanRequest {
                ttl_s: ttl.as_secs_f64(),
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            let time = output::short_duration(ttl.as_millis() as u64);
            who.apply(context, "ban", &body, &format!("banned for {time}"))
                .await
        }
        Verb::Unban { who, audit } => {
            who.apply(context, "unban", &request(audit), "unbanned")
                .await
        }
        Verb::Allow(change) => change.apply(context, true).await,
        Verb::Forbid(change) => change.apply(context, false).await,
        Verb::Reset(who) => {
            let body = PermissionsRequest {
                reset: true,
                ..PermissionsRequest::default()
            };
            who.apply(context, "permissions", &body, "permissions reset")
                .await
        }
        Verb::Erase(options) => erasures::erase_participant(options, context).await,
        Verb::Restrictions { room, watch } => {
            printable::get(context, &room.path("/restrictions"), watch, restrictions).await
        }
    }
}

impl Who {
    async fn apply(
        &self,
        context: &Context,
        action: &str,
        body: &impl Serialize,
        done: &str,
    ) -> Outcome {
        let Who { room, identity } = self;
        let path = room.path(&format!("/participants/{}/{action}", escape(identity)));
        let done = format!("{identity} in {room}: {done}");
        changes::apply(context, &path, body, &done).await
    }
}

impl Change {
    async fn apply(&self, context: &Context, is_allowed: bool) -> Outcome {
        let value = |kind| self.kinds.contains(&kind).then_some(is_allowed);
        let body = PermissionsRequest {
            audio: value(Kind::Audio),
            video: value(Kind::Video),
            messages: value(Kind::Messages),
            reset: false,
        };
        let state = if is_allowed { "allowed" } else { "forbidden" };
        let done = format!("{} {state}", output::text(&self.kinds));
        self.who.apply(context, "permissions", &body, &done).await
    }
}

async fn all(api: &Api, room: &Name) -> Outcome<Value> {
    let mut json = pages::all(api, room, "/participants", None).await?;
    let Participants { mut unreached, .. } = output::decode(&json)?;
    unreached.sort_by(|a, b| a.edge.cmp(&b.edge));
    unreached.dedup_by(|a, b| a.edge == b.edge);
    changes::warn(&unreached, "its participants are missing");
    json["unreached"] = json!(unreached);
    Ok(json)
}

fn list(all: Participants) -> String {
    table! { participant in &all.participants;
        "IDENTITY" => participant.identity,
        "NAME" => participant.name,
        "JOINED" => output::utc_time(participant.joined_ms),
        "EDGES" => participant.edges,
        "PROTOCOLS" => participant.protocols,
        "STREAMS" => participant.streams,
        "ALLOWED" => kinds(participant.permissions, true),
        "FORBIDDEN" => kinds(participant.permissions, false),
    }
}

fn restrictions(all: Vec<Restriction>) -> String {
    table! { restriction in &all;
        "IDENTITY" => restriction.identity,
        "REMOVED" => restriction.removed_ms.map(output::utc_time),
        "BANNED UNTIL" => restriction.banned_until_ms.map(output::utc_time),
        "ALLOWED" => kinds(restriction.permissions, true),
        "FORBIDDEN" => kinds(restriction.permissions, false),
    }
}

fn kinds(permissions: Permissions, is_allowed: bool) -> Vec<Kind> {
    let all = [
        (Kind::Audio, permissions.audio),
        (Kind::Video, permissions.video),
        (Kind::Messages, permissions.messages),
    ];
    let matching = all.into_iter().filter(|it| it.1 == Some(is_allowed));
    matching.map(|(kind, _)| kind).collect()
}
