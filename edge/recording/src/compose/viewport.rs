//! Where the board's units are in the video, for its slide and its strokes alike. Pure.

use crate::lesson::View;

/// x and y.
pub type Point = [f32; 2];

/// In pixels, which are even.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Area {
    pub x: u32,
    pub y: u32,
    pub width: u32,
    pub height: u32,
}

impl Area {
    /// One of 16:9.
    pub fn new(x: u32, y: u32, width: u32) -> Area {
        let even = |pixels: u32| pixels / 2 * 2;
        Area {
            x: even(x),
            y: even(y),
            width: even(width).max(2),
            height: even(width * 9 / 16).max(2),
        }
    }

    /// The whole video.
    pub fn canvas(height: u32) -> Area {
        Area {
            height: height / 2 * 2,
            ..Area::new(0, 0, height * 8 / 9 * 2)
        }
    }
}

/// See the [module](self).
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Viewport {
    /// The pixel of the page's top left corner.
    pub origin: Point,
    /// Pixels per unit.
    pub scale: f32,
    /// The part of the video that shows the page.
    pub visible: Area,
}

impl Viewport {
    /// Fits a view into an area, centred. None if it has nothing of the page.
    pub fn new(view: View, area: Area) -> Option<Viewport> {
        let scale = (area.width as f32 / view.width).min(area.height as f32 / view.height);
        let axis = |start: u32, size: u32, middle: f32, page: f32| {
            let origin = start as f32 + size as f32 / 2.0 - middle * scale;
            let pixel =
                |at: f32| ((at / 2.0).round() as u32).clamp(start / 2, (start + size) / 2) * 2;
            let (from, to) = (pixel(origin), pixel(origin + page * scale));
            (from < to).then(|| (origin, from, to - from))
        };
        let (left, x, width) = axis(
            area.x,
            area.width,
            view.x + view.width / 2.0,
            View::PAGE.width,
        )?;
        let (top, y, height) = axis(
            area.y,
            area.height,
            view.y + view.height / 2.0,
            View::PAGE.height,
        )?;
        Some(Viewport {
            origin: [left, top],
            scale,
            visible: Area {
                x,
                y,
                width,
                height,
            },
        })
    }

    pub fn pixel(&self, point: &[f32]) -> Point {
        let limit = View::PAGE.width;
        [0, 1].map(|axis| self.origin[axis] + point[axis].clamp(-limit, 2.0 * limit) * self.scale)
    }

    /// The size of an image of the whole page that is at most this wide, and the visible part of it.
    pub fn crop(&self, max_width: f32) -> ([u32; 2], Area) {
        let scale = self.scale.min(max_width / View::PAGE.width);
        let axis = |axis: usize, start: u32, size: u32, page: f32| {
            let whole = ((page * scale).round() as u32).max(2);
            let pixel =
                |at: u32| ((at as f32 - self.origin[axis]) / self.scale * scale).round() as u32;
            let from = pixel(start).min(whole - 1);
            (
                whole,
                from,
                pixel(start + size).clamp(from + 1, whole) - from,
            )
        };
        let (whole_width, x, width) = axis(0, self.visible.x, self.visible.width, View::PAGE.width);
        let (whole_height, y, height) =
            axis(1, self.visible.y, self.visible.height, View::PAGE.height);
        (
            [whole_width, whole_height],
            Area {
                x,
                y,
                width,
                height,
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_centred_and_the_slide_is_cropped_to_it() {
        let area = |x, y, width, height| Area {
            x,
            y,
            width,
            height,
        };
        let main = area(0, 72, 1_024, 576);
        let of = |x, y, width, height| {
            Viewport::new(
                View {
                    x,
                    y,
                    width,
                    height,
                },
                main,
            )
        };
        let whole = Viewport::new(View::PAGE, main).unwrap();
        assert_eq!(
            (whole.visible, whole.crop(4e3)),
            (main, ([1_024, 576], area(0, 0, 1_024, 576)))
        );
        let corner = of(0.0, 2_812.5, 2_500.0, 2_812.5).unwrap();
        assert_eq!(corner.pixel(&[0.0, 2_812.5]).map(f32::round), [256.0, 72.0]);
        assert_eq!(corner.visible, area(256, 72, 768, 576));
        assert_eq!(corner.crop(1_024.0), ([1_024, 576], area(0, 288, 384, 288)));
        assert_eq!(
            [
                of(2e4, 0.0, 100.0, 100.0),
                of(0.0, 0.0, f32::INFINITY, 100.0)
            ],
            [None; 2]
        );
    }
}
