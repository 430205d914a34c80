//! Responses that are JSON or CSV (RFC 4180), as the parameter `format` requests.

use axum::{
    Json,
    http::header,
    response::{IntoResponse, Response},
};
use serde::Serialize;

use super::Failure;

/// Checks the format before it awaits the value.
pub async fn respond<T: Serialize>(
    format: Option<&str>,
    value: impl Future<Output = Result<T, longspan_platform::Error>>,
    to_csv: fn(&T) -> String,
) -> Result<Response, Failure> {
    let csv_type = [(header::CONTENT_TYPE, "text/csv; charset=utf-8")];
    match format {
        None | Some("json") => Ok(Json(value.await?).into_response()),
        Some("csv") => Ok((csv_type, to_csv(&value.await?)).into_response()),
        Some(_) => Err(Failure::bad("format must be json or csv")),
    }
}

/// Unless a text begins with a letter, a spreadsheet may take it for a formula or a number. An apostrophe prevents that.
/// One also follows each character at which a spreadsheet with other settings would begin a new cell.
pub fn text_cell(text: &str) -> String {
    let (mut cell, mut may_begin_cell) = (String::from('"'), true);
    for c in text.chars() {
        if may_begin_cell && !c.is_alphabetic() {
            cell.push('\'');
        }
        cell.extend([c].into_iter().chain((c == '"').then_some('"')));
        may_begin_cell = matches!(c, ';' | '\t' | '\r' | '\n');
    }
    cell + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_a_spreadsheet() {
        for (name, cell) in [
            ("", r#""""#),
            ("安娜", r#""安娜""#),
            (r#"Lee, "Bo""#, r#""Lee, ""Bo""""#),
            ("=1+1", r#""'=1+1""#),
            (" @A1", r#""' @A1""#),
            ("007", r#""'007""#),
            ("a;=1+1", r#""a;'=1+1""#),
        ] {
            assert_eq!(text_cell(name), cell);
        }
    }
}
