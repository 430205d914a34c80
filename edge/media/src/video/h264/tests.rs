use proptest::prelude::*;

use super::*;

/// x264, high profile, 3 B-frames.
pub(crate) const HIGH_640X360: &[u8] = &[
    0x01, 0x64, 0x00, 0x1e, 0xff, 0xe1, 0x00, 0x1a, 0x67, 0x64, 0x00, 0x1e, 0xac, 0xd9, 0x40, 0xa0,
    0x2f, 0xf9, 0x70, 0x11, 0x00, 0x00, 0x03, 0x00, 0x01, 0x00, 0x00, 0x03, 0x00, 0x32, 0x0f, 0x16,
    0x2d, 0x96, 0x01, 0x00, 0x06, 0x68, 0xeb, 0xe3, 0xcb, 0x22, 0xc0, 0xfd, 0xf8, 0xf8, 0x00,
];
/// x264, baseline profile; 8 lines cropped.
pub(crate) const BASELINE_1080: &[u8] = &[
    0x01, 0x42, 0xc0, 0x28, 0xff, 0xe1, 0x00, 0x1a, 0x67, 0x42, 0xc0, 0x28, 0xd9, 0x00, 0x78, 0x02,
    0x27, 0xe5, 0xc0, 0x44, 0x00, 0x00, 0x03, 0x00, 0x04, 0x00, 0x00, 0x03, 0x00, 0xc8, 0x3c, 0x60,
    0xc9, 0x20, 0x01, 0x00, 0x05, 0x68, 0xcb, 0x83, 0xcb, 0x20,
];
/// x264, high profile, interlaced.
pub(crate) const INTERLACED_1080: &[u8] = &[
    0x01, 0x64, 0x00, 0x28, 0xff, 0xe1, 0x00, 0x1a, 0x67, 0x64, 0x00, 0x28, 0xac, 0xd9, 0x40, 0x78,
    0x04, 0x4f, 0xde, 0x02, 0x20, 0x00, 0x00, 0x03, 0x00, 0x20, 0x00, 0x00, 0x06, 0x43, 0xe2, 0xc5,
    0xb2, 0xc0, 0x01, 0x00, 0x06, 0x68, 0xfb, 0xa3, 0xcb, 0x22, 0xc0, 0xfd, 0xf8, 0xf8, 0x00,
];
/// x264, high 4:4:4, no B-frames.
pub(crate) const HIGH_444: &[u8] = &[
    0x01, 0xf4, 0x00, 0x0c, 0xff, 0xe1, 0x00, 0x1a, 0x67, 0xf4, 0x00, 0x0c, 0x91, 0x96, 0x40, 0x50,
    0x67, 0xe3, 0x70, 0x11, 0x00, 0x00, 0x03, 0x00, 0x01, 0x00, 0x00, 0x03, 0x00, 0x32, 0x8f, 0x14,
    0x2a, 0x48, 0x01, 0x00, 0x06, 0x68, 0xeb, 0xc3, 0xc4, 0x48, 0x44, 0xff, 0xf8, 0xf8, 0x00,
];
/// x264, high 4:2:2, cropped, with HRD parameters, no B-frames.
pub(crate) const HIGH_422_HRD: &[u8] = &[
    0x01, 0x7a, 0x00, 0x0d, 0xff, 0xe1, 0x00, 0x24, 0x67, 0x7a, 0x00, 0x0d, 0xbc, 0xb2, 0x02, 0xa3,
    0x3c, 0x44, 0x5e, 0x02, 0x20, 0x00, 0x00, 0x03, 0x00, 0x20, 0x00, 0x00, 0x06, 0x4c, 0x04, 0x00,
    0x3d, 0x08, 0x00, 0x0f, 0x42, 0x72, 0x61, 0x80, 0x3c, 0x50, 0xa9, 0x20, 0x01, 0x00, 0x05, 0x68,
    0xeb, 0xcc, 0xb2, 0x2c, 0xfe, 0xf8, 0xf8, 0x00,
];

