//! The history of the board's strokes, from the values of their keys (docs/developer/classroom.md). Pure. Times are Unix ms.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    ops::Range,
};

use serde::Deserialize;
use serde_json::Value;

/// The memory of all strokes, erased ones too; further ones are left out. The fullest board of a room takes about 60 MB.
const KEPT_BYTES: usize = 192 << 20;
/// What a stroke takes besides its points and its text.
const STROKE_BYTES: usize = 200;
/// The characters of a text.
const TEXT: usize = 500;

/// A line or a text, in 1/10,000 of the board's width.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct Stroke {
    /// x and y alternate.
    pub points: Vec<f32>,
    /// As in CSS.
    pub color: String,
    /// Of the line, or the size of the font.
    pub width: f32,
    /// It stands at the first point, instead of a line.
    #[serde(default)]
    pub text: Option<String>,
    /// The text's width as its author saw it.
    #[serde(skip)]
    pub length: Option<f32>,
    /// It covers strokes of a lower order, and earlier ones of the same.
    #[serde(skip)]
    pub order: f64,
    /// When it was drawn, and when it was erased.
    #[serde(skip)]
    pub time: Range<u64>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Ink {
    /// By sheet, the oldest first.
    sheets: BTreeMap<String, Vec<Stroke>>,
    /// The strokes on the board, by key: the hashes of their sources, and their places in their sheet.
    drawn: BTreeMap<String, Vec<(u64, usize)>>,
    bytes: usize,
}

impl Ink {
    /// All that a sheet has ever had, the oldest first.
    pub fn strokes(&self, sheet: &str) -> &[Stroke] {
        self.sheets.get(sheet).map_or(&[], Vec::as_slice)
    }

    /// Those of all sheets.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.sheets
            .values()
            .flatten()
            .filter_map(|stroke| stroke.text.as_deref())
    }

    /// Whether further strokes are left out.
    pub fn is_full(&self) -> bool {
        self.bytes >= KEPT_BYTES
    }

    /// Those that have strokes now.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.drawn.keys().map(String::as_str)
    }

    /// A key has a new value. The strokes that a bundle keeps are stored once, however often it is rewritten.
    pub(crate) fn set(&mut self, at_ms: u64, key: &str, revision: u64, body: &Value) {
        type Parse = fn(&Value) -> Option<Stroke>;
        let (sheet, order, sources, parse) = match Vec::from_iter(key.splitn(4, '/'))[..] {
            ["board", "stroke", sheet, _] => {
                (sheet, None, std::slice::from_ref(body), single as Parse)
            }
            ["board", "ink", sheet, _] => {
                let sources = body["strokes"].as_array().map_or(&[][..], Vec::as_slice);
                (sheet, body["order"].as_f64(), sources, bundled as Parse)
            }
            _ => return,
        };
        let order = order.unwrap_or(revision as f64);
        let before = self.drawn.remove(key).unwrap_or_default();
        let (mut rest, mut now) = (&before[..], Vec::new());
        for source in sources {
            let mut hasher = DefaultHasher::new();
            (source, order.to_bits()).hash(&mut hasher);
            let hash = hasher.finish();
            if let Some(at) = rest.iter().position(|(known, _)| *known == hash) {
                self.erase(at_ms, sheet, &rest[..at]);
                now.push(rest[at]);
                rest = &rest[at + 1..];
            } else if let Some(stroke) =
                parse(source).filter(|it| it.points.len() >= 2 && !self.is_full())
            {
                // Those after it are drawn again, so that they cover it.
                self.erase(at_ms, sheet, std::mem::take(&mut rest));
                self.bytes += STROKE_BYTES
                    + key.len()
                    + size_of_val(&stroke.points[..])
                    + stroke.text.as_ref().map_or(0, String::len);
                let (strokes, time) = (
                    self.sheets.entry(sheet.into()).or_default(),
                    at_ms..u64::MAX,
                );
                now.push((hash, strokes.len()));
                strokes.push(Stroke {
                    order,
                    time,
                    ..stroke
                });
            }
        }
        self.erase(at_ms, sheet, rest);
        if !now.is_empty() {
            self.drawn.insert(key.into(), now);
        }
    }

    fn erase(&mut self, at_ms: u64, sheet: &str, erased: &[(u64, usize)]) {
        if let Some(strokes) = self.sheets.get_mut(sheet) {
            erased
                .iter()
                .for_each(|(_, at)| strokes[*at].time.end = at_ms);
        }
    }
}

