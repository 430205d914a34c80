//! Renders any OpenAPI 3.1 document as a Markdown page.

use std::collections::BTreeMap;

use serde_json::Value;

const METHODS: [&str; 7] = ["get", "head", "post", "put", "patch", "delete", "options"];

/// `served_at`: the path at which users get the document itself.
pub fn render(document: &Value, served_at: &str) -> String {
    let mut by_tag: BTreeMap<&str, Vec<(String, &Value)>> = BTreeMap::new();
    for (path, item) in entries(&document["paths"]) {
        for method in METHODS {
            if let Some(operation) = item.get(method) {
                let tag = operation["tags"][0].as_str().unwrap_or("operations");
                let request = format!("{} {path}", method.to_uppercase());
                by_tag.entry(tag).or_default().push((request, operation));
            }
        }
    }
    let index = by_tag.values().flatten().map(|(request, operation)| {
        let id = text(&operation["operationId"]);
        [
            link(id),
            format!("`{request}`"),
            text(&operation["summary"]).to_owned(),
        ]
    });
    let mut blocks = vec![
        format!("# {}", text(&document["info"]["title"])),
        "<!-- Generated from the code. To update: LONGSPAN_UPDATE_DOCS=1 dev/test reference -->"
            .to_owned(),
        text(&document["info"]["description"]).to_owned(),
        format!("The OpenAPI document of this page is served at `{served_at}`."),
        table(["Operation", "Request", "Summary"], index),
    ];
    for (tag, operations) in &by_tag {
        blocks.push(format!("## {}{}", tag[..1].to_uppercase(), &tag[1..]));
        for (request, it) in operations {
            blocks.extend(operation(request, it));
        }
    }
    let schemas = &document["components"]["schemas"];
    blocks.extend(schemas.is_object().then(|| "## Schemas".to_owned()));
    for (name, it) in entries(schemas) {
        blocks.extend([
            format!("### {name}"),
            text(&it["description"]).to_owned(),
            schema(it, schemas),
        ]);
    }
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n\n") + "\n"
}

fn operation(request: &str, operation: &Value) -> [String; 7] {
    let parameters = items(&operation["parameters"]).map(|it| {
        let (name, place) = (text(&it["name"]), text(&it["in"]));
        [
            format!("`{name}`"),
            place.to_owned(),
            type_of(&it["schema"]),
            yes(it["required"] == true),
            text(&it["description"]).to_owned(),
        ]
    });
    let responses = entries(&operation["responses"]).map(|(status, it)| {
        [
            status.clone(),
            content(it),
            text(&it["description"]).to_owned(),
        ]
    });
    let body = operation.get("requestBody").map(content);
    [
        format!("### {}", text(&operation["operationId"])),
        format!("`{request}`: {}", text(&operation["summary"])),
        text(&operation["description"]).to_owned(),
        roles(operation),
        table(
            ["Parameter", "In", "Type", "Required", "Description"],
            parameters,
        ),
        body.map(|body| format!("Request body: {body}"))
            .unwrap_or_default(),
        table(["Status", "Body", "Description"], responses),
    ]
}

/// The types of a request or response body. JSON goes without saying.
fn content(body: &Value) -> String {
    let types = entries(&body["content"]).map(|(media, it)| match media.as_str() {
        "application/json" => type_of(&it["schema"]),
        _ => format!("`{media}`"),
    });
    types.collect::<Vec<_>>().join(" or ")
}

/// The fields of an object, or the alternatives of a union.
fn schema(schema: &Value, schemas: &Value) -> String {
    let variants = items(&schema["oneOf"]).map(|variant| {
        let fields = fields(variant, schemas).into_iter();
        let (tags, others): (Vec<_>, Vec<_>) =
            fields.partition(|(_, it, _)| it.get("enum").is_some());
        let description = text(&variant["description"]).to_owned();
        let Some((tag, value, _)) = tags.first() else {
            return [type_of(variant), String::new(), description];
        };
        let others = others
            .iter()
            .map(|(name, it, _)| format!("`{name}` ({})", type_of(it)));
        [
            format!("`{tag}`: {}", type_of(value)),
            others.collect::<Vec<_>>().join(", "),
            description,
        ]
    });
    let rows = fields(schema, schemas)
        .into_iter()
        .map(|(name, it, required)| {
            let mut described = [it].into_iter().chain(items(&it["oneOf"]));
            let description = described.find_map(|it| it["description"].as_str());
            [
                format!("`{name}`"),
                type_of(it),
                yes(required),
                description.unwrap_or_default().to_owned(),
            ]
        });
    table(["One of", "Fields", "Description"], variants)
        + &table(["Field", "Type", "Required", "Description"], rows)
}

/// Each field's name and schema and whether it is required, including those of `allOf`.
fn fields<'a>(schema: &'a Value, schemas: &'a Value) -> Vec<(&'a str, &'a Value, bool)> {
    let schema = referenced(schema).map_or(schema, |name| &schemas[name]);
    let own = entries(&schema["properties"]).map(|(name, it)| {
        let required = items(&schema["required"]).any(|it| it == name);
        (name.as_str(), it, required)
    });
    let inherited = items(&schema["allOf"]).flat_map(|part| fields(part, schemas));
    let mut all: Vec<_> = own.chain(inherited).collect();
    all.sort_by_key(|(name, ..)| *name);
    all
}

fn type_of(schema: &Value) -> String {
    let named = |name: &str| match name {
        "array" => format!("array of {}", type_of(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_of(&schema["additionalProperties"]))
        }
        name => name.to_owned(),
    };
    let mut types: Vec<String> = match (referenced(schema), &schema["type"]) {
        (Some(name), _) => vec![link(name)],
        _ if schema["enum"].is_array() => {
            items(&schema["enum"]).map(|it| format!("`{it}`")).collect()
        }
        (_, Value::String(name)) => vec![named(name)],
        (_, Value::Array(names)) => names.iter().map(|name| named(text(name))).collect(),
        _ if schema["oneOf"].is_array() => items(&schema["oneOf"]).map(type_of).collect(),
        _ => vec!["any".to_owned()],
    };
    types.sort_by_key(|name| name == "null");
    types.join(" or ")
}

fn referenced(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// Empty without rows.
fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let cell = |text: String| text.replace('\n', " ").replace('|', "\\|");
    let rows: String = rows
        .map(|row| "\n| ".to_owned() + &row.map(cell).join(" | ") + " |")
        .collect();
    match rows.is_empty() {
        true => rows,
        false => format!("| {} |\n|{}{rows}", headings.join(" | "), "---|".repeat(N)),
    }
}

fn link(heading: &str) -> String {
    format!("[{heading}](#{})", heading.to_lowercase())
}

fn yes(is: bool) -> String {
    if is { "yes" } else { "no" }.to_owned()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn roles(operation: &Value) -> String {
    let roles = operation["x-roles"].as_array().into_iter().flatten();
    let roles: Vec<String> = roles.map(|role| format!("`{}`", text(role))).collect();
    match roles.is_empty() {
        true => String::new(),
        false => format!("Roles: {}.", roles.join(", ")),
    }
}
