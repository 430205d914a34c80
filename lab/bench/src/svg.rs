//! Writes the plots of the documents as SVG 1.1. Positions are in pixels from the top left, and a `style` is a list of
//! attributes.

use std::{fmt::Display, path::Path};

use longspan_command::{Failure, Outcome};

pub const CENTRED: &str = r#"text-anchor="middle""#;
pub const GRID: &str = r##"stroke="#d8dee4""##;
#[cfg(feature = "plots")]
pub const AXIS: &str = r##"stroke="#57606a""##;

pub struct Svg(String);

impl Svg {
    pub fn new(title: &str, width: f64, height: f64) -> Svg {
        Svg(format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}" role="img" font-family="system-ui, 'DejaVu Sans', sans-serif" font-size="11" fill="#24292f">
<title>{title}</title>
<rect width="{width}" height="{height}" rx="6" fill="#ffffff"/>
<text x="14" y="24" font-size="15" font-weight="600">{title}</text>
"##
        ))
    }

    pub fn element(&mut self, element: &str) {
        self.0.extend([element, "\n"]);
    }

    pub fn text(&mut self, x: f64, y: f64, style: &str, text: impl Display) {
        self.element(&format!(
            r#"<text x="{x:.1}" y="{y:.1}" {style}>{text}</text>"#
        ));
    }

    pub fn path(&mut self, path: &str, style: &str) {
        self.element(&format!(r#"<path d="{path}" fill="none" {style}/>"#));
    }

    pub fn circle(&mut self, x: f64, y: f64, style: &str) {
        self.element(&format!(r#"<circle cx="{x:.1}" cy="{y:.1}" {style}/>"#));
    }

    /// A horizontal line with its value on the left.
    pub fn level(&mut self, (left, right): (f64, f64), y: f64, style: &str, value: impl Display) {
        self.path(&format!("M{left} {y:.1}H{right}"), style);
        self.text(left - 6.0, y + 4.0, r#"text-anchor="end""#, value);
    }

    /// The name of the vertical axis, whose middle is at `y`.
    pub fn vertical_label(&mut self, y: f64, name: &str) {
        let style = format!(r#"transform="rotate(-90 16 {y})" {CENTRED}"#);
        self.text(16.0, y, &style, name);
    }

    pub fn finish(self) -> String {
        self.0 + "</svg>\n"
    }
}

pub fn write(file: &Path, text: &str) -> Outcome {
    std::fs::write(file, text)
        .map_err(|why| Failure::failed(format!("cannot write {}: {why}", file.display())))
}
