//! `longspan-bench lab run`, `exec` and `selftest`: labs in which unmodified programs run on emulated hosts.

mod exec;
mod options;
mod programs;
mod run;
mod selftest;

use clap::Subcommand;
use longspan_command::{Context, Outcome};

pub use self::run::enter_namespaces;

#[derive(Debug, Subcommand)]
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
pub fn run(verb: &Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Run(options) => run::run(options, context),
        Verb::Exec(options) => exec::run(options, context),
        Verb::Selftest(options) => selftest::run(options, context),
        Verb::Init { arguments } => run::init(arguments),
    }
}
