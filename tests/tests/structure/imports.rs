//! Finds circles of imports between the files of a crate.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use super::{Crate, crates, sources};

/// Files that import each other, by crate. These numbers may only shrink; other crates have none.
const IN_CIRCLES: [(&str, usize); 4] = [("bench", 3), ("relay", 7), ("roomlog", 5), ("sim", 7)];

/// For each module the modules that it imports, and the names it uses from them. Modules are written
/// as `a::b`, the crate's root is empty.
type Imports = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

#[test]
fn circles_of_imports_only_disappear() {
    let mut too_many = Vec::new();
    for Crate { name, src, .. } in crates() {
        let imports = imports(&src);
        let circles = circles(&imports);
        for circle in &circles {
            println!("{name}: {} files import each other", circle.len());
            for from in circle {
                for (to, names) in imports[from].iter().filter(|(to, _)| circle.contains(*to)) {
                    println!("  crate::{from} uses {names:?} from crate::{to}");
                }
            }
        }
        let count = circles.iter().map(BTreeSet::len).sum::<usize>();
        let limit = IN_CIRCLES.iter().find(|(known, _)| *known == name.as_str());
        let limit = limit.map_or(0, |(_, limit)| *limit);
        println!("{name}: {count} files in circles; the limit is {limit}");
        if count > limit {
            too_many.push(format!("{name}: {count}, the limit is {limit}"));
        }
    }
    assert!(too_many.is_empty(), "files in circles: {too_many:?}");
}

/// Groups of modules that import each other, directly or through others.
fn circles(imports: &Imports) -> Vec<BTreeSet<String>> {
    let reachable = |from: &String| {
        let (mut found, mut open) = (BTreeSet::new(), vec![from.clone()]);
        while let Some(module) = open.pop() {
            let next = imports[&module].keys().cloned();
            open.extend(next.filter(|module| found.insert(module.clone())));
        }
        found
    };
    let reachable: BTreeMap<_, _> = imports.keys().map(|from| (from, reachable(from))).collect();
    let mut circles: BTreeSet<BTreeSet<String>> = BTreeSet::new();
    for (from, found) in &reachable {
        let back = found.iter().filter(|to| reachable[to].contains(*from));
        circles.insert(back.cloned().collect());
    }
    circles
        .into_iter()
        .filter(|circle| !circle.is_empty())
        .collect()
}

/// The imports of all modules below a folder, from `use` declarations and paths in code. If a module
/// only re-exports a name of its child, whoever uses that name imports the child.
fn imports(src: &Path) -> Imports {
    let mut files = Vec::new();
    sources(src, &mut files);
    let module = |file: &Path| {
        let path = file.strip_prefix(src).expect("a file in the folder");
        let path = path.with_extension("").to_string_lossy().replace('/', "::");
        let path = format!("::{path}");
        let name = ["::mod", "::lib", "::main"].iter();
        let path = name.fold(path.as_str(), |path, name| path.trim_end_matches(name));
        path.trim_start_matches("::").to_owned()
    };
    let mut imports: Imports = files
        .iter()
        .map(|file| (module(file), BTreeMap::new()))
        .collect();
    let mut exports = BTreeMap::new();
    let mut used = Vec::new();
    for file in &files {
        let text = fs::read_to_string(file).expect("a readable source");
        let from = module(file);
        for (path, is_public) in paths(&text) {
            let Some(path) = absolute(&imports, &from, &path) else {
                continue;
            };
            let child = path.strip_prefix(&join(&from, "")).filter(|_| is_public);
            match child.and_then(|child| child.rsplit("::").next()) {
                Some(name) => drop(exports.insert(join(&from, name), path.clone())),
                None => used.push((from.clone(), path)),
            }
        }
    }
    for (from, path) in used {
        let (to, name) = definition(&imports, &exports, path);
        // A module may use what its parent defines: the parent is where its children meet.
        if to != from && !from.starts_with(&join(&to, "")) {
            let names = imports.entry(from).or_default().entry(to).or_default();
            names.insert(name);
        }
    }
    imports
}

fn join(module: &str, name: &str) -> String {
    match module {
        "" => name.to_owned(),
        module => format!("{module}::{name}"),
    }
}

/// A path from the crate's root; `None` if it leads to another crate.
fn absolute(imports: &Imports, from: &str, path: &str) -> Option<String> {
    let (first, rest) = path.split_once("::")?;
    match first {
        "crate" => Some(rest.to_owned()),
        "self" => Some(join(from, rest)),
        "super" => {
            let parent = from.rsplit_once("::").map_or("", |(parent, _)| parent);
            let is_further = rest.starts_with("super::");
            match is_further {
                true => absolute(imports, parent, rest),
                false => Some(join(parent, rest)),
            }
        }
        child => imports
            .contains_key(&join(from, child))
            .then(|| join(from, path)),
    }
}

/// The module that defines what a path leads to, and the name there.
fn definition(
    imports: &Imports,
    exports: &BTreeMap<String, String>,
    mut path: String,
) -> (String, String) {
    loop {
        let mut module = path.as_str();
        while !module.is_empty() && !imports.contains_key(module) {
            module = module.rsplit_once("::").map_or("", |(parent, _)| parent);
        }
        let rest = path[module.len()..].trim_start_matches("::");
        let name = rest.split("::").next().unwrap_or_default();
        // A re-export leads to a child of the module, so this ends.
        match exports
            .get(&join(module, name))
            .filter(|_| !name.is_empty())
        {
            Some(target) => path = format!("{target}{}", &rest[name.len()..]),
            None => return (module.to_owned(), name.to_owned()),
        }
    }
}

/// All paths in a file outside of its tests, and whether they are re-exports.
fn paths(text: &str) -> Vec<(String, bool)> {
    let lines = text
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default());
    let text = lines.collect::<Vec<_>>().join("\n");
    let code = text
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    let mut paths = Vec::new();
    for statement in code.split(';') {
        let declaration = statement.rsplit_once("use ");
        let declaration =
            declaration.filter(|(before, _)| !before.ends_with(char::is_alphanumeric));
        let (before, tree) = declaration.unwrap_or((statement, ""));
        let is_public = before.trim_end().ends_with("pub") || before.trim_end().ends_with(')');
        paths.extend(expand(tree).into_iter().map(|path| (path, is_public)));
        let words = before.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
        let in_code = words
            .map(|word| word.trim_matches(':'))
            .filter(|word| word.contains("::"));
        paths.extend(in_code.map(|path| (path.to_owned(), false)));
    }
    paths
}

/// The single paths in a tree like `a::{b, c::{d, e}}`.
fn expand(tree: &str) -> Vec<String> {
    let Some((prefix, rest)) = tree.split_once('{') else {
        let path = tree.split(" as ").next().unwrap_or_default();
        return vec![path.trim().to_owned()];
    };
    let mut depth = 0;
    let parts = rest.trim_end().trim_end_matches('}').split(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    });
    let parts = parts
        .filter(|part| !part.trim().is_empty())
        .flat_map(expand);
    parts
        .map(|part| format!("{}{part}", prefix.trim()))
        .collect()
}
