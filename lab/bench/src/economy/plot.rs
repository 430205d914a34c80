//! Cost against stalls as SVG 1.1, with a point for each policy and seed. Pure.

use crate::svg::{CENTRED, GRID, Svg};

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
    let title = "Cost and stalls of one school day, for each seed";
    let mut svg = Svg::new(title, WIDTH, HEIGHT);
    svg.text((LEFT + RIGHT) / 2.0, HEIGHT - 12.0, CENTRED, "cost, USD");
    svg.vertical_label((TOP + BOTTOM) / 2.0, "stalls per room and hour");
    for cost in (0..=steps as u32).map(|n| f64::from(n) * step) {
        svg.path(&format!("M{:.1} {TOP}V{BOTTOM}", x(cost)), GRID);
        svg.text(x(cost), BOTTOM + 16.0, CENTRED, cost);
    }
    for stalls in (low as i32..=high as i32).map(|decade| 10f64.powi(decade)) {
        svg.level((LEFT, RIGHT), y(stalls), GRID, stalls);
    }
    for (at, ((name, points), colour)) in policies.iter().zip(COLOURS).enumerate() {
        let legend = (RIGHT + 20.0, TOP + 8.0 + 20.0 * at as f64);
        svg.text(legend.0 + 10.0, legend.1 + 4.0, "", name);
        let style = format!(r#"r="4" fill="{colour}" fill-opacity="0.8""#);
        for (x, y) in points.iter().map(|it| (x(it.0), y(it.1))).chain([legend]) {
            svg.circle(x, y, &style);
        }
    }
    svg.finish()
}
