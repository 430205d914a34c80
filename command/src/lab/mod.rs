//! `longspan lab link` and `longspan lab node`: fault injection in a running `longspan up` or lab.

pub mod client;
mod links;
mod nodes;

use std::path::PathBuf;

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use longspan_proto::ids::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Context, Format, Outcome, output};

/// The subcommands of `longspan lab`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Inspect, cut or degrade emulated links between regions, zones or nodes
    #[command(subcommand)]
    Link(links::Verb),
    /// List, kill, pause or restart the node processes of `up`, or the programs in a lab
    #[command(subcommand)]
    Node(nodes::Verb),
}

/// The request to start a program in a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// Its name.
    pub id: NodeId,
    /// Its host.
    pub host: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Its working directory.
    pub folder: PathBuf,
}

/// Runs a subcommand.
pub fn run(verb: Verb, context: &Context) -> LocalBoxFuture<'_, Outcome> {
    match verb {
        Verb::Link(verb) => Box::pin(links::run(verb, context)),
        Verb::Node(verb) => Box::pin(nodes::run(verb, context)),
    }
}

/// Prints the response as JSON, or `text`.
fn print_result(context: &Context, answer: &Value, text: &str) -> Outcome {
    match context.format {
        Format::Json => output::json(answer),
        Format::Table => output::print(text),
    }
}
