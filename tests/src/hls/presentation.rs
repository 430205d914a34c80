//! The rules that span a multivariant playlist and all its media playlists.

use std::collections::{BTreeMap, BTreeSet};

use super::{Media, attribute, check_multivariant};

/// The tags that are the same in all media playlists (§6.2.4).
const COMMON: [&str; 3] = [
    "#EXT-X-TARGETDURATION",
    "#EXT-X-PLAYLIST-TYPE",
    "#EXT-X-SERVER-CONTROL",
];

/// In seconds.
const DAY: f64 = 86_400.0;

/// The URIs of the media playlists of a multivariant playlist.
pub fn media_uris(multivariant: &str) -> impl Iterator<Item = &str> {
    multivariant
        .lines()
        .filter_map(|line| match line.strip_prefix("#EXT-X-MEDIA:") {
            Some(rendition) => attribute(rendition, "URI"),
            None => (!line.starts_with('#')).then_some(line),
        })
}

/// Checks a multivariant playlist and its media playlists, which are in the order of [`media_uris`].
///
/// They need not be of the same moment, so where they begin and end is not compared.
pub fn check_presentation(multivariant: &str, playlists: &[String]) -> Result<(), String> {
    check_multivariant(multivariant)?;
    let mut all = BTreeMap::new();
    for (index, uri) in media_uris(multivariant).enumerate() {
        let media = Media::parse(&playlists[index]).and_then(|media| media.check().map(|()| media));
        all.insert(uri, media.map_err(|why| format!("{uri}: {why}"))?);
    }
    for (uri, media) in &all {
        check_reports(uri, media, &all).map_err(|why| format!("{uri}: {why}"))?;
        for (other_uri, other) in &all {
            check_pair(media, other).map_err(|why| format!("{uri} and {other_uri}: {why}"))?;
        }
    }
    Ok(())
}

fn check_pair(media: &Media, other: &Media) -> Result<(), String> {
    for tag in COMMON {
        require!(media.tag(tag) == other.tag(tag), "§6.2.4: {tag} differs");
    }
    // An edge gives matching content the same number, which its rendition reports rely on.
    for (sequence, segment) in &media.segments {
        let Some(matching) = other.segments.get(sequence) else {
            continue;
        };
        require!(
            segment.discontinuity == matching.discontinuity,
            "§6.2.4: the discontinuity sequence numbers of segment {sequence} differ"
        );
        if let Some((time, other_time)) = segment.time_of_day.zip(matching.time_of_day) {
            let apart = (time - other_time).abs();
            require!(
                apart.min(DAY - apart) < media.target()? / 2.0,
                "§6.2.4: the dates of segment {sequence} differ"
            );
        }
    }
    Ok(())
}

/// Each live low-latency playlist reports all others.
fn check_reports(uri: &str, media: &Media, all: &BTreeMap<&str, Media>) -> Result<(), String> {
    if !media.has("#EXT-X-PRELOAD-HINT") {
        return Ok(());
    }
    let reported = BTreeSet::from_iter(media.reports.iter().map(|report| resolve(uri, report)));
    let others = all
        .iter()
        .filter(|(other, media)| **other != uri && media.has("#EXT-X-PART-INF"));
    let others = BTreeSet::from_iter(others.map(|(other, _)| other.to_string()));
    require!(
        reported == others,
        "§B.1: it reports {reported:?} instead of {others:?}"
    );
    Ok(())
}

fn resolve(base: &str, relative: &str) -> String {
    let mut path = Vec::from_iter(base.split('/'));
    path.pop();
    for name in relative.split('/') {
        if name != ".." || path.pop().is_none() {
            path.push(name);
        }
    }
    path.join("/")
}
