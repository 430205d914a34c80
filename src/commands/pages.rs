//! Reads all pages of a room's participants, events or messages.

use longspan_command::{Outcome, http::Api, output};
use serde_json::{Map, Value};

use super::room_name::Name;

/// The largest page that a controller returns.
const LIMIT: &str = "1000";

/// One response whose arrays are those of all pages, so fields that this version does not know are kept.
pub async fn all(api: &Api, room: &Name, below: &str, after: Option<String>) -> Outcome<Value> {
    all_at(api, |query| room.path_with(below, query), after).await
}

/// The same for any `path`, which gets each page's query.
pub async fn all_at(
    api: &Api,
    path: impl Fn(&[(&str, Option<&str>)]) -> String,
    mut after: Option<String>,
) -> Outcome<Value> {
    let mut all = Map::new();
    loop {
        let query = [("limit", Some(LIMIT)), ("after", after.as_deref())];
        let mut page: Map<String, Value> = api.read(&path(&query)).await?;
        let next = page.remove("next").filter(|next| !next.is_null());
        let next = next.map(|next| output::text(&next));
        for (field, value) in page {
            match (all.get_mut(&field), value) {
                (Some(Value::Array(items)), Value::Array(more)) => items.extend(more),
                (_, value) => drop(all.insert(field, value)),
            }
        }
        if next.is_none() || next == after {
            return Ok(all.into());
        }
        after = next;
    }
}
