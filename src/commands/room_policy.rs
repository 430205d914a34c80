//! `longspan room policy`: how many messages a room keeps, and which paths its tracks may take.

use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use longspan_command::{
    Failure, Format, Outcome, Watch,
    failure::Kind,
    http::{Api, escape},
    output,
};
use serde_json::{Value, json};

use super::overrides::Owner;

/// Relays report policies once per second.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Shows, or sets, how much of a room's order is kept for whoever comes back, and which ways its tracks take.
///
/// A bound that is not named stays as it was wished before. The group that keeps the room allows so much
/// at most; what is wished beyond is cut to that, and shown. The room need not be open: it holds from its
/// first message on.
///
/// Mode and residency hold for streams that are published from then on; to move one that runs, let its
/// publisher reconnect.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("wish").multiple(true)))]
pub struct Policy {
    /// Which room; without it, all for which something is wished
    room: Option<String>,
    /// Whose it is
    #[arg(long, default_value = "default")]
    tenant: String,
    /// At most so many messages
    #[arg(long, value_name = "N", group = "wish", requires = "reason")]
    messages: Option<u64>,
    /// What they cost together at most, such as 65536, 64k or 2M
    #[arg(long, value_name = "SIZE", group = "wish", requires = "reason", value_parser = output::size)]
    bytes: Option<u64>,
    /// How old the oldest may be, by the log's time, such as 90s or 8h
    #[arg(long, value_name = "TIME", group = "wish", requires = "reason", value_parser = output::duration)]
    age: Option<Duration>,
    /// What the room is for: within its latency budget (150 ms, 400 ms, 2 s) the cheapest path wins
    #[arg(long, group = "wish", requires = "reason", value_parser = ["interactive", "lecture", "broadcast"])]
    mode: Option<String>,
    /// The only countries whose relays may carry its tracks, such as CN,HK; any: all
    #[arg(
        long,
        value_name = "COUNTRIES",
        group = "wish",
        requires = "reason",
        value_delimiter = ','
    )]
    residency: Option<Vec<String>>,
    /// Sets a residency also where no present relay is in any of its countries
    #[arg(long, requires = "residency")]
    force: bool,
    /// Takes all of it back: the group's own bounds hold, and tracks take any way
    #[arg(long, group = "wish", requires = "reason",
        conflicts_with_all = ["messages", "bytes", "age", "mode", "residency"])]
    reset: bool,
    /// Why; it stands in the audit
    #[arg(long, value_name = "TEXT", requires = "wish")]
    reason: Option<String>,
    #[command(flatten)]
    owner: Owner,
    /// How long to wait until it holds
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = output::duration)]
    deadline: Duration,
    /// Returns at once
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    watch: Watch,
}

