//! A scene's strokes, texts and names as scripts for libass, which draws them. They have only shapes, and no user's text. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    ops::Range,
};

use swash::scale::{ScaleContext, StrikeWith};

use super::{
    scenes::Scene,
    shapes::{Bounds, Path},
    text::{Font, Line},
    viewport::{Area, Point, Viewport},
};
use crate::ink::Stroke;

/// How far CSS's baseline `middle` is above that of the letters in common fonts, in em.
const MIDDLE: f32 = 0.27;
/// An emoji has at most this many pixels per em.
const IMAGE_SIZE: f32 = 96.0;
/// To draw more strokes on each frame takes longer than the frame lasts. Then those that come or go in a scene cover the others.
const REDRAWN: usize = 1_000;
/// The work for a scene, in bytes of its scripts; further strokes are left out. 50,000 strokes take about 25 MB.
const BUDGET: usize = 64 << 20;
/// What it counts to shape a byte of text, and to decode an image.
const TEXT_COST: usize = 100;
const IMAGE_COST: usize = 10_000;

const BLACK: Rgba = [0, 0, 0, 255];
const WHITE: Rgba = [255; 4];
type Rgba = [u8; 4];

/// What is drawn in a scene.
pub struct Drawing {
    canvas: Area,
    time_ms: Range<u64>,
    /// The lowest stroke is first.
    board: Option<(Viewport, Vec<Stroke>)>,
    /// With their tiles, and whether those have video.
    names: Vec<(String, Area, bool)>,
}

/// A script is none if it has nothing to draw.
pub struct Scripts {
    /// The lowest strokes, as far as they last for the whole scene. They are drawn once.
    pub still: Option<String>,
    /// The rest, which is drawn on each frame.
    pub moving: Option<String>,
    /// The characters that no font has.
    pub missing: BTreeSet<char>,
    pub lacks_strokes: bool,
}

impl Drawing {
    /// `names` is by member.
    pub fn new(scene: &Scene, canvas: Area, names: &BTreeMap<String, String>) -> Drawing {
        let time_ms = scene.time.start / 1_000..scene.time.end / 1_000;
        let board = scene.board.as_ref().map(|board| {
            let is_shown =
                |it: &&Stroke| it.time.start < time_ms.end && it.time.end > time_ms.start;
            let mut strokes = Vec::from_iter(board.strokes.iter().filter(is_shown).cloned());
            strokes.sort_by(|a, b| a.order.total_cmp(&b.order));
            let lasts = |it: &Stroke| it.time.start <= time_ms.start && it.time.end >= time_ms.end;
            if strokes.iter().skip_while(|it| lasts(it)).count() > REDRAWN {
                strokes.sort_by_key(|it| !lasts(it));
            }
            (board.viewport, strokes)
        });
        let named = scene.inputs.iter().filter(|input| input.is_named);
        let names = named.filter_map(|input| {
            let stream = &*input.stream.stream;
            let name = names.get(&member_of(stream)).map_or(stream, String::as_str);
            Some((name.into(), input.area?, input.stream.has_video))
        });
        Drawing {
            canvas,
            time_ms,
            board,
            names: names.collect(),
        }
    }

    /// It can take seconds.
    pub fn scripts(&self, fonts: &[Font]) -> Scripts {
        let Range { start, end } = self.time_ms;
        let mut pen = Pen {
            fonts,
            context: ScaleContext::new(),
            time_ms: [0; 2],
            area: self.canvas,
            events: String::new(),
            missing: BTreeSet::new(),
            cost: 0,
        };
        let (mut still_bytes, mut is_still, mut lacks_strokes) = (0, true, false);
        if let Some((viewport, strokes)) = &self.board {
            pen.area = viewport.visible;
            for stroke in strokes {
                lacks_strokes = pen.cost + pen.events.len() > BUDGET;
                if lacks_strokes {
                    break;
                }
                pen.time_ms =
                    [stroke.time.start, stroke.time.end].map(|ms| ms.clamp(start, end) - start);
                pen.stroke(stroke, viewport);
                is_still &= pen.time_ms == [0, end - start];
                if is_still {
                    still_bytes = pen.events.len();
                }
            }
        }
        for (name, area, has_video) in &self.names {
            (pen.time_ms, pen.area) = ([0, end - start], *area);
            pen.name(name, self.canvas.height as f32 / 38.0, *has_video);
        }
        let (still, moving) = pen.events.split_at(still_bytes);
        Scripts {
            still: self.script(still),
            moving: self.script(moving),
            missing: pen.missing,
            lacks_strokes,
        }
    }

