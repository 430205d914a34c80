//! Divides the timeline into scenes, in which nothing enters or leaves, and lays each out. Pure.

use std::{collections::BTreeSet, ops::Range};

use super::{
    clips::Clip,
    viewport::{Area, Viewport},
};
use crate::{
    ink::Stroke,
    lesson::{Lesson, View},
    manifest::RecordedStream,
};

/// The frame rate, and the duration of a frame in µs.
pub const RATE: u64 = 25;
pub const FRAME: u64 = 1_000_000 / RATE;
/// The longest scene, in frames. It bounds the files that wait for ffmpeg, and the steps of the progress.
const LONGEST: u64 = 30 * RATE;
/// A page that is shown for a shorter time was only passed, and is left out, in ms.
const PASSED_MS: u64 = 400;
/// The same for a view. A longer pan is shown in steps, because each costs a run of ffmpeg.
const PANNED_MS: u64 = 700;
const PAN_STEP_MS: u64 = 2_000;
/// The views that begin a scene. Later ones appear with the next scene.
const VIEWS: usize = 10_000;
/// The speakers that are shown beside a screen or the board, and without one. The others are heard.
const BESIDE: usize = 5;
const IN_GRID: usize = 12;

/// See the [module](self).
#[derive(Debug)]
pub struct Scene<'a> {
    /// In µs since the Unix epoch.
    pub time: Range<u64>,
    /// All that are heard or shown.
    pub inputs: Vec<Input<'a>>,
    pub board: Option<Board<'a>>,
}

#[derive(Debug)]
pub struct Input<'a> {
    pub clip: &'a Clip,
    pub stream: &'a RecordedStream,
    /// None: it is only heard.
    pub area: Option<Area>,
    /// Whether its name is shown.
    pub is_named: bool,
}

#[derive(Debug)]
pub struct Board<'a> {
    pub viewport: Viewport,
    /// `DECK/PAGE`.
    pub slide: Option<&'a str>,
    pub strokes: &'a [Stroke],
}

/// What scenes are made of.
pub struct Timeline<'a> {
    /// The most important first.
    pub streams: &'a [&'a RecordedStream],
    /// In the order of their streams.
    pub clips: &'a [Clip],
    pub lesson: &'a Lesson,
    /// In µs since the Unix epoch.
    pub zero: u64,
    pub canvas: Area,
    /// The only stream that is shown.
    pub only: Option<&'a str>,
}

impl<'a> Timeline<'a> {
    fn frame(&self, time: u64) -> u64 {
        time.saturating_sub(self.zero).saturating_add(FRAME / 2) / FRAME
    }

    fn frame_of_ms(&self, time_ms: u64) -> u64 {
        self.frame(time_ms.saturating_mul(1_000))
    }

    /// The frames at which scenes begin, and the end of the last one.
    pub fn cuts(&self) -> Vec<u64> {
        let of_clips = self
            .clips
            .iter()
            .flat_map(|clip| [clip.time.start, clip.time.end]);
        let mut cuts = BTreeSet::from_iter(of_clips.map(|time| self.frame(time)).chain([0]));
        let end = cuts.last().copied().unwrap_or(0);
        let turns = &self.lesson.turns;
        let nexts = turns
            .iter()
            .skip(1)
            .map(|next| next.at_ms)
            .chain([u64::MAX]);
        let kept = turns
            .iter()
            .zip(nexts)
            .filter(|(turn, next_ms)| next_ms - turn.at_ms >= PASSED_MS);
        // Until a page is chosen, the first one appears with its first stroke, and leaves with its last.
        let of_board = kept
            .map(|(turn, _)| turn.at_ms)
            .chain(in_use(self.lesson.ink.strokes("1")))
            .chain(self.view_steps().take(VIEWS));
        cuts.extend(
            of_board
                .map(|time_ms| self.frame_of_ms(time_ms))
                .filter(|frame| *frame < end),
        );
        let ends = Vec::from_iter(cuts.iter().skip(1).copied());
        let steps = cuts
            .iter()
            .zip(ends)
            .flat_map(|(start, end)| (*start..end).step_by(LONGEST as usize));
        steps.chain([end]).collect()
    }

