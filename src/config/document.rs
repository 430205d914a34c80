//! A configuration as TOML, checked against the list of keys, with the values of environment variables and
//! options.

mod file;

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use longspan_command::{Failure, Outcome, Role, failure::hint};
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::{
    keys::{self, Key, Kind, OPTIONAL_SECTIONS},
    values::{self, Fault},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Default,
    File,
    /// The environment variable with this name.
    Environment(String),
    /// `--apply_flag`.
    Flag,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::File => f.write_str("file"),
            Source::Environment(variable) => f.write_str(variable),
            Source::Flag => f.write_str("--set"),
        }
    }
}

/// A checked configuration.
#[derive(Debug, Clone)]
pub struct Document {
    file: PathBuf,
    role: Role,
    table: Table,
    sources: BTreeMap<&'static str, Source>,
    /// The lines of the keys in the file.
    lines: file::Lines,
}

impl Document {
    /// Reads `file`, applies environment variables and then `sets` (each `key=value`), and checks everything
    /// against the keys of `role`. Without a role it is guessed from the file.
    pub fn load(file: &Path, role: Option<Role>, sets: &[String]) -> Outcome<Document> {
        Document::load_in(file, role, sets, |variable| env::var(variable).ok())
    }

    fn load_in(
        file: &Path,
        role: Option<Role>,
        sets: &[String],
        variable: impl Fn(&str) -> Option<String>,
    ) -> Outcome<Document> {
        let (table, lines) = file::read(file)?;
        let role = role.unwrap_or_else(|| guess_role(&table));
        let mut document = Document {
            file: file.to_owned(),
            role,
            table: Table::new(),
            sources: BTreeMap::new(),
            lines,
        };
        document.add_file(table)?;
        for key in keys::of(role) {
            let name = key.variable();
            if let Some(text) = variable(&name) {
                let value = parse(key, &text)
                    .map_err(|why| Failure::usage(format!("{name}={text:?}: {why}")))?;
                document.set_value(key, value, Source::Environment(name));
            }
        }
        for flag in sets {
            document.apply_flag(flag)?;
        }
        document.check_required()?;
        document.resolve_paths();
        Ok(document)
    }

    /// Warnings about environment variables that look like a misspelt key. Others may belong to anything.
    pub fn misspelt(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<String> {
        let known: Vec<String> = keys::KEYS.iter().map(Key::variable).collect();
        let names = variables.filter_map(|(name, _)| name.into_string().ok());
        let unknown = names.filter(|name| name.starts_with("LONGSPAN_") && !known.contains(name));
        let warn = |name: String| {
            let near = known
                .iter()
                .find(|it| strsim::damerau_levenshtein(it, &name) <= 2)?;
            Some(format!(
                "the environment variable {name} is ignored (did you mean {near}?)"
            ))
        };
        unknown.filter_map(warn).collect()
    }

    pub fn role(&self) -> Role {
        self.role
    }

    /// Fails for a value with which the role cannot work. Returns the errors of values that it can work in spite of.
    pub fn check_values(&self) -> Outcome<Vec<Failure>> {
        let mut tolerated = Vec::new();
        for key in keys::of(self.role) {
            let Some(value) = self.get(key.path) else {
                continue;
            };
            let failure = |why| self.failure_at(key.path, format!("{} = {value}: {why}", key.path));
            match values::check(self.role, key.path, value) {
                Ok(()) => {}
                Err(Fault::Fatal(why)) => return Err(failure(why)),
                Err(Fault::Tolerated(why)) => tolerated.push(failure(why)),
            }
        }
        Ok(tolerated)
    }

    /// Converts the document into the configuration of its role.
    pub fn parse<T: DeserializeOwned>(&self) -> Outcome<T> {
        let table = || Value::Table(self.table.clone());
        table().try_into().map_err(|error: toml::de::Error| {
            // For edges serde loses the path of a key, as the keys of relays are flattened. So we parse those
            // keys again.
            let of_node = match self.role {
                Role::Edge => table().try_into::<super::Relay>().err(),
                _ => None,
            };
            // The last line of the message has the path: "in `node.id`".
            let error = of_node.unwrap_or(error).to_string().replace('\n', " ");
            let key = keys::of(self.role).find(|key| error.contains(&format!("`{}`", key.path)));
            self.failure_at(key.map_or("", |key| key.path), error.trim())
        })
    }

    /// The value of a key as text, and its source.
    pub fn value(&self, key: &Key) -> (Option<String>, Source) {
        match self.get(key.path) {
            Some(value) => {
                let source = self.sources.get(key.path).cloned();
                (Some(show(value)), source.unwrap_or(Source::File))
            }
            None => (key.default.map(str::to_owned), Source::Default),
        }
    }

    pub fn changes(&self, other: &Document) -> Vec<&'static Key> {
        keys::of(self.role)
            .filter(|key| self.value(key).0 != other.value(key).0)
            .collect()
    }

