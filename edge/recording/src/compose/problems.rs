//! What an export lacks of the class. Pure.

use std::collections::BTreeSet;

/// The characters and the slides that are named.
const NAMED: usize = 3;

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Problems {
    pub characters: BTreeSet<char>,
    /// `DECK/PAGE`.
    pub slides: BTreeSet<String>,
    pub lacks_strokes: bool,
}

impl Problems {
    /// A sentence for each kind.
    pub fn sentences(&self) -> Vec<String> {
        let characters = list(
            self.characters
                .iter()
                .map(|it| format!("U+{:04X}", *it as u32)),
        );
        let all = [
            characters.map(|list| format!("no font has {list} (install fonts-dejavu-core, fonts-noto-core, fonts-noto-cjk and fonts-noto-color-emoji)")),
            list(self.slides.iter().cloned()).map(|list| format!("slides are missing or damaged: {list}")),
            self.lacks_strokes.then(|| "the board has too many strokes, so some are left out".into()),
        ];
        all.into_iter().flatten().collect()
    }
}

fn list(mut items: impl Iterator<Item = String>) -> Option<String> {
    let named = Vec::from_iter(items.by_ref().take(NAMED)).join(", ");
    match items.count() {
        0 => Some(named).filter(|named| !named.is_empty()),
        more => Some(format!("{named} and {more} more")),
    }
}
