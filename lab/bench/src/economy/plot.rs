//! Cost against stalls as SVG 1.1, with a point for each policy and seed. Pure.

use std::fmt::Write;

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 380.0;
/// The area of the points, in pixels from the top left.
const LEFT: f64 = 64.0;
const RIGHT: f64 = WIDTH - 160.0;
const TOP: f64 = 48.0;
const BOTTOM: f64 = HEIGHT - 48.0;
/// Of the Okabe-Ito palette, which colour-blind readers can tell apart.
const COLOURS: [&str; 5] = ["#d55e00", "#e69f00", "#cc79a7", "#0072b2", "#009e73"];
/// The least value on the logarithmic axis of stalls.
const LEAST_STALLS: f64 = 0.1;

/// `policies`: each name with its points (cost, stalls per hour).
pub fn svg(policies: &[(&str, Vec<(f64, f64)>)]) -> String {
    let points = || policies.iter().flat_map(|(_, points)| points);
    let step = 10f64.powf(points().map(|it| it.0).fold(1.0, f64::max).log10().floor());
    let steps = (points().map(|it| it.0).fold(1.0, f64::max) / step).ceil();
    let decades = points().map(|it| it.1.max(LEAST_STALLS).log10());
    let (low, high) = decades.fold((f64::MAX, f64::MIN), |(low, high), it| {
        (low.min(it.floor()), high.max(it.floor() + 1.0))
    });
    let x = |cost: f64| LEFT + (RIGHT - LEFT) * cost / (step * steps);
    let y = |stalls: f64| {
        BOTTOM - (BOTTOM - TOP) * (stalls.max(LEAST_STALLS).log10() - low) / (high - low)
    };
    let (title, middle) = (
        "Cost and stalls of one school day, for each seed",
        (LEFT + RIGHT) / 2.0,
    );
    let mut out = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" width="{WIDTH}" height="{HEIGHT}" role="img" font-family="system-ui, 'DejaVu Sans', sans-serif" font-size="11" fill="#24292f">
<title>{title}</title>
<rect width="{WIDTH}" height="{HEIGHT}" rx="6" fill="#ffffff"/>
<text x="14" y="24" font-size="15" font-weight="600">{title}</text>
<text x="{middle}" y="{}" text-anchor="middle">cost, USD</text>
<text transform="translate(16 {}) rotate(-90)" text-anchor="middle">stalls per room and hour</text>
"##,
        HEIGHT - 12.0,
        (TOP + BOTTOM) / 2.0
    );
    for cost in (0..=steps as u32).map(|it| f64::from(it) * step) {
        let (x, below) = (x(cost), BOTTOM + 16.0);
        let _ = writeln!(
            out,
            r##"<path d="M{x:.1} {TOP}V{BOTTOM}" stroke="#d8dee4"/><text x="{x:.1}" y="{below}" text-anchor="middle">{cost}</text>"##
        );
    }
    for stalls in (low as i32..=high as i32).map(|it| 10f64.powi(it)) {
        let (y, beside) = (y(stalls), LEFT - 6.0);
        let _ = writeln!(
            out,
            r##"<path d="M{LEFT} {y:.1}H{RIGHT}" stroke="#d8dee4"/><text x="{beside}" y="{:.1}" text-anchor="end">{stalls}</text>"##,
            y + 4.0
        );
    }
    for (at, ((name, points), colour)) in policies.iter().zip(COLOURS).enumerate() {
        let legend = (RIGHT + 20.0, TOP + 8.0 + 20.0 * at as f64);
        let _ = writeln!(
            out,
            r#"<text x="{}" y="{}">{name}</text>"#,
            legend.0 + 10.0,
            legend.1 + 4.0
        );
        for (x, y) in points.iter().map(|it| (x(it.0), y(it.1))).chain([legend]) {
            let _ = writeln!(
                out,
                r#"<circle cx="{x:.1}" cy="{y:.1}" r="4" fill="{colour}" fill-opacity="0.8"/>"#
            );
        }
    }
    out + "</svg>\n"
}
