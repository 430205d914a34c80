//! docs/reference/configuration.md, from `longspan config schema`.

use std::fmt::Write;

use serde_json::Value;

use crate::kit::command::longspan;

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from src/config/keys.rs by tests/tests/reference/configuration.rs. Do not edit. -->

Each role reads one TOML file (`--config`). Environment variables override the file, and `--set section.key=value`
overrides both. The variable for `section.key` is `LONGSPAN_SECTION_KEY`. Unknown keys are rejected. Relative paths in
the file are resolved against the file's directory. A node can have up to eight sections `[nets.NAME]`; in a variable,
a `-` in the name becomes `_`, as in `LONGSPAN_NETS_LEASED_LINE_LISTEN`.

`longspan config validate FILE` checks a configuration, `longspan config show FILE` prints the effective values, and
`longspan config schema` prints this list. Keys marked *reloadable* take effect on SIGHUP; the others require a
restart. The sections `[nets.NAME]`, `[public_tls]` and `[sample]`, and a controller's `[tls]`, are optional: their
required keys apply only if the section is present.
";

#[test]
fn the_configuration_reference_is_up_to_date() {
    let schema = longspan(&["config", "schema", "-o", "json"]).output();
    let keys: Vec<Value> =
        serde_json::from_slice(&schema.expect("longspan runs").stdout).expect("JSON");
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let section = |key: &Value| Some(text(&key["key"]).rsplit_once('.')?.0.to_owned());
    let mut page = INTRODUCTION.to_owned();
    for keys in keys.chunk_by(|a, b| section(a) == section(b)) {
        let _ = writeln!(
            page,
            "\n## `[{}]`\n\n| Key | Roles | Type | Default | Description |\n|---|---|---|---|---|",
            section(&keys[0]).expect("a section")
        );
        for key in keys {
            let roles = key["roles"].as_array().expect("roles");
            let roles = roles.iter().map(text).collect::<Vec<_>>().join(", ");
            let default = match key["default"].as_str() {
                Some(default) => format!("`{default}`"),
                None if key["required"] == true => "required".to_owned(),
                None => "–".to_owned(),
            };
            let reloadable = match key["reloads"] == true {
                true => " *Reloadable.*",
                false => "",
            };
            let (name, kind, doc) = (text(&key["key"]), text(&key["type"]), text(&key["doc"]));
            let _ = writeln!(
                page,
                "| `{name}` | {roles} | {kind} | {default} | {doc}.{reloadable} |"
            );
        }
    }
    super::check("docs/reference/configuration.md", &page);
}
