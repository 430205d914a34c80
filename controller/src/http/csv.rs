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
///
/// The OpenAPI document lists neither `format` nor its CSV: generated clients parse one content type per operation.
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

/// Spreadsheets show the apostrophe of a [`text_cell`]. So a text that they would convert or evaluate becomes a string
/// constant, `="007"`, unless it is too long for one or a spreadsheet with other settings could split it into cells.
pub fn spreadsheet_text(text: &str) -> String {
    const MAX_CONSTANT: usize = 255;
    let fits = text.encode_utf16().count() <= MAX_CONSTANT
        && !text.contains(|c: char| c == ';' || c.is_control());
    match fits && is_converted(text) {
        true => format!(r#""=""{}""""#, text.replace('"', r#""""""#)),
        false => text_cell(text),
    }
}

/// Whether a spreadsheet may read this as a formula, a number, a truth value or a date, such as `May 5`.
fn is_converted(text: &str) -> bool {
    const MONTHS: &str =
        "january february march april may june july august september october november december";
    let lower = text.to_lowercase();
    let word = lower.split(|c: char| !c.is_alphabetic()).next();
    match word.unwrap_or_default() {
        "" => !text.is_empty(),
        "true" | "false" => true,
        word => {
            let is_month =
                word.len() >= 3 && MONTHS.split(' ').any(|month| month.starts_with(word));
            is_month && text.contains(|c: char| c.is_ascii_digit())
        }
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
    fn what_a_spreadsheet_would_convert_becomes_a_constant() {
        for text in [
            "0070X",
            "=1+1",
            "3班 王芳",
            "+86 138",
            "True",
            "May 5",
            "sept2",
        ] {
            assert_eq!(spreadsheet_text(text), format!(r#""=""{text}""""#));
        }
        // Quotes are doubled for the constant, and again for CSV.
        assert_eq!(spreadsheet_text(r#""&A1"#), r#""=""""""&A1""""#);
        for other in [
            "安娜",
            "May",
            "mark1",
            "1;=A1",
            "1\n=A1",
            &"1".repeat(256),
            "",
        ] {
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
