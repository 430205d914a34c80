//! `longspan top`: a live view of nodes, links and rooms.

mod frame;
mod terminal;

use std::{io::IsTerminal, time::Duration};

use longspan_command::{Context, Format, Outcome, http::Api, output, signals::Signals};
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use self::{
    frame::{Snapshot, Sort},
    terminal::Terminal,
};
use crate::commands::problems;

/// As often as `--watch` refreshes.
const EVERY: Duration = Duration::from_secs(1);

/// Show a live view of problems, nodes, links and rooms
///
/// Refreshes every second; press q to quit. If the output is not a terminal, it is printed once.
#[derive(Debug, clap::Args)]
pub struct Top {
    /// Sort order; press s to change it
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,
}

pub async fn run(top: &Top, context: &Context) -> Outcome {
    let api = context.api()?;
    let json = fetch(&api).await?;
    if context.format == Format::Json || !std::io::stdout().is_terminal() {
        return output::show(context.format, &json, |all: Snapshot| {
            all.draw(top.sort, None, None)
        });
    }
    live(&api, top.sort, output::decode(&json)?).await
}

async fn live(api: &Api, mut sort: Sort, mut snapshot: Snapshot) -> Outcome {
    let mut signals = Signals::at_terminal(false)?;
    let mut terminal = Terminal::open();
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failed: Option<String> = None;
    loop {
        // What was seen last stays in view while no controller responds.
        let notice: Option<&str> = failed.as_deref();
        let text = snapshot.draw(sort, Some(terminal::size()), notice);
        terminal.show(&text)?;
        tokio::select! {
            () = signals.stop() => break,
            key = terminal.key() => match key {
                b'q' | b'Q' => break,
                b's' | b'S' => sort = sort.next(),
                _ => {}
            },
            // A key or a signal ends a request that waits.
            fetched = async {
                ticks.tick().await;
                output::decode(&fetch(api).await?)
            } => match fetched {
                Ok(new) => (snapshot, failed) = (new, None),
                Err(why) => failed = Some(why.to_string()),
            },
        }
    }
    // The last screen stays, and the prompt is below it.
    output::print("\n")
}

async fn fetch(api: &Api) -> Outcome<Value> {
    let (nodes, links, rooms) =
        tokio::try_join!(api.get("/nodes"), api.get("/links"), api.get("/rooms"))?;
    let problems = problems::read(api, "/problems").await?;
    Ok(json!({ "nodes": nodes, "links": links, "rooms": rooms, "problems": problems }))
}
