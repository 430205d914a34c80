//! The command line.

mod access_tokens;
mod api_tokens;
mod audit;
mod auth_webhooks;
mod backbone_version;
mod bookings;
mod capacity;
mod cdn;
mod changes;
mod class_quality;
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
mod links;
mod messages;
mod node_status;
mod nodes;
mod on_time;
mod overrides;
mod pages;
mod participants;
mod printable;
mod problem_webhook;
pub mod problems;
mod recordings;
mod recovery;
mod report;
mod restreams;
mod retire;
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
use futures_util::future::LocalBoxFuture;
use longspan_command::{Context, Failure, Outcome, Role, block_on, lab, output};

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
    Report(report::Options),
    Version(backbone_version::Options),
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
    /// Book classes, list them with their attendance, and set how long they are kept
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
    /// Have edges ask your application whether a user may publish, play or join
    #[command(subcommand)]
    AuthWebhook(auth_webhooks::Verb),
    /// Have the leader announce problems to your chat or pager
    #[command(subcommand)]
    ProblemWebhook(problem_webhook::Verb),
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
    /// Inject faults into the emulated network of `up` or of a lab
    #[command(subcommand)]
    Lab(lab::Verb),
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
    let asynchronous: LocalBoxFuture<Outcome> = match cli.verb {
        Verb::Up(options) => return up::run(&options, context),
        Verb::Init(init) => return join::init::run(&init, context),
        Verb::Token(verb) => Box::pin(tokens::run(verb, context)),
        Verb::Join(join) => return join::run(&join, context),
        Verb::Controller(options) => return role::run(Role::Controller, &options),
        Verb::Relay(options) => return role::run(Role::Relay, &options),
        Verb::Edge(options) => return role::run(Role::Edge, &options),
        Verb::Capacity(options) => Box::pin(capacity::run(options, context)),
        Verb::Status(options) => Box::pin(status::run(options, context)),
        Verb::Report(options) => Box::pin(report::run(options, context)),
        Verb::Version(options) => Box::pin(backbone_version::run(options, context)),
        Verb::Events(options) => Box::pin(events::run(options, context)),
        Verb::Tariff(verb) => Box::pin(tariffs::run(verb, context)),
        Verb::Usage(options) => Box::pin(usage::run(options, context)),
        Verb::Node(verb) => Box::pin(nodes::run(verb, context)),
        Verb::Link(verb) => Box::pin(links::run(verb, context)),
        Verb::Room(verb) => Box::pin(rooms::run(verb, context)),
        Verb::Tenant(verb) => Box::pin(tenants::run(verb, context)),
        Verb::Participant(verb) => Box::pin(participants::run(verb, context)),
        Verb::Erasure(verb) => Box::pin(erasures::run(verb, context)),
        Verb::Stream(verb) => Box::pin(streams::run(verb, context)),
        Verb::Message(verb) => Box::pin(messages::run(verb, context)),
        Verb::Recording(verb) => Box::pin(recordings::run(verb, context)),
        Verb::Deck(verb) => Box::pin(decks::run(verb, context)),
        Verb::Restream(verb) => Box::pin(restreams::run(verb, context)),
        Verb::Cdn(verb) => Box::pin(cdn::run(verb, context)),
        Verb::Webhook(verb) => Box::pin(webhooks::run(verb, context)),
        Verb::ProblemWebhook(verb) => Box::pin(problem_webhook::run(verb, context)),
        Verb::AuthWebhook(verb) => Box::pin(auth_webhooks::run(verb, context)),
        Verb::ApiToken(verb) => Box::pin(api_tokens::run(verb, context)),
        Verb::Route(verb) => Box::pin(routes::run(verb, context)),
        Verb::Override(verb) => Box::pin(overrides::run(verb, context)),
        Verb::Audit(verb) => Box::pin(audit::run(verb, context)),
        Verb::Class(verb) => Box::pin(classes::run(verb, context)),
        Verb::Store(verb) => Box::pin(recovery::store(verb, context)),
        Verb::Database(verb) => Box::pin(database::run(verb, context)),
        Verb::Netcheck(netcheck) => {
            Box::pin(async move { netcheck::run(&netcheck, context).await })
        }
        Verb::Top(top) => Box::pin(async move { top::run(&top, context).await }),
        Verb::Key(verb) => Box::pin(keys::run(verb, context)),
        Verb::Lab(verb) => Box::pin(lab::run(verb, context)),
        Verb::Config(verb) => Box::pin(configs::run(verb, context)),
        Verb::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command(), "longspan", &mut script);
            return output::print(&String::from_utf8_lossy(&script));
        }
        Verb::Manual { folder } => {
            return clap_mangen::generate_to(command(), &folder)
                .map_err(|error| Failure::failed(format!("{}: {error}", folder.display())));
        }
    };
    block_on(asynchronous)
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
}