    /// When the view comes to rest, and the steps on its way, in ms.
    fn view_steps(&self) -> impl Iterator<Item = u64> {
        let times = self.lesson.views.iter().map(|(at_ms, _)| *at_ms);
        let nexts = times.clone().skip(1).chain([u64::MAX]);
        let mut behind_since = None;
        times.zip(nexts).filter_map(move |(at_ms, next_ms)| {
            let behind_ms = next_ms - *behind_since.get_or_insert(at_ms);
            let is_due = next_ms - at_ms >= PANNED_MS || behind_ms >= PAN_STEP_MS;
            behind_since.take_if(|_| is_due).map(|_| at_ms)
        })
    }

    fn view(&self, frame: u64, sheet: &str) -> View {
        let views = &self.lesson.views;
        match &views[..views.partition_point(|(at_ms, _)| self.frame_of_ms(*at_ms) <= frame)] {
            [.., (_, Some((of, view)))] if of == sheet => *view,
            _ => View::PAGE,
        }
    }

    /// The scene between two [cuts](Timeline::cuts).
    pub fn scene(&self, frames: Range<u64>) -> Scene<'a> {
        let is_now = |time: &Range<u64>, unit: u64| {
            (self.frame(time.start.saturating_mul(unit))..self.frame(time.end.saturating_mul(unit)))
                .contains(&frames.start)
        };
        let clips = self.clips.iter().filter(|clip| is_now(&clip.time, 1));
        let mut inputs = Vec::from_iter(clips.map(|clip| Input {
            clip,
            stream: self.streams[clip.stream],
            area: None,
            is_named: false,
        }));
        let time = self.zero + frames.start * FRAME..self.zero + frames.end * FRAME;
        let turns = &self.lesson.turns;
        let turn = turns
            [..turns.partition_point(|turn| self.frame_of_ms(turn.at_ms) <= frames.start)]
            .last();
        let slide = turn.and_then(|turn| turn.slide.as_deref());
        let sheet = turn.map_or("1", |turn| &turn.sheet);
        let strokes = self.lesson.ink.strokes(sheet);
        let has_board = turn.and_then(|turn| turn.is_shown).unwrap_or_else(|| {
            in_use(strokes)
                .chunks(2)
                .any(|time| is_now(&(time[0]..time[1]), 1_000))
        });

        let is_screen = |input: &Input| input.stream.stream.ends_with("-screen");
        let large = match self.only {
            Some(only) => inputs
                .iter()
                .position(|input| *input.stream.stream == *only),
            // The one that began last.
            None => (0..inputs.len())
                .filter(|at| is_screen(&inputs[*at]) && inputs[*at].stream.has_video)
                .max_by_key(|at| inputs[*at].clip.time.start),
        };
        let has_board = has_board && large.is_none() && self.only.is_none();
        let mut speakers = Vec::from_iter(
            inputs
                .iter_mut()
                .filter(|input| self.only.is_none() && !is_screen(input)),
        );
        let (main, tiles) = layout(self.canvas, has_board || large.is_some(), speakers.len());
        for (speaker, tile) in speakers.iter_mut().zip(tiles) {
            (speaker.area, speaker.is_named) = (Some(tile), true);
        }
        large
            .into_iter()
            .for_each(|at| inputs[at].area = Some(main));
        inputs.retain(|input| input.area.is_some() || input.stream.has_audio);
        let viewport = Viewport::new(self.view(frames.start, sheet), main).filter(|_| has_board);
        let board = viewport.map(|viewport| Board {
            viewport,
            slide,
            strokes,
        });
        Scene {
            time,
            inputs,
            board,
        }
    }
}

/// The beginnings and ends of the times in which a page has strokes, alternating, in ms.
fn in_use(strokes: &[Stroke]) -> Vec<u64> {
    let mut times = Vec::<u64>::new();
    for Stroke { time, .. } in strokes {
        match times
            .last_mut()
            .filter(|end| time.start <= end.saturating_add(PASSED_MS))
        {
            Some(end) => *end = time.end.max(*end),
            None => times.extend([time.start, time.end]),
        }
    }
    times
}

