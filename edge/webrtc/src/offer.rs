//! What a client offers to send or to take (SDP, RFC 8866), and what this edge answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use longspan_media::Player;
use str0m::{
    Candidate, IceCreds, Rtc, RtcConfig,
    bwe::Bitrate,
    change::{SdpAnswer, SdpOffer, SdpPendingOffer},
    config::DtlsVersion,
    format::Codec,
    media::{MediaKind, Mid, Pt},
    rtp::{Extension, ExtensionMap, Ssrc},
};

use crate::channels::SEND_BUFFER;

/// The longest offer, in bytes. Chrome's have 6 KB for each stream.
pub const MAX_OFFER: usize = 256 * 1024;

/// The most media sections of an offer: audio and video of 32 streams, and a data channel.
const MAX_SECTIONS: usize = 65;

/// The same for a [`Peer`](crate::Peer). LiveKit's SDKs add a section for each publication, and never reuse one.
const MAX_PEER_OFFER: usize = 768 * 1024;
const MAX_PEER_SECTIONS: usize = 256;

/// How often packet loss and round trip are measured. Congestion costs audio until it is noticed.
const STATS_INTERVAL: Duration = Duration::from_millis(250);

/// What a link carries at least, until it was measured: enough for a lesson of 720p.
const FIRST_ESTIMATE: u64 = 2_500_000;

/// How many packets a viewer's connection keeps to send again, and for how long: three round trips between
/// continents. Each takes about 500 bytes beside its shared payload.
const RESENDABLE: usize = 1_000;
const RESENDABLE_FOR: Duration = Duration::from_secs(1);

/// The largest share of retransmissions in a viewer's video. Repairing a packet loss of 30 % takes 30 %.
const MAX_RESENT: f32 = 0.4;

/// The payload types of Constrained High and its packets that are sent again, which str0m uses for nothing else. The
/// client's offer replaces them.
const CONSTRAINED_HIGH_NUMBERS: (u8, u8) = (37, 38);

/// The most bytes that a data channel holds. It only carries the edge's notices.
const MAX_CHANNEL_BUFFER: usize = 64 * 1024;

/// Why an offer is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OfferError {
    /// It cannot be parsed, or lacks something that WebRTC needs.
    #[error("invalid SDP offer: {0}")]
    Invalid(String),
    /// Longer than [`MAX_OFFER`].
    #[error("the SDP offer has more than {MAX_OFFER} bytes")]
    TooLarge,
    /// Too many others are about to connect.
    #[error(
        "this edge has reached its limit of {0} connecting WebRTC clients (limits.webrtc_connecting), or the user or the tenant has its share of it; try again"
    )]
    Busy(usize),
    /// None of its codecs.
    #[error(
        "the offer has neither H.264 or VP8 video nor Opus audio; this edge {0} no other codecs over WebRTC"
    )]
    Codecs(&'static str),
    /// Its video is in other codecs.
    #[error("the offer's video is not H.264 or VP8; this edge {0} only those over WebRTC")]
    VideoCodec(&'static str),
    /// It lacks the codec of the stream's video.
    #[error("the stream's video is {0}, which the offer lacks")]
    StreamCodec(&'static str),
}

impl OfferError {
    /// The error's code in responses and metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            OfferError::Invalid(_) => "invalid_offer",
            OfferError::TooLarge => "offer_too_large",
            OfferError::Busy(_) => "too_many_connecting",
            OfferError::Codecs(_) | OfferError::VideoCodec(_) | OfferError::StreamCodec(_) => {
                "unsupported_codec"
            }
        }
    }
}

/// Who has the session at this edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// The client publishes.
    In,
    /// The client watches.
    Out,
    /// The client does either, and may change that.
    Both,
    /// The same, signalled by another protocol, and with data channels.
    Peer,
}

impl Direction {
    fn verb(self) -> &'static str {
        match self {
            Direction::In | Direction::Both | Direction::Peer => "accepts",
            Direction::Out => "sends",
        }
    }
}

/// A media section that both sides agreed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) mid: Mid,
    pub(super) kind: MediaKind,
    /// The payload types of Opus or H.264, and of VP8. It has at least one.
    pub(super) pt: Option<Pt>,
    pub(super) vp8: Option<Pt>,
    /// The payload type of RED, if the client accepts it.
    pub(super) red: Option<Pt>,
    /// The SSRCs with which the edge sends and resends. `None` if it does not send.
    pub(super) ssrcs: Option<(Ssrc, Option<Ssrc>)>,
}

/// The media sections of one stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Lines {
    pub(super) video: Option<Line>,
    pub(super) audio: Option<Line>,
}

