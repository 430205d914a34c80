//! The command line.

mod configs;
mod cost;
mod drain;
mod keys;
mod lab;
mod links;
mod nodes;
mod overrides;
mod room_move;
mod room_policy;
mod rooms;
mod routes;
mod stream_keys;
mod tokens;

use std::{env, ffi::OsString, path::PathBuf, process::exit};

use clap::{CommandFactory, Parser, Subcommand, error::ErrorKind};
use clap_complete::Shell;
use longspan_command::{Context, Failure, Outcome, Role, block_on, output};

use crate::{join, netcheck, role, top, up};

/// A self-hosted real-time backbone for live classrooms
#[derive(Debug, Parser)]
#[command(
    name = "longspan",
    version,
    max_term_width = 100,
    disable_help_subcommand = false
)]
pub struct Cli {
    #[command(flatten)]
    context: Context,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Up(up::Options),
    Init(join::init::Init),
    /// Tokens with which machines join
    #[command(subcommand)]
    Token(tokens::Verb),
    Join(join::Join),
    /// Runs a controller
    Controller(role::Options),
    /// Runs a relay
    Relay(role::Options),
    /// Runs an edge
    Edge(role::Options),
    /// Nodes: relays and edges
    #[command(subcommand)]
    Node(nodes::Verb),
    /// Links between nodes, each direction by itself
    #[command(subcommand)]
    Link(links::Verb),
    /// Rooms and the streams in them
    #[command(subcommand)]
    Room(rooms::Verb),
    /// Route tables, and why they are as they are
    #[command(subcommand)]
    Route(routes::Verb),
    /// What operators ask for: cordons, drains, costs, pins
    #[command(subcommand)]
    Override(overrides::Override),
    /// Who changed what
    #[command(subcommand)]
    Audit(overrides::Audit),
    Netcheck(netcheck::Netcheck),
    Top(top::Top),
    /// Keys of users' tokens, and keys for encoders
    #[command(subcommand)]
    Key(keys::Verb),
    /// The emulated world: faults in that of `up`, and labs for any program
    #[command(subcommand)]
    Lab(lab::Verb),
    /// What things cost here, measured on real processes
    #[cfg(feature = "bench")]
    Bench(longspan_bench::Bench),
    /// Not in this build: benches
    #[cfg(not(feature = "bench"))]
    Bench(lab::NotBuilt),
    /// Configuration files
    #[command(subcommand)]
    Config(configs::Verb),
    /// Prints a completion script
    Completion {
        /// For which shell
        shell: Shell,
    },
    /// Writes the manual pages of all commands into a folder, for packages
    #[command(hide = true)]
    Manual {
        /// The folder
        folder: PathBuf,
    },
}

/// Parses the command line. Prints help and version, and exits then.
pub fn parse() -> Outcome<Cli> {
    Cli::try_parse().map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => error.exit(),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = error.print();
            exit(2)
        }
        _ => one_line(&error, env::args_os().skip(1)),
    })
}

/// clap uses several lines, but scripts and logs need one.
fn one_line(error: &clap::Error, args: impl IntoIterator<Item = OsString>) -> Failure {
    let text = error.render().to_string();
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("For more information"))
        .take_while(|line| !line.starts_with("Usage:"))
        .map(|line| line.trim_start_matches("error: "))
        .collect();
    Failure::usage(format!(
        "{}; see {} --help",
        lines.join(" "),
        named_command(args)
    ))
}

/// The command and subcommands in `args`, as far as they exist.
fn named_command(args: impl IntoIterator<Item = OsString>) -> String {
    let all = Cli::command();
    let (mut command, mut names) = (&all, vec![all.get_name()]);
    for arg in args {
        if let Some(found) = command.find_subcommand(arg) {
            command = found;
            names.push(found.get_name());
        }
    }
    names.join(" ")
}

/// Runs the command.
pub fn run(cli: Cli) -> Outcome {
    let context = &cli.context;
    match cli.verb {
        Verb::Up(options) => up::run(&options, context),
        Verb::Init(init) => join::init::run(&init, context),
        Verb::Token(verb) => block_on(tokens::run(verb, context)),
        Verb::Join(join) => join::run(&join, context),
        Verb::Controller(options) => role::run(Role::Controller, &options),
        Verb::Relay(options) => role::run(Role::Relay, &options),
        Verb::Edge(options) => role::run(Role::Edge, &options),
        Verb::Node(verb) => block_on(nodes::run(verb, context)),
        Verb::Link(verb) => block_on(links::run(verb, context)),
        Verb::Room(verb) => block_on(rooms::run(verb, context)),
        Verb::Route(verb) => block_on(routes::run(verb, context)),
        Verb::Override(verb) => block_on(overrides::overrides(verb, context)),
        Verb::Audit(verb) => block_on(overrides::audit(verb, context)),
        Verb::Netcheck(netcheck) => block_on(netcheck::run(&netcheck, context)),
        Verb::Top(top) => block_on(top::run(&top, context)),
        Verb::Key(verb) => keys::run(verb, context),
        Verb::Lab(verb) => lab::run(verb, context),
        #[cfg(feature = "bench")]
        Verb::Bench(bench) => longspan_bench::run(&bench, context),
        #[cfg(not(feature = "bench"))]
        Verb::Bench(_) => Err(lab::not_built()),
        Verb::Config(verb) => configs::run(verb, context),
        Verb::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "longspan", &mut script);
            output::print(&String::from_utf8_lossy(&script))
        }
        Verb::Manual { folder } => clap_mangen::generate_to(Cli::command(), &folder)
            .map_err(|error| Failure::failed(format!("{}: {error}", folder.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn errors_are_one_line() {
        let error = Cli::try_parse_from(["longspan", "nod", "ls"]).expect_err("refused");
        let failure = one_line(&error, ["nod", "ls"].map(OsString::from));
        assert!(failure.to_string().contains("nod"), "{failure}");
        assert!(failure.to_string().contains("node"), "{failure}");
        assert_eq!(failure.to_string().lines().count(), 1);
    }

    #[test]
    fn errors_name_the_nearest_help() {
        for (args, command) in [
            (&["drain", "x"][..], "longspan"),
            (&["link", "shw", "a"], "longspan link"),
            (&["-o", "json", "link", "show", "a"], "longspan link show"),
            (&["node", "show", "link"], "longspan node show"),
        ] {
            assert_eq!(named_command(args.iter().map(OsString::from)), command);
        }
    }

    #[cfg(not(feature = "bench"))]
    #[test]
    fn a_build_without_benches_says_so() {
        for args in [
            &["bench"][..],
            &["lab", "selftest"],
            &["bench", "--help"],
            &["lab", "run", "--regions", "hk,sg", "--", "ls", "-l"],
        ] {
            let line = ["longspan"].iter().chain(args);
            let failure = run(Cli::try_parse_from(line).expect("any arguments")).expect_err("none");
            assert!(failure.to_string().contains("no benchmarks"), "{failure}");
        }
    }
}
