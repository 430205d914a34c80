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

/// Line numbers from 1, by section and by `section.name`.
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
    for (section, content) in DeTable::parse(text)?.get_ref() {
        lines.insert(
            section.get_ref().to_string(),
            text::line_of(text, section.span().start),
        );
        let DeValue::Table(content) = content.get_ref() else {
            continue;
        };
        for name in content.keys() {
            lines.insert(
                format!("{}.{}", section.get_ref(), name.get_ref()),
                text::line_of(text, name.span().start),
            );
        }
    }
    Ok((text.parse()?, lines))
}
