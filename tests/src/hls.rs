//! Checks HLS playlists against the rules of draft-pantos-hls-rfc8216bis, whose sections the messages name.

use std::collections::BTreeMap;

/// Rounding of the durations in a playlist, in seconds.
const ROUNDING: f64 = 0.001;

/// The tags that are the same in all versions of a media playlist (§6.2.1).
const FIXED: [&str; 4] = [
    "#EXT-X-TARGETDURATION",
    "#EXT-X-PART-INF",
    "#EXT-X-SERVER-CONTROL",
    "#EXT-X-INDEPENDENT-SEGMENTS",
];

macro_rules! require {
    ($condition:expr, $($why:tt)+) => {
        if $condition {} else {
            return Err(format!($($why)+));
        }
    };
}

mod presentation;

pub use presentation::{check_presentation, media_uris};

/// Panics if `body` is a playlist that breaks a rule. Anything else is ignored.
#[track_caller]
pub fn check_response(body: &[u8]) {
    if body.starts_with(b"#EXTM3U") {
        Versions::default().check(std::str::from_utf8(body).expect("a playlist is UTF-8"));
    }
}

/// The successive versions of one playlist.
#[derive(Debug, Default)]
pub struct Versions(Option<Media>);

impl Versions {
    /// Panics if the next version breaks a rule, by itself or as a successor.
    #[track_caller]
    pub fn check(&mut self, playlist: &str) {
        if let Err(why) = self.try_check(playlist) {
            panic!("invalid playlist: {why}\n{playlist}");
        }
    }

    /// The same without a panic.
    pub fn try_check(&mut self, playlist: &str) -> Result<(), String> {
        require!(playlist.starts_with("#EXTM3U\n"), "§4.4.1.1: no EXTM3U");
        if playlist.contains("#EXT-X-STREAM-INF") {
            return check_multivariant(playlist);
        }
        let next = Media::parse(playlist)?;
        next.check()?;
        if let Some(before) = &self.0 {
            next.check_follows(before)?;
        }
        self.0 = Some(next);
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Media {
    /// The attributes of the tags that appear at most once, by their names.
    tags: BTreeMap<String, String>,
    /// By media sequence number. The last one may have only parts.
    segments: BTreeMap<u64, Segment>,
    /// The URIs of its rendition reports.
    reports: Vec<String>,
}

#[derive(Debug, Default, Clone, PartialEq)]
struct Segment {
    uri: Option<String>,
    duration: Option<f64>,
    discontinuity: u64,
    /// Of its date, in seconds.
    time_of_day: Option<f64>,
    is_gap: bool,
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq)]
struct Part {
    uri: String,
    duration: f64,
    is_independent: bool,
}

impl Media {
    fn parse(playlist: &str) -> Result<Media, String> {
        let (mut media, mut segment) = (Media::default(), Segment::default());
        let (mut has_map, mut has_date) = (false, false);
        for line in playlist.lines() {
            let (tag, value) = line.split_once(':').unwrap_or((line, ""));
            match tag {
                "#EXTINF" => segment.duration = Some(number(value.split(',').next())?),
                "#EXT-X-GAP" => segment.is_gap = true,
                "#EXT-X-DISCONTINUITY" => {
                    require!(
                        segment.parts.is_empty(),
                        "§4.4.4.9: a discontinuity after a part"
                    );
                    segment.discontinuity += 1;
                }
                "#EXT-X-MAP" => has_map = attribute(value, "URI").is_some(),
                "#EXT-X-PROGRAM-DATE-TIME" => {
                    has_date = true;
                    segment.time_of_day = Some(time_of_day(value)?);
                }
                "#EXT-X-PART" => segment.parts.push(Part {
                    uri: attribute(value, "URI")
                        .ok_or("§4.4.4.9: a part without URI")?
                        .to_owned(),
                    duration: number(attribute(value, "DURATION"))?,
                    is_independent: attribute(value, "INDEPENDENT") == Some("YES"),
                }),
                "#EXT-X-RENDITION-REPORT" => {
                    let uri = attribute(value, "URI").unwrap_or("/");
                    require!(
                        !uri.starts_with('/') && !uri.contains("://"),
                        "§4.4.5.4: no relative URI"
                    );
                    number(attribute(value, "LAST-MSN"))?;
                    number(attribute(value, "LAST-PART"))?;
                    media.reports.push(uri.to_owned());
                }
                _ if tag.starts_with('#') => {
                    let known = media.tags.insert(tag.to_owned(), value.to_owned());
                    require!(known.is_none(), "§4.4.3: {tag} appears twice");
                }
                _ => {
                    require!(segment.duration.is_some(), "§4.4.4.1: no EXTINF for {line}");
                    require!(
                        has_map || segment.is_gap || line.contains(".vtt"),
                        "§3.1.2: no EXT-X-MAP for {line}"
                    );
                    require!(
                        has_date || segment.is_gap,
                        "§B.1: no EXT-X-PROGRAM-DATE-TIME"
                    );
                    segment.uri = Some(line.to_owned());
                    let discontinuity = segment.discontinuity;
                    media.push(std::mem::take(&mut segment))?;
                    segment.discontinuity = discontinuity;
                }
            }
        }
        if !segment.parts.is_empty() {
            media.push(segment)?;
        }
        Ok(media)
    }

