//! Lines, glyphs and small images as drawings of ASS, the format of libass. Pure. Coordinates are pixels of the video.
//!
//! libass allocates a bitmap for all of a shape before it clips it, so shapes end near their area.

use std::{collections::BTreeMap, fmt::Write};

use swash::{
    scale::image::Image,
    zeno::{Command, PathData, Vector},
};

use super::viewport::{Area, Point};

/// Coordinates are written in this fraction of a pixel (`\p4`).
const SUBPIXELS: f32 = 8.0;

/// The commands of a drawing.
#[derive(Default)]
pub struct Path(pub String);

/// The lowest and the highest coordinates.
#[derive(Clone, Copy)]
pub struct Bounds(Point, Point);

impl Bounds {
    pub fn around(area: Area, margin: f32) -> Bounds {
        Bounds(
            [area.x, area.y].map(|it| it as f32 - margin),
            [area.x + area.width, area.y + area.height].map(|it| it as f32 + margin),
        )
    }

    pub fn nearest(self, point: Point) -> Point {
        [0, 1].map(|axis| point[axis].clamp(self.0[axis], self.1[axis]))
    }

    /// The part of a segment within them (Liang and Barsky).
    fn clip(self, from: Point, to: Point) -> Option<[Point; 2]> {
        let (mut enters, mut leaves) = (0_f32, 1_f32);
        for axis in 0..2 {
            let [low, high] =
                [self.0, self.1].map(|edge| (edge[axis] - from[axis]) / (to[axis] - from[axis]));
            (enters, leaves) = (enters.max(low.min(high)), leaves.min(low.max(high)));
        }
        let point = |part: f32| [0, 1].map(|axis| from[axis] * (1.0 - part) + to[axis] * part);
        (enters <= leaves).then(|| [enters, leaves].map(point))
    }
}

impl Path {
    /// A shape whose border is the line: it goes there and back, a little apart.
    pub fn line(points: &[Point], bounds: Bounds) -> Path {
        let mut pieces = Vec::<Vec<Point>>::new();
        let ends = points.iter().skip(usize::from(points.len() > 1));
        for [from, to] in points
            .iter()
            .zip(ends)
            .filter_map(|(from, to)| bounds.clip(*from, *to))
        {
            match pieces
                .last_mut()
                .filter(|piece| piece.last() == Some(&from))
            {
                Some(piece) => piece.push(to),
                None => pieces.push(vec![from, to]),
            }
        }
        let mut path = Path::default();
        for piece in pieces {
            let back = piece
                .iter()
                .rev()
                .map(|point| point.map(|it| it + 1.0 / SUBPIXELS));
            path.add('m', [piece[0]]);
            path.add('l', piece[1..].iter().copied().chain(back));
        }
        path
    }

    pub fn add_outline(&mut self, outline: impl PathData, place: impl Fn(Point) -> Point) {
        let mut last = Vector::ZERO;
        for command in outline.commands() {
            let (name, points) = match command {
                Command::MoveTo(to) => ('m', vec![to]),
                Command::LineTo(to) => ('l', vec![to]),
                Command::QuadTo(via, to) => (
                    'b',
                    vec![(last + via * 2.0) / 3.0, (to + via * 2.0) / 3.0, to],
                ),
                Command::CurveTo(first, second, to) => ('b', vec![first, second, to]),
                Command::Close => continue,
            };
            last = points[points.len() - 1];
            self.add(name, points.iter().map(|point| place([point.x, point.y])));
        }
    }

    /// libass draws no images, so an emoji becomes a shape for each group of similar pixels, with their mean RGBA.
    pub fn of_image(image: &Image, place: impl Fn(Point) -> Point) -> Vec<([u8; 4], Path)> {
        let group = |pixel: &[u8; 4]| pixel.map(|channel| channel >> 5);
        let mut groups = BTreeMap::<_, (Vec<[u8; 4]>, Path)>::new();
        let rows = image
            .data
            .as_chunks::<4>()
            .0
            .chunks(image.placement.width.max(1) as usize);
        for (row, y) in rows.zip((i32::MIN..=image.placement.top).rev()) {
            let mut x = image.placement.left;
            for run in row.chunk_by(|a, b| group(a) == group(b)) {
                let end = x + run.len() as i32;
                // Whole pixels leave no seams.
                let [first, rest @ ..] = [[x, y], [end, y], [end, y - 1], [x, y - 1]]
                    .map(|corner| place(corner.map(|it| it as f32)).map(f32::round));
                if let key @ [.., 1..=u8::MAX] = group(&run[0]) {
                    let (pixels, path) = groups.entry(key).or_default();
                    pixels.extend(run);
                    path.add('m', [first]);
                    path.add('l', rest);
                }
                x = end;
            }
        }
        let mean = |pixels: &[[u8; 4]]| {
            [0, 1, 2, 3].map(|channel| {
                (pixels
                    .iter()
                    .map(|it| usize::from(it[channel]))
                    .sum::<usize>()
                    / pixels.len()) as u8
            })
        };
        groups
            .into_values()
            .map(|(pixels, path)| (mean(&pixels), path))
            .collect()
    }

    fn add(&mut self, command: char, points: impl IntoIterator<Item = Point>) {
        self.0.extend([command, ' ']);
        for value in points.into_iter().flatten() {
            let _ = write!(self.0, "{} ", (value * SUBPIXELS).round() as i32);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_at_its_bounds() {
        let line = |points: &[Point]| Path::line(points, Bounds([0.0; 2], [10.0; 2])).0;
        assert_eq!(line(&[[1.0, 1.0]]), "m 8 8 l 8 8 9 9 9 9 ");
        assert_eq!(line(&[[11.0, 1.0], [11.0, 9.0]]), "");
        assert_eq!(
            line(&[[-90.0, 1.0], [90.0, 1.0], [90.0, 2.0], [5.0, 2.0]]),
            "m 0 8 l 80 8 81 9 1 9 m 80 16 l 40 16 41 17 81 17 "
        );
    }
}