    fn get(&self, path: &str) -> Option<&Value> {
        let (section, name) = path.split_once('.')?;
        self.table.get(section)?.as_table()?.get(name)
    }

    /// Adds the content of the file. Checks each key and the type of its value.
    fn add_file(&mut self, table: Table) -> Outcome {
        for (section, content) in table {
            let Value::Table(content) = content else {
                return Err(self.unknown(&section));
            };
            if !keys::of(self.role).any(|key| key.section() == section) {
                return Err(self.unknown(&section));
            }
            if content.is_empty() {
                self.table.insert(section, Value::Table(Table::new()));
                continue;
            }
            for (name, value) in content {
                let value = trim_texts(value);
                let path = format!("{section}.{name}");
                let Some(key) = keys::of(self.role).find(|key| key.path == path) else {
                    return Err(self.unknown(&path));
                };
                check(key, &value).map_err(|why| {
                    let value = match key.kind {
                        Kind::Secret => "…".to_owned(),
                        _ => value.to_string(),
                    };
                    self.failure_at(&path, format!("{path} = {value}: {why}"))
                })?;
                self.set_value(key, value, Source::File);
            }
        }
        Ok(())
    }

    fn apply_flag(&mut self, flag: &str) -> Outcome {
        let Some((path, text)) = flag.split_once('=') else {
            return Err(Failure::usage(format!(
                "--set {flag:?}: expected section.key=value"
            )));
        };
        let Some(key) = keys::of(self.role).find(|key| key.path == path) else {
            return Err(self.unknown(path));
        };
        let value =
            parse(key, text).map_err(|why| Failure::usage(format!("--set {flag:?}: {why}")))?;
        self.set_value(key, value, Source::Flag);
        Ok(())
    }

    fn set_value(&mut self, key: &Key, value: Value, source: Source) {
        let Some((section, name)) = key.path.split_once('.') else {
            return;
        };
        let section = self
            .table
            .entry(section)
            .or_insert_with(|| Value::Table(Table::new()));
        if let Value::Table(section) = section {
            section.insert(name.to_owned(), value);
        }
        self.sources.insert(key.path, source);
    }

    fn check_required(&self) -> Outcome {
        for key in keys::of(self.role).filter(|key| key.required) {
            let optional = OPTIONAL_SECTIONS.contains(&(key.section(), self.role));
            if optional && !self.table.contains_key(key.section()) {
                continue;
            }
            if self.get(key.path).is_none() {
                return Err(self.failure(format!(
                    "{} is missing ({}); set it in this file or as {}",
                    key.path,
                    key.doc,
                    key.variable()
                )));
            }
        }
        Ok(())
    }

    /// Paths in the file are relative to its folder. Others are relative to the working directory.
    fn resolve_paths(&mut self) {
        let folder = self.file.parent().unwrap_or(Path::new("")).to_owned();
        for key in keys::of(self.role).filter(|key| key.kind == Kind::Path) {
            if self.sources.get(key.path) != Some(&Source::File) {
                continue;
            }
            let Some(Value::String(path)) = self.get(key.path) else {
                continue;
            };
            let path = folder.join(path).to_string_lossy().into_owned();
            self.set_value(key, Value::String(path), Source::File);
        }
    }

    fn unknown(&self, path: &str) -> Failure {
        let paths = keys::of(self.role).map(|key| key.path);
        let sections = keys::of(self.role).map(Key::section);
        let hint = if path.contains('.') {
            // The right name in a wrong section is a more likely mistake than a similar section.
            let name = path.rsplit('.').next().unwrap_or(path);
            let same = paths.clone().find(|known| {
                known
                    .split_once('.')
                    .is_some_and(|(_, known)| known == name)
            });
            match same {
                Some(same) => format!(" (did you mean {same}?)"),
                None => hint(path, paths),
            }
        } else {
            hint(path, sections)
        };
        let why = format!(
            "unknown key {path}{hint}; `longspan config schema --role {}` lists all keys",
            self.role
        );
        self.failure_at(path, why)
    }

