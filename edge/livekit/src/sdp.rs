//! Reads and rewrites the media sections of SDP (RFC 8866), where LiveKit expects what str0m has no setting for. Pure.

use longspan_media::Kind;

/// What a client does in a section of its offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// It publishes.
    Sends,
    /// It can be sent a track.
    Receives,
    /// Neither.
    Inactive,
}

/// An audio or video section of a client's offer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section {
    /// Its `a=mid`.
    pub mid: String,
    /// Audio or video.
    pub kind: Kind,
    /// What the client does in it.
    pub direction: Direction,
    /// The track's ID in `a=msid` (RFC 8830); empty without one.
    pub track: String,
    /// The MIME types of the supported video codecs, the preferred one first.
    pub codecs: Vec<&'static str>,
}

/// RTP has 7 bits for them.
const MAX_PAYLOAD_TYPES: usize = 128;

const DIRECTIONS: [&str; 4] = ["a=sendrecv", "a=sendonly", "a=recvonly", "a=inactive"];

/// A section's last line keeps its carriage return when the text is split.
fn lines(section: &str) -> impl Iterator<Item = &str> {
    section.lines().map(str::trim_end)
}

fn attribute<'a>(section: &'a str, prefix: &str) -> Option<&'a str> {
    lines(section).find_map(|line| line.strip_prefix(prefix))
}

/// A section's `a=mid`.
pub fn mid_of(section: &str) -> &str {
    attribute(section, "a=mid:").unwrap_or_default()
}

/// The audio and video sections of an offer.
pub fn sections(offer: &str) -> Vec<Section> {
    let section = |text: &str| {
        let mut media = text.split(' ');
        let kind = match media.next()? {
            "audio" => Kind::Audio,
            "video" => Kind::Video,
            _ => return None,
        };
        let has = |name: &str| lines(text).any(|line| line == name);
        let is_rejected = media.next()? == "0" && !has("a=bundle-only");
        let direction = if is_rejected || has("a=inactive") {
            Direction::Inactive
        } else if has("a=recvonly") {
            Direction::Receives
        } else {
            Direction::Sends
        };
        let track = attribute(text, "a=msid:").and_then(|msid| msid.split(' ').nth(1));
        let codec =
            |payload_type: &str| match attribute(text, &format!("a=rtpmap:{payload_type} "))?
                .split('/')
                .next()?
            {
                "VP8" => Some("video/VP8"),
                "H264" => Some("video/H264"),
                _ => None,
            };
        let payload_types = lines(text)
            .next()?
            .split(' ')
            .skip(3)
            .take(MAX_PAYLOAD_TYPES);
        Some(Section {
            codecs: payload_types.filter_map(codec).collect(),
            mid: mid_of(text).to_owned(),
            kind,
            direction,
            track: track.unwrap_or_default().to_owned(),
        })
    };
    offer.split("\nm=").skip(1).filter_map(section).collect()
}

/// Rewrites each line of each section, given the section's `a=mid`. An empty result removes the line.
fn rewrite(sdp: &str, change: impl Fn(&str, &str) -> Option<String>) -> String {
    let sections = sdp.split("\nm=").map(|section| {
        let (mid, mut text) = (mid_of(section), String::with_capacity(section.len()));
        for line in section.split_inclusive('\n') {
            let content = line.trim_end();
            match change(mid, content).as_deref() {
                Some("") if line.ends_with('\n') => {}
                // The next section brings its own line feed.
                Some("") => _ = text.pop(),
                changed => text.extend([changed.unwrap_or(content), &line[content.len()..]]),
            }
        }
        text
    });
    Vec::from_iter(sections).join("\nm=")
}

/// Narrows a client's offer, so that the edge's answer sends only in the sections that are used. An SDK reports a track
/// when its section becomes active.
pub fn receiving_only_in(offer: &str, is_used: impl Fn(&str) -> bool) -> String {
    rewrite(offer, |mid, line| {
        let [both, sends, receives, neither] = DIRECTIONS;
        let direction = match line {
            _ if line == both => sends,
            _ if line == receives && !is_used(mid) => neither,
            _ => return None,
        };
        Some(direction.to_owned())
    })
}