pub async fn run(policy: Policy, api: &Api, format: Format) -> Outcome {
    let tenant = escape(&policy.tenant);
    let Some(room) = &policy.room else {
        if policy.reason.is_some() {
            return Err(Failure::usage("a policy is a room's: name the room"));
        }
        let path = format!("/policies?tenant={tenant}");
        let show = async || list(output::items(api.get(&path).await?), format);
        return policy.watch.repeat(show).await;
    };
    let path = format!("/rooms/{}/policy?tenant={tenant}", escape(room));
    if policy.reason.is_none() {
        let show = async || show(&api.get(&path).await?, format);
        return policy.watch.repeat(show).await;
    }
    let began = Instant::now();
    let mut current = api.post(&path, &body(&policy)).await?;
    while current["state"] == "waiting" && !policy.detach {
        if began.elapsed() >= policy.deadline {
            return Err(Failure::failed(format!(
                "{room}: it does not hold after {} s: {}; it stays wished: longspan room policy {room}",
                policy.deadline.as_secs(),
                current["why"].as_str().unwrap_or("nobody says why")
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match api.get(&path).await {
            Ok(policy) => current = policy,
            // Another controller may be taking over. The policy is in the store.
            Err(why) if why.kind == Kind::Failed => {}
            Err(why) => return Err(why),
        }
    }
    show(&current, format)
}

fn body(policy: &Policy) -> Value {
    let mut body = policy.owner.body(policy.reason.as_deref());
    if let Some(messages) = policy.messages {
        body["messages"] = messages.into();
    }
    if let Some(bytes) = policy.bytes {
        body["bytes"] = bytes.into();
    }
    if let Some(age) = policy.age {
        body["age_s"] = age.as_secs_f64().into();
    }
    if let Some(mode) = &policy.mode {
        body["mode"] = mode.as_str().into();
    }
    if let Some(countries) = &policy.residency {
        let named = countries.iter().filter(|country| *country != "any");
        body["residency"] = named.cloned().collect();
    }
    if policy.force {
        body["force"] = true.into();
    }
    if policy.reset {
        body["reset"] = true.into();
    }
    body
}

fn show(policy: &Value, format: Format) -> Outcome {
    if format == Format::Json {
        return output::json(policy);
    }
    let mut head = json!({ "room": policy["room"], "policy": state_text(policy) });
    let requested = &policy["wished"];
    if let Some(since) = requested["since_ms"].as_u64() {
        head["wished by"] = requested["owner"].clone();
        head["since"] = output::utc_time(since).into();
        head["reason"] = requested["reason"].clone();
    }
    head["ways"] = paths_text(requested).into();
    output::object(format, &head)?;
    output::print("\n")?;
    let mut rows = vec![limits_row("holds", &policy["holds"])];
    if requested.is_object() {
        rows.push(limits_row("wished", requested));
    }
    rows.push(limits_row("at most", &policy["most"]));
    let columns = [
        ("KEPT", "/what"),
        ("MESSAGES", "/messages"),
        ("BYTES", "/bytes"),
        ("AGE", "/age"),
    ];
    output::list(format, &rows, &columns)
}

fn list(mut policies: Vec<Value>, format: Format) -> Outcome {
    if format == Format::Table {
        for policy in &mut policies {
            let (requested, state) = (limits_row("", &policy["wished"]), state_text(policy));
            policy["wish"] = requested;
            policy["state"] = state.into();
            policy["ways"] = paths_text(&policy["wished"]).into();
        }
    }
    output::list(
        format,
        &policies,
        &[
            ("ROOM", "/room"),
            ("MESSAGES", "/wish/messages"),
            ("BYTES", "/wish/bytes"),
            ("AGE", "/wish/age"),
            ("WAYS", "/ways"),
            ("OWNER", "/wished/owner"),
            ("REASON", "/wished/reason"),
            ("POLICY", "/state"),
        ],
    )
}

/// Describes which paths tracks may take.
fn paths_text(requested: &Value) -> String {
    let paths = &requested["ways"];
    let Some(mode) = paths["mode"].as_str() else {
        return "any".to_owned();
    };
    match output::cell(paths.get("residency")).as_str() {
        "-" => mode.to_owned(),
        countries => format!("{mode}, within {countries}"),
    }
}

/// Describes whether the policy is applied.
fn state_text(policy: &Value) -> String {
    let state = match policy["state"].as_str() {
        Some("default") => "none: the group's own bounds hold",
        Some("holds") => "holds",
        Some("clamped") => "holds as far as it can",
        Some("not_open") => "holds once the room opens",
        Some("waiting") => "does not hold yet",
        _ => "?",
    };
    match policy["why"].as_str() {
        Some(why) => format!("{state}: {why}"),
        None => state.to_owned(),
    }
}

/// A table row with limits, in the format of the options.
fn limits_row(what: &str, of: &Value) -> Value {
    let age = of["age_ms"].as_u64().map(output::short_duration);
    let bytes = of["bytes"].as_u64().map(output::short_size);
    json!({ "what": what, "messages": of["messages"], "bytes": bytes, "age": age })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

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
        let body = body(&policy);
        assert_eq!(body["bytes"], 65_536);
        assert_eq!(body["reason"], "exams");
        assert!(body.get("messages").is_none() && body.get("reset").is_none());
        assert!(parse(&["math"]).unwrap().reason.is_none(), "it is shown");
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
    fn paths_are_requested_and_shown() {
        let policy = parse(&[
            "math",
            "--mode",
            "lecture",
            "--residency",
            "CN,HK",
            "--reason",
            "law",
        ]);
        let body = body(&policy.unwrap());
        assert_eq!(body["residency"], json!(["CN", "HK"]));
        let text = |body: &Value| paths_text(&json!({ "ways": body }));
        assert_eq!(text(&body), "lecture, within CN, HK");
        assert_eq!(text(&json!({ "mode": "broadcast" })), "broadcast");
        assert_eq!(text(&Value::Null), "any");
        let any = parse(&["math", "--residency", "any", "--reason", "x"]).unwrap();
        assert_eq!(super::body(&any)["residency"], json!([]));
        assert!(parse(&["math", "--mode", "party", "--reason", "x"]).is_err());
    }

    #[test]
    fn limits_are_shown_in_the_format_of_the_options() {
        let kept = json!({"messages": 10, "bytes": 2 << 20, "age_ms": 86_400_000_u64});
        let row = limits_row("holds", &kept);
        assert_eq!((&row["bytes"], &row["age"]), (&json!("2M"), &json!("24h")));
        let row = limits_row("wished", &json!({"messages": 10}));
        assert!(row["bytes"].is_null() && row["age"].is_null());
        assert_eq!(
            state_text(&json!({"state": "waiting", "why": "nobody leads"})),
            "does not hold yet: nobody leads"
        );
        assert_eq!(state_text(&json!({"state": "holds", "why": null})), "holds");
    }
}
