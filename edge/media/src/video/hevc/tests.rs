use proptest::prelude::*;

use super::*;

/// x265, main profile, 640x360, without B-frames.
pub(crate) const MAIN_640X360: &[u8] = &[
    0x01, 0x01, 0x60, 0x00, 0x00, 0x00, 0x90, 0x00, 0x00, 0x00, 0x00, 0x00, 0x3f, 0xf0, 0x00, 0xfc,
    0xfd, 0xf8, 0xf8, 0x00, 0x00, 0x0f, 0x03, 0x20, 0x00, 0x01, 0x00, 0x18, 0x40, 0x01, 0x0c, 0x01,
    0xff, 0xff, 0x01, 0x60, 0x00, 0x00, 0x03, 0x00, 0x90, 0x00, 0x00, 0x03, 0x00, 0x00, 0x03, 0x00,
    0x3f, 0x96, 0x80, 0x90, 0x21, 0x00, 0x01, 0x00, 0x2a, 0x42, 0x01, 0x01, 0x01, 0x60, 0x00, 0x00,
    0x03, 0x00, 0x90, 0x00, 0x00, 0x03, 0x00, 0x00, 0x03, 0x00, 0x3f, 0xa0, 0x05, 0x02, 0x01, 0x69,
    0x65, 0x96, 0xa4, 0x93, 0x0b, 0xc0, 0x5a, 0x02, 0x00, 0x00, 0x03, 0x00, 0x02, 0x00, 0x00, 0x03,
    0x00, 0x32, 0x10, 0x22, 0x00, 0x01, 0x00, 0x07, 0x44, 0x01, 0xc1, 0x72, 0xb4, 0x62, 0x40,
];
/// x265, main 10 profile, 642x362, so with a cropped picture.
const MAIN_10_642X362: &[u8] = &[
    0x01, 0x02, 0x20, 0x00, 0x00, 0x00, 0x90, 0x00, 0x00, 0x00, 0x00, 0x00, 0x3f, 0xf0, 0x00, 0xfc,
    0xfd, 0xfa, 0xfa, 0x00, 0x00, 0x0f, 0x03, 0x20, 0x00, 0x01, 0x00, 0x18, 0x40, 0x01, 0x0c, 0x01,
    0xff, 0xff, 0x02, 0x20, 0x00, 0x00, 0x03, 0x00, 0x90, 0x00, 0x00, 0x03, 0x00, 0x00, 0x03, 0x00,
    0x3f, 0xba, 0x02, 0x40, 0x21, 0x00, 0x01, 0x00, 0x2c, 0x42, 0x01, 0x01, 0x02, 0x20, 0x00, 0x00,
    0x03, 0x00, 0x90, 0x00, 0x00, 0x03, 0x00, 0x00, 0x03, 0x00, 0x3f, 0xa0, 0x05, 0x22, 0x01, 0x71,
    0xc4, 0x48, 0xd9, 0x6e, 0x92, 0x93, 0x0b, 0xc0, 0x5a, 0x02, 0x00, 0x00, 0x03, 0x00, 0x02, 0x00,
    0x00, 0x03, 0x00, 0x32, 0x10, 0x22, 0x00, 0x01, 0x00, 0x06, 0x44, 0x01, 0xc0, 0x73, 0xc1, 0x89,
];
/// The SPS of x265 with two B-frames, which differs from the first one there.
const SPS_WITH_B_FRAMES: &[u8] = &[
    0x42, 0x01, 0x01, 0x01, 0x60, 0x00, 0x00, 0x03, 0x00, 0x90, 0x00, 0x00, 0x03, 0x00, 0x00, 0x03,
    0x00, 0x3f, 0xa0, 0x05, 0x02, 0x01, 0x71, 0xf2, 0xe5, 0x95, 0x91, 0x29, 0x30, 0xbc, 0x05, 0xa0,
    0x20, 0x00, 0x00, 0x03, 0x00, 0x20, 0x00, 0x00, 0x03, 0x03, 0xc1,
];

#[test]
fn golden() {
    let parse = |hvcc| {
        let config = Config::parse(hvcc).unwrap();
        (config.codec_string(), config.size(), config.b_frames())
    };
    assert_eq!(
        parse(MAIN_640X360),
        ("hvc1.1.6.L63.90".into(), (640, 360), false)
    );
    assert_eq!(
        parse(MAIN_10_642X362),
        ("hvc1.2.4.L63.90".into(), (642, 362), false)
    );
    assert!(Sps::parse(SPS_WITH_B_FRAMES).unwrap().reorders);
}