#[test]
fn golden() {
    let parse = |avcc| {
        let config = Config::parse(avcc).unwrap();
        let Config { width, height, .. } = config;
        (config.codec_string(), width, height, config.b_frames)
    };
    assert_eq!(parse(HIGH_640X360), ("avc1.64001e".into(), 640, 360, true));
    assert_eq!(
        parse(BASELINE_1080),
        ("avc1.42c028".into(), 1920, 1080, false)
    );
    assert_eq!(
        parse(INTERLACED_1080),
        ("avc1.640028".into(), 1920, 1080, true)
    );
    assert_eq!(parse(HIGH_444), ("avc1.f4000c".into(), 320, 180, false));
    assert_eq!(parse(HIGH_422_HRD), ("avc1.7a000d".into(), 322, 182, false));
}

#[test]
fn parameter_sets_are_length_prefixed_nal_units() {
    let sets = parameter_sets(HIGH_640X360);
    let config = Config::parse(HIGH_640X360).unwrap();
    let units: Vec<&[u8]> = config.units(&sets).map(Option::unwrap).collect();
    assert_eq!(units, [&HIGH_640X360[8..34], &HIGH_640X360[37..43]]);
    assert!(!config.has_picture(&sets));
    assert!(parameter_sets(&HIGH_640X360[..40]).is_empty());
    let delimited = [0, 0, 0, 2, 9, 16, 0, 0, 0, 1, 0x65];
    assert_eq!(config.parameter_sets_offset(&delimited), Some(6));
    assert_eq!(config.parameter_sets_offset(&delimited[6..]), Some(0));
}

#[test]
fn sei_alone_has_no_slice() {
    let config = Config::parse(HIGH_640X360).unwrap();
    let unit = |header: u8| [0, 0, 0, 2, header, 9];
    let (sei, slice) = (unit(0x06), unit(0x41));
    assert!(!config.has_picture(&sei));
    assert!(config.has_picture(&[sei, slice].concat()));
    // Data that cannot be parsed is not held back.
    assert!(config.has_picture(&[0, 0, 0, 9, 6]) && config.has_picture(&[]));
}

#[test]
fn discardable_if_all_slices_are_unreferenced() {
    let config = Config::parse(HIGH_640X360).unwrap();
    let nal = |header: u8| [0, 0, 0, 2, header, 9];
    let data = |headers: &[u8]| headers.iter().flat_map(|h| nal(*h)).collect::<Vec<_>>();
    assert!(config.is_discardable(&data(&[0x01])));
    // With an SEI before it, and two slices.
    assert!(config.is_discardable(&data(&[0x06, 0x01, 0x01])));
    assert!(!config.is_discardable(&data(&[0x41])));
    assert!(!config.is_discardable(&data(&[0x01, 0x41])));
    assert!(!config.is_discardable(&data(&[0x65])));
    // Without a slice, or not parseable.
    assert!(!config.is_discardable(&data(&[0x06])));
    assert!(!config.is_discardable(&data(&[0x01])[..5]));
    assert!(!config.is_discardable(&[]));
}

#[test]
fn rejects_with_the_reason() {
    assert_eq!(Config::parse(&[1, 0x64]), Err(Invalid::Truncated(2)));
    assert_eq!(
        Config::parse(&[0, 0, 0, 1, 0x67, 0x64]),
        Err(Invalid::Version(0))
    );
    assert_eq!(
        Config::parse(&[1, 0x64, 0, 0x1e, 0xff, 0xe0]),
        Err(Invalid::Missing("SPS"))
    );
    for len in 7..34 {
        assert!(Config::parse(&HIGH_640X360[..len]).is_err(), "{len}");
    }
    let mut pps = HIGH_640X360.to_vec();
    pps[8] = 0x68;
    assert_eq!(Config::parse(&pps), Err(Invalid::Unreadable("SPS")));
}

proptest! {
    #[test]
    fn garbage_never_panics(
        at in 0usize..34,
        garbage in proptest::collection::vec(any::<u8>(), 0..40),
    ) {
        // Garbage at the front tests the record, further on the SPS.
        let mut avcc = HIGH_640X360.to_vec();
        for (to, from) in avcc[at..].iter_mut().zip(&garbage) {
            *to = *from;
        }
        if let Ok(config) = Config::parse(&avcc) {
            config.is_discardable(&garbage);
        }
    }
}