impl Lines {
    /// The first of each kind.
    pub(super) fn first(lines: &[Line]) -> Lines {
        let first = |kind| lines.iter().find(|line| line.kind == kind).copied();
        Lines {
            video: first(MediaKind::Video),
            audio: first(MediaKind::Audio),
        }
    }

    /// Which video a viewer with these sections decodes.
    pub(super) fn player(self) -> Player {
        Player::WebRtc {
            h264: self.video.is_some_and(|line| line.pt.is_some()),
            vp8: self.video.is_some_and(|line| line.vp8.is_some()),
        }
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Line> {
        self.video.into_iter().chain(self.audio)
    }

    pub(super) fn has(self, mid: Mid) -> bool {
        self.iter().any(|line| line.mid == mid)
    }
}

/// The answer to an offer.
pub(super) struct Answer {
    pub(super) sdp: String,
    /// The sections in a codec that the edge knows.
    pub(super) lines: Vec<Line>,
}

/// Accepts a client's first offer. `candidates` are the addresses at which it can reach this edge.
pub(super) fn accept(
    offer: &str,
    direction: Direction,
    credentials: IceCreds,
    candidates: &[Candidate],
    now: Instant,
) -> Result<(Rtc, Answer), OfferError> {
    let parsed = match direction {
        // The edge then is the DTLS client, whose first message follows its first STUN response.
        Direction::Both => parse(&offer.replace("a=setup:actpass", "a=setup:passive")),
        _ => parse(offer),
    }?;
    // Requested audio is resent in RED.
    let resends_audio =
        direction == Direction::Both || (direction == Direction::Out && has_audio_repair(offer));
    let config = config(direction, credentials, resends_audio);
    let mut rtc = build(config, candidates, now);
    let answer = answer(&mut rtc, parsed)?;
    let has_video = offer.lines().any(|line| line.starts_with("m=video"));
    let Lines { video, audio } = Lines::first(&answer.lines);
    match (video, audio) {
        (None, None) => Err(OfferError::Codecs(direction.verb())),
        (None, _) if has_video => Err(OfferError::VideoCodec(direction.verb())),
        _ => Ok((rtc, answer)),
    }
}

/// The connection of a [`Peer`](crate::Peer), before any offer.
pub(super) fn unnegotiated(credentials: IceCreds, candidates: &[Candidate], now: Instant) -> Rtc {
    let config =
        config(Direction::Peer, credentials, true).set_sctp_max_buffered_amount(SEND_BUFFER);
    build(config, candidates, now)
}

fn build(config: RtcConfig, candidates: &[Candidate], now: Instant) -> Rtc {
    let mut rtc = config.build(now);
    for candidate in candidates {
        rtc.add_local_candidate(candidate.clone());
    }
    rtc
}

pub(super) fn parse(offer: &str) -> Result<SdpOffer, OfferError> {
    if offer.len() > MAX_OFFER {
        return Err(OfferError::TooLarge);
    }
    check_sections(offer, MAX_SECTIONS)?;
    parse_checked(offer)
}

/// Leaves out the streams of FlexFEC (RFC 5956 §4.3), which the edge never accepts. str0m would take one for the section's
/// video, and name it in its feedback. The client then sends no key frames, or lowers its bitrate until the video stops.
pub(super) fn parse_checked(offer: &str) -> Result<SdpOffer, OfferError> {
    let groups = offer
        .lines()
        .filter_map(|line| line.strip_prefix("a=ssrc-group:FEC-FR "));
    let repairs = BTreeSet::from_iter(groups.filter_map(|it| it.split_whitespace().nth(1)));
    let is_kept = |line: &&str| {
        let stream = line.strip_prefix("a=ssrc:");
        let ssrc = stream.and_then(|it| it.split_whitespace().next());
        ssrc.is_none_or(|ssrc| !repairs.contains(ssrc))
    };
    let kept = String::from_iter(offer.split_inclusive('\n').filter(is_kept));
    SdpOffer::from_sdp_string(&kept).map_err(invalid)
}

/// Checks the size of a peer's offer or answer.
pub(super) fn check_peer(sdp: &str) -> Result<&str, OfferError> {
    if sdp.len() > MAX_PEER_OFFER {
        return Err(invalid(format!("it has more than {MAX_PEER_OFFER} bytes")));
    }
    check_sections(sdp, MAX_PEER_SECTIONS).map(|()| sdp)
}

fn check_sections(sdp: &str, limit: usize) -> Result<(), OfferError> {
    match sdp.lines().filter(|line| line.starts_with("m=")).count() > limit {
        true => Err(invalid(format!("it has more than {limit} media sections"))),
        false => Ok(()),
    }
}

pub(super) fn invalid(why: impl ToString) -> OfferError {
    OfferError::Invalid(why.to_string())
}

/// Answers the first or a later offer.
pub(super) fn answer(rtc: &mut Rtc, offer: SdpOffer) -> Result<Answer, OfferError> {
    let mids = note_new(rtc, offer.media_lines.iter().map(|line| line.mid()));
    let offered = offer.to_sdp_string();
    let answer = rtc.sdp_api().accept_offer(offer).map_err(invalid)?;
    let lines = lines(rtc, mids);
    let sdp = with_levels(&answer.to_sdp_string(), &offered);
    let sdp = in_pairs(with_stereo(&sdp), rtc, &lines);
    let sdp = prefer_codec(&sdp, |_| "H264");
    Ok(Answer { sdp, lines })
}

/// Takes the answer to an offer of the edge.
pub(super) fn accept_answer(
    rtc: &mut Rtc,
    offer: SdpPendingOffer,
    answer: SdpAnswer,
) -> Result<Vec<Line>, OfferError> {
    let mids = note_new(rtc, answer.media_lines.iter().map(|line| line.mid()));
    rtc.sdp_api()
        .accept_answer(offer, answer)
        .map_err(invalid)?;
    Ok(lines(rtc, mids))
}

/// Each section, and whether the edge has yet to send in it.
fn note_new(rtc: &mut Rtc, mids: impl Iterator<Item = Mid>) -> Vec<(Mid, bool)> {
    let mut api = rtc.direct_api();
    mids.map(|mid| (mid, api.stream_tx_by_mid(mid, None).is_none()))
        .collect()
}

fn lines(rtc: &mut Rtc, mids: Vec<(Mid, bool)>) -> Vec<Line> {
    let mids = mids.into_iter();
    mids.filter_map(|(mid, is_new)| line(rtc, mid, is_new))
        .collect()
}

/// Of H.264 it prefers the mode that allows a frame in several packets (RFC 6184 §6.3).
fn line(rtc: &mut Rtc, mid: Mid, is_new: bool) -> Option<Line> {
    let kind = rtc.media(mid).filter(|media| !media.disabled())?.kind();
    let codec = match kind {
        MediaKind::Video => Codec::H264,
        MediaKind::Audio => Codec::Opus,
    };
    let writer = rtc.writer(mid)?;
    let best_of = |codec| {
        let params = writer
            .payload_params()
            .filter(|params| params.spec().codec == codec);
        params
            .max_by_key(|params| params.spec().format.packetization_mode == Some(1))
            .copied()
    };
    let (best, vp8) = (best_of(codec), best_of(Codec::Vp8));
    best.or(vp8)?;
    let mut api = rtc.direct_api();
    let ssrcs = api.stream_tx_by_mid(mid, None).map(|stream| {
        if is_new && kind == MediaKind::Video {
            reset_resends(stream);
        }
        (stream.ssrc(), stream.rtx())
    });
    Some(Line {
        mid,
        kind,
        pt: best.map(|best| best.pt()),
        vp8: vp8.map(|vp8| vp8.pt()),
        red: best.and_then(|best| best.red()),
        ssrcs,
    })
}

/// Whether an offer has RED, and NACK for audio.
fn has_audio_repair(offer: &str) -> bool {
    let mut sections = offer.split("\nm=");
    sections.any(|section| {
        let has_nack = section
            .lines()
            .any(|line| line.trim_end().ends_with(" nack"));
        section.starts_with("audio") && has_nack && section.contains(" red/48000")
    })
}

/// Gives a video an empty buffer for retransmissions.
pub(super) fn reset_resends(stream: &mut str0m::rtp::StreamTx) {
    stream.set_rtx_cache(RESENDABLE, RESENDABLE_FOR, Some(MAX_RESENT));
}

/// Without these parameters Opus is mono (RFC 7587 §6.1). str0m offers RED only with its own parameters of Opus.
pub(super) fn with_stereo(answer: &str) -> String {
    answer.replace("useinbandfec=1", "useinbandfec=1;stereo=1;sprop-stereo=1")
}

/// Answers H.264 at the levels that were offered, since the edge decodes nothing. An iPhone sets its encoder to the level of
/// the answer, and encodes no 1080p at str0m's 3.1.
fn with_levels(answer: &str, offer: &str) -> String {
    /// The payload type of an `a=fmtp` line, and its profile and level (RFC 6184 §8.1).
    fn profile_level(line: &str) -> Option<(&str, &str)> {
        let (pt, parameters) = line.strip_prefix("a=fmtp:")?.split_once(' ')?;
        Some((pt, parameters.split_once("profile-level-id=")?.1.get(..6)?))
    }
    let offered = BTreeMap::from_iter(offer.lines().filter_map(profile_level));
    let raised = |line: &str| {
        let (pt, own) = profile_level(line)?;
        Some(line.replace(own, offered.get(pt)?))
    };
    let lines = answer.split_inclusive('\n');
    (lines.map(|line| raised(line).unwrap_or_else(|| line.to_owned()))).collect()
}

/// Puts first the codec that `preferred` names for a media section, because a client sends the first of the answer. The
/// default is H.264, which needs no transcoding for HLS and recordings.
pub fn prefer_codec<'a>(answer: &str, preferred: impl Fn(&str) -> &'a str) -> String {
    let sections = answer.split("\nm=").map(|section| {
        let codec = preferred(section);
        let Some((media, rest)) = section
            .split_once("\r\n")
            .filter(|_| section.contains(&format!(" {codec}/")))
        else {
            return section.to_owned();
        };
        // The media type, the port and the protocol precede the payload types.
        let mut words = Vec::from_iter(media.split(' '));
        let skipped = words.len().min(3);
        words[skipped..].sort_by_key(|pt| !rest.contains(&format!("a=rtpmap:{pt} {codec}/")));
        format!("{}\r\n{rest}", words.join(" "))
    });
    Vec::from_iter(sections).join("\nm=")
}

