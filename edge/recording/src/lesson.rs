//! What a recording's messages say by the classroom's schema: its board, polls, captions and names. Pure. Times are Unix ms.

use std::collections::{BTreeMap, BTreeSet};

use longspan_access::grants::NAME;
use longspan_media::captions::{Caption, MAX_LANGUAGES, language_of};
use longspan_proto::deck::{self, MAX_PAGES};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{ink::Ink, pages::Line, people::Members};

/// The path of an [`Outline`].
pub const OUTLINE: &str = "outline.json";

/// What is kept of a recording; the rest is left out. Each is many times that of a day of teaching.
const TURNS: usize = 20_000;
const POLLS: usize = 1_000;
const CAPTIONS: usize = 200_000;
const VIEWS: usize = 300_000;
const NAMES: usize = 20_000;
/// The characters of a question, of a name, and of a sheet.
const TEXT: usize = 500;

/// What a player needs of all messages before it has read them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outline {
    /// Of its format: 1.
    pub version: u32,
    /// When each slide was shown.
    pub slides: Vec<Shown>,
    /// When each poll was opened.
    pub polls: Vec<Poll>,
    /// The languages of its captions.
    pub languages: Vec<String>,
    /// The slides that could not be copied into the recording.
    pub lost: BTreeSet<String>,
}

/// A slide on the timeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Shown {
    /// `DECK/PAGE`.
    pub slide: String,
    /// From when.
    pub start_ms: u64,
    /// Until when.
    pub end_ms: u64,
}

/// A poll on the timeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Poll {
    /// When it was opened.
    pub at_ms: u64,
    /// Its question.
    pub question: String,
}

/// The board was turned to a page, or put away.
#[derive(Debug, Clone, PartialEq)]
pub struct Turn {
    /// When.
    pub at_ms: u64,
    /// What the keys of its strokes name it.
    pub sheet: String,
    /// `DECK/PAGE`; none: it is blank or hidden.
    pub slide: Option<String>,
    /// None: no page is chosen, so it is shown while it has strokes.
    pub is_shown: Option<bool>,
}

/// A part of a page, in 1/10,000 of its width.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub struct View {
    /// Its left edge.
    pub x: f32,
    /// Its top edge.
    pub y: f32,
    /// At least 100.
    pub width: f32,
    /// At least 100.
    pub height: f32,
}

impl View {
    /// The whole page.
    pub const PAGE: View = View {
        x: 0.0,
        y: 0.0,
        width: 10_000.0,
        height: 5_625.0,
    };
}

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Lesson {
    /// In order. Before the first, no page is chosen.
    pub turns: Vec<Turn>,
    /// In order: from when the teacher shows a part of a sheet, or none.
    pub views: Vec<(u64, Option<(String, View)>)>,
    /// The strokes.
    pub ink: Ink,
    /// By language.
    pub captions: BTreeMap<String, Vec<Caption>>,
    /// By member.
    pub names: BTreeMap<String, String>,
    pub(crate) members: Members,
    polls: Vec<Poll>,
    poll_id: Value,
    has_strokes: bool,
    has_begun: bool,
    caption_count: usize,
}

impl Lesson {
    /// One that also keeps the strokes and the views. Its first state holds from time 0, because an export begins with the key
    /// frame before the recording's start.
    pub fn with_strokes() -> Lesson {
        Lesson {
            has_strokes: true,
            ..Lesson::default()
        }
    }

    /// Reads the next page of messages.
    pub fn read(&mut self, page: &[u8]) {
        for line in Line::all(page) {
            self.members.read(&line);
            if line.t == "state" {
                let is_first = !std::mem::replace(&mut self.has_begun, true);
                self.replace(
                    if is_first && self.has_strokes {
                        0
                    } else {
                        line.at
                    },
                    line.state,
                );
            } else if let Some(key) = line.key.filter(|_| line.class == "state") {
                self.add_caption(line.at, &key, &line.body);
                self.set(line.at, &key, line.seq, &line.body);
            }
        }
    }

    fn replace(&mut self, at_ms: u64, mut state: BTreeMap<String, Value>) {
        for key in self.ink.keys().chain(["board/page", "board/view"]) {
            state.entry(key.into()).or_default();
        }
        let mut entries = Vec::from_iter(state);
        entries.sort_by_key(|(_, entry)| entry["revision"].as_u64());
        for (key, entry) in entries {
            self.set(at_ms, &key, entry["revision"].as_u64(), &entry["body"]);
        }
    }

    fn set(&mut self, at_ms: u64, key: &str, revision: Option<u64>, body: &Value) {
        let text = |value: &Value| Some(String::from_iter(value.as_str()?.chars().take(TEXT)));
        match key.split_once('/') {
            Some(("board", "page")) => self.turn(at_ms, body),
            Some(("board", "view")) if self.has_strokes => {
                let view = View::deserialize(body)
                    .ok()
                    .filter(|view| view.width.min(view.height) >= 100.0);
                let view = text(&body["sheet"]).zip(view);
                let (last_ms, last) = self.views.last().unwrap_or(&(0, None));
                if view != *last && self.views.len() < VIEWS {
                    self.views.push((at_ms.max(*last_ms), view));
                }
            }
            Some(("board", _)) if self.has_strokes => {
                self.ink.set(at_ms, key, revision.unwrap_or(0), body)
            }
            Some(("poll", "open")) if body["id"] != self.poll_id && self.polls.len() < POLLS => {
                self.polls
                    .extend(text(&body["question"]).map(|question| Poll { at_ms, question }));
                self.poll_id = body["id"].clone();
            }
            Some((NAME, member)) if self.names.len() < NAMES => {
                self.names
                    .extend(text(&body["name"]).map(|name| (member.into(), name)));
            }
            _ => {}
        }
    }

