//! Every command and flag, as `--help` lists them, and every configuration key.

use longspan_tests::process::stdout_of;
use serde_json::Value;

use super::list::{List, Names};
use crate::{
    cli::help::{self, Help},
    kit::command::longspan,
};

#[test]
fn every_listed_command_and_flag_is_there() {
    let commands = help::all();
    // Global options are listed once. Commands that ignore them accept them without showing them.
    let common = options(&commands[0]);
    let global = common.iter().map(|option| format!("longspan {option}"));
    let mut found: Names = global.collect();
    for command in &commands {
        let (name, options) = (&command.name, options(command));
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
    stdout_of(&mut longspan(args))
}

/// A command's flags and arguments, and the values that they take.
fn options(help: &Help) -> Names {
    let mut names = Names::new();
    let mut add = |name: &str, value: &str, description: &[String]| {
        names.insert(format!("{name}{value}"));
        let values = taken(description).into_iter();
        names.extend(values.map(|value| format!("{name} {value}")));
    };
    for (position, argument) in (1..).zip(&help.arguments) {
        let name = argument.syntax.trim_matches(['[', ']', '<', '>', '.']);
        add(&format!("{position}:{name}"), "", &argument.description);
    }
    for option in &help.options {
        let mut long = option.syntax.as_str();
        if let Some((short, rest)) = long.split_once(", ") {
            add(short, "", &[]);
            long = rest;
        }
        // The name of the value is only for people.
        match long.split_once(' ') {
            Some((flag, _)) => add(flag, " VALUE", &option.description),
            None => add(long, "", &option.description),
        }
    }
    names
}

/// The values that an option's description names, and the environment's variable.
fn taken(description: &[String]) -> Vec<String> {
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
