//! What the TypeScript client exports, according to the declarations that `dev/web` builds.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

use super::list::{List, Names};
use crate::structure::root;

/// Exported names with their public members.
type Exports = BTreeMap<String, Names>;

#[test]
fn every_listed_export_of_the_client_is_there() {
    let folder = root().join("web/client");
    let package = fs::read_to_string(folder.join("package.json")).expect("package.json");
    let package: Value = serde_json::from_str(&package).expect("JSON");
    let name = package["name"].as_str().expect("a name");
    let mut found = Names::new();
    for (path, files) in package["exports"].as_object().expect("exports") {
        let module = format!("{name}{}", path.trim_start_matches('.'));
        let types = files["types"].as_str().expect("declarations");
        for (export, members) in exports(&folder.join(types)) {
            found.extend(members.iter().map(|it| format!("{module} {export}.{it}")));
            found.insert(format!("{module} {export}"));
        }
    }
    let compared = List::open("client.txt").compare(&found);
    compared.unwrap_or_else(|gone| panic!("{gone}"));
}

/// Reads declarations as the TypeScript compiler writes them: one statement begins a line, members are indented by 4.
fn exports(file: &Path) -> Exports {
    let text = fs::read_to_string(file)
        .unwrap_or_else(|e| panic!("{}: {e}; run dev/web to build it", file.display()));
    let mut exports = Exports::new();
    let mut current = None;
    for line in text.lines() {
        if let Some(statement) = line.strip_prefix("export ") {
            current = None;
            if let Some((names, from)) = passed_on(statement, file) {
                let theirs = self::exports(&from);
                for name in names {
                    exports.insert(name.to_owned(), theirs[name].clone());
                }
            } else if let Some(name) = declared(statement) {
                exports.entry(name.to_owned()).or_default();
                current = Some(name.to_owned());
            }
        } else if let (Some(member), Some(name)) = (member(line), &current) {
            let members = exports.get_mut(name).expect("it is declared");
            members.insert(member.to_owned());
        } else if line.starts_with(|first: char| first.is_ascii_alphabetic()) {
            // A statement of the module's own.
            current = None;
        }
    }
    exports
}

/// `{ A, type B } from "./other.js";`
fn passed_on<'a>(statement: &'a str, file: &Path) -> Option<(Vec<&'a str>, PathBuf)> {
    let (names, from) = statement.split_once("} from \"./")?;
    let (_, names) = names.split_once('{')?;
    let names = names.split(',').map(|name| name.trim());
    let names = names.map(|name| name.strip_prefix("type ").unwrap_or(name));
    let from = from.trim_end_matches("\";").replace(".js", ".d.ts");
    Some((names.collect(), file.with_file_name(from)))
}

/// The name in `declare class Name {`, `interface Name {`, `type Name =`, `declare const NAME: …`.
fn declared(statement: &str) -> Option<&str> {
    let statement = statement.strip_prefix("declare ").unwrap_or(statement);
    let (_, name) = statement.split_once(' ')?;
    identifier(name)
}

/// The name in `    name?: …;`, `    get name(): …;`, unless it is private.
fn member(line: &str) -> Option<&str> {
    let mut member = line.strip_prefix("    ")?;
    for word in ["readonly ", "get "] {
        member = member.strip_prefix(word).unwrap_or(member);
    }
    let name = identifier(member).filter(|name| *name != "constructor")?;
    member[name.len()..]
        .starts_with(['?', ':', '(', '<'])
        .then_some(name)
}

fn identifier(text: &str) -> Option<&str> {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_')?;
    Some(&text[..end]).filter(|name| !name.is_empty())
}