    fn push(&mut self, mut segment: Segment) -> Result<(), String> {
        let skipped = self.value("#EXT-X-SKIP", "SKIPPED-SEGMENTS").unwrap_or(0.0);
        let first = number(self.tag("#EXT-X-MEDIA-SEQUENCE"))? + skipped;
        segment.discontinuity += number(self.tag("#EXT-X-DISCONTINUITY-SEQUENCE"))? as u64;
        self.segments
            .insert(first as u64 + self.segments.len() as u64, segment);
        Ok(())
    }

    fn tag(&self, name: &str) -> Option<&str> {
        self.tags.get(name).map(String::as_str)
    }

    fn has(&self, name: &str) -> bool {
        self.tags.contains_key(name)
    }

    fn value(&self, tag: &str, name: &str) -> Option<f64> {
        attribute(self.tag(tag)?, name)?.parse().ok()
    }

    fn target(&self) -> Result<f64, String> {
        number(self.tag("#EXT-X-TARGETDURATION"))
    }

    /// Of the complete segments.
    fn duration(&self) -> f64 {
        self.segments.values().filter_map(|it| it.duration).sum()
    }

    fn check(&self) -> Result<(), String> {
        let target = self.target()?;
        let needed = if self.has("#EXT-X-SKIP") { 9.0 } else { 6.0 };
        require!(
            number(self.tag("#EXT-X-VERSION"))? >= needed,
            "§8: the version is too low"
        );
        for (sequence, segment) in &self.segments {
            let duration = segment.duration.unwrap_or(0.0);
            require!(
                duration.round() <= target,
                "§4.4.3.1: segment {sequence} is too long"
            );
        }
        let control = |name| self.value("#EXT-X-SERVER-CONTROL", name);
        for (name, targets) in [("HOLD-BACK", 3.0), ("CAN-SKIP-UNTIL", 6.0)] {
            require!(
                control(name).is_none_or(|it| it >= targets * target),
                "§4.4.3.8: {name} is too short"
            );
        }
        if self.has("#EXT-X-SKIP") {
            let boundary = control("CAN-SKIP-UNTIL").ok_or("§6.2.5.1: no CAN-SKIP-UNTIL")?;
            require!(
                self.duration() + ROUNDING >= boundary,
                "§6.2.5.1: too much is skipped"
            );
        }
        let has_hint = self.has("#EXT-X-PRELOAD-HINT");
        let Some(part_target) = self.value("#EXT-X-PART-INF", "PART-TARGET") else {
            let has_parts = self.segments.values().any(|it| !it.parts.is_empty());
            require!(
                !has_parts && !has_hint,
                "§4.4.3.7: parts without EXT-X-PART-INF"
            );
            return Ok(());
        };
        require!(
            control("PART-HOLD-BACK") >= Some(3.0 * part_target),
            "§4.4.3.8: PART-HOLD-BACK is too short"
        );
        require!(
            has_hint != self.has("#EXT-X-ENDLIST"),
            "§4.4.5.3, §B.1: a preload hint belongs to a live playlist"
        );
        let mut segments = self.segments.iter();
        segments.try_for_each(|(sequence, segment)| {
            segment
                .check_parts(part_target)
                .map_err(|why| format!("§4.4.4.9: segment {sequence}: {why}"))
        })
    }