    /// An error that names the source of the value at `path`: the line of the file, the variable or `--set`.
    fn failure_at(&self, path: &str, why: impl fmt::Display) -> Failure {
        match (self.sources.get(path), self.lines.get(path)) {
            (Some(source @ (Source::Environment(_) | Source::Flag)), _) => {
                Failure::usage(format!("{source}: {why}"))
            }
            (_, Some(line)) => {
                Failure::usage(format!("{}, line {line}: {why}", self.file.display()))
            }
            _ => self.failure(why),
        }
    }

    fn failure(&self, why: impl fmt::Display) -> Failure {
        Failure::usage(format!("{}: {why}", self.file.display()))
    }
}

fn guess_role(table: &Table) -> Role {
    if table.contains_key("store") {
        Role::Controller
    } else if ["http", "rtmp", "auth", "sample"]
        .iter()
        .any(|section| table.contains_key(*section))
    {
        Role::Edge
    } else {
        Role::Relay
    }
}

/// Checks the type of a value. The error names the right type.
fn check(key: &Key, value: &Value) -> Result<(), String> {
    let fits = match (key.kind, value) {
        (Kind::Text | Kind::Secret | Kind::Path, Value::String(text)) => !text.is_empty(),
        (Kind::Address, Value::String(text)) => text.parse::<SocketAddr>().is_ok(),
        (Kind::Addresses, Value::Array(items)) => items.iter().all(|item| {
            item.as_str()
                .is_some_and(|text| text.parse::<SocketAddr>().is_ok())
        }),
        (Kind::Texts, Value::Array(items)) => {
            !items.is_empty() && items.iter().all(|item| item.is_str())
        }
        (Kind::Number, Value::Integer(_) | Value::Float(_)) => true,
        (Kind::Flag, Value::Boolean(_)) => true,
        _ => false,
    };
    let expected = key.kind.name();
    match (key.kind, value) {
        _ if fits => Ok(()),
        (Kind::Number | Kind::Flag, Value::String(text)) if parse_plain(key, text).is_some() => {
            Err(format!("expected {expected}, without quotes"))
        }
        (Kind::Texts | Kind::Addresses, Value::String(_)) => {
            Err(format!("expected {expected}, in square brackets"))
        }
        _ => Err(format!("expected {expected}")),
    }
}

/// Removes blanks around texts, which are never intended and hard to see.
fn trim_texts(value: Value) -> Value {
    match value {
        Value::String(text) => Value::String(text.trim().to_owned()),
        Value::Array(items) => Value::Array(items.into_iter().map(trim_texts).collect()),
        other => other,
    }
}

/// Parses the value of a variable or of `--set`. Lists are separated by commas. Quotes and a list's brackets are
/// accepted: they are copied from TOML, and `docker --env-file` keeps them.
fn parse(key: &Key, text: &str) -> Result<Value, String> {
    // Files with variables that were saved on Windows have `\r` at the end of each value.
    let text = text.trim();
    let quotes_belong_to_it = match key.kind {
        Kind::Secret => true,
        Kind::Path => Path::new(text).exists(),
        _ => matches!(key.path, "store.user" | "store.prefix"),
    };
    let text = if quotes_belong_to_it {
        text
    } else {
        unquote(text)
    };
    let value = match key.kind {
        Kind::Addresses | Kind::Texts => {
            // An IPv6 address starts with a bracket too, but ends with its port.
            let items = enclosed(text, '[', ']').unwrap_or(text).split(',');
            let items = items.map(unquote).filter(|item| !item.is_empty());
            Value::Array(items.map(Value::from).collect())
        }
        _ => parse_plain(key, text).unwrap_or_else(|| text.into()),
    };
    check(key, &value).map(|()| value)
}

/// The number or flag in a text, if the key takes one.
fn parse_plain(key: &Key, text: &str) -> Option<Value> {
    match key.kind {
        Kind::Number => text.parse().ok().map(Value::Float),
        Kind::Flag => text.parse().ok().map(Value::Boolean),
        _ => None,
    }
}

/// Removes blanks and one pair of quotes around a whole text.
fn unquote(text: &str) -> &str {
    let text = text.trim();
    let inside = |quote| enclosed(text, quote, quote).filter(|it| !it.contains(quote));
    inside('"').or_else(|| inside('\'')).unwrap_or(text).trim()
}

fn enclosed(text: &str, open: char, close: char) -> Option<&str> {
    text.strip_prefix(open)?.strip_suffix(close)
}

fn show(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(show).collect();
            items.join(", ")
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
