//! Reads the `--help` of every command.

use longspan_tests::process::stdout_of;

use crate::kit::command::longspan;

/// The help of one command.
#[derive(Default)]
pub struct Help {
    /// With the commands above it: `longspan node ls`.
    pub name: String,
    /// The lines before the usage.
    pub about: Vec<String>,
    pub usage: String,
    pub commands: Vec<Entry>,
    pub arguments: Vec<Entry>,
    pub options: Vec<Entry>,
}

/// A subcommand, an argument or an option.
pub struct Entry {
    /// Such as `ls`, `<ROOM>` or `-o, --output <FORMAT>`.
    pub syntax: String,
    /// Trimmed lines.
    pub description: Vec<String>,
}

/// The help of all commands, each before its subcommands.
pub fn all() -> Vec<Help> {
    walk("longspan")
}

fn walk(name: &str) -> Vec<Help> {
    let args: Vec<&str> = name.split(' ').skip(1).chain(["--help"]).collect();
    let output = stdout_of(longspan(&args).env_remove("COLUMNS"));
    let help = Help::read(name, &output);
    let below = help.commands.iter();
    let below = below.flat_map(|command| walk(&format!("{name} {}", command.syntax)));
    let mut all: Vec<Help> = below.collect();
    all.insert(0, help);
    all
}

impl Help {
    /// Reads clap's layout: sections under a heading, their entries indented by 2 (by 6 for an option without a short
    /// name), and descriptions indented further.
    pub fn read(name: &str, text: &str) -> Help {
        let (about, rest) = text.split_once("Usage: ").expect("a usage");
        let (usage, rest) = rest.split_once("\n\n").expect("sections");
        let mut help = Help {
            name: name.to_owned(),
            about: about.trim().lines().map(str::to_owned).collect(),
            usage: usage.lines().map(str::trim).collect::<Vec<_>>().join("\n"),
            ..Help::default()
        };
        let mut section = "";
        for line in rest.lines() {
            let text = line.trim();
            let indent = line.len() - line.trim_start().len();
            let entries = match section {
                "Commands" => &mut help.commands,
                "Arguments" => &mut help.arguments,
                _ => &mut help.options,
            };
            if let (0, Some(heading)) = (indent, line.strip_suffix(':')) {
                section = heading;
            } else if indent == 2 || (indent == 6 && text.starts_with("--")) {
                // Where all descriptions are short, they start on their entry's line.
                let (syntax, description) = text.split_once("  ").unwrap_or((text, ""));
                entries.push(Entry {
                    syntax: syntax.to_owned(),
                    description: vec![description.trim_start().to_owned()],
                });
            } else if let Some(entry) = entries.last_mut() {
                entry.description.push(text.to_owned());
            }
        }
        help.commands.retain(|command| command.syntax != "help");
        help
    }
}