    fn check_follows(&self, before: &Media) -> Result<(), String> {
        for tag in FIXED {
            require!(
                self.tag(tag) == before.tag(tag),
                "§6.2.1: {tag} was {:?}",
                before.tag(tag)
            );
        }
        let [first, first_before] =
            [self, before].map(|it| number(it.tag("#EXT-X-MEDIA-SEQUENCE")));
        let (first, first_before) = (first?, first_before?);
        let [last, last_before] = [self, before].map(|it| it.segments.keys().next_back());
        require!(
            first >= first_before && last >= last_before,
            "§6.2.2: the sequence numbers fall"
        );
        require!(
            self.has("#EXT-X-ENDLIST") || !before.has("#EXT-X-ENDLIST"),
            "§6.2.1: EXT-X-ENDLIST was removed"
        );
        let is_delta = self.has("#EXT-X-SKIP") || before.has("#EXT-X-SKIP");
        let is_long_enough = self.duration() + ROUNDING >= 3.0 * self.target()?;
        require!(
            first == first_before || is_long_enough,
            "§6.2.2: shorter than three target durations"
        );
        for (sequence, was) in &before.segments {
            let Some(is) = self.segments.get(sequence) else {
                continue;
            };
            let is_same = was.uri.is_none()
                || (&is.uri, is.duration, is.is_gap) == (&was.uri, was.duration, was.is_gap);
            let keeps_parts =
                is.parts.starts_with(&was.parts) || (is.parts.is_empty() && !is.is_gap);
            // A delta update does not tell the discontinuities that it skips.
            let keeps_timeline = is_delta || is.discontinuity == was.discontinuity;
            require!(
                is_same && keeps_parts && keeps_timeline,
                "§6.2.1: segment {sequence} was {was:?}"
            );
        }
        Ok(())
    }
}

impl Segment {
    fn check_parts(&self, target: f64) -> Result<(), String> {
        for (index, part) in self.parts.iter().enumerate() {
            let may_be_short =
                part.is_independent || (self.uri.is_some() && index + 1 == self.parts.len());
            require!(
                part.duration > 0.0 && part.duration <= target,
                "part {index} is empty or too long"
            );
            require!(
                may_be_short || part.duration >= 0.85 * target,
                "part {index} is too short"
            );
        }
        let sum: f64 = self.parts.iter().map(|part| part.duration).sum();
        let duration = self.duration.filter(|_| !self.parts.is_empty());
        require!(
            duration.is_none_or(|it| (it - sum).abs() <= ROUNDING),
            "its parts last {sum} s"
        );
        Ok(())
    }
}

fn check_multivariant(playlist: &str) -> Result<(), String> {
    require!(
        !playlist.contains("#EXTINF"),
        "§4.1: segments in a multivariant playlist"
    );
    let mut renditions = Vec::new();
    let mut lines = playlist.lines();
    while let Some(line) = lines.next() {
        if let Some(value) = line.strip_prefix("#EXT-X-MEDIA:") {
            let names = (attribute(value, "GROUP-ID"), attribute(value, "NAME"));
            require!(
                names.0.and(names.1).is_some(),
                "§4.4.6.1: a rendition without GROUP-ID or NAME"
            );
            require!(
                !renditions.contains(&names),
                "§4.4.6.1.1: two renditions have the same name"
            );
            renditions.push(names);
        }
        if let Some(value) = line.strip_prefix("#EXT-X-STREAM-INF:") {
            number(attribute(value, "BANDWIDTH"))?;
            require!(attribute(value, "CODECS").is_some(), "§4.4.6.2: no CODECS");
            for kind in ["AUDIO", "SUBTITLES"] {
                let group = attribute(value, kind);
                require!(
                    group.is_none() || renditions.iter().any(|names| names.0 == group),
                    "§4.4.6.2: unknown {kind} group"
                );
                require!(
                    group.is_some() == playlist.contains(&format!("TYPE={kind},")),
                    "§6.2.4: a variant lacks the {kind} renditions of the others"
                );
            }
            require!(
                lines.next().is_some_and(|uri| !uri.starts_with('#')),
                "§4.4.6.2: a variant without URI"
            );
        }
    }
    Ok(())
}

/// The value of an attribute in a list, without quotes (§4.2).
fn attribute<'a>(list: &'a str, name: &str) -> Option<&'a str> {
    let mut is_quoted = false;
    let mut pairs = list.split(|it| {
        is_quoted ^= it == '"';
        it == ',' && !is_quoted
    });
    pairs.find_map(|pair| {
        Some(
            pair.strip_prefix(name)?
                .strip_prefix('=')?
                .trim_matches('"'),
        )
    })
}

/// Seconds since midnight of a date in UTC.
fn time_of_day(date: &str) -> Result<f64, String> {
    let time = date.split(['T', 'Z']).nth(1).unwrap_or_default();
    time.split(':')
        .try_fold(0.0, |sum, field| Ok(sum * 60.0 + number(Some(field))?))
}

fn number(text: Option<&str>) -> Result<f64, String> {
    let parsed = text.and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| format!("§4.2: a required number is missing or invalid: {text:?}"))
}
