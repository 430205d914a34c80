//! Reads tables as spreadsheets save them: with commas, semicolons or tabs, quoted cells, a title
//! above the header, and empty rows and columns.

use csv::ReaderBuilder;
use longspan_proto::text::ascii_for;

const SEPARATORS: [u8; 3] = *b",;\t";

/// A header and the rows below it, all of the same length.
pub(super) struct Table {
    /// The separator between cells.
    pub separator: u8,
    pub header: Row,
    pub rows: Vec<Row>,
}

pub(super) struct Row {
    /// The line, counted from 1.
    pub line: usize,
    /// The cells without surrounding blanks.
    pub cells: Vec<String>,
}

impl Table {
    /// The table that begins with the first row that `is_header` accepts.
    pub fn read(text: &str, is_header: impl Fn(&[String]) -> bool) -> Option<Table> {
        // The csv crate skips empty lines without counting them, and a comment may have a quote
        // that opens a cell. Such lines are replaced by blank ones.
        let lines = text.lines().map(|line| match line.trim_start() {
            text if text.is_empty() || text.starts_with('#') => " ",
            _ => line,
        });
        let text: String = lines
            .flat_map(|line| line.chars().chain(['\n']))
            .map(|c| ascii_for(c).unwrap_or(c))
            .collect();
        SEPARATORS.into_iter().find_map(|separator| {
            let mut rows = rows(&text, separator);
            let header = rows.iter().position(|row| is_header(&row.cells))?;
            let mut rows = rows.split_off(header);
            drop_empty_columns(&mut rows);
            Some(Table {
                separator,
                header: rows.remove(0),
                rows,
            })
        })
    }
}

fn rows(text: &str, separator: u8) -> Vec<Row> {
    let mut reader = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    // Reading from memory cannot fail, and the text is UTF-8.
    let records = reader.records().filter_map(Result::ok);
    let rows = records.map(|record| Row {
        line: record.position().map_or(0, |at| at.line() as usize),
        cells: record.iter().map(|cell| cell.trim().to_owned()).collect(),
    });
    let holds_data = |row: &Row| {
        let first = row.cells.iter().find(|cell| !cell.is_empty());
        first.is_some_and(|cell| !cell.starts_with('#'))
    };
    rows.filter(holds_data).collect()
}

fn drop_empty_columns(rows: &mut [Row]) {
    let width = rows.iter().map(|row| row.cells.len()).max().unwrap_or(0);
    let is_used = |column: usize| {
        let mut cells = rows.iter().filter_map(|row| row.cells.get(column));
        cells.any(|cell| !cell.is_empty())
    };
    let used: Vec<usize> = (0..width).filter(|column| is_used(*column)).collect();
    for row in rows {
        let cell = |column: &usize| row.cells.get(*column).cloned().unwrap_or_default();
        row.cells = used.iter().map(cell).collect();
    }
}
