//! The media playlist of a window.

use std::fmt::Write;

use super::{Name, Segment, Window, entry::Entry, part::PART_TARGET, subtitles::SubtitleName};

/// How far behind the newest part players should play, in part targets. Three are the least (RFC 8216bis
/// §4.4.3.8). One more is for a part that comes late.
const PART_HOLD_BACK: u64 = 4;

/// How far behind the newest segment players without parts should play, in target durations (§4.4.3.8).
const HOLD_BACK: u64 = 3;

/// What a delta update leaves out is at least this old, in target durations (§4.4.3.8).
const SKIP_BOUNDARY: u64 = 6;

/// How a playlist is asked for.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlaylistOptions<'a> {
    /// Appended to each URI, such as `token=…`, already escaped. Players do not repeat the query of the playlist's
    /// own URL.
    pub query: &'a str,
    /// The player has an earlier version and wants a delta update (RFC 8216bis §6.2.5.1).
    pub skip: bool,
    /// The URIs of the stream's other media playlists.
    pub others: &'a [String],
    /// The playlist is that of the subtitles in this language, which have no parts.
    pub subtitles: Option<&'a str>,
}

/// A playlist that is being written. (Writing to a `String` cannot fail.)
struct Writer<'a> {
    out: String,
    window: &'a Window,
    query: String,
    subtitles: Option<&'a str>,
    /// From this segment on parts are listed.
    first_with_parts: Option<u64>,
}

impl Window {
    /// The media playlist; `None` before the first segment.
    pub fn playlist(&self) -> Option<String> {
        self.playlist_with(PlaylistOptions::default())
    }

    /// The same with options.
    pub fn playlist_with(&self, options: PlaylistOptions<'_>) -> Option<String> {
        let mut listed: Vec<&Entry> = self.listed().collect();
        listed.reverse();
        let is_media = options.subtitles.is_none();
        let mut writer = Writer {
            out: String::with_capacity(4_096),
            window: self,
            query: match options.query {
                "" => String::new(),
                query => format!("?{query}"),
            },
            subtitles: options.subtitles,
            first_with_parts: self.first_with_parts().filter(|_| is_media),
        };
        let skipped = if options.skip && !self.has_ended() {
            self.skippable(&listed)
        } else {
            0
        };
        writer.put_head(&listed, skipped)?;
        let (skipped, kept) = listed.split_at(skipped);
        let mut before = skipped.last().copied();
        for (i, entry) in kept.iter().enumerate() {
            // The player may not know which init segment the skipped segments have.
            writer.put_start(before, entry, i == 0);
            writer.put_parts(entry);
            writer.put_segment(entry);
            before = Some(*entry);
        }
        if let Some(open) = self.listed_open().filter(|_| is_media) {
            writer.put_start(before, open, false);
            writer.put_parts(open);
        }
        if self.has_ended() {
            writer.out.push_str("#EXT-X-ENDLIST\n");
        } else if self.has_parts() && is_media {
            writer.put_hints(options.others)?;
        }
        Some(writer.out)
    }

    /// How many of these segments a delta update leaves out.
    fn skippable(&self, listed: &[&Entry]) -> usize {
        let boundary = SKIP_BOUNDARY * self.target() * 1_000_000;
        let mut after = 0;
        let kept = listed.iter().rev().take_while(|entry| {
            let near = after < boundary;
            after += entry.segment.duration;
            near
        });
        listed.len() - kept.count()
    }
}

