//! Every command and flag, as `--help` tells them, and every configuration key.

use serde_json::Value;

use super::list::{List, Names};
use crate::cli::longspan;

#[test]
fn every_listed_command_and_flag_is_there() {
    let mut commands = Vec::new();
    walk("longspan", &mut commands);
    // Global options are listed once. Commands that ignore them accept them without showing them.
    let common = commands[0].options.clone();
    let mut found: Names = common.iter().map(|it| format!("longspan {it}")).collect();
    for Help { name, options, .. } in &commands {
        found.insert(name.clone());
        let own = options.difference(&common);
        found.extend(own.map(|option| format!("{name} {option}")));
    }
    let compared = List::open("commands.txt").compare(&found);
    compared.unwrap_or_else(|gone| panic!("{gone}"));
}

#[test]
fn every_listed_configuration_key_is_there() {
    let keys: Vec<Value> =
        serde_json::from_str(&run(&["config", "schema", "-o", "json"])).expect("JSON");
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let mut found = Names::new();
    for key in &keys {
        let (name, variable) = (text(&key["key"]), text(&key["variable"]));
        let roles = key["roles"].as_array().expect("roles").iter().map(text);
        found.extend(roles.map(|role| format!("{role} {name} {variable}")));
    }
    let compared = List::open("configuration.txt").compare(&found);
    compared.unwrap_or_else(|gone| panic!("{gone}"));
}

fn run(args: &[&str]) -> String {
    let output = longspan(args).output().expect("longspan runs");
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// What a command's help says.
#[derive(Default)]
struct Help {
    name: String,
    commands: Vec<String>,
    /// Flags, arguments, and what they take.
    options: Names,
}

/// Reads the help of a command and of all below it.
fn walk(name: &str, into: &mut Vec<Help>) {
    let args: Vec<&str> = name.split(' ').skip(1).chain(["--help"]).collect();
    let help = Help::read(name, &run(&args));
    let below = help.commands.clone();
    into.push(help);
    for command in below {
        walk(&format!("{name} {command}"), into);
    }
}

impl Help {
    /// Reads clap's layout: sections under a heading, their entries indented by 2 (by 6 for an option without a short
    /// name), what is said of them further.
    fn read(name: &str, text: &str) -> Help {
        let mut help = Help {
            name: name.to_owned(),
            ..Help::default()
        };
        let lines = text.lines().skip_while(|line| !line.starts_with("Usage:"));
        let mut section = "";
        let mut entries: Vec<(String, Vec<&str>)> = Vec::new();
        let mut arguments = 0;
        for line in lines.skip(1) {
            let said = line.trim_start();
            let indent = line.len() - said.len();
            // Where all descriptions are short, they start on their entry's line.
            let (said, description) = match said.split_once("  ") {
                Some((entry, description)) if indent <= 6 => {
                    (entry, vec![description.trim_start()])
                }
                _ => (said, Vec::new()),
            };
            if let (0, Some(heading)) = (indent, line.strip_suffix(':')) {
                section = heading;
            } else if section == "Commands" {
                let command = said.split(' ').next().filter(|_| indent == 2);
                help.commands
                    .extend(command.filter(|it| *it != "help").map(str::to_owned));
            } else if section == "Arguments" && indent == 2 {
                arguments += 1;
                let argument = said.trim_matches(['[', ']', '<', '>', '.']);
                entries.push((format!("{arguments}:{argument}"), description));
            } else if said.starts_with('-') && matches!(indent, 2 | 6) {
                let (short, long) = match said.split_once(", ") {
                    Some((short, long)) => (Some(short), long),
                    None => (None, said),
                };
                help.options.extend(short.map(str::to_owned));
                // The name of what it takes is for people.
                let flag = match long.split_once(' ') {
                    Some((flag, _)) => format!("{flag} VALUE"),
                    None => long.to_owned(),
                };
                entries.push((flag, description));
            } else if let Some((_, more)) = entries.last_mut() {
                more.push(said);
            }
        }
        for (entry, more) in entries {
            let flag = entry.trim_end_matches(" VALUE");
            let takes = taken(&more).into_iter();
            help.options.extend(takes.map(|it| format!("{flag} {it}")));
            help.options.insert(entry);
        }
        help
    }
}

/// The values that an option's description names, and the environment's variable.
fn taken(description: &[&str]) -> Vec<String> {
    let bullets = description
        .iter()
        .skip_while(|line| **line != "Possible values:")
        .filter_map(|line| Some(line.strip_prefix("- ")?.split(':').next()?.to_owned()));
    let text = description.join(" ");
    let bracket = |opening: &str| {
        let (_, rest) = text.split_once(opening)?;
        Some(rest.split(']').next()?.to_owned())
    };
    let values = bracket("[possible values: ").unwrap_or_default();
    let variable = bracket("[env: ").and_then(|it| Some(format!("${}", it.split('=').next()?)));
    let values = values.split(", ").filter(|value| !value.is_empty());
    bullets
        .chain(values.map(str::to_owned))
        .chain(variable)
        .collect()
}
