//! Responses that are JSON or CSV (RFC 4180), as the parameter `format` requests, and CSV for spreadsheets.

use axum::{
    Json,
    http::header,
    response::{IntoResponse, Response},
};
use longspan_proto::time::Utc;
use serde::Serialize;

use super::Failure;

const CSV_TYPE: [(header::HeaderName, &str); 1] =
    [(header::CONTENT_TYPE, "text/csv; charset=utf-8")];

/// Checks the format before it awaits the value.
pub async fn respond<T: Serialize>(
    format: Option<&str>,
    value: impl Future<Output = Result<T, Failure>>,
    to_csv: fn(&T) -> String,
) -> Result<Response, Failure> {
    match format {
        None | Some("json") => Ok(Json(value.await?).into_response()),
        Some("csv") => Ok((CSV_TYPE, to_csv(&value.await?)).into_response()),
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

/// Excel reads a file as UTF-8 only after a byte order mark.
pub fn spreadsheet(csv: &str) -> Response {
    (CSV_TYPE, format!("\u{feff}{csv}")).into_response()
}

/// Spreadsheets show the apostrophe of a [`text_cell`]. A student number keeps its zeros and digits without one as a
/// string constant, which is safe with these characters.
pub fn spreadsheet_text(text: &str) -> String {
    const MAX_CONSTANT: usize = 255;
    let is_number = text.starts_with(|c: char| c.is_ascii_digit())
        && text.len() <= MAX_CONSTANT
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'));
    match is_number {
        true => format!(r#""=""{text}""""#),
        false => text_cell(text),
    }
}

/// `2026-12-26 13:05:00`, which spreadsheets read as a time in every locale.
pub fn spreadsheet_time(at_ms: u64) -> String {
    Utc(at_ms).to_string().replace('T', " ").replace('Z', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_numbers_become_constants() {
        assert_eq!(spreadsheet_text("0070X"), r#""=""0070X""""#);
        for other in ["安娜", "=1+1", r#"1"&A1&""#, "1;=A1", ""] {
            assert_eq!(spreadsheet_text(other), text_cell(other));
        }
    }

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