/// Puts neighbouring audio and video sections that the edge sends into one media stream (`a=msid`, RFC 8830): browsers
/// synchronise only those.
fn in_pairs(mut answer: String, rtc: &Rtc, lines: &[Line]) -> String {
    let mut sent = lines.iter().filter(|line| line.ssrcs.is_some()).peekable();
    while let Some(first) = sent.next() {
        let second = sent.next_if(|second| second.kind != first.kind);
        let stream = |line: &Line| Some(rtc.media(line.mid)?.stream_id());
        if let Some((first, second)) = stream(first).zip(second.and_then(stream)) {
            answer = answer.replace(second, first);
        }
    }
    answer
}

fn config(direction: Direction, credentials: IceCreds, resends_audio: bool) -> RtcConfig {
    let mut config = Rtc::builder()
        .set_ice_lite(true)
        .set_stats_interval(Some(STATS_INTERVAL))
        .set_local_ice_credentials(credentials)
        .clear_codecs()
        .enable_h264(true)
        .enable_vp8(true)
        .enable_opus(true, true)
        // str0m shows requests for audio, and the times in transport feedback, only among raw packets.
        .enable_raw_packets(direction != Direction::In)
        .set_sctp_max_buffered_amount(MAX_CHANNEL_BUFFER)
        .set_extension_map(extensions())
        // No audio waits for a missing packet, and late ones come out of order.
        .set_reordering_size_audio(0);
    for params in config.codec_config().iter_mut() {
        if params.spec().codec == Codec::Opus {
            params.set_fb_nack(resends_audio || direction == Direction::In);
        }
    }
    // Constrained High, which Safari prefers. str0m knows the other profiles of browsers by itself.
    let (number, resent) = CONSTRAINED_HIGH_NUMBERS;
    config
        .codec_config()
        .add_h264(number.into(), Some(resent.into()), true, 0x64_0c1f);
    if direction == Direction::Both {
        config = config.set_dtls_version(DtlsVersion::Auto);
    }
    match direction {
        Direction::In => config,
        _ => config.enable_bwe(Some(Bitrate::from(FIRST_ESTIMATE))),
    }
}

