use proptest::prelude::*;

use super::*;

/// SVT-AV1, main profile, 640x360.
pub(crate) const MAIN_640X360: &[u8] = &[
    0x81, 0x01, 0x0c, 0x00, 0x0a, 0x0c, 0x02, 0x00, 0x00, 0x0d, 0x26, 0x27, 0xfb, 0x38, 0x05, 0xf0,
    0x00, 0x80,
];
/// SVT-AV1, 10 bits, 642x362.
const TEN_BITS_642X362: &[u8] = &[
    0x81, 0x01, 0x4c, 0x00, 0x0a, 0x0c, 0x02, 0x00, 0x00, 0x0d, 0x26, 0x28, 0x1b, 0x48, 0x05, 0xf0,
    0x80, 0x80,
];
/// libaom, 640x360, with another set of optional fields.
const LIBAOM: &[u8] = &[
    0x81, 0x01, 0x0c, 0x00, 0x0a, 0x0b, 0x00, 0x00, 0x00, 0x0c, 0xc4, 0xff, 0x67, 0x36, 0xbe, 0x40,
    0x10,
];

const DELIMITER: [u8; 2] = [0x12, 0];
/// A frame of one byte.
const FRAME: [u8; 3] = [0x32, 1, 7];

#[test]
fn golden() {
    let parse = |av1c| {
        let config = Config::parse(av1c).unwrap();
        (config.codec_string(), config.size())
    };
    assert_eq!(parse(MAIN_640X360), ("av01.0.01M.08".into(), (640, 360)));
    assert_eq!(
        parse(TEN_BITS_642X362),
        ("av01.0.01M.10".into(), (642, 362))
    );
    assert_eq!(parse(LIBAOM), ("av01.0.01M.08".into(), (640, 360)));
    assert_eq!(
        codec_string(&[0x81, 0x2d, 0xe0, 0]),
        "av01.1.13H.12",
        "high tier, 12 bits"
    );
}

#[test]
fn a_key_frame_gets_the_sequence_header_only_if_it_has_none() {
    let config = Config::parse(MAIN_640X360).unwrap();
    assert_eq!(config.parameter_sets()[..], MAIN_640X360[4..]);
    let delimited = [&DELIMITER[..], &FRAME].concat();
    assert_eq!(config.parameter_sets_offset(&delimited), Some(2));
    assert_eq!(config.parameter_sets_offset(&FRAME), Some(0));
    let complete = [&DELIMITER[..], &MAIN_640X360[4..], &FRAME].concat();
    assert_eq!(config.parameter_sets_offset(&complete), None);
}

#[test]
fn containers_have_no_temporal_delimiters() {
    let config = Config::parse(MAIN_640X360).unwrap();
    let delimited = Bytes::from([&DELIMITER[..], &FRAME].concat());
    assert_eq!(config.for_container(delimited), &FRAME[..]);
    let plain = Bytes::from_static(&FRAME);
    assert_eq!(config.for_container(plain.clone()), plain);
    assert!(config.has_picture(&plain) && !config.has_picture(&DELIMITER));
    // Data that cannot be parsed is not held back.
    assert!(config.has_picture(&[0x12, 9]));
}

#[test]
fn rejects_with_the_reason() {
    assert_eq!(Config::parse(&[0x81]), Err(Invalid::Truncated(1)));
    assert_eq!(Config::parse(&[0x82, 0, 0, 0]), Err(Invalid::Version(2)));
    let missing = Err(Invalid::Missing("sequence header"));
    assert_eq!(Config::parse(&MAIN_640X360[..4]), missing);
    for len in 5..MAIN_640X360.len() {
        assert!(Config::parse(&MAIN_640X360[..len]).is_err(), "{len}");
    }
}

proptest! {
    #[test]
    fn garbage_never_panics(garbage in proptest::collection::vec(any::<u8>(), 0..60)) {
        let _ = Config::parse(&[&MAIN_640X360[..4], &garbage].concat());
        let config = Config::parse(MAIN_640X360).unwrap();
        config.has_picture(&garbage);
        let offset = config.parameter_sets_offset(&garbage);
        prop_assert!(offset.is_none_or(|offset| offset <= garbage.len()));
        config.for_container(garbage.into());
    }
}
