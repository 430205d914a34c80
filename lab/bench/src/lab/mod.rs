//! `longspan lab run`, `exec` and `selftest`: labs in which unmodified programs run on emulated hosts.

mod exec;
mod options;
mod programs;
pub(crate) mod run;
mod selftest;

use clap::Subcommand;
use longspan_command::{Context, Outcome};

/// The subcommands of `longspan lab` that need network namespaces.
#[derive(Debug, Subcommand)]
#[expect(
    missing_docs,
    reason = "some variants have their help in their options"
)]
pub enum Verb {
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
        Verb::Run(options) => run::run(&options, context),
        Verb::Exec(options) => exec::run(&options, context),
        Verb::Selftest(options) => selftest::run(&options, context),
        Verb::Init { arguments } => run::init(&arguments),
    }
}
