//! Lays out a line of text as a browser does: its directions, a font for each character, and shaping. Pure.

use std::{collections::BTreeSet, panic::catch_unwind};

use swash::{
    CacheKey, FontRef, GlyphId,
    shape::{Direction, ShapeContext},
    tag_from_bytes,
    text::{
        Category, Codepoint, Script,
        cluster::{CharCluster, Parser, Token},
    },
};
use unicode_bidi::ParagraphBidiInfo;

/// The characters from here on are emoji by default, if a font of emoji has them. Others need the selector.
const FIRST_EMOJI: char = '\u{1f000}';
const EMOJI_SELECTOR: char = '\u{fe0f}';

/// One font of a file.
pub struct Font {
    data: Vec<u8>,
    offset: u32,
    key: CacheKey,
}

impl Font {
    /// None if it cannot be drawn, like one whose glyphs are layers of colours.
    pub fn new(data: Vec<u8>, index: usize) -> Option<Font> {
        let font = FontRef::from_index(&data, index);
        let FontRef { offset, key, .. } =
            font.filter(|font| font.table(tag_from_bytes(b"COLR")).is_none())?;
        Some(Font { data, offset, key })
    }

    pub fn face(&self) -> FontRef<'_> {
        FontRef {
            data: &self.data,
            offset: self.offset,
            key: self.key,
        }
    }

    pub fn has(&self, character: char) -> bool {
        self.face().charmap().map(character) != 0
    }

    /// Whether its glyphs are images.
    pub fn has_color(&self) -> bool {
        self.face().color_strikes().next().is_some()
    }
}

/// Lengths are in em, from the left end of the baseline. y points up.
#[derive(Debug, Default)]
pub struct Line {
    /// From left to right.
    pub glyphs: Vec<Glyph>,
    pub width: f32,
    /// What no font has.
    pub missing: BTreeSet<char>,
}

#[derive(Debug)]
pub struct Glyph {
    /// An index of the fonts.
    pub font: usize,
    pub id: GlyphId,
    pub x: f32,
    pub y: f32,
}

/// Text that is shaped together.
struct Run {
    font: usize,
    script: Script,
    text: String,
}

impl Line {
    /// `fonts` are in the order of preference.
    pub fn new(text: &str, fonts: &[Font]) -> Line {
        let text = text.replace(char::is_control, " ");
        // A text that the shaper fails on must not fail the export.
        let line = (!fonts.is_empty() && !text.is_empty())
            .then(|| catch_unwind(|| Line::lay_out(&text, fonts)).ok());
        line.flatten().unwrap_or_else(|| Line {
            missing: text.chars().filter(|it| is_visible(*it)).collect(),
            ..Line::default()
        })
    }

    fn lay_out(text: &str, fonts: &[Font]) -> Line {
        let (mut line, mut context) = (Line::default(), ShapeContext::new());
        let (levels, ranges) = ParagraphBidiInfo::new(text, None).visual_runs(0..text.len());
        for range in ranges {
            let is_rtl = levels[range.start].is_rtl();
            let mirrored = |it: char| it.mirror().filter(|_| is_rtl).unwrap_or(it);
            let mut clusters = Vec::new();
            for run in runs(&String::from_iter(text[range].chars().map(mirrored)), fonts) {
                let direction = if is_rtl {
                    Direction::RightToLeft
                } else {
                    Direction::LeftToRight
                };
                let builder = context.builder(fonts[run.font].face());
                let mut shaper = builder
                    .script(run.script)
                    .direction(direction)
                    .size(1.0)
                    .build();
                shaper.add_str(&run.text);
                shaper.shape_with(|cluster| {
                    let mut glyphs = cluster.glyphs.to_vec();
                    let source = run.text[cluster.source.to_range()].chars();
                    let lacking = Vec::from_iter(
                        source.filter(|it| is_visible(*it) && !fonts[run.font].has(*it)),
                    );
                    // Glyph 0 is a box.
                    glyphs.retain(|glyph| glyph.id != 0 || !lacking.is_empty());
                    if glyphs.iter().any(|glyph| glyph.id == 0) {
                        line.missing.extend(lacking);
                    }
                    if is_rtl {
                        // A mark that the font has not attached is designed for the left edge of its letter.
                        glyphs.sort_by_key(|glyph| [glyph.x, glyph.y, glyph.advance] != [0.0; 3]);
                    }
                    clusters.push((run.font, glyphs));
                });
            }
            if is_rtl {
                clusters.reverse();
            }
            for (font, glyphs) in clusters {
                for glyph in glyphs {
                    line.glyphs.push(Glyph {
                        font,
                        id: glyph.id,
                        x: line.width + glyph.x,
                        y: glyph.y,
                    });
                    line.width += glyph.advance;
                }
            }
        }
        line
    }
}

