//! `longspan events`

use std::{
    io::{Write, stdout},
    ops::ControlFlow::{self, Break, Continue},
    time::Duration,
};

use longspan_api::EventHeader;
use longspan_command::{
    Context, Format, Outcome,
    failure::Kind,
    http::{Api, EventStream},
    output,
};
use serde_json::Value;
use tokio::time::sleep;

use super::event_text::describe;

/// As many past events as a controller keeps.
const MAX_RECENT: u16 = 500;
/// How often the leader is looked up. A former leader keeps its stream open, but has no more events.
const CHECK_LEADER_EVERY: Duration = Duration::from_secs(2);

/// Show recent events: nodes, links, streams, route changes and operators' actions
///
/// The leader keeps its last 500 events. A new leader starts with those of nodes and links going down and up. For a
/// durable record of changes, use `longspan audit ls`.
/// With `-o json`, each line is one JSON object.
#[derive(Debug, clap::Args)]
pub struct Events {
    /// Keep printing new events until Ctrl-C, reconnecting if the leader changes
    #[arg(short, long)]
    follow: bool,
    /// Number of past events to show, up to 500
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_RECENT)))]
    limit: u16,
    /// Show only events whose type starts with one of these, such as `node,stream`
    #[arg(long = "type", value_delimiter = ',', value_name = "TYPE")]
    types: Vec<String>,
}

pub async fn run(options: Events, context: &Context) -> Outcome {
    let Events {
        follow,
        limit,
        types,
    } = options;
    let is_selected = |event: &Value| {
        let t = header(event).t;
        types.is_empty() || types.iter().any(|wanted| t.starts_with(wanted))
    };
    let recent = if types.is_empty() || follow {
        limit
    } else {
        MAX_RECENT
    };
    let api = context.api()?;
    let leader = api.leader().await;
    let source = leader.clone().unwrap_or_else(|_| api.clone());
    let path = format!("/events?recent={recent}&follow={follow}");
    let mut stream = source.stream(&path).await?;
    if let Err(why) = leader {
        eprintln!("longspan: showing only this controller's events: {why}");
    }
    if follow {
        return follow_leader(&api, source, stream, context.format, is_selected).await;
    }
    let mut events = Vec::new();
    while let Some(event) = stream.next_event().await? {
        events.push(event);
    }
    events.retain(is_selected);
    let mut newest = events
        .iter()
        .skip(events.len().saturating_sub(limit.into()));
    let _ = newest.try_for_each(|event| print(event, context.format));
    Ok(())
}

/// Prints events until the reader of the output is gone.
async fn follow_leader(
    api: &Api,
    mut source: Api,
    mut stream: EventStream,
    format: Format,
    is_selected: impl Fn(&Value) -> bool,
) -> Outcome {
    let mut newest_ms = 0;
    loop {
        // A new connection starts with past events, some of which were printed.
        let printed_ms = newest_ms;
        let printing = async {
            while let Ok(Some(event)) = stream.next_event().await {
                let at_ms = header(&event).at_ms;
                if is_selected(&event) && at_ms.is_none_or(|at_ms| at_ms > printed_ms) {
                    newest_ms = newest_ms.max(at_ms.unwrap_or_default());
                    print(&event, format)?;
                }
            }
            Continue(())
        };
        tokio::select! {
            flow = printing => if flow.is_break() { return Ok(()) },
            () = until_replaced(api, &source) => {}
        }
        eprintln!("longspan: reconnecting to the leader");
        (source, stream) = reconnect(api).await?;
    }
}

async fn until_replaced(api: &Api, source: &Api) {
    loop {
        sleep(CHECK_LEADER_EVERY).await;
        if api.leader().await.is_ok_and(|it| it.base != source.base) {
            return;
        }
    }
}

async fn reconnect(api: &Api) -> Outcome<(Api, EventStream)> {
    loop {
        sleep(CHECK_LEADER_EVERY).await;
        let connected: Outcome<_> = async {
            let leader = api.leader().await?;
            let stream = leader
                .stream(&format!("/events?recent={MAX_RECENT}"))
                .await?;
            Ok((leader, stream))
        }
        .await;
        if !connected
            .as_ref()
            .is_err_and(|why| why.kind == Kind::Failed)
        {
            return connected;
        }
    }
}

fn header(event: &Value) -> EventHeader {
    output::decode(event).unwrap_or_default()
}

/// Breaks if the output is closed, as by `| head`.
fn print(event: &Value, format: Format) -> ControlFlow<()> {
    let line = match format {
        Format::Json => event.to_string(),
        Format::Table => line(event),
    };
    writeln!(stdout(), "{line}").map_or(Break(()), Continue)
}

fn line(event: &Value) -> String {
    let EventHeader { t, at_ms, .. } = header(event);
    let text = match output::decode(event).map(describe) {
        Ok((object, message)) => format!("{object}: {message}"),
        // From a newer controller.
        Err(_) => event.to_string(),
    };
    let time = output::text(&at_ms.map(output::utc_time));
    // Some names come from users.
    format!("{time:<20}  {t:<18}  {text}").replace(char::is_control, " ")
}
