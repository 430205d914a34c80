//! What a client offers to send or to take (SDP, RFC 8866), and what this edge answers.

use std::time::{Duration, Instant};

use str0m::{
    Candidate, IceCreds, Rtc, RtcConfig,
    bwe::Bitrate,
    change::SdpOffer,
    format::{Codec, FormatParams},
    media::{Frequency, MediaKind, Mid, Pt},
    rtp::{Extension, ExtensionMap},
};

/// The longest offer, in bytes. Chrome's have 6 KB.
pub const MAX_OFFER: usize = 64 * 1024;

/// How often packet loss and round trip are measured for the session's records.
const STATS_INTERVAL: Duration = Duration::from_secs(2);

/// What a link carries at least, until it was measured: enough for a lesson of 720p.
const FIRST_ESTIMATE: u64 = 2_500_000;

/// How many packets a viewer's connection keeps to send again, and for how long: three round trips between
/// continents. Each takes about 500 bytes beside its shared payload.
const RESENDABLE: usize = 1_000;
const RESENDABLE_FOR: Duration = Duration::from_secs(1);

/// The largest share of retransmissions in a viewer's video: str0m's default.
const MAX_RESENT: f32 = 0.15;

/// How many packets to wait for one that is missing. With 20 ms a packet of audio, 200 ms.
const AUDIO_REORDERING: usize = 10;

/// The payload types of Constrained High and its packets that are sent again, which str0m uses for nothing else. The
/// client's offer replaces them.
const CONSTRAINED_HIGH_NUMBERS: (u8, u8) = (37, 38);

/// The usual payload type of Opus.
const OPUS_NUMBER: u8 = 111;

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
        "this edge has reached its limit of {0} connecting WebRTC clients (limits.webrtc_connecting); try again"
    )]
    Busy(usize),
    /// None of its codecs.
    #[error(
        "the offer has neither H.264 video nor Opus audio; this edge {0} no other codecs over WebRTC"
    )]
    Codecs(&'static str),
    /// Its video is in other codecs.
    #[error("the offer's video is not H.264; this edge {0} no other video codec over WebRTC")]
    VideoCodec(&'static str),
}

impl OfferError {
    /// The error's code in responses and metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            OfferError::Invalid(_) => "invalid_offer",
            OfferError::TooLarge => "offer_too_large",
            OfferError::Busy(_) => "too_many_connecting",
            OfferError::Codecs(_) | OfferError::VideoCodec(_) => "unsupported_codec",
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
}

impl Direction {
    fn verb(self) -> &'static str {
        match self {
            Direction::In => "accepts",
            Direction::Out => "sends",
        }
    }
}

/// One medium that both sides agreed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) mid: Mid,
    pub(super) pt: Pt,
}

/// An accepted offer.
pub(super) struct Negotiated {
    pub(super) rtc: Rtc,
    pub(super) answer: String,
    pub(super) video: Option<Line>,
    pub(super) audio: Option<Line>,
}

/// Accepts a client's offer. `candidates` are the addresses at which it can reach this edge.
pub(super) fn accept(
    offer: &str,
    direction: Direction,
    credentials: IceCreds,
    candidates: &[Candidate],
    now: Instant,
) -> Result<Negotiated, OfferError> {
    if offer.len() > MAX_OFFER {
        return Err(OfferError::TooLarge);
    }
    let invalid = |why: String| OfferError::Invalid(why);
    let offer = SdpOffer::from_sdp_string(offer).map_err(|why| invalid(why.to_string()))?;
    let mut rtc = config(direction, credentials).build(now);
    for candidate in candidates {
        rtc.add_local_candidate(candidate.clone());
    }
    let answer = rtc.sdp_api().accept_offer(offer);
    let answer = answer.map_err(|why| invalid(why.to_string()))?;
    let answer = with_one_stream(&answer.to_sdp_string());
    let mids = answer
        .lines()
        .filter_map(|line| line.trim_end().strip_prefix("a=mid:"));
    let lines: Vec<(Mid, MediaKind)> = mids
        .filter_map(|mid| Some((Mid::from(mid), rtc.media(Mid::from(mid))?.kind())))
        .collect();
    let has_video = lines.iter().any(|(_, kind)| *kind == MediaKind::Video);
    let mut line = |wanted, codec| {
        let of_kind = lines.iter().filter(|(_, kind)| *kind == wanted);
        of_kind.clone().find_map(|(mid, _)| {
            Some(Line {
                mid: *mid,
                pt: payload_type(&mut rtc, *mid, codec)?,
            })
        })
    };
    let video = line(MediaKind::Video, Codec::H264);
    let audio = line(MediaKind::Audio, Codec::Opus);
    if let Some(video) = video
        && let Some(stream) = rtc.direct_api().stream_tx_by_mid(video.mid, None)
    {
        stream.set_rtx_cache(RESENDABLE, RESENDABLE_FOR, Some(MAX_RESENT));
    }
    match (video, audio) {
        (None, None) => Err(OfferError::Codecs(direction.verb())),
        (None, _) if has_video => Err(OfferError::VideoCodec(direction.verb())),
        _ => Ok(Negotiated {
            rtc,
            answer,
            video,
            audio,
        }),
    }
}

