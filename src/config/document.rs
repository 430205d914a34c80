//! A configuration as TOML, checked against the list of keys, with the values of environment variables and
//! options.

mod file;

use std::{
    collections::{BTreeMap, BTreeSet},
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
    keys::{self, Entry, Key, Kind, NETS, OPTIONAL_SECTIONS},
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
    /// The names in `[nets.NAME]`, from all sources.
    nets: BTreeSet<String>,
    sources: BTreeMap<String, Source>,
    /// The lines of the keys in the file.
    lines: file::Lines,
}

impl Document {
    /// Reads `file`, applies environment variables and then `sets` (each `key=value`), and checks everything
    /// against the keys of `role`. Without a role it is guessed from the file.
    pub fn load(file: &Path, role: Option<Role>, sets: &[String]) -> Outcome<Document> {
        let text = |(name, value): (OsString, OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Document::load_in(file, role, sets, &env::vars_os().filter_map(text).collect())
    }

    fn load_in(
        file: &Path,
        role: Option<Role>,
        sets: &[String],
        variables: &BTreeMap<String, String>,
    ) -> Outcome<Document> {
        let (table, lines) = file::read(file)?;
        let role = role.unwrap_or_else(|| guess_role(&table));
        let mut document = Document {
            file: file.to_owned(),
            role,
            table: Table::new(),
            nets: BTreeSet::new(),
            sources: BTreeMap::new(),
            lines,
        };
        document.add_file(table)?;
        for name in variables.keys().filter(|_| role != Role::Controller) {
            if let Some(net) = keys::net_of_variable(name) {
                let added = document.add_net(&net);
                added.map_err(|why| Failure::usage(format!("{name}: {why}")))?;
            }
        }
        for key in document.keys() {
            let name = keys::variable(&key.path);
            if let Some(text) = variables.get(&name) {
                let value = parse(&key, text)
                    .map_err(|why| Failure::usage(format!("{name}={text:?}: {why}")))?;
                document.set_value(&key.path, value, Source::Environment(name));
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
        let unknown = unknown.filter(|name| keys::net_of_variable(name).is_none());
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

    /// The keys of its role, with those of each of its nets.
    pub fn keys(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for key in keys::of(self.role) {
            let paths = match key.net_field() {
                Some(field) => {
                    let nets = self.nets.iter();
                    nets.map(|net| format!("{NETS}.{net}.{field}")).collect()
                }
                None => vec![key.path.to_owned()],
            };
            entries.extend(paths.into_iter().map(|path| Entry { path, key }));
        }
        entries
    }

    /// Fails for a value with which the role cannot work. Returns the errors of values that it can work in spite of.
    pub fn check_values(&self) -> Outcome<Vec<Failure>> {
        let mut tolerated = Vec::new();
        for Entry { path, key } in self.keys() {
            let Some(value) = self.get(&path) else {
                continue;
            };
            let failure = |why| self.failure_at(&path, format!("{path} = {value}: {why}"));
            match values::check(self.role, key.path, value) {
                Ok(()) => {}
                Err(Fault::Fatal(why)) => return Err(failure(why)),
                Err(Fault::Tolerated(why)) => tolerated.push(failure(why)),
            }
        }
        if !self.nets.is_empty() {
            self.check_nets(&self.parse()?)?;
        }
        Ok(tolerated)
    }

    /// Each net needs its own listen address, and on a relay an address that other nodes can dial.
    fn check_nets(&self, config: &super::Relay) -> Outcome {
        let mut earlier = vec![("quic.listen".to_owned(), config.quic.listen)];
        for (name, net) in &config.nets {
            let (path, listen) = (format!("{NETS}.{name}.listen"), net.listen);
            let failure = |why| Err(self.failure_at(&path, format!("{path} = {listen} {why}")));
            if let Some((other, at)) = earlier.iter().find(|(_, at)| values::overlap(*at, listen)) {
                return failure(format!(
                    "conflicts with {other} = {at}: each net needs its own port"
                ));
            }
            if self.role == Role::Relay && listen.ip().is_unspecified() && net.advertise.is_empty()
            {
                return failure(format!(
                    "is a wildcard, which other nodes cannot connect to; set {NETS}.{name}.advertise"
                ));
            }
            earlier.push((path, listen));
        }
        Ok(())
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
    pub fn value(&self, key: &Entry) -> (Option<String>, Source) {
        match self.get(&key.path) {
            Some(value) => {
                let source = self.sources.get(&key.path).cloned();
                (Some(show(value)), source.unwrap_or(Source::File))
            }
            None => (key.default.map(str::to_owned), Source::Default),
        }
    }

    pub fn changes(&self, other: &Document) -> Vec<Entry> {
        let mut keys = self.keys();
        keys.extend(
            other
                .keys()
                .into_iter()
                .filter(|key| self.find(&key.path).is_none()),
        );
        keys.retain(|key| self.value(key).0 != other.value(key).0);
        keys
    }

    fn find(&self, path: &str) -> Option<Entry> {
        self.keys().into_iter().find(|key| key.path == path)
    }

    fn get(&self, path: &str) -> Option<&Value> {
        let mut names = path.split('.');
        let section = self.table.get(names.next()?)?;
        names.try_fold(section, |table, name| table.get(name))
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
            self.table.insert(section.clone(), Table::new().into());
            match section.as_str() {
                NETS => self.add_nets(content)?,
                _ => self.add_section(&section, content)?,
            }
        }
        Ok(())
    }

    fn add_nets(&mut self, nets: Table) -> Outcome {
        for (net, content) in nets {
            let section = format!("{NETS}.{net}");
            let Value::Table(content) = content else {
                let why = format!("{section}: each net needs a section [{NETS}.NAME]");
                return Err(self.failure_at(&section, why));
            };
            let added = self.add_net(&net);
            added.map_err(|why| self.failure_at(&section, format!("[{section}]: {why}")))?;
            self.add_section(&section, content)?;
        }
        Ok(())
    }

    fn add_net(&mut self, net: &str) -> Result<(), String> {
        self.nets.insert(net.to_owned());
        values::check_net(net, self.nets.len())
    }

    fn add_section(&mut self, section: &str, content: Table) -> Outcome {
        for (name, value) in content {
            let value = trim_texts(value);
            let path = format!("{section}.{name}");
            let key = self.find(&path).ok_or_else(|| self.unknown(&path))?;
            check(&key, &value).map_err(|why| {
                let value = match key.kind {
                    Kind::Secret => "…".to_owned(),
                    _ => value.to_string(),
                };
                self.failure_at(&path, format!("{path} = {value}: {why}"))
            })?;
            self.set_value(&path, value, Source::File);
        }
        Ok(())
    }

    fn apply_flag(&mut self, flag: &str) -> Outcome {
        let failure = |why: String| Failure::usage(format!("--set {flag:?}: {why}"));
        let Some((path, text)) = flag.split_once('=') else {
            return Err(failure("expected section.key=value".to_owned()));
        };
        if let [NETS, net, _] = path.split('.').collect::<Vec<_>>()[..] {
            self.add_net(net).map_err(failure)?;
        }
        let key = self.find(path).ok_or_else(|| self.unknown(path))?;
        self.set_value(path, parse(&key, text).map_err(failure)?, Source::Flag);
        Ok(())
    }

    fn set_value(&mut self, path: &str, value: Value, source: Source) {
        let Some((sections, name)) = path.rsplit_once('.') else {
            return;
        };
        let section = sections
            .split('.')
            .try_fold(&mut self.table, |table, name| {
                table
                    .entry(name)
                    .or_insert_with(|| Table::new().into())
                    .as_table_mut()
            });
        if let Some(section) = section {
            section.insert(name.to_owned(), value);
        }
        self.sources.insert(path.to_owned(), source);
    }

    fn check_required(&self) -> Outcome {
        for key in self.keys().iter().filter(|key| key.required) {
            let optional = OPTIONAL_SECTIONS.contains(&(key.section(), self.role));
            if optional && !self.table.contains_key(key.section()) {
                continue;
            }
            if self.get(&key.path).is_none() {
                return Err(self.failure(format!(
                    "{} is missing ({}); set it in this file or as {}",
                    key.path,
                    key.doc,
                    keys::variable(&key.path)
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
            self.set_value(key.path, Value::String(path), Source::File);
        }
    }

    fn unknown(&self, path: &str) -> Failure {
        let keys = self.keys();
        let paths = keys.iter().map(|key| key.path.as_str());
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
                .is_some_and(|text| values::split_address(text).is_some())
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
