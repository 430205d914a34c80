//! `longspan room policy`: how many messages a room keeps, and which paths its tracks may take.

use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use longspan_api::{
    PolicyRequest, PolicyState, RequestedPolicy, Retention, RetentionLimits, RoomPolicy,
};
use longspan_command::{
    Context, Failure, Outcome, Watch, failure::Kind, fields, http::escape, output, table,
};

use super::{impact, overrides::Owner, wait::POLL_INTERVAL};

/// Show or set a room's message retention and routing policy
///
/// Settings that you omit keep their values. Retention is capped at the limits of the room's placement group.
/// The room does not have to exist yet: the policy takes effect with its first message.
///
/// Mode and residency also apply to live streams.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("setting").multiple(true)))]
#[command(group(ArgGroup::new("intent").multiple(true).args(["reason", "dry_run"])))]
#[command(group(ArgGroup::new("confinement").multiple(true).args(["residency", "residency_scope", "unlock_residency", "reset"])))]
pub struct Policy {
    /// The room [default: list all rooms that have a policy]
    room: Option<String>,
    /// The room's tenant [default: that of the app token, or `default`; in the list, all tenants]
    #[arg(long)]
    tenant: Option<String>,
    /// Retain at most this many messages
    #[arg(long, value_name = "N", group = "setting", requires = "intent")]
    messages: Option<u64>,
    /// Retain at most this many bytes of messages, such as 65536, 64k or 2M
    #[arg(long, value_name = "SIZE", group = "setting", requires = "intent", value_parser = output::size)]
    bytes: Option<u64>,
    /// Retain messages for at most this time, such as 90s or 8h
    #[arg(long, value_name = "TIME", group = "setting", requires = "intent", value_parser = output::duration)]
    age: Option<Duration>,
    /// Latency budget (150 ms, 400 ms or 2 s), within which the cheapest path is chosen
    #[arg(long, group = "setting", requires = "intent", value_parser = ["interactive", "lecture", "broadcast"])]
    mode: Option<String>,
    /// Keep the room's data in these countries, such as CN,HK; `any` allows all
    #[arg(
        long,
        value_name = "COUNTRIES",
        group = "setting",
        requires = "intent",
        value_delimiter = ','
    )]
    residency: Option<Vec<String>>,
    /// What the residency binds: the relays that carry media, or all nodes that carry or store the room's data
    /// [default with --residency: all]
    #[arg(long, value_name = "SCOPE", group = "setting", requires = "intent", value_parser = ["media", "all"])]
    residency_scope: Option<String>,
    /// Keep app tokens from widening the residency or resetting the policy
    #[arg(long, group = "setting", requires = "intent")]
    lock_residency: bool,
    /// Let app tokens widen the residency again
    #[arg(
        long,
        group = "setting",
        requires = "intent",
        conflicts_with = "lock_residency"
    )]
    unlock_residency: bool,
    /// Set the residency even if it stops running classes, or its countries lack relays or an edge
    #[arg(long, requires = "confinement")]
    force: bool,
    /// Remove the policy: default retention, and any path
    #[arg(long, group = "setting", requires = "intent",
        conflicts_with_all = ["messages", "bytes", "age", "mode", "residency", "residency_scope", "lock_residency", "unlock_residency"])]
    reset: bool,
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT", requires = "setting")]
    reason: Option<String>,
    #[command(flatten)]
    owner: Owner,
    /// Time to wait for the policy to take effect
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = output::duration)]
    deadline: Duration,
    /// Return without waiting for the policy to take effect
    #[arg(long)]
    detach: bool,
    /// Show how many classes would stop, and change nothing
    #[arg(long, requires = "setting")]
    dry_run: bool,
    #[command(flatten)]
    watch: Watch,
}