/// Keeps bandwidth probes, which need transport-wide sequence numbers, out of the sections in which a client receives audio.
/// Chromium takes a probe (SSRC 0) for a further stream, and stops playing encrypted audio when it drops that. str0m keeps
/// a section's first extensions, so this cannot wait for an encrypted track.
pub fn without_audio_probes(sdp: &str) -> String {
    let mut spared = sections(sdp);
    spared.retain(|it| it.kind == Kind::Audio && it.direction != Direction::Sends);
    let is_spared = |mid: &str| spared.iter().any(|it| it.mid == mid);
    rewrite(sdp, |mid, line| {
        (line.starts_with("a=extmap:") && line.contains("transport-wide-cc") && is_spared(mid))
            .then(String::new)
    })
}

/// Lets the client send almost nothing during silence in these sections (RFC 7587 §6.1).
pub fn with_dtx(answer: &str, wants: impl Fn(&str) -> bool) -> String {
    rewrite(answer, |mid, line| {
        (line.contains("useinbandfec=1") && wants(mid)).then(|| format!("{line};usedtx=1"))
    })
}

/// Names the participant and the track of each section in `a=msid`, which is how SDKs identify what they receive.
pub fn label<'a>(sdp: &str, ids: impl Fn(&str) -> Option<(&'a str, &'a str)>) -> String {
    rewrite(sdp, |mid, line| {
        let at = match line.starts_with("a=ssrc:") {
            true => line.find(" msid:")? + " msid:".len(),
            false => line.starts_with("a=msid:").then_some("a=msid:".len())?,
        };
        let (participant, track) = ids(mid)?;
        Some(format!("{}{participant}|{track} {track}", &line[..at]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFER: &str = "v=0\r\nm=audio 9 X 111\r\na=mid:0\r\na=sendrecv\r\na=msid:- mic\r\n\
        m=video 0 X 96\r\na=bundle-only\r\na=mid:1\r\na=recvonly\r\n\
        m=video 9 X 96\r\na=mid:2\r\na=recvonly\r\nm=video 0 X 96\r\na=mid:3\r\nm=application 9 X\r\na=mid:4\r\n";

    #[test]
    fn an_offer_receives_only_in_used_sections() {
        use Direction::{Inactive, Receives, Sends};
        let directions = |sdp: &str| Vec::from_iter(sections(sdp).iter().map(|it| it.direction));
        assert_eq!(directions(OFFER), [Sends, Receives, Receives, Inactive]);
        assert_eq!(sections(OFFER)[0].track, "mic");
        let narrowed = receiving_only_in(OFFER, |mid| mid == "2");
        assert_eq!(directions(&narrowed), [Sends, Inactive, Receives, Inactive]);
        assert_eq!(narrowed.len(), OFFER.len());
    }

    #[test]
    fn the_codecs_have_the_order_of_the_media_line() {
        let offer = "v=0\r\nm=video 9 X 98 9 96\r\na=rtpmap:96 H264/90000\r\na=rtpmap:98 VP9/90000\r\na=rtpmap:9 VP8/90000\r\n";
        assert_eq!(sections(offer)[0].codecs, ["video/VP8", "video/H264"]);
    }

    #[test]
    fn only_received_audio_loses_the_extension_for_probes() {
        let line = "a=extmap:3 transport-wide-cc\r\n";
        let sdp = |spared| {
            format!(
                "v=0\r\nm=audio 9 X\r\n{spared}a=recvonly\r\na=mid:0\r\n{spared}m=audio 9 X\r\na=mid:1\r\n{line}"
            )
        };
        assert_eq!(without_audio_probes(&sdp(line)), sdp(""));
    }

    #[test]
    fn both_forms_of_msid_get_the_label() {
        let section = |mid, msid| {
            format!("\r\nm=audio 9\r\na=mid:{mid}\r\na=msid:{msid}\r\na=ssrc:7 msid:{msid}")
        };
        let sdp = |msid| format!("v=0{}{}\r\n", section(0, "a b"), section(1, msid));
        let labelled = label(&sdp("c d"), |mid| (mid == "1").then_some(("PA_1", "TR_2")));
        assert_eq!(labelled, sdp("PA_1|TR_2 TR_2"));
    }
}
