//! docs/reference/cli.md, from the `--help` of every command.

use std::fmt::Write;

use crate::cli::help::{self, Entry, Help};

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from `longspan --help` by tests/tests/reference/cli.rs. Do not edit. -->

Every command has `--help`. The options under `longspan` are global, and are not repeated for each command.
[Inspect and control a backbone](../operator/operations.md) shows how to connect to a controller, and lists the exit codes.
";

#[test]
fn the_cli_reference_is_up_to_date() {
    let commands = help::all();
    let mut page = INTRODUCTION.to_owned();
    for command in &commands {
        describe(command, &commands, &mut page);
    }
    super::check("docs/reference/cli.md", &page);
}

fn describe(command: &Help, all: &[Help], page: &mut String) {
    let Help { name, usage, .. } = command;
    let level = "#".repeat(name.split(' ').count().max(2));
    let about = escape(&command.about.join("\n"));
    let _ = writeln!(page, "\n{level} {name}\n\n{about}\n\n```text\n{usage}\n```");

    let code = |entry: &Entry| format!("`{}`", entry.syntax);
    table(page, "Command", &command.commands, |subcommand| {
        let name = format!("{name} {}", subcommand.syntax);
        format!("[{}](#{})", code(subcommand), name.replace(' ', "-"))
    });
    table(page, "Argument", &command.arguments, code);
    let root = &all[0];
    let is_global = |option: &Entry| {
        let mut globals = root.options.iter();
        *name != root.name && globals.any(|global| global.syntax == option.syntax)
    };
    let options = command.options.iter().filter(|option| !is_global(option));
    table(page, "Option", options, code);
}

/// Writes nothing if there are no entries.
fn table<'a>(
    page: &mut String,
    heading: &str,
    entries: impl IntoIterator<Item = &'a Entry>,
    label: impl Fn(&Entry) -> String,
) {
    for (index, entry) in entries.into_iter().enumerate() {
        if index == 0 {
            let _ = writeln!(page, "\n| {heading} | Description |\n|---|---|");
        }
        let cells = [label(entry), cell(&entry.description)];
        let [label, description] = cells.map(|cell| cell.replace('|', "\\|"));
        let _ = writeln!(page, "| {label} | {description} |");
    }
}

/// Joins wrapped lines. Paragraphs and the items of a list keep their own lines.
fn cell(lines: &[String]) -> String {
    let text = escape(lines.join("\n").trim());
    let text = text.replace("\n\n", "<br>").replace("\n- ", "<br>- ");
    let words: Vec<&str> = text.split_whitespace().collect();
    // clap appends a variable's current value, which is empty here.
    words.join(" ").replace("=]", "]")
}

/// Escapes what Markdown would take for HTML or emphasis, except in code spans.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(index, part)| match index % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}