/// Without the orientation of the video: a phone then turns its frames itself, as other players need them.
fn extensions() -> ExtensionMap {
    let mut extensions = ExtensionMap::empty();
    for (id, extension) in (1..).zip([
        Extension::AbsoluteSendTime,
        Extension::TransportSequenceNumber,
        Extension::RtpMid,
        Extension::RtpStreamId,
        Extension::RepairedRtpStreamId,
        Extension::PlayoutDelay,
        Extension::AudioLevel,
    ]) {
        extensions.set(id, extension);
    }
    extensions
}

/// How long a client may take to connect after its offer was accepted.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use super::*;

    /// As a browser writes it, with these codecs for its video.
    fn offer(codecs: &[(&str, &str)]) -> String {
        let numbers: Vec<String> = (96..).zip(codecs).map(|(pt, _)| pt.to_string()).collect();
        let mut sdp = format!(
            "v=0\r\no=- 1 2 IN IP4 127.0.0.1\r\ns=-\r\nt=0 0\r\na=group:BUNDLE 0 1\r\n\
             m=video 9 UDP/TLS/RTP/SAVPF {}\r\nc=IN IP4 0.0.0.0\r\na=mid:0\r\na=recvonly\r\na=rtcp-mux\r\n",
            numbers.join(" ")
        );
        let session = format!(
            "a=ice-ufrag:EsAw\r\na=ice-pwd:P2uYro0UCOQ4zxjKXaWCBui1\r\na=setup:actpass\r\n\
             a=fingerprint:sha-256 {}\r\n",
            ["AB"; 32].join(":")
        );
        sdp.push_str(&session);
        for (pt, (name, fmtp)) in (96..).zip(codecs) {
            sdp.push_str(&format!("a=rtpmap:{pt} {name}/90000\r\n"));
            if !fmtp.is_empty() {
                sdp.push_str(&format!("a=fmtp:{pt} {fmtp}\r\n"));
            }
        }
        sdp.push_str("m=audio 9 UDP/TLS/RTP/SAVPF 111\r\nc=IN IP4 0.0.0.0\r\na=mid:1\r\na=recvonly\r\na=rtcp-mux\r\n");
        sdp.push_str(&session);
        sdp.push_str("a=rtpmap:111 opus/48000/2\r\n");
        sdp
    }

    fn accepted(offer: &str) -> Result<Answer, OfferError> {
        connection(offer, Direction::Out).map(|(_, answer)| answer)
    }

    fn connection(offer: &str, direction: Direction) -> Result<(Rtc, Answer), OfferError> {
        str0m::crypto::from_feature_flags().install_process_default();
        let credentials = IceCreds {
            ufrag: "abcd".to_owned(),
            pass: "0123456789012345678901".to_owned(),
        };
        let candidate = Candidate::host("192.0.2.1:8189".parse().unwrap(), "udp").unwrap();
        accept(offer, direction, credentials, &[candidate], Instant::now())
    }

    const H264: &str = "level-asymmetry-allowed=1;packetization-mode=1;profile-level-id=";

    #[test]
    fn a_stream_of_flexfec_is_not_taken_for_the_video() {
        let streams = "a=sendonly\r\na=ssrc-group:FID 1 2\r\na=ssrc-group:FEC-FR 1 3\r\n\
                       a=ssrc:1 cname:a\r\na=ssrc:2 cname:a\r\na=ssrc:3 cname:a\r\n";
        let offer = offer(&[("VP8", "")]).replacen("a=recvonly\r\n", streams, 1);
        let (mut rtc, _) = connection(&offer, Direction::In).unwrap();
        let is_expected = |ssrc: u32| rtc.direct_api().stream_rx(&ssrc.into()).is_some();
        assert_eq!([1, 3].map(is_expected), [true, false]);
    }

    #[test]
    fn the_profiles_that_browsers_offer() {
        for profile in ["42e01f", "42001f", "4d001f", "640c1f", "42e034"] {
            let offer = offer(&[("VP8", ""), ("H264", &format!("{H264}{profile}"))]);
            let negotiated = accepted(&offer).unwrap_or_else(|why| panic!("{profile}: {why}"));
            assert_eq!(Lines::first(&negotiated.lines).iter().count(), 2);
            let answer = negotiated.sdp;
            assert!(
                answer.contains("m=video 9 UDP/TLS/RTP/SAVPF 97 96\r\n"),
                "{answer}"
            );
            assert!(answer.contains(&format!("-id={profile}")), "{answer}");
            assert!(answer.contains("192.0.2.1 8189 typ host"), "{answer}");
            assert!(
                answer.contains(";stereo=1") && answer.contains("sprop-stereo=1"),
                "{answer}"
            );
            let streams = answer
                .lines()
                .filter_map(|line| line.strip_prefix("a=msid:"));
            let mut streams: Vec<_> = streams.map(|it| it.split(' ').next()).collect();
            assert_eq!(streams.len(), 2);
            streams.dedup();
            assert_eq!(streams.len(), 1);
        }
    }

    #[test]
    fn what_cannot_be_taken_is_named() {
        let refused = |offer: &str| accepted(offer).err().map(|error| error.to_string());
        let vp9 = refused(&offer(&[("VP9", "")])).unwrap();
        assert!(vp9.contains("not H.264"), "{vp9}");
        for broken in [
            "",
            "hello",
            "v=0\r\n",
            "v=0\r\no=- 1 2 IN IP4 1\r\ns=-\r\nt=0 0\r\n",
        ] {
            assert!(refused(broken).unwrap().contains("invalid SDP"), "{broken}");
        }
        assert!(
            refused(&"a".repeat(MAX_OFFER + 1))
                .unwrap()
                .contains("262144")
        );
    }
}
