//! Figures by the number of a room's members, as one SVG (SVG 1.1) for documents. Pure.

use std::fmt::Write;

use crate::svg::{AXIS, CENTRED, GRID, Svg};

/// One figure.
#[derive(Debug, Clone)]
pub struct Figure {
    /// Its name with the unit.
    pub name: &'static str,
    /// (members, value), in order of members.
    pub points: Vec<(f64, f64)>,
}

const WIDTH: f64 = 240.0;
const HEIGHT: f64 = 220.0;
/// The area of a curve, in pixels from the top left of its panel.
const LEFT: f64 = 44.0;
const RIGHT: f64 = WIDTH - 18.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = HEIGHT - 40.0;
/// Height of the title above the panels.
const TITLE: f64 = 30.0;

/// One panel for each figure, side by side. All scales begin at zero.
pub fn svg(title: &str, figures: &[Figure]) -> String {
    let mut svg = Svg::new(title, WIDTH * figures.len() as f64, HEIGHT + TITLE);
    for (at, figure) in figures.iter().enumerate() {
        let x = WIDTH * at as f64;
        svg.element(&format!(r#"<g transform="translate({x} {TITLE})">"#));
        panel(&mut svg, figure);
        svg.element("</g>");
    }
    svg.finish()
}

fn panel(svg: &mut Svg, figure: &Figure) {
    let most = |of: fn(&(f64, f64)) -> f64| figure.points.iter().map(of).fold(0.0, f64::max);
    let (members, top) = (most(|point| point.0), rounded_up(most(|point| point.1)));
    let x = |value: f64| LEFT + (RIGHT - LEFT) * value / members.max(1.0);
    let y = |value: f64| BOTTOM - (BOTTOM - TOP) * value / top;
    svg.text(LEFT, 26.0, r#"font-weight="600""#, figure.name);
    for (value, style) in [(0.0, AXIS), (top / 2.0, GRID), (top, GRID)] {
        svg.level((LEFT, RIGHT), y(value), style, value);
    }
    let mut path = String::new();
    for (at, (members, value)) in figure.points.iter().enumerate() {
        let (x, y) = (x(*members), y(*value));
        let word = if at == 0 { 'M' } else { 'L' };
        let _ = write!(path, "{word}{x:.1} {y:.1}");
        svg.circle(x, y, r##"r="3" fill="#0969da""##);
        svg.text(x, y - 8.0, CENTRED, value);
        svg.text(x, BOTTOM + 16.0, CENTRED, members);
    }
    svg.path(&path, r##"stroke="#0969da" stroke-width="2""##);
    svg.text((LEFT + RIGHT) / 2.0, HEIGHT - 8.0, CENTRED, "members");
}

/// The next value of the form 1, 2 or 5 times a power of ten.
fn rounded_up(value: f64) -> f64 {
    if value <= 0.0 {
        return 1.0;
    }
    let power = 10_f64.powf(value.log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * power);
    steps
        .into_iter()
        .find(|step| *step >= value)
        .unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_figure_has_a_panel_with_its_points() {
        let figure = |name, points: &[(f64, f64)]| Figure {
            name,
            points: points.to_vec(),
        };
        let text = svg(
            "Growth",
            &[
                figure("delivery p99, ms", &[(1_000.0, 20.0), (10_000.0, 200.0)]),
                figure("KB a member", &[(1_000.0, 30.0)]),
            ],
        );
        // The last point of the first figure is at the top right of its area.
        for word in [
            format!(
                "M{:.1} {:.1}",
                LEFT + (RIGHT - LEFT) / 10.0,
                BOTTOM - (BOTTOM - TOP) / 10.0
            ),
            format!("L{RIGHT:.1} {TOP:.1}"),
            ">KB a member<".to_owned(),
            ">10000<".to_owned(),
            "translate(240 30)".to_owned(),
        ] {
            assert!(text.contains(&word), "{word} is not in {text}");
        }
    }

    #[test]
    fn scales_end_at_a_round_number() {
        for (value, top) in [
            (0.0, 1.0),
            (0.3, 0.5),
            (1.0, 1.0),
            (12.0, 20.0),
            (51.0, 100.0),
        ] {
            assert!((rounded_up(value) - top).abs() < 1e-9, "{value}");
        }
    }
}