/// Divides text of one direction, between its graphemes.
fn runs(text: &str, fonts: &[Font]) -> Vec<Run> {
    let tokens = text.char_indices().map(|(offset, ch)| Token {
        ch,
        offset: offset as u32,
        len: ch.len_utf8() as u8,
        info: ch.properties().into(),
        data: 0,
    });
    let (mut parser, mut cluster) = (Parser::new(Script::Latin, tokens), CharCluster::new());
    let mut runs = Vec::<Run>::new();
    while parser.next(&mut cluster) {
        let grapheme = &text[cluster.range().to_range()];
        let font = font_of(grapheme, fonts);
        // Ligatures of emoji are without it.
        let grapheme = grapheme.replace(EMOJI_SELECTOR, "");
        let mut scripts = grapheme.chars().map(|it| it.script());
        let script =
            scripts.find(|it| !matches!(it, Script::Common | Script::Inherited | Script::Unknown));
        match runs.last_mut() {
            Some(last) if last.font == font && script.is_none_or(|it| it == last.script) => {
                last.text += &grapheme
            }
            _ => runs.push(Run {
                font,
                script: script.unwrap_or(Script::Latin),
                text: grapheme,
            }),
        }
    }
    runs
}

fn font_of(grapheme: &str, fonts: &[Font]) -> usize {
    let is_emoji = grapheme.contains(|it| it >= FIRST_EMOJI || it == EMOJI_SELECTOR);
    let rank = |at: &usize| {
        let needed = grapheme
            .chars()
            .filter(|it| is_visible(*it) || it.is_whitespace());
        let lacking = needed.filter(|it| !fonts[*at].has(*it)).count();
        (
            lacking,
            !(is_emoji && lacking == 0 && fonts[*at].has_color()),
        )
    };
    (0..fonts.len()).min_by_key(rank).unwrap_or(0)
}

fn is_visible(character: char) -> bool {
    let is_selector = matches!(character, '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}');
    !is_selector && !character.is_whitespace() && character.category() != Category::Format
}

#[cfg(test)]
mod tests {
    use super::{super::fonts::load, *};

    #[test]
    fn each_script_has_its_size_direction_and_forms() {
        let fonts = load("分母אבب".chars().collect());
        let line = |text| Line::new(text, &fonts);
        let ids = |text| Vec::from_iter(line(text).glyphs.iter().map(|glyph| glyph.id));
        assert_eq!(
            line("a分\u{200f}אب👍❤️").missing,
            [].into(),
            "dev/test-tools installs the fonts"
        );
        assert!((line("分母").width - 2.0).abs() < 0.001);
        assert_eq!(
            ids("א(ב 12"),
            ["1", "2", " ", "ב", ")", "א"].map(ids).concat()
        );
        assert_eq!(ids("\u{200f}a!"), ids("!a"));
        assert!(!ids("ببب").contains(&ids("ب")[0]));
        for emoji in ["😀", "❤️", "👍🏽", "👩‍🏫", "🇸🇬", "1️⃣"] {
            let glyphs = line(emoji).glyphs;
            assert!(
                glyphs.len() == 1 && fonts[glyphs[0].font].has_color(),
                "{emoji}: {glyphs:?}"
            );
        }
        assert_eq!(Line::new("a 分", &fonts[..1]).missing, ['分'].into());
        assert_eq!(Line::new("a ", &[]).missing, ['a'].into());
    }
}
