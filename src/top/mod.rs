//! `longspan top`: a live view of nodes, links and rooms.

mod frame;
mod terminal;

use std::{io::IsTerminal, time::Duration};

use longspan_command::{Context, Format, Outcome, http::Api, output, signals::Signals};
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};

use self::{
    frame::{Answers, Sort},
    terminal::Terminal,
};

/// As often as `--watch` asks.
const EVERY: Duration = Duration::from_secs(1);

/// Shows nodes, links and rooms as they change, each second; q ends it
///
/// Where the output is no terminal it prints them once.
#[derive(Debug, clap::Args)]
pub struct Top {
    /// What comes first; the key s changes it
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,
}

pub async fn run(top: &Top, context: &Context) -> Outcome {
    let api = context.api()?;
    let answers = ask(&api).await?;
    if context.format == Format::Json {
        let Answers {
            nodes,
            links,
            rooms,
        } = answers;
        return output::json(&json!({ "nodes": nodes, "links": links, "rooms": rooms }));
    }
    if !std::io::stdout().is_terminal() {
        return output::print(&answers.draw(top.sort, None, None));
    }
    live(&api, top.sort, answers).await
}

async fn live(api: &Api, mut sort: Sort, mut answers: Answers) -> Outcome {
    let mut signals = Signals::at_terminal(false)?;
    let mut terminal = Terminal::open();
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failed: Option<String> = None;
    loop {
        // What was seen last stays in view while no controller answers.
        let notice: Option<&str> = failed.as_deref();
        let text = answers.draw(sort, Some(terminal::size()), notice);
        terminal.show(&text)?;
        tokio::select! {
            () = signals.stop() => break,
            key = terminal.key() => match key {
                b'q' | b'Q' => break,
                b's' | b'S' => sort = sort.next(),
                _ => {}
            },
            // A key or a signal ends a request that waits.
            answered = async {
                ticks.tick().await;
                ask(api).await
            } => match answered {
                Ok(new) => (answers, failed) = (new, None),
                Err(why) => failed = Some(why.to_string()),
            },
        }
    }
    // The last picture stays, and the prompt is below it.
    output::print("\n")
}

async fn ask(api: &Api) -> Outcome<Answers> {
    let (nodes, links, rooms) =
        tokio::try_join!(api.get("/nodes"), api.get("/links"), api.get("/rooms"))?;
    Ok(Answers {
        nodes: output::items(nodes),
        links: output::items(links),
        rooms: output::items(rooms),
    })
}
