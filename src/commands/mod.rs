//! The command line.

mod access_tokens;
mod api_tokens;
mod audit;
mod capacity;
mod cdn;
mod changes;
mod classes;
mod configs;
mod cost;
mod database;
mod database_url;
mod decks;
mod drain;
mod dry_run;
mod erasures;
mod event_text;
mod events;
mod globals;
mod impact;
mod key_file;
mod keys;
mod lab;
mod links;
mod messages;
mod node_status;
mod nodes;
mod on_time;
mod overrides;
mod pages;
mod participants;
mod printable;
mod recordings;
mod recovery;
mod restreams;
mod room_control;
mod room_events;
mod room_move;
mod room_name;
mod room_policy;
mod room_why;
mod rooms;
mod routes;
mod status;
mod stream_keys;
mod streams;
mod tariffs;
mod tenants;
mod tokens;
mod usage;
mod versions;
mod wait;
mod webhooks;

use std::{env, ffi::OsString, path::PathBuf, process::exit};

use clap::{Command, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use clap_complete::Shell;
use longspan_command::{Context, Failure, Outcome, Role, block_on, output};

use crate::{join, netcheck, role, top, up};

/// A self-hosted real-time backbone for live classrooms
#[derive(Debug, Parser)]
#[command(
    name = "longspan",
    version = env!("LONGSPAN_VERSION"),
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
    /// Manage join tokens, with which machines join the backbone
    #[command(subcommand)]
    Token(tokens::Verb),
    Join(join::Join),
    /// Run a controller
    Controller(role::Options),
    /// Run a relay
    Relay(role::Options),
    /// Run an edge
    Edge(role::Options),
    Status(status::Options),
    Capacity(capacity::Options),
    Events(events::Events),
    Usage(usage::Options),
    /// Inspect and manage relays and edges
    #[command(subcommand)]
    Node(nodes::Verb),
    /// Inspect and manage the links between nodes
    #[command(subcommand)]
    Link(links::Verb),
    /// Manage the prices, committed rates and budgets of networks
    #[command(subcommand)]
    Tariff(tariffs::Verb),
    /// Manage tenants, their quotas and their default room policy
    #[command(subcommand)]
    Tenant(tenants::Verb),
    /// Create, inspect, end and remove rooms
    #[command(subcommand)]
    Room(rooms::Verb),
    /// List past and running classes with their attendance, and set how long they are kept
    #[command(subcommand)]
    Class(classes::Verb),
    /// List, remove, ban, mute and erase participants
    #[command(subcommand)]
    Participant(participants::Verb),
    /// Follow the erasure of tenants, rooms and participants
    #[command(subcommand)]
    Erasure(erasures::Verb),
    /// List and stop a room's streams
    #[command(subcommand)]
    Stream(streams::Verb),
    /// Send and list a room's messages, and set its state
    #[command(subcommand)]
    Message(messages::Verb),
    /// Record rooms, and list, export and delete recordings
    #[command(subcommand)]
    Recording(recordings::Verb),
    /// Push streams to other platforms by RTMP or RTMPS
    #[command(subcommand)]
    Restream(restreams::Verb),
    /// List and delete rooms' slides
    #[command(subcommand)]
    Deck(decks::Verb),
    /// Put a CDN in front of the HLS of a tenant or room
    #[command(subcommand)]
    Cdn(cdn::Verb),
    /// Manage the webhooks that receive a tenant's events
    #[command(subcommand)]
    Webhook(webhooks::Verb),
    /// Inspect, explain and pin routes
    #[command(subcommand)]
    Route(routes::Verb),
    /// Inspect overrides: cordons, drains, costs, prices and pins
    #[command(subcommand)]
    Override(overrides::Override),
    /// Read the audit log, or find out where a room's data has been
    #[command(subcommand)]
    Audit(audit::Verb),
    /// Inspect and accept a store that has lost changes
    #[command(subcommand)]
    Store(recovery::Store),
    /// Keep history in a PostgreSQL database
    #[command(subcommand)]
    Database(database::Verb),
    Netcheck(netcheck::Netcheck),
    Top(top::Top),
    /// Manage signing keys, access tokens and stream keys
    #[command(subcommand)]
    Key(keys::Verb),
    /// Manage API tokens, which give a person or an application a role
    #[command(subcommand)]
    ApiToken(api_tokens::Verb),
    /// Inject faults into the emulated network of `up`, or run any program in one
    #[command(subcommand)]
    Lab(lab::Verb),
    /// Run benchmarks on this machine
    #[cfg(feature = "bench")]
    Bench(longspan_bench::Bench),
    /// Run benchmarks (not in this build)
    #[cfg(not(feature = "bench"))]
    Bench(lab::NotBuilt),
    /// Validate and inspect configuration files
    #[command(subcommand)]
    Config(configs::Verb),
    /// Print a shell completion script
    Completion {
        /// The shell
        shell: Shell,
    },
    /// Write the manual pages of all commands to a directory
    #[command(hide = true)]
    Manual {
        /// The directory
        folder: PathBuf,
    },
}

