//! `longspan lab node …`.

use clap::Subcommand;
use longspan_proto::ids::NodeId;
use serde_json::json;

use super::{Program, client::control, print_result};
use crate::{Context, Failure, Outcome, Watch, http::escape, output};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List node processes
    Ls(Watch),
    /// Kill a node's process (SIGKILL)
    Kill {
        /// Node name
        id: String,
    },
    /// Pause a node's process (SIGSTOP) without notifying its peers
    Stop {
        /// Node name
        id: String,
    },
    /// Resume a paused process (SIGCONT)
    Continue {
        /// Node name
        id: String,
    },
    /// Restart a node's process, stopping it first if it is running
    Restart {
        /// Node name
        id: String,
    },
    /// Start a background process in a lab, with its output written to a file
    Start {
        /// Name for the process
        id: NodeId,
        /// Host to run it on
        #[arg(long, value_name = "HOST")]
        on: String,
        /// Command and arguments
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let control = control(context)?;
    let (id, act, done) = match verb {
        Verb::Ls(watch) => {
            let columns = [
                ("ID", "/id"),
                ("ROLE", "/role"),
                ("REGION", "/region"),
                ("STATE", "/state"),
                ("PID", "/pid"),
                ("DETAILS", "/how"),
                ("LOG", "/log"),
            ];
            let show = async || {
                let nodes = output::items(control.get("/nodes").await?);
                output::list(context.format, &nodes, &columns)
            };
            return watch.repeat(show).await;
        }
        Verb::Start { id, on, command } => {
            let folder = std::env::current_dir().map_err(Failure::failed)?;
            let text = format!("{id}: started\n");
            let program = Program {
                id,
                host: on,
                command,
                folder,
            };
            return print_result(
                context,
                &control.post("/nodes", &json!(program)).await?,
                &text,
            );
        }
        Verb::Kill { id } => (id, "kill", "killed"),
        Verb::Stop { id } => (id, "stop", "stopped"),
        Verb::Continue { id } => (id, "continue", "continued"),
        Verb::Restart { id } => (id, "restart", "restarted"),
    };
    let path = format!("/nodes/{}/{act}", escape(&id));
    let answer = control.post(&path, &json!({})).await?;
    print_result(context, &answer, &format!("{id}: {done}\n"))
}
