//! `longspan lab`. Every build injects faults; emulated hosts need the feature `bench`.

use clap::Subcommand;
use longspan_command::{Context, Outcome, lab};

#[derive(Debug, Subcommand)]
pub enum Verb {
    #[command(flatten)]
    Faults(lab::Verb),
    #[cfg(feature = "bench")]
    #[command(flatten)]
    Hosts(longspan_bench::lab::Verb),
    /// Not in this build: run, exec, selftest
    #[cfg(not(feature = "bench"))]
    #[command(name = "run", aliases = ["exec", "selftest"])]
    Hosts(NotBuilt),
}

pub fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Faults(verb) => lab::run(verb, context),
        #[cfg(feature = "bench")]
        Verb::Hosts(verb) => longspan_bench::lab::run(verb, context),
        #[cfg(not(feature = "bench"))]
        Verb::Hosts(_) => Err(not_built()),
    }
}

/// The arguments of a command that needs the feature `bench`. All are accepted, as the error is always the same.
#[cfg(not(feature = "bench"))]
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub struct NotBuilt {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<std::ffi::OsString>,
}

/// The error of such a command.
#[cfg(not(feature = "bench"))]
pub fn not_built() -> longspan_command::Failure {
    longspan_command::Failure::failed(
        "this build has no benchmarks and no emulated hosts; build with the default features: cargo build --release",
    )
}
