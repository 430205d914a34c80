//! Reads a configuration file, and finds the line of each key.

use std::{collections::BTreeMap, fmt, fs, path::Path};

use longspan_command::{Failure, Outcome, text_file};
use longspan_proto::text;
use toml::{
    Table,
    de::{DeTable, DeValue},
};

/// Largest accepted file, in bytes. A larger one is not a configuration.
const MAX_FILE: u64 = 1 << 20;

/// Line numbers from 1, by the path of each section and key.
pub type Lines = BTreeMap<String, usize>;

pub fn read(file: &Path) -> Outcome<(Table, Lines)> {
    let failure = |why: &dyn fmt::Display| {
        Failure::usage(format!(
            "cannot read the configuration {}: {why}",
            file.display()
        ))
    };
    let size = fs::metadata(file).map_err(|error| failure(&error))?.len();
    if size > MAX_FILE {
        return Err(failure(&format!(
            "it has {size} bytes; the limit is {MAX_FILE}"
        )));
    }
    let text = text_file::read(file).map_err(|error| failure(&error))?;
    parse(&text).map_err(|error| {
        let why = text::explain(&text, error.span(), error.message());
        Failure::usage(format!("{}, {why}", file.display()))
    })
}

fn parse(text: &str) -> Result<(Table, Lines), toml::de::Error> {
    let mut lines = Lines::new();
    add_lines(&mut lines, text, "", DeTable::parse(text)?.get_ref());
    Ok((text.parse()?, lines))
}

fn add_lines(lines: &mut Lines, text: &str, prefix: &str, table: &DeTable<'_>) {
    for (name, content) in table {
        let path = format!("{prefix}{}", name.get_ref());
        if let DeValue::Table(content) = content.get_ref() {
            add_lines(lines, text, &format!("{path}."), content);
        }
        lines.insert(path, text::line_of(text, name.span().start));
    }
}
