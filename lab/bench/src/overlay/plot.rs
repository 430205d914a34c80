//! Cumulative distributions as one SVG (SVG 1.1), for documents. Pure.

use std::fmt::Write;

use crate::svg::{AXIS, CENTRED, GRID, Svg};

/// One curve.
#[derive(Debug, Clone)]
pub struct Curve {
    /// Its name in the legend.
    pub name: &'static str,
    /// CSS.
    pub colour: &'static str,
    /// In pixels.
    pub width: f64,
    /// SVG's `stroke-dasharray`; empty for a whole line.
    pub dashes: &'static str,
    /// In ms.
    pub values: Vec<f64>,
}

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 400.0;
/// The area of the curves, in pixels from the top left.
const LEFT: f64 = 62.0;
const RIGHT: f64 = WIDTH - 22.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = HEIGHT - 52.0;

/// The axes' scales.
struct Scale {
    max_ms: f64,
}

/// The curves with axes and legend, and a line at `mark_ms`.
pub fn svg(title: &str, curves: &[Curve], mark_ms: f64) -> String {
    let values = curves.iter().flat_map(|curve| &curve.values);
    let most = values.copied().fold(mark_ms, f64::max);
    let tick = if most > 300.0 { 100.0 } else { 50.0 };
    let scale = Scale {
        max_ms: (most / 50.0).ceil() * 50.0,
    };
    let mut svg = Svg::new(title, WIDTH, HEIGHT);
    axes(&mut svg, &scale, tick);
    let (x, label) = (scale.x(mark_ms), format!("{mark_ms} ms"));
    let dotted = r##"stroke="#8c959f" stroke-dasharray="2 3""##;
    svg.path(&format!("M{x:.1} {TOP}V{BOTTOM}"), dotted);
    svg.text(x + 5.0, BOTTOM - 8.0, r##"fill="#57606a""##, label);
    for curve in curves {
        line(&mut svg, &scale, curve);
    }
    legend(&mut svg, curves);
    svg.finish()
}

fn axes(svg: &mut Svg, scale: &Scale, tick: f64) {
    for percent in [0.0, 25.0, 50.0, 75.0, 100.0] {
        let y = scale.y(percent / 100.0);
        let style = if percent == 0.0 { AXIS } else { GRID };
        svg.level((LEFT, RIGHT), y, style, format!("{percent} %"));
    }
    for ms in (0..=(scale.max_ms / tick) as u32).map(|n| f64::from(n) * tick) {
        svg.path(&format!("M{:.1} {BOTTOM}v5", scale.x(ms)), AXIS);
        svg.text(scale.x(ms), BOTTOM + 20.0, CENTRED, ms);
    }
    let middle = (LEFT + RIGHT) / 2.0;
    svg.text(middle, HEIGHT - 12.0, CENTRED, "one-way delay, ms");
    svg.vertical_label((TOP + BOTTOM) / 2.0, "share of pairs");
}

/// A step up at each value, then horizontal.
fn line(svg: &mut Svg, scale: &Scale, curve: &Curve) {
    let mut values = curve.values.clone();
    values.sort_by(f64::total_cmp);
    let count = values.len() as f64;
    let mut path = format!("M{:.1} {:.1}", scale.x(0.0), scale.y(0.0));
    for (index, value) in values.iter().enumerate() {
        let share = (index + 1) as f64 / count;
        let _ = write!(path, "H{:.1}V{:.1}", scale.x(*value), scale.y(share));
    }
    let _ = write!(path, "H{RIGHT}");
    svg.path(&path, &curve.stroke());
}

fn legend(svg: &mut Svg, curves: &[Curve]) {
    let (from, to) = (RIGHT - 108.0, RIGHT - 76.0);
    for (index, curve) in curves.iter().enumerate() {
        let y = BOTTOM - 84.0 + 20.0 * index as f64;
        svg.path(&format!("M{from} {y}H{to}"), &curve.stroke());
        svg.text(to + 8.0, y + 4.0, "", curve.name);
    }
}

impl Scale {
    fn x(&self, ms: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * ms / self.max_ms
    }

    fn y(&self, share: f64) -> f64 {
        BOTTOM - (BOTTOM - TOP) * share
    }
}

impl Curve {
    fn stroke(&self) -> String {
        let dashes = match self.dashes {
            "" => String::new(),
            dashes => format!(r#" stroke-dasharray="{dashes}""#),
        };
        let (colour, width) = (self.colour, self.width);
        format!(r#"stroke="{colour}" stroke-width="{width}"{dashes}"#)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_rises_at_each_value_up_to_the_top() {
        let curve = |name, values: &[f64]| Curve {
            name,
            colour: "#000",
            width: 2.0,
            dashes: "",
            values: values.to_vec(),
        };
        let curves = [curve("one", &[100.0, 50.0]), curve("two", &[200.0])];
        let text = svg("Delays", &curves, 150.0);
        let scale = Scale { max_ms: 200.0 };
        let path = format!(
            "M{:.1} {:.1}H{:.1}V{:.1}H{:.1}V{:.1}H{RIGHT}",
            scale.x(0.0),
            scale.y(0.0),
            scale.x(50.0),
            scale.y(0.5),
            scale.x(100.0),
            scale.y(1.0)
        );
        assert!(text.contains(&path), "{path} is not in {text}");
        assert_eq!(scale.y(1.0), TOP);
        for word in [
            "Delays",
            "one-way delay, ms",
            ">two<",
            ">100 %<",
            ">150 ms<",
        ] {
            assert!(text.contains(word), "{word} is not in {text}");
        }
        assert_eq!(
            text.matches("<text").count(),
            text.matches("</text>").count()
        );
    }
}