fn command() -> Command {
    globals::hide_unused(Cli::command())
}

fn try_parse(
    args: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<Cli, clap::Error> {
    Cli::from_arg_matches(&command().try_get_matches_from(args)?)
}

/// Parses the command line. Prints help and version, and exits then.
pub fn parse() -> Outcome<Cli> {
    try_parse(env::args_os()).map_err(|error| match error.kind() {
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
        Verb::Capacity(options) => block_on(capacity::run(options, context)),
        Verb::Status(options) => block_on(status::run(options, context)),
        Verb::Events(options) => block_on(events::run(options, context)),
        Verb::Tariff(verb) => block_on(tariffs::run(verb, context)),
        Verb::Usage(options) => block_on(usage::run(options, context)),
        Verb::Node(verb) => block_on(nodes::run(verb, context)),
        Verb::Link(verb) => block_on(links::run(verb, context)),
        Verb::Room(verb) => block_on(rooms::run(verb, context)),
        Verb::Tenant(verb) => block_on(tenants::run(verb, context)),
        Verb::Participant(verb) => block_on(participants::run(verb, context)),
        Verb::Erasure(verb) => block_on(erasures::run(verb, context)),
        Verb::Stream(verb) => block_on(streams::run(verb, context)),
        Verb::Message(verb) => block_on(messages::run(verb, context)),
        Verb::Recording(verb) => block_on(recordings::run(verb, context)),
        Verb::Deck(verb) => block_on(decks::run(verb, context)),
        Verb::Restream(verb) => block_on(restreams::run(verb, context)),
        Verb::Cdn(verb) => block_on(cdn::run(verb, context)),
        Verb::Webhook(verb) => block_on(webhooks::run(verb, context)),
        Verb::ApiToken(verb) => block_on(api_tokens::run(verb, context)),
        Verb::Route(verb) => block_on(routes::run(verb, context)),
        Verb::Override(verb) => block_on(overrides::run(verb, context)),
        Verb::Audit(verb) => block_on(audit::run(verb, context)),
        Verb::Class(verb) => block_on(classes::run(verb, context)),
        Verb::Store(verb) => block_on(recovery::store(verb, context)),
        Verb::Database(verb) => block_on(database::run(verb, context)),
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
            clap_complete::generate(shell, &mut command(), "longspan", &mut script);
            output::print(&String::from_utf8_lossy(&script))
        }
        Verb::Manual { folder } => clap_mangen::generate_to(command(), &folder)
            .map_err(|error| Failure::failed(format!("{}: {error}", folder.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn unused_global_options_are_hidden_and_still_accepted() {
        let help = |args: &[&str]| {
            let line = [&["longspan"], args, &["--help"]].concat();
            try_parse(line).expect_err("the help").to_string()
        };
        for (args, output, controller) in [
            (&["node", "ls"][..], true, true),
            (&["key", "stream", "ls"], true, true),
            (&["key", "ls"], true, true),
            (&["key", "token"], true, false),
            (&["config", "show"], true, false),
            (&["relay"], false, false),
        ] {
            let help = help(args);
            let shown = (help.contains("--output <"), help.contains("--controller <"));
            assert_eq!(shown, (output, controller), "{help}");
        }
        for line in [
            "longspan -o json --data-dir /d --controller x completion bash",
            "longspan completion bash -o json --data-dir /d --token-file x",
            "longspan config --data-dir /d schema -o json --controller x",
        ] {
            let context = try_parse(line.split(' ')).expect(line).context;
            assert_eq!(context.format, longspan_command::Format::Json, "{line}");
            assert_eq!(context.given_data_dir(), Some("/d".as_ref()), "{line}");
        }
    }

    #[test]
    fn errors_are_one_line() {
        let error = try_parse(["longspan", "nod", "ls"]).expect_err("refused");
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
            let failure = run(try_parse(line).expect("any arguments")).expect_err("none");
            assert!(failure.to_string().contains("no benchmarks"), "{failure}");
        }
    }
}
