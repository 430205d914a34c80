//! `longspan node drain`: drains a relay or an edge, and waits until it is empty.

mod text;

use std::time::{Duration, Instant};

use clap::Args;
use longspan_command::{
    Context, Failure, Format, Outcome,
    http::{Api, escape},
    output,
};
use serde_json::json;

use super::overrides::{Owner, Ttl};

/// Nodes report their remaining work once per second.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An edge closes the remaining connections at the deadline. It reports that within this time.
const CLOSE_TIME: Duration = Duration::from_secs(10);

/// Takes a relay or an edge out of service.
///
/// Everything moves away from a relay, make before break. An edge takes nobody new, tells its members
/// where else to go, and at the deadline closes members and viewers who are still there; publishers
/// stay until they end by themselves.
#[derive(Debug, Args)]
pub struct Drain {
    /// The relay or edge
    id: String,
    /// Why; it stands in the audit
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    reason: Option<String>,
    #[command(flatten)]
    owner: Owner,
    #[command(flatten)]
    ttl: Ttl,
    /// When it should be empty
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = output::duration)]
    deadline: Duration,
    /// Only tells what would move
    #[arg(long, conflicts_with = "detach")]
    dry_run: bool,
    /// Returns at once
    #[arg(long)]
    detach: bool,
    /// Also an edge whose members no other edge takes
    #[arg(long)]
    force: bool,
}

pub async fn run(drain: Drain, context: &Context) -> Outcome {
    let api = context.api()?;
    let path = format!("/nodes/{}", escape(&drain.id));
    if drain.dry_run {
        let plan = api
            .post(&format!("{path}/drain"), &json!({ "dry_run": true }))
            .await?;
        return text::plan(&plan, context.format);
    }
    let mut body = drain.owner.body(drain.reason.as_deref());
    body["deadline_s"] = drain.deadline.as_secs_f64().into();
    drain.ttl.add_to(&mut body);
    if drain.force {
        body["force"] = true.into();
    }
    let answer = api.post(&format!("{path}/drain"), &body).await?;
    if drain.detach {
        return super::overrides::print_change(context.format, &answer, "draining");
    }
    let interrupted = async {
        // Without a signal handler we just go on.
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        result = wait(&api, &path, &drain, context.format) => result,
        () = interrupted => Err(Failure::failed(format!(
            "not watched any more; {id} goes on draining: longspan node show {id}, or take it back \
             with {}",
            text::undrain(&drain.id),
            id = drain.id
        ))),
    }
}

/// Waits until the node is empty, or until the deadline.
async fn wait(api: &Api, path: &str, drain: &Drain, format: Format) -> Outcome {
    let (began, id) = (Instant::now(), &drain.id);
    let mut shown = String::new();
    let mut time_limit = drain.deadline;
    loop {
        let late = began.elapsed() >= time_limit;
        let remaining = match api.get(path).await {
            Ok(node) => {
                if node["override"]["kind"] != "drain" {
                    return Err(Failure::failed(format!("{id}: the drain was taken back")));
                }
                let is_edge = node["role"] == "edge";
                if is_edge {
                    time_limit = drain.deadline + CLOSE_TIME;
                }
                match node["state"].as_str().unwrap_or("?") {
                    "drained" if format == Format::Json => return output::json(&node),
                    "drained" => return output::print(&text::drained(id)),
                    "down" => format!("{id} is down"),
                    _ if is_edge => text::remaining_at_edge(&node),
                    _ => text::remaining_on_relay(&node),
                }
            }
            // Another controller may be taking over. The drain is in the store.
            Err(why) if why.kind == longspan_command::failure::Kind::Failed => why.to_string(),
            Err(why) => return Err(why),
        };
        if late {
            return Err(Failure::failed(format!(
                "{id} is not empty after {} s: {remaining}; it goes on draining: wait on with longspan \
                 node show {id} --watch, or take it back with {}",
                time_limit.as_secs(),
                text::undrain(id)
            )));
        }
        if remaining != shown {
            if format == Format::Table {
                let seconds = began.elapsed().as_secs();
                output::print(&format!("{seconds:>4} s  {remaining}\n"))?;
            }
            shown = remaining;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