fn single(body: &Value) -> Option<Stroke> {
    let mut stroke = Stroke::deserialize(body).ok()?;
    stroke.text = stroke.text.map(|text| text.chars().take(TEXT).collect());
    stroke.color = stroke.color.chars().take(16).collect();
    stroke.length = body["length"]
        .as_f64()
        .filter(|it| *it > 0.0)
        .map(|it| it as f32);
    Some(stroke)
}

fn bundled(source: &Value) -> Option<Stroke> {
    let numbers = vlq(source.as_str()?)?;
    let [color @ 0..=0xff_ffff, width, steps @ ..] = &numbers[..] else {
        return None;
    };
    let mut points = Vec::from_iter(steps.iter().map(|step| *step as f32));
    (2..points.len()).for_each(|at| points[at] += points[at - 2]);
    points.len().is_multiple_of(2).then(|| Stroke {
        points,
        color: format!("#{color:06x}"),
        width: *width as f32,
        ..Stroke::default()
    })
}

/// Base64 VLQ as in source maps (ECMA-426), with at most six digits for a number.
fn vlq(text: &str) -> Option<Vec<i32>> {
    let (mut numbers, mut value, mut shift) = (Vec::new(), 0, 0);
    for byte in text.bytes() {
        let digit = match byte {
            _ if shift == 30 => return None,
            b'A'..=b'Z' => byte - b'A',
            b'a'..=b'z' => byte - b'a' + 26,
            b'0'..=b'9' => byte - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        value |= i32::from(digit & 31) << shift;
        shift += 5;
        if digit < 32 {
            numbers.push(if value & 1 == 1 {
                -(value >> 1)
            } else {
                value >> 1
            });
            (value, shift) = (0, 0);
        }
    }
    (shift == 0).then_some(numbers)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_bundle_has_its_valid_strings() {
        let mut ink = Ink::default();
        let strokes = json!([
            "",
            "AC",
            "ACAAA",
            "ACAAg",
            "AC=A",
            "DCAA",
            "ACA///////A",
            7,
            "AwCoGwMUV"
        ]);
        ink.set(
            5,
            "board/ink/1/a",
            9,
            &json!({"order": "x", "strokes": strokes}),
        );
        let expected = Stroke {
            points: vec![100.0, 200.0, 110.0, 190.0],
            color: "#000000".into(),
            width: 40.0,
            order: 9.0,
            time: 5..u64::MAX,
            ..Stroke::default()
        };
        assert_eq!(ink.strokes("1"), [expected]);
    }

    #[test]
    fn a_rewritten_bundle_keeps_its_strokes_and_their_order() {
        let (mut ink, [a, b, c]) = (Ink::default(), ["ACAA", "AEAA", "AGAA"]);
        for (at, strokes) in (0..).zip([&[a][..], &[a, b, c], &[a, c], &[a, b, c]]) {
            ink.set(
                at,
                "board/ink/1/a",
                at,
                &json!({"order": 1, "strokes": strokes}),
            );
        }
        ink.set(4, "board/ink/1/a", 4, &Value::Null);
        let history = Vec::from_iter(
            ink.strokes("1")
                .iter()
                .map(|it| (it.width as u8, it.time.clone())),
        );
        assert_eq!(
            history,
            [(1, 0..4), (2, 1..2), (3, 1..3), (2, 3..4), (3, 3..4)]
        );
        assert_eq!(ink.keys().count(), 0);
    }
}