    fn script(&self, events: &str) -> Option<String> {
        let Area { width, height, .. } = self.canvas;
        (!events.is_empty()).then(|| {
            format!(
                "[Script Info]\nScriptType: v4.00+\nPlayResX: {width}\nPlayResY: {height}\nWrapStyle: 2\nScaledBorderAndShadow: yes\n\
                 YCbCr Matrix: None\n[V4+ Styles]\nFormat: Name, Fontname, Fontsize, PrimaryColour, OutlineColour, BorderStyle, Alignment\n\
                 Style: Default,sans-serif,20,&H00FFFFFF,&H00000000,1,7\n[Events]\nFormat: Layer, Start, End, Style, Text\n{events}"
            )
        })
    }
}

struct Pen<'a> {
    fonts: &'a [Font],
    context: ScaleContext,
    /// When in the scene the next shapes begin and end, and what they are clipped to.
    time_ms: [u64; 2],
    area: Area,
    events: String,
    missing: BTreeSet<char>,
    /// Besides the size of `events`.
    cost: usize,
}

impl Pen<'_> {
    fn stroke(&mut self, stroke: &Stroke, viewport: &Viewport) {
        let color = color(&stroke.color);
        let points = Vec::from_iter(
            stroke
                .points
                .as_chunks::<2>()
                .0
                .iter()
                .map(|point| viewport.pixel(point)),
        );
        let Some(text) = &stroke.text else {
            let radius = stroke.width.clamp(1.0, 400.0) * viewport.scale / 2.0;
            let path = Path::line(&points, Bounds::around(self.area, radius + 1.0));
            return self.fill(&path, color, (radius, color));
        };
        self.cost += TEXT_COST * text.len();
        let (line, size) = (
            Line::new(text, self.fonts),
            stroke.width.clamp(1.0, 2_000.0),
        );
        let stretch = stroke
            .length
            .map_or(1.0, |length| (length / (line.width * size)).clamp(0.5, 2.0));
        let path = self.text(
            line,
            points[0],
            [size * stretch, size].map(|it| it * viewport.scale),
        );
        self.fill(&path, color, (0.0, color));
    }

    fn name(&mut self, name: &str, size: f32, has_video: bool) {
        let (line, area) = (Line::new(name, self.fonts), self.area);
        let [x, y, width, height] = [area.x, area.y, area.width, area.height].map(|it| it as f32);
        let start = match has_video {
            true => [x + 0.4 * size, y + height - 0.85 * size],
            false => [x + (width - line.width * size) / 2.0, y + height / 2.0],
        };
        let path = self.text(line, start, [size; 2]);
        self.fill(&path, WHITE, (1.5, BLACK));
    }

    /// Draws its emoji, and returns the outline of the rest. `start` is the middle of its left edge, and `em` in pixels.
    fn text(&mut self, line: Line, start: Point, em: Point) -> Path {
        self.missing.extend(line.missing);
        let near = Bounds::around(self.area, 4.0 * em[1]);
        let (bounds, mut path) = (
            Bounds::around(self.area, self.area.width as f32),
            Path::default(),
        );
        for glyph in line.glyphs {
            let origin = [
                start[0] + glyph.x * em[0],
                start[1] + (MIDDLE - glyph.y) * em[1],
            ];
            if near.nearest(origin) != origin {
                continue;
            }
            let font = &self.fonts[glyph.font];
            let size = if font.has_color() {
                em[1].clamp(4.0, IMAGE_SIZE)
            } else {
                1_000.0
            };
            let place = |[x, y]: Point| {
                bounds.nearest([origin[0] + x / size * em[0], origin[1] - y / size * em[1]])
            };
            let mut scaler = self.context.builder(font.face()).size(size).build();
            if let Some(image) = scaler.scale_color_bitmap(glyph.id, StrikeWith::LargestSize) {
                self.cost += IMAGE_COST;
                for (color, path) in Path::of_image(&image, place) {
                    self.fill(&path, color, (0.0, color));
                }
            } else if let Some(outline) = scaler.scale_outline(glyph.id) {
                path.add_outline(outline.path(), place);
            }
        }
        path
    }

    fn fill(&mut self, Path(path): &Path, color: Rgba, (border, border_color): (f32, Rgba)) {
        if path.is_empty() {
            return;
        }
        let [from, to] = self
            .time_ms
            .map(|ms| format!("0:00:{:02}.{:02}", ms / 1_000, ms / 10 % 100));
        let [inner, outer] = [color, border_color]
            .map(|[red, green, blue, _]| format!("&H{blue:02X}{green:02X}{red:02X}&"));
        let (Area { x, y, .. }, transparency) = (self.area, !color[3]);
        let (right, bottom) = (x + self.area.width, y + self.area.height);
        let _ = writeln!(
            self.events,
            "Dialogue: 0,{from},{to},Default,{{\\clip({x},{y},{right},{bottom})\\pos(0,0)\\bord{border:.2}\
             \\1c{inner}\\1a&H{transparency:02X}&\\3c{outer}\\p4}}{path}"
        );
    }
}