#[test]
fn the_codec_string_names_space_tier_and_constraints() {
    let mut header = *MAIN_640X360.first_chunk::<HEADER>().unwrap();
    header[1] = 0b0110_0100;
    header[6..13].copy_from_slice(&[0x90, 0, 0x0a, 0, 0, 0, 153]);
    assert_eq!(codec_string(&header), "hvc1.A4.6.H153.90.0.A");
    header[6..12].fill(0);
    assert_eq!(codec_string(&header), "hvc1.A4.6.H153");
}

#[test]
fn parameter_sets_go_behind_the_delimiter() {
    let config = Config::parse(MAIN_640X360).unwrap();
    let sets = config.parameter_sets();
    let kinds = config.units(sets).map(|unit| unit_type(unit.unwrap()));
    assert_eq!(kinds.collect::<Vec<_>>(), [Some(32), Some(33), Some(34)]);
    assert!(!config.has_picture(sets));
    let delimited = [0, 0, 0, 3, 70, 1, 0x50, 0, 0, 0, 2, 40, 1];
    assert_eq!(config.parameter_sets_offset(&delimited), Some(7));
    assert_eq!(config.parameter_sets_offset(&delimited[7..]), Some(0));
}

#[test]
fn a_spliced_key_frame_does_not_continue_the_frames_before() {
    let config = Config::parse(MAIN_640X360).unwrap();
    // SEI and two slices of a CRA picture.
    let frame = [0, 0, 0, 2, 78, 1, 0, 0, 0, 3, 42, 1, 42, 0, 0, 0, 2, 42, 1];
    let spliced = [0, 0, 0, 2, 78, 1, 0, 0, 0, 3, 32, 1, 42, 0, 0, 0, 2, 32, 1];
    assert_eq!(config.spliced(Bytes::copy_from_slice(&frame)), &spliced[..]);
    // An IDR picture, and what cannot be parsed.
    for other in [&[0, 0, 0, 2, 40, 1][..], &[0, 0, 0, 9, 42, 1]] {
        assert_eq!(config.spliced(Bytes::copy_from_slice(other)), other);
    }
}

#[test]
fn discardable_if_all_slices_are_unreferenced_in_the_highest_sub_layer() {
    let config = Config::parse(MAIN_640X360).unwrap();
    let frame = |kinds: &[u8], layer: u8| -> Vec<u8> {
        let unit = |kind: &u8| [0, 0, 0, 2, kind << 1, layer + 1];
        kinds.iter().flat_map(unit).collect()
    };
    // TRAIL_N and RASL_N, with an SEI before them.
    assert!(config.is_discardable(&frame(&[39, 0, 0], 0)));
    assert!(config.is_discardable(&frame(&[8], 0)));
    // TRAIL_R, IDR, a key frame's type above the reserved ones, SEI alone, a wrong length.
    for kinds in [&[1][..], &[0, 1], &[19], &[16], &[39]] {
        assert!(!config.is_discardable(&frame(kinds, 0)), "{kinds:?}");
    }
    assert!(!config.is_discardable(&frame(&[0], 0)[..5]));
    assert!(!config.is_discardable(&frame(&[0], 1)));
}

#[test]
fn rejects_with_the_reason() {
    assert_eq!(Config::parse(&[1, 1]), Err(Invalid::Truncated(2)));
    assert_eq!(Config::parse(&[0; 23]), Err(Invalid::Version(0)));
    assert_eq!(
        Config::parse(&MAIN_640X360[..22]),
        Err(Invalid::Truncated(22))
    );
    let mut without_sets = MAIN_640X360[..23].to_vec();
    without_sets[22] = 0;
    assert_eq!(Config::parse(&without_sets), Err(Invalid::Missing("SPS")));
    for len in 23..MAIN_640X360.len() {
        assert!(Config::parse(&MAIN_640X360[..len]).is_err(), "{len}");
    }
}

proptest! {
    #[test]
    fn garbage_never_panics(
        at in 0usize..111,
        garbage in proptest::collection::vec(any::<u8>(), 0..60),
    ) {
        let mut hvcc = MAIN_640X360.to_vec();
        for (to, from) in hvcc[at..].iter_mut().zip(&garbage) {
            *to = *from;
        }
        if let Ok(config) = Config::parse(&hvcc) {
            config.is_discardable(&garbage);
            config.has_picture(&garbage);
            let offset = config.parameter_sets_offset(&garbage);
            prop_assert!(offset.is_none_or(|offset| offset <= garbage.len()));
        }
    }
}
