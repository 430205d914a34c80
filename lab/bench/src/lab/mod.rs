//! `longspan lab`: faults in the emulated network of `longspan up` or of a lab, and labs in which unmodified
//! programs run on emulated hosts.

mod client;
mod exec;
mod links;
mod nodes;
mod options;
mod programs;
pub(crate) mod run;
mod selftest;

use clap::Subcommand;
use longspan_command::{Context, Format, Outcome, block_on, output};
use serde_json::Value;

/// The subcommands of `longspan lab`.
#[derive(Debug, Subcommand)]
#[expect(
    missing_docs,
    reason = "some variants have their help in their options"
)]
pub enum Verb {
    /// List, cut, degrade and restore emulated links between regions, zones or nodes
    #[command(subcommand)]
    Link(links::Verb),
    /// Manage the node processes of `up`, or the processes in a lab
    #[command(subcommand)]
    Node(nodes::Verb),
    Run(run::Options),
    Exec(exec::Options),
    Selftest(selftest::Options),
    /// Run as the init process of a lab
    #[command(hide = true)]
    Init {
        /// Arguments to run with
        #[arg(last = true)]
        arguments: Vec<std::ffi::OsString>,
    },
}

/// Runs a subcommand.
pub fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Link(verb) => block_on(links::run(verb, context)),
        Verb::Node(verb) => block_on(nodes::run(verb, context)),
        Verb::Run(options) => run::run(&options, context),
        Verb::Exec(options) => exec::run(&options, context),
        Verb::Selftest(options) => selftest::run(&options, context),
        Verb::Init { arguments } => run::init(&arguments),
    }
}

/// Prints the answer as JSON, or `text`.
fn print_result(context: &Context, answer: &Value, text: &str) -> Outcome {
    match context.format {
        Format::Json => output::json(answer),
        Format::Table => output::print(text),
    }
}
