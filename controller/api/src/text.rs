//! Wording that the controller and the CLI share.

use std::fmt::Display;

/// The items that [`listed`] names.
const MAX_LISTED: usize = 5;

/// Formats a count with a regular noun: "1 viewer", "2 viewers", "2 classes".
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = match noun.ends_with('s') {
        _ if count == "1" => "",
        true => "es",
        false => "s",
    };
    format!("{count} {noun}{ending}")
}

/// The first few items, and how many more there are.
pub fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter().map(|item| item.to_string());
    let first: Vec<String> = items.by_ref().take(MAX_LISTED).collect();
    match items.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Adds the network to the name of a link or of its end, unless it is `internet`.
pub fn with_net(name: &str, net: &str) -> String {
    match net {
        "internet" => name.to_owned(),
        net => format!("{name} ({net})"),
    }
}
