//! Finds the fonts of this machine that a lesson's texts need.

use std::{collections::BTreeSet, fs, path::PathBuf, process::Command};

use super::text::Font;

/// Patterns of fontconfig, in the order of preference; how many of their matches are tried; and Debian's font for each, for
/// a machine without `fc-match`.
const PATTERNS: [(&str, usize, &str, usize); 3] = [
    ("sans-serif:lang=en", 1, "truetype/dejavu/DejaVuSans.ttf", 0),
    ("emoji", 1, "truetype/noto/NotoColorEmoji.ttf", 0),
    (
        "sans-serif:lang=zh-cn",
        usize::MAX,
        "opentype/noto/NotoSansCJK-Regular.ttc",
        2,
    ),
];

/// In the order of preference. It blocks.
pub fn load(mut needed: BTreeSet<char>) -> Vec<Font> {
    let mut fonts = Vec::new();
    for (pattern, count, file, index) in PATTERNS {
        let files = matches(pattern)
            .unwrap_or_else(|| vec![(format!("/usr/share/fonts/{file}").into(), index)]);
        for (file, index) in files.into_iter().take(count) {
            let (is_basic, before) = (count == 1, needed.len());
            if (is_basic || before > 0)
                && let Some(font) = fs::read(file).ok().and_then(|data| Font::new(data, index))
            {
                needed.retain(|character| !font.has(*character));
                fonts.extend((is_basic || needed.len() < before).then_some(font));
            }
        }
    }
    fonts
}

/// Files, each with the font's index in it.
fn matches(pattern: &str) -> Option<Vec<(PathBuf, usize)>> {
    let arguments = ["--sort", "--format", "%{index} %{file}\n", pattern];
    let output = Command::new("fc-match").args(arguments).output().ok();
    let listing = output.filter(|output| output.status.success())?.stdout;
    let parse = |line: &str| {
        let (index, file) = line.split_once(' ')?;
        // The higher bits name an instance of a variable font.
        Some((file.into(), index.parse::<usize>().ok()? & 0xffff))
    };
    Some(
        String::from_utf8_lossy(&listing)
            .lines()
            .filter_map(parse)
            .collect(),
    )
}