impl Writer<'_> {
    /// The tags before the first segment.
    fn put_head(&mut self, listed: &[&Entry], skipped: usize) -> Option<()> {
        let first = &listed.first()?.segment;
        let target = self.window.target();
        // EXT-X-SKIP needs version 9, EXT-X-MAP without I-frames version 6 (RFC 8216bis §8).
        let version = if skipped > 0 { 9 } else { 7 };
        let _ = write!(
            self.out,
            "#EXTM3U\n\
             #EXT-X-VERSION:{version}\n\
             #EXT-X-TARGETDURATION:{target}\n\
             #EXT-X-MEDIA-SEQUENCE:{}\n\
             #EXT-X-DISCONTINUITY-SEQUENCE:{}\n",
            first.sequence, first.discontinuity
        );
        if self.window.has_parts() {
            let (hold_back, boundary) = (HOLD_BACK * target, SKIP_BOUNDARY * target);
            let (part, part_hold_back) =
                (seconds(PART_TARGET), seconds(PART_HOLD_BACK * PART_TARGET));
            // The same in all playlists, also in those without parts (§6.2.4).
            let _ = writeln!(
                self.out,
                "#EXT-X-SERVER-CONTROL:CAN-BLOCK-RELOAD=YES,CAN-SKIP-UNTIL={boundary},HOLD-BACK={hold_back},\
                 PART-HOLD-BACK={part_hold_back:.3}"
            );
            if self.subtitles.is_none() {
                let _ = writeln!(self.out, "#EXT-X-PART-INF:PART-TARGET={part:.3}");
            }
        }
        if let Some(last) = skipped.checked_sub(1).and_then(|last| listed.get(last)) {
            let count = last.segment.sequence - first.sequence + 1;
            let _ = writeln!(self.out, "#EXT-X-SKIP:SKIPPED-SEGMENTS={count}");
        }
        Some(())
    }

    /// The next part, and how far the other playlists are. Their segments have the same numbers and times as these.
    fn put_hints(&mut self, others: &[String]) -> Option<()> {
        let (next, query) = (self.window.next_part()?, &self.query);
        let _ = writeln!(
            self.out,
            "#EXT-X-PRELOAD-HINT:TYPE=PART,URI=\"{next}{query}\""
        );
        let (sequence, part) = self.window.last_listed()?;
        let part = part.map_or_else(String::new, |part| format!(",LAST-PART={part}"));
        for uri in others {
            let _ = writeln!(
                self.out,
                "#EXT-X-RENDITION-REPORT:URI=\"{uri}{query}\",LAST-MSN={sequence}{part}"
            );
        }
        Some(())
    }

    /// The gaps since the segment `before`, and the tags that come before a segment's first part.
    fn put_start(
        &mut self,
        before: Option<&Entry>,
        Entry { segment, init, .. }: &Entry,
        first: bool,
    ) {
        let query = &self.query;
        let init_before = before.map(|before| &before.init).filter(|_| !first);
        let before = before.map(|before| &before.segment);
        if let Some(before) = before {
            let missing = segment.sequence - before.sequence - 1;
            let seconds = self.gap_seconds(before, segment, missing);
            for sequence in before.sequence + 1..segment.sequence {
                let name = self.file(Name::Segment {
                    generation: before.generation,
                    sequence,
                });
                let _ = write!(
                    self.out,
                    "#EXT-X-GAP\n#EXTINF:{seconds:.6},\n{name}{query}\n"
                );
            }
        }
        let since = before.map_or(segment.discontinuity, |before| before.discontinuity);
        let discontinuities = segment.discontinuity - since;
        for _ in 0..discontinuities {
            self.out.push_str("#EXT-X-DISCONTINUITY\n");
        }
        if self.subtitles.is_none() && (discontinuities > 0 || init_before != Some(init)) {
            let _ = writeln!(self.out, "#EXT-X-MAP:URI=\"{init}{query}\"");
        }
        let date = longspan_proto::time::Utc(segment.origin_time / 1_000);
        let _ = writeln!(self.out, "#EXT-X-PROGRAM-DATE-TIME:{date:#}");
    }

    fn put_parts(&mut self, entry: &Entry) {
        if self
            .first_with_parts
            .is_none_or(|first| entry.segment.sequence < first)
        {
            return;
        }
        for (index, part) in entry.parts.iter().enumerate() {
            let (seconds, name, query) = (seconds(part.duration), entry.part(index), &self.query);
            let independent = if part.independent {
                ",INDEPENDENT=YES"
            } else {
                ""
            };
            let _ = writeln!(
                self.out,
                "#EXT-X-PART:DURATION={seconds:.6},URI=\"{name}{query}\"{independent}"
            );
        }
    }

    fn put_segment(&mut self, entry: &Entry) {
        let (seconds, name, query) = (
            seconds(entry.segment.duration),
            self.file(entry.name()),
            &self.query,
        );
        let _ = write!(self.out, "#EXTINF:{seconds:.6},\n{name}{query}\n");
    }

    fn file(&self, name: Name) -> String {
        let segment = Some(name);
        (self.subtitles).map_or_else(
            || name.to_string(),
            |language| SubtitleName { language, segment }.to_string(),
        )
    }

    /// The duration of each missing segment between two others, estimated from their wall clocks and limited
    /// to the target duration.
    fn gap_seconds(&self, before: &Segment, after: &Segment, missing: u64) -> f64 {
        let end = before.origin_time.saturating_add(before.duration);
        let each = after.origin_time.saturating_sub(end) / missing.max(1);
        seconds(each.clamp(1_000, self.window.target() * 1_000_000))
    }
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1_000_000.0
}