pub async fn run(policy: Policy, context: &Context) -> Outcome {
    let (api, tenant) = (context.api()?, policy.tenant.as_deref());
    let query = tenant.map_or_else(String::new, |it| format!("?tenant={}", escape(it)));
    let Some(room) = &policy.room else {
        if policy.reason.is_some() || policy.dry_run {
            return Err(Failure::usage("setting a policy requires a room"));
        }
        let path = format!("/policies{query}");
        return context.show(&path, policy.watch, list).await;
    };
    let path = format!("/rooms/{}/policy{query}", escape(room));
    let Some(body) = request(&policy) else {
        return context.show(&path, policy.watch, show).await;
    };
    let started = Instant::now();
    let mut json = api.send(&path, &body).await?;
    if policy.dry_run {
        return impact::show_dry_run(context, &json);
    }
    impact::warn(&json);
    loop {
        let current: RoomPolicy = output::decode(&json)?;
        if policy.detach || current.state != PolicyState::Pending {
            return output::show(context.format, &json, show);
        }
        if started.elapsed() >= policy.deadline {
            return Err(Failure::failed(format!(
                "{room}: the policy is saved, but after {} s it is {}; check it with longspan room policy {room} \
                 --tenant {}",
                policy.deadline.as_secs(),
                status(&current),
                current.tenant
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match api.get(&path).await {
            Ok(mut newer) => {
                if let Some(impact) = json.get("impact") {
                    newer["impact"] = impact.clone();
                }
                json = newer;
            }
            // Another controller may be taking over. The policy is in the store.
            Err(why) if why.kind == Kind::Failed => {}
            Err(why) => return Err(why),
        }
    }
}

/// `None` if the policy is only shown.
fn request(policy: &Policy) -> Option<PolicyRequest> {
    let countries = |all: &Vec<String>| all.iter().filter(|it| *it != "any").cloned().collect();
    Some(PolicyRequest {
        reason: policy
            .reason
            .clone()
            .or(policy.dry_run.then(|| impact::PREVIEW.into()))?,
        dry_run: policy.dry_run,
        owner: policy.owner.name(),
        messages: policy.messages,
        bytes: policy.bytes,
        age_s: policy.age.map(|age| age.as_secs_f64()),
        mode: policy.mode.as_deref().map(Into::into),
        residency: policy.residency.as_ref().map(countries),
        residency_scope: policy.residency_scope.as_deref().map(Into::into),
        lock_residency: (policy.lock_residency || policy.unlock_residency)
            .then_some(policy.lock_residency),
        reset: policy.reset,
        force: policy.force,
    })
}

fn show(room: RoomPolicy) -> String {
    let requested = room.policy.as_ref();
    let head = fields! {
        "Room" => room.room,
        "Status" => status(&room),
        "Paths" => paths_text(requested),
        "Set by" => requested.map(|it| &it.owner),
        "Set at" => requested.map(|it| output::utc_time(it.since_ms)),
        "Reason" => requested.map(|it| &it.reason),
    };
    let known = |limits: Option<RetentionLimits>| Retention {
        messages: limits.map(|it| it.messages),
        bytes: limits.map(|it| it.bytes),
        age_ms: limits.map(|it| it.age_ms),
    };
    let rows = [
        ("in effect", known(room.in_effect)),
        ("requested", retention(&room)),
        ("maximum", known(room.limits)),
    ];
    let limits = table! { (name, limits) in rows;
        "RETENTION" => name,
        "MESSAGES" => limits.messages,
        "BYTES" => limits.bytes.map(output::short_size),
        "AGE" => limits.age_ms.map(output::short_duration),
    };
    format!("{head}\n{limits}")
}

fn list(rooms: Vec<RoomPolicy>) -> String {
    table! { room in &rooms;
        "ROOM" => room.room,
        "TENANT" => room.tenant,
        "MESSAGES" => retention(room).messages,
        "BYTES" => retention(room).bytes.map(output::short_size),
        "AGE" => retention(room).age_ms.map(output::short_duration),
        "PATHS" => paths_text(room.policy.as_ref()),
        "OWNER" => room.policy.as_ref().map(|it| &it.owner),
        "REASON" => room.policy.as_ref().map(|it| &it.reason),
        "STATUS" => status(room),
    }
}

fn retention(room: &RoomPolicy) -> Retention {
    room.policy
        .as_ref()
        .map(|it| it.retention)
        .unwrap_or_default()
}

pub fn paths_text(policy: Option<&RequestedPolicy>) -> String {
    match policy.and_then(|it| it.paths.as_ref()) {
        None => "any".to_owned(),
        Some(paths) if paths.residency.is_empty() => paths.mode.to_string(),
        Some(paths) => {
            let scope = paths.residency_scope.as_ref();
            let scope = scope.map_or_else(String::new, |scope| format!(" (scope {scope})"));
            let is_locked = policy.is_some_and(|policy| policy.residency_locked);
            let lock = if is_locked { ", locked" } else { "" };
            format!(
                "{}, within {}{scope}{lock}",
                paths.mode,
                paths.residency.join(", ")
            )
        }
    }
}

fn status(room: &RoomPolicy) -> String {
    let state = match &room.state {
        PolicyState::Default => "no policy; the defaults apply",
        PolicyState::InEffect => "in effect",
        PolicyState::Clamped => "capped",
        PolicyState::NotOpen => "in effect when the room opens",
        PolicyState::Pending => "pending",
        PolicyState::Other(state) => state,
    };
    match &room.why {
        Some(why) => format!("{state}: {why}"),
        None => state.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        policy: Policy,
    }

    fn parse(args: &[&str]) -> Result<Policy, String> {
        let all = std::iter::once("policy").chain(args.iter().copied());
        let parsed = Cli::try_parse_from(all);
        parsed.map(|cli| cli.policy).map_err(|e| e.to_string())
    }

    #[test]
    fn a_request_has_only_the_given_options() {
        let policy = parse(&["math", "--bytes", "64k", "--reason", "exams"]).unwrap();
        let body = request(&policy).unwrap();
        assert_eq!((body.bytes, &*body.reason), (Some(65_536), "exams"));
        assert!(body.messages.is_none() && body.residency.is_none() && !body.reset);
        assert!(request(&parse(&["math"]).unwrap()).is_none(), "it is shown");
        for (args, why) in [
            (&["math", "--messages", "10"][..], "--reason"),
            (&["math", "--reason", "x"], "--messages"),
            (
                &["math", "--reset", "--age", "1h", "--reason", "x"],
                "cannot be used with",
            ),
            (&["math", "--bytes", "64q", "--reason", "x"], "64k"),
            (&["math", "--messages", "-1", "--reason", "x"], "-1"),
        ] {
            let refused = parse(args).expect_err("refused");
            assert!(refused.contains(why), "{args:?}: {refused}");
        }
    }

    #[test]
    fn any_country_is_an_empty_residency() {
        let residency = |countries| {
            let policy = parse(&["math", "--residency", countries, "--reason", "law"]);
            request(&policy.unwrap()).unwrap().residency.unwrap()
        };
        assert_eq!(residency("CN,HK"), ["CN", "HK"]);
        assert!(residency("any").is_empty());
        assert!(parse(&["math", "--mode", "party", "--reason", "x"]).is_err());
    }

    #[test]
    fn limits_are_shown_in_the_format_of_the_options() {
        let room = json!({"room": "math", "tenant": "default", "state": "waiting", "why": "no leader",
            "wished": {"word": "1.1", "bytes": 2 << 20, "age_ms": 86_400_000, "reason": "law", "owner": "ann",
                       "since_ms": 0, "ways": {"class": 1, "mode": "lecture", "residency": ["CN", "HK"]}}});
        let text = list(vec![output::decode(&room).unwrap()]);
        let row = "math  default  -         2M     24h  lecture, within CN, HK  ann    law     pending: no leader\n";
        assert!(text.ends_with(row), "{text}");
    }
}
