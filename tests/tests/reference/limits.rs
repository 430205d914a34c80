//! docs/reference/limits.md, from the numbers in the code and the comments above them (ARCHITECTURE.md, "Add a limit").

use std::{
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

use longspan_proto::share::FACTOR;

use crate::structure::root;

/// Where limits are looked for.
const SOURCES: [&str; 5] = [
    "autonomy",
    "controller",
    "edge",
    "roomlog",
    "topology/src/policy.rs",
];

/// The scopes, with their headings. Tenants have the first three in common.
const SCOPES: [(&str, &str); 6] = [
    ("backbone", "Backbone"),
    ("node", "Each node"),
    ("group", "Each placement group"),
    ("tenant", "Each tenant"),
    ("room", "Each room"),
    ("connection", "Each connection"),
];

/// The fields of `Limits` that limit nothing.
const UNUSED: [&str; 1] = ["forgotten_rooms"];

/// A row of the page.
#[derive(Debug, Clone)]
pub struct Limit {
    pub name: String,
    pub scope: String,
    /// The rule that divides it among tenants; empty: it belongs to one.
    pub share: String,
    /// It is a `Resource::LIMIT`.
    pub is_resource: bool,
    value: String,
    consequence: String,
}

impl Limit {
    /// Whether it gives each tenant a share.
    pub fn is_divided(&self) -> bool {
        !["", "operator", "none"].contains(&&*self.share)
    }

    /// Whether the store enforces that share.
    pub fn is_guaranteed(&self) -> bool {
        self.share.ends_with("guaranteed")
    }
}

/// What the sources say.
#[derive(Default)]
struct Found {
    limits: Vec<Limit>,
    /// Rows for the constants `MAX_…` that are not described.
    bounds: Vec<String>,
    /// What must be described, and is not.
    missing: Vec<String>,
}

/// All Rust files at or below a path, in order.
pub fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else {
        let is_rust = path.extension().is_some_and(|ending| ending == "rs");
        return Vec::from_iter(is_rust.then(|| path.to_owned()));
    };
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()));
    paths.sort();
    paths.iter().flat_map(|path| files(path)).collect()
}

/// All described limits.
pub fn all() -> Vec<Limit> {
    find().limits
}

fn find() -> Found {
    let mut sources = Vec::new();
    for path in SOURCES.iter().flat_map(|path| files(&root().join(path))) {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        let text = fs::read_to_string(&path).expect("text");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        if !name.contains("/test") && !name.ends_with("simulation.rs") {
            sources.push((name, code.to_owned()));
        }
    }
    scan(&sources)
}

fn scan(sources: &[(String, String)]) -> Found {
    let mut found = Found::default();
    let queues = Vec::from_iter(sources.iter().flat_map(|(file, code)| queues(file, code)));
    for (file, code) in sources {
        let directory = file.rsplit_once('/').map_or("", |(directory, _)| directory);
        let is_queue = |name: &str| {
            let mut uses = queues.iter().filter(|(_, constant, _)| *constant == name);
            uses.any(|(user, _, declares)| {
                user == file || (!declares && user.starts_with(directory))
            })
        };
        let (mut notes, mut doc, mut in_limits) = (Vec::new(), String::new(), false);
        for raw in code.lines() {
            let line = raw.trim();
            in_limits = raw.starts_with("impl Default for Limits") || (in_limits && raw != "}");
            if let Some(note) = line.strip_prefix("// limit: ") {
                notes.push(note);
                continue;
            } else if let Some(text) = line.strip_prefix("///") {
                doc += text;
                continue;
            }
            let (constant, doc) = (constant(line), std::mem::take(&mut doc));
            let field = line.split_once(": ").filter(|_| in_limits);
            let field = field.filter(|(_, value)| value.starts_with(|c: char| c.is_ascii_digit()));
            if !notes.is_empty() {
                let value = number(constant.or(field).map_or(line, |(_, value)| value));
                let described = notes.drain(..).map(|note| describe(note, &value));
                found.limits.extend(described);
            } else if let Some((name, _)) = field.filter(|(name, _)| !UNUSED.contains(name)) {
                found.missing.push(format!("{file}: {name}"));
            } else if let Some((name, value)) = constant {
                if is_queue(name) {
                    found.missing.push(format!("{file}: {name}"));
                } else if name.starts_with("MAX_") {
                    let (value, doc) = (number(value), plain(&doc));
                    let row = format!("| `{file}` | `{name}` | {value} | {doc} |");
                    found.bounds.push(row);
                }
            }
        }
        for declaration in code.split(": Pool = Pool {").skip(1) {
            let limits = declaration.split("};").next().and_then(of_pool);
            found.limits.extend(limits.expect("a name and two limits"));
        }
        let declarations = code.split("const LIMIT: Limit =").skip(1);
        for declaration in declarations.filter(|text| !text.starts_with(" Limit::NONE")) {
            let declaration = declaration.split(";\n").next().unwrap();
            found.limits.extend(of_resource(declaration));
        }
    }
    for (file, code) in sources.iter().filter(|(_, code)| code.contains("pools")) {
        let pools = code.split(".add(\"").skip(1);
        for name in pools.filter_map(|rest| rest.split('"').next()) {
            if found.limits.iter().all(|limit| limit.name != name) {
                found.missing.push(format!("{file}: {name}"));
            }
        }
    }
    found
}