/// The area of what is large, and those of the speakers.
fn layout(canvas: Area, has_large: bool, speakers: usize) -> (Area, Vec<Area>) {
    let count = speakers.min(if has_large { BESIDE } else { IN_GRID }) as u32;
    if count == 0 || (count == 1 && !has_large) {
        return (canvas, vec![canvas; count as usize]);
    }
    let columns = if has_large {
        1
    } else {
        (1..).find(|n| n * n >= count).unwrap_or(1)
    };
    let tile = Area::new(
        0,
        0,
        canvas.width / if has_large { BESIDE as u32 } else { columns },
    );
    let top = canvas
        .height
        .saturating_sub(count.div_ceil(columns) * tile.height)
        / 2;
    let place = |n: u32| {
        let in_row = columns.min(count - n / columns * columns);
        let left = canvas.width.saturating_sub(in_row * tile.width) / if has_large { 1 } else { 2 };
        Area::new(
            left + n % columns * tile.width,
            top + n / columns * tile.height,
            tile.width,
        )
    };
    let width = canvas.width - tile.width;
    let main = Area::new(0, canvas.height.saturating_sub(width * 9 / 16) / 2, width);
    (main, (0..count).map(place).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Of messages with their times in ms.
    fn with_timeline(
        messages: impl IntoIterator<Item = (u64, &'static str, Value)>,
        check: impl Fn(Timeline),
    ) {
        let mut lesson = Lesson::with_strokes();
        for (at, key, body) in messages {
            let line = json!({"t": "ev", "at": at, "class": "state", "key": key, "body": body});
            lesson.read(line.to_string().as_bytes());
        }
        check(Timeline {
            streams: &[],
            clips: &[],
            lesson: &lesson,
            zero: 0,
            canvas: Area::canvas(720),
            only: None,
        });
    }

    fn view(sheet: &str, x: u64, width: u64) -> Value {
        json!({"sheet": sheet, "x": x, "y": 0, "width": width, "height": 1_000})
    }

    #[test]
    fn the_board_is_shown_and_zoomed_as_on_the_page() {
        // With the zoom that follows; 0: no board.
        let steps = [
            ("board/ink/2/a", json!({"strokes": ["ACAA"]}), 0),
            ("board/ink/1/a", json!({"strokes": ["ACAA"]}), 1),
            ("board/page", json!({"page": 1, "hidden": true}), 0),
            ("board/page", json!({"page": 200}), 1),
            ("board/view", view("200", 0, 5_000), 2),
            ("board/view", view("200", 0, 99), 1),
            ("board/view", view("1", 0, 2_500), 1),
            ("board/page", Value::Null, 4),
            ("board/view", Value::Null, 1),
            ("board/ink/1/a", Value::Null, 0),
        ];
        let messages = (0..)
            .zip(steps.clone())
            .map(|(second, (key, body, _))| (second * 1_000, key, body));
        with_timeline(messages, |timeline| {
            for (second, step) in (0..).zip(&steps) {
                let board = timeline.scene(second * RATE..(second + 1) * RATE).board;
                let zoom = board.map_or(0.0, |board| board.viewport.scale / 0.128);
                assert_eq!(zoom.round() as u8, step.2, "{step:?}");
            }
        });
    }

    #[test]
    fn a_pan_has_few_steps_and_ends_where_it_rests() {
        let pan = (0..18).map(|n| (n * 300, "board/view", view("1", n, 5_000)));
        with_timeline(pan, |timeline| {
            assert_eq!(Vec::from_iter(timeline.view_steps()), [1_800, 3_900, 5_100])
        });
    }

    #[test]
    fn areas_are_within_the_video_and_do_not_overlap() {
        for (height, has_large, speakers) in (90..=1080)
            .step_by(33)
            .flat_map(|height| (0..30).map(move |n| (height, n % 2 == 1, n / 2)))
        {
            let canvas = Area::canvas(height);
            let (main, mut areas) = layout(canvas, has_large, speakers);
            areas.extend(has_large.then_some(main));
            for (at, a) in areas.iter().enumerate() {
                assert!(
                    a.x + a.width <= canvas.width && a.y + a.height <= canvas.height,
                    "{a:?} in {canvas:?}"
                );
                let is_apart = |b: &Area| {
                    a.x + a.width <= b.x
                        || b.x + b.width <= a.x
                        || a.y + a.height <= b.y
                        || b.y + b.height <= a.y
                };
                assert!(areas[..at].iter().all(is_apart), "{areas:?}");
            }
        }
    }
}