/// Puts all media into the first one's stream (`a=msid`, RFC 8830): browsers keep only those in step.
fn with_one_stream(answer: &str) -> String {
    let streams = answer
        .lines()
        .filter_map(|line| line.strip_prefix("a=msid:")?.split(' ').next());
    let streams: Vec<&str> = streams.collect();
    let Some((first, others)) = streams.split_first() else {
        return answer.to_owned();
    };
    let mut one = answer.to_owned();
    for other in others {
        one = one.replace(other, first);
    }
    one
}

fn config(direction: Direction, credentials: IceCreds) -> RtcConfig {
    let mut config = Rtc::builder()
        .set_ice_lite(true)
        .set_stats_interval(Some(STATS_INTERVAL))
        .set_local_ice_credentials(credentials)
        .clear_codecs()
        .enable_h264(true)
        .set_extension_map(extensions())
        .set_reordering_size_audio(AUDIO_REORDERING);
    // Without these parameters Opus is mono (RFC 7587 §6.1).
    let stereo = FormatParams {
        min_p_time: Some(10),
        use_inband_fec: Some(true),
        stereo: Some(true),
        sprop_stereo: Some(true),
        ..FormatParams::default()
    };
    let (number, rate) = (OPUS_NUMBER.into(), Frequency::FORTY_EIGHT_KHZ);
    config
        .codec_config()
        .add_config(number, None, Codec::Opus, rate, Some(2), stereo);
    // Constrained High, which Safari prefers. str0m knows the other profiles of browsers by itself.
    let (number, resent) = CONSTRAINED_HIGH_NUMBERS;
    config
        .codec_config()
        .add_h264(number.into(), Some(resent.into()), true, 0x64_0c1f);
    match direction {
        Direction::In => config,
        Direction::Out => config.enable_bwe(Some(Bitrate::from(FIRST_ESTIMATE))),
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
    ]) {
        extensions.set(id, extension);
    }
    extensions
}

/// The payload type of a codec that both sides know. For H.264 rather one that allows a frame in several packets
/// (RFC 6184 §6.3).
fn payload_type(rtc: &mut Rtc, mid: Mid, codec: Codec) -> Option<Pt> {
    let writer = rtc.writer(mid)?;
    let params = writer
        .payload_params()
        .filter(|it| it.spec().codec == codec);
    let several = |mode: Option<u8>| mode == Some(1);
    let best = params.max_by_key(|it| several(it.spec().format.packetization_mode));
    best.map(|it| it.pt())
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

    fn accepted(offer: &str) -> Result<Negotiated, OfferError> {
        str0m::crypto::from_feature_flags().install_process_default();
        let credentials = IceCreds {
            ufrag: "abcd".to_owned(),
            pass: "0123456789012345678901".to_owned(),
        };
        let candidate = Candidate::host("192.0.2.1:8189".parse().unwrap(), "udp").unwrap();
        accept(
            offer,
            Direction::Out,
            credentials,
            &[candidate],
            Instant::now(),
        )
    }

    const H264: &str = "level-asymmetry-allowed=1;packetization-mode=1;profile-level-id=";

    #[test]
    fn the_profiles_that_browsers_offer() {
        for profile in ["42e01f", "42001f", "4d001f", "640c1f", "42e034"] {
            let offer = offer(&[("VP8", ""), ("H264", &format!("{H264}{profile}"))]);
            let negotiated = accepted(&offer).unwrap_or_else(|why| panic!("{profile}: {why}"));
            assert!(negotiated.video.is_some() && negotiated.audio.is_some());
            let answer = negotiated.answer;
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
        let vp8 = refused(&offer(&[("VP8", "")])).unwrap();
        assert!(vp8.contains("not H.264"), "{vp8}");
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
                .contains("65536")
        );
    }
}