/// The constants that bound a file's channels and semaphores, each with the file and whether that declares it.
fn queues<'a>(file: &'a str, code: &'a str) -> Vec<(&'a str, &'a str, bool)> {
    let calls = ["channel(", "Semaphore::new("].into_iter();
    let arguments = calls.flat_map(|call| code.split(call).skip(1));
    let names = arguments.filter_map(|rest| rest.split(')').next()?.rsplit("::").next());
    let with_file = |name| (file, name, code.contains(&format!("const {name}:")));
    names.map(with_file).collect()
}

/// The limits of history in the store, from the value of a `Pool`.
fn of_pool(declaration: &str) -> Option<[Limit; 2]> {
    let field = |name: &str| declaration.split_once(name)?.1.split(',').next();
    let (name, limit, outbox) = (field("name: \"")?, field("limit: ")?, field("outbox: ")?);
    let name = name.trim_end_matches('"');
    let limit_of = |suffix: &str, value| {
        let note = format!(
            "{name}{suffix} | backbone: history | The oldest move to the leader's file; if that cannot take them, they are deleted at twice the limit"
        );
        describe(&note, &number(value))
    };
    Some([
        limit_of("", limit),
        limit_of(" while the database is down", outbox),
    ])
}

/// The name and the value of a constant that is a number.
fn constant(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
    let (kind, value) = rest.split_once(" = ")?;
    let is_number = ["usize", "u8", "u16", "u32", "u64"].contains(&kind);
    is_number.then_some((name, value))
}

fn describe(note: &str, value: &str) -> Limit {
    let [name, scope, consequence] = note.split(" | ").collect::<Vec<_>>()[..] else {
        panic!("not `NAME | SCOPE[: SHARE] | CONSEQUENCE`: {note}");
    };
    let (scope, share) = scope.split_once(": ").unwrap_or((scope, ""));
    let is_valid = match SCOPES.iter().position(|(known, _)| *known == scope) {
        Some(0..3) => ["share", "equal", "history", "classes", "operator", "none"].contains(&share),
        Some(_) => share.is_empty(),
        None => false,
    };
    assert!(is_valid, "unknown scope or share: {note}");
    Limit {
        name: name.into(),
        scope: scope.into(),
        share: share.into(),
        is_resource: false,
        value: value.into(),
        consequence: consequence.into(),
    }
}

/// The limits in the value of a `Resource::LIMIT`.
fn of_resource(declaration: &str) -> Vec<Limit> {
    let after = |start: &str| Some(number(declaration.split_once(start)?.1.split(',').next()?));
    let texts: Vec<_> = declaration.split('"').skip(1).step_by(2).collect();
    let [name, advice] = texts[..] else {
        panic!("a limit without its name and advice: {declaration}");
    };
    let limit = |scope: &str, share: &str, value: String| Limit {
        name: name.into(),
        scope: scope.into(),
        share: share.into(),
        is_resource: true,
        value,
        consequence: format!("A further one is refused; {advice}"),
    };
    let guaranteed = after("guaranteed: ").map(|number| format!("{number} guaranteed"));
    let total = |rule, value| limit("backbone", guaranteed.as_deref().unwrap_or(rule), value);
    let own = after("per_tenant: ").or_else(|| after("::per_tenant("));
    let limits = [
        after("::total(").map(|value| total("operator", value)),
        after("::shared(").map(|value| total("1 % guaranteed", value)),
        own.map(|value| limit("tenant", "", value)),
    ];
    limits.into_iter().flatten().collect()
}

