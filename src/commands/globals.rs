//! Hides global options from the help of commands that ignore them. They are still accepted everywhere.

use clap::Command;

const OUTPUT: &str = "format";
const DATA_DIR: &str = "data_dir";
const ALL: [&str; 5] = [OUTPUT, "controller", "ca_file", "token_file", DATA_DIR];

/// The global options that a command and its subcommands use, if not all of them.
fn used_by(command: &str) -> Option<&'static [&'static str]> {
    Some(match command {
        "controller" | "relay" | "edge" | "completion" | "manual" => &[],
        "config" => &[OUTPUT],
        "init" | "join" => &[DATA_DIR],
        "up" | "lab" | "key token" | "node status" => &[OUTPUT, DATA_DIR],
        _ => return None,
    })
}

pub fn hide_unused(root: Command) -> Command {
    let globals = root
        .get_arguments()
        .filter(|arg| ALL.contains(&arg.get_id().as_str()));
    let globals: Vec<_> = globals.cloned().collect();
    root.mut_subcommands(|command| hide_below("", command, &globals))
}

fn hide_below(parent: &str, command: Command, globals: &[clap::Arg]) -> Command {
    let name = format!("{parent} {}", command.get_name());
    let Some(used) = used_by(name.trim_start()) else {
        return command.mut_subcommands(|command| hide_below(&name, command, globals));
    };
    // clap passes a global option down only to subcommands that have none with its ID.
    let unused = globals
        .iter()
        .filter(|arg| !used.contains(&arg.get_id().as_str()));
    command.args(unused.map(|arg| arg.clone().hide(true)))
}