/// Of `#rrggbb` or `#rgb`; black for any other.
fn color(css: &str) -> Rgba {
    let digits = css.strip_prefix('#').unwrap_or_default();
    let digits = String::from_iter(
        digits
            .chars()
            .flat_map(|digit| std::iter::repeat_n(digit, if digits.len() == 3 { 2 } else { 1 })),
    );
    let [_, red, green, blue] = u32::from_str_radix(&digits, 16)
        .ok()
        .filter(|_| digits.len() == 6)
        .unwrap_or(0)
        .to_be_bytes();
    [red, green, blue, 255]
}

/// The inverse of the classroom's `streamOf`.
fn member_of(stream: &str) -> String {
    let mut parts = stream.split('~');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        bytes.extend(
            u8::from_str_radix(digits, 16)
                .into_iter()
                .chain(rest.bytes()),
        );
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{compose::fonts::load, lesson::View};

    fn scripts(strokes: Vec<Stroke>, fonts: &[Font]) -> Scripts {
        let canvas = Area::canvas(720);
        let board = Viewport::new(View::PAGE, canvas).zip(Some(strokes));
        Drawing {
            canvas,
            time_ms: 1_000..2_000,
            board,
            names: Vec::new(),
        }
        .scripts(fonts)
    }

    #[test]
    fn only_strokes_below_all_changes_are_still() {
        let stroke = |time| Stroke {
            points: vec![5e3, 2e3],
            time,
            ..Stroke::default()
        };
        let scripts = scripts(
            [0..9_000, 1_000..2_000, 0..1_500, 0..9_000]
                .map(stroke)
                .into(),
            &[],
        );
        let count = |script: Option<String>| script.unwrap().matches("Dialogue").count();
        assert_eq!([scripts.still, scripts.moving].map(count), [2, 2]);
    }

    #[test]
    fn a_text_is_stretched_to_its_length_within_limits() {
        let fonts = load(['田'].into());
        let right_end = |length| {
            let text = Stroke {
                points: vec![0.0, 2e3],
                width: 100.0,
                text: Some("田".repeat(10)),
                length,
                time: 0..9_000,
                ..Stroke::default()
            };
            let script = scripts(vec![text], &fonts).still.unwrap();
            let numbers = script
                .rsplit('}')
                .next()
                .unwrap()
                .split(' ')
                .filter_map(|it| it.parse::<f32>().ok());
            // 100 units are 12.8 pixels.
            (numbers.step_by(2).fold(0.0, f32::max) / 8.0 / 12.8).round()
        };
        assert_eq!(
            [None, Some(1_300.0), Some(1.0), Some(9e3)].map(right_end),
            [10.0, 13.0, 5.0, 20.0]
        );
    }

    #[test]
    fn colors_and_members_are_parsed() {
        assert_eq!(
            ["#c0492f", "#f00", "}red"].map(color),
            [[0xc0, 0x49, 0x2f, 255], [255, 0, 0, 255], BLACK]
        );
        assert_eq!(member_of("~e6~9d~8e~20li"), "李 li");
    }
}
