//! Shows responses that contain text from users and tenants, which must not control the terminal.

use std::collections::BTreeSet;

use longspan_command::{Context, Failure, Format, Outcome, Watch, output};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Like [`output::show`], but `render` gets all strings [`escaped`].
pub fn show<T: DeserializeOwned>(
    format: Format,
    mut response: Value,
    render: impl FnOnce(T) -> String,
) -> Outcome {
    if format == Format::Table {
        escape_strings(&mut response);
    }
    output::show(format, &response, render)
}

/// Like [`Context::show`], but `render` gets all strings [`escaped`].
pub async fn get<T: DeserializeOwned>(
    context: &Context,
    path: &str,
    watch: Watch,
    render: impl Fn(T) -> String,
) -> Outcome {
    let api = context.api()?;
    let once = async || show(context.format, api.get(path).await?, &render);
    watch.repeat(once).await
}

/// Fails if a response has nodes in one of these lists, because their part of it is missing.
pub fn check_whole(response: &Value, lists: &[&str]) -> Outcome {
    let entries = lists.iter().filter_map(|list| response[list].as_array());
    let nodes = BTreeSet::from_iter(entries.flatten().filter_map(|it| it["node"].as_str()));
    match nodes.is_empty() {
        true => Ok(()),
        false => Err(Failure::unconfirmed(format!(
            "the answer may lack the part of {}",
            escaped(&output::join(nodes, ", "))
        ))),
    }
}

/// [`show`], and then [`check_whole`].
pub fn show_whole<T: DeserializeOwned>(
    format: Format,
    response: Value,
    lists: &[&str],
    render: impl FnOnce(T) -> String,
) -> Outcome {
    let whole = check_whole(&response, lists);
    show(format, response, render).and(whole)
}

/// Writes control characters and those that reorder text (Unicode UAX #9) as `\u{1b}`.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

fn escape_strings(value: &mut Value) {
    match value {
        Value::String(text) => *text = escaped(text),
        Value::Array(items) => items.iter_mut().for_each(escape_strings),
        Value::Object(fields) => fields.values_mut().for_each(escape_strings),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_characters_that_control_a_terminal_are_escaped() {
        assert_eq!(escaped("李明 O'Neil \\ \"é\""), "李明 O'Neil \\ \"é\"");
        assert_eq!(
            escaped("\x1b[2J\r\n\u{9b}\u{202e}\x7f"),
            r"\u{1b}[2J\r\n\u{9b}\u{202e}\u{7f}"
        );
    }
}