    fn turn(&mut self, at_ms: u64, body: &Value) {
        let (deck, page) = (
            body["deck"].as_str().unwrap_or_default(),
            body["page"].as_u64().unwrap_or(1),
        );
        let slide = Some(format!("{deck}/{page}")).filter(|slide| parse_slide(slide).is_some());
        let sheet = slide
            .as_ref()
            .map_or(page.to_string(), |_| format!("{deck}.{page}"));
        let is_shown = (!body.is_null()).then(|| body["hidden"] != true);
        let last = self
            .turns
            .last()
            .map_or(("1", None), |last| (&last.sheet, last.is_shown));
        if last != (&sheet, is_shown) && self.turns.len() < TURNS {
            let at_ms = self
                .turns
                .last()
                .map_or(at_ms, |last| last.at_ms.max(at_ms));
            self.turns.push(Turn {
                at_ms,
                sheet,
                slide: slide.filter(|_| is_shown == Some(true)),
                is_shown,
            });
        }
    }

    fn add_caption(&mut self, at_ms: u64, key: &str, body: &Value) {
        let has_room = |language: &&str| {
            self.captions.len() < MAX_LANGUAGES || self.captions.contains_key(*language)
        };
        if let Some(language) = language_of(key).filter(has_room)
            && let Some(caption) =
                Caption::read(at_ms, body).filter(|_| self.caption_count < CAPTIONS)
        {
            self.captions
                .entry(language.into())
                .or_default()
                .push(caption);
            self.caption_count += 1;
        }
    }

    /// That of a recording which ends at this time.
    pub fn outline(&self, ended_ms: u64) -> Outline {
        let ends = self
            .turns
            .iter()
            .skip(1)
            .map(|next| next.at_ms)
            .chain([ended_ms]);
        let shown = self.turns.iter().zip(ends).filter_map(|(turn, end_ms)| {
            Some(Shown {
                slide: turn.slide.clone()?,
                start_ms: turn.at_ms,
                end_ms: end_ms.max(turn.at_ms),
            })
        });
        Outline {
            version: 1,
            slides: shown.collect(),
            polls: self.polls.clone(),
            languages: self.captions.keys().cloned().collect(),
            lost: BTreeSet::new(),
        }
    }
}

/// The deck and the page in `DECK/PAGE`.
pub fn parse_slide(slide: &str) -> Option<(&str, u32)> {
    let (id, number) = slide.split_once('/')?;
    let page = number
        .parse()
        .ok()
        .filter(|page: &u32| page.to_string() == number)?;
    (deck::is_id(id) && (1..=MAX_PAGES).contains(&page)).then_some((id, page))
}

/// The path of a slide in a recording.
pub fn slide_path(slide: &str) -> String {
    format!("slides/{slide}")
}

/// The path of the captions in a language.
pub fn captions_path(language: &str) -> String {
    format!("captions/{language}.vtt")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DECK: &str = "deck-00112233445566778899";

    #[test]
    fn snapshots_and_messages_give_one_history_of_the_board() {
        let line = json!({"points": [1, 2, 3, 4], "color": "#000", "width": 40});
        let (first, second) = (
            format!("board/stroke/{DECK}.2/a"),
            format!("board/stroke/{DECK}.2/b"),
        );
        let set = |at: u64, key: &str, body: &Value| json!({"t": "ev", "at": at, "class": "state", "key": key, "body": body});
        let page = json!({"deck": DECK, "page": 2});
        let lines = [
            json!({"t": "state", "at": 0, "state": {"board/page": {"body": page}, &first: {"body": line}}}),
            set(10, &second, &line),
            set(
                15,
                "poll/open",
                &json!({"id": "p", "question": "Why?", "open": true}),
            ),
            set(
                16,
                "poll/open",
                &json!({"id": "p", "question": "Why?", "open": false}),
            ),
            // The erasure of the first stroke was lost.
            json!({"t": "state", "at": 20, "state": {"board/page": {"body": page}, &second: {"body": line}}}),
            set(30, "board/page", &json!({"deck": "../../etc", "page": 2})),
            set(31, "caption/en", &json!({"text": "hello"})),
            set(32, "caption/de", &json!({"text": ""})),
        ];
        let mut lesson = Lesson::with_strokes();
        lesson.read(lines.map(|line| line.to_string()).join("\n").as_bytes());
        let times = Vec::from_iter(
            lesson
                .ink
                .strokes(&format!("{DECK}.2"))
                .iter()
                .map(|stroke| stroke.time.clone()),
        );
        assert_eq!(times, [0..20, 10..u64::MAX]);
        let expected = json!({
            "version": 1,
            "slides": [{"slide": format!("{DECK}/2"), "start_ms": 0, "end_ms": 30}],
            "polls": [{"at_ms": 15, "question": "Why?"}], "languages": ["en"], "lost": [],
        });
        // As it is stored.
        assert_eq!(
            lesson.outline(99),
            serde_json::from_value(expected).unwrap()
        );
    }
}