/// An expression as people write it; as code unless it is a plain number.
fn number(expression: &str) -> String {
    let expression = expression.trim().trim_end_matches([',', ';']);
    if let Some((_, seconds)) = expression.split_once("Duration::from_secs(") {
        return format!("{} s", number(seconds.trim_end_matches(')')));
    }
    let digits = |text: &str| text.chars().all(|c| c.is_ascii_digit() || c == '_');
    match expression.split(' ').collect::<Vec<_>>()[..] {
        [count] if digits(count) => count.replace('_', ","),
        [count, "<<", "10"] | [count, "*", "1024" | "1_024"] if digits(count) => {
            format!("{count} KiB")
        }
        [count, "<<", "20"] if digits(count) => format!("{count} MiB"),
        [count, "<<", "30"] if digits(count) => format!("{count} GiB"),
        [count, "*", cores, ..] if cores.starts_with("available_parallelism") => {
            format!("{count} per core")
        }
        [field, "/", "2"] if field.starts_with("limits.") => {
            format!("half of the {}", &field["limits.".len()..])
        }
        _ => format!("`{expression}`"),
    }
}

/// A doc comment without rustdoc's links.
fn plain(doc: &str) -> String {
    let mut parts = doc.trim().split("](");
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.split_once(')').map_or(part, |(_, after)| after));
    let text: String = std::iter::once(first).chain(rest).collect();
    text.replace(['[', ']'], "").replace('|', "\\|")
}

fn page(found: &Found) -> String {
    let percent = 100 * FACTOR / (FACTOR + 1);
    let mut page = format!(
        "# Limits\n\n\
         <!-- Generated from the code by tests/tests/reference/limits.rs. Do not edit. -->\n\n\
         The limits and bounded queues of controllers, edges and room logs, with their defaults.\n\
         [Limits and shares](../operator/limits.md) explains how they are divided among tenants and monitored.\n\n\
         | Tenant's share | Meaning |\n|---|---|\n\
         | up to {percent} % | With several tenants, one gets no more once it holds {FACTOR} times what is free |\n\
         | equal | At the limit, each tenant keeps equally many, or all of its own |\n\
         | guaranteed | A tenant gets this many even when others have used up the limit |\n\
         | history | The tenant that has the most loses its oldest ([History](../operator/history.md)) |\n\
         | classes | See [Policy classes](../operator/limits.md#policy-classes) |\n\
         | operator | Only the operator uses it up |\n\
         | none | Short-lived work of all tenants, in the order of arrival |\n"
    );
    for (index, (scope, heading)) in SCOPES.iter().enumerate() {
        let columns = match index {
            0..3 => "Tenant's share | At the limit |\n|---",
            _ => "At the limit |\n",
        };
        let _ = writeln!(
            page,
            "\n## {heading}\n\n| Name | Value | {columns}|---|---|---|"
        );
        let mut limits = Vec::from_iter(found.limits.iter().filter(|of| of.scope == *scope));
        limits.sort_by_key(|limit| (!limit.is_divided(), limit.name.to_lowercase()));
        for limit in limits {
            let share = match &*limit.share {
                "" => String::new(),
                "share" => format!(" up to {percent} % |"),
                other => format!(" {other} |"),
            };
            let (name, value, consequence) = (&limit.name, &limit.value, &limit.consequence);
            let _ = writeln!(page, "| {name} | {value} |{share} {consequence} |");
        }
    }
    page += "\n## Other bounds\n\nThe sizes of single values, caches and internal buffers, as the source describes them.\n\n\
             | File | Constant | Value | Description |\n|---|---|---|---|\n";
    page + &found.bounds.join("\n") + "\n"
}

#[test]
fn the_page_lists_every_limit() {
    let found = find();
    let advice = "these need a comment `// limit: NAME | SCOPE[: SHARE] | CONSEQUENCE`";
    assert!(found.missing.is_empty(), "{advice}: {:#?}", found.missing);
    super::check("docs/reference/limits.md", &page(&found));
}

#[test]
fn a_new_limit_is_listed_or_reported() {
    let code = r#"
const LIMIT: Limit = Limit::shared(2_000, "quizzes", "remove some");
// limit: answers | room | Refused
const ANSWERS: usize = 4 << 20;
const VOTES: usize = 8;
fn queue() { (mpsc::channel(VOTES), pools.add("seats", 3)) }
impl Default for Limits {
    polls: 16,
}"#;
    let found = scan(&[("a/b.rs".into(), code.into())]);
    assert_eq!(
        found.missing,
        ["a/b.rs: VOTES", "a/b.rs: polls", "a/b.rs: seats"]
    );
    let page = page(&found);
    assert!(page.contains("| answers | 4 MiB | Refused |"), "{page}");
    assert!(page.contains("| quizzes | 2,000 | 1 % guaranteed |"));
}
