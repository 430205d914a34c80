//! What a viewer gets on each kind of link.

use super::*;

#[test]
fn audio_survives_a_link_that_is_too_slow_for_the_video_and_the_video_returns() {
    for bitrate in [500_000, 150_000] {
        let mut class = Class::of(OBS, 60);
        class.link.bitrate = bitrate;
        class.run(4);
        let slow = class.run(30);
        assert!(slow.audio >= 0.98 && slow.video[0].0 == 0.0, "{slow:?}");
        class.link.bitrate = 5_000_000;
        class.run(15);
        let fast = class.run(4);
        assert!(fast.audio >= 0.99 && fast.video[0].0 >= 0.95, "{fast:?}");
        let states = ["paused", "playing"].map(|state| format!(r#"{{"id":0,"state":"{state}"}}"#));
        assert_eq!(class.notices, states);
    }
}

#[test]
fn audio_survives_at_a_client_that_sends_only_receiver_reports() {
    let config = Rtc::builder().clear_extension_map();
    let mut class = Class::with_client(
        config,
        &[((48_000, &[(600_000, 360)]), View::default())],
        60,
    );
    class.link.bitrate = 400_000;
    class.run(6);
    let slow = class.run(40);
    assert!(slow.audio >= 0.98 && slow.video[0].0 == 0.0, "{slow:?}");
    class.link.bitrate = 5_000_000;
    class.run(25);
    assert!(class.run(4).video[0].0 >= 0.95);
}

#[test]
fn a_browsers_video_moves_at_300_kbit_per_second() {
    let mut class = Class::of(BROWSER, 60);
    for (bitrate, layer) in [(1_000_000, 1), (300_000, 2)] {
        class.link.bitrate = bitrate;
        class.run(15);
        let received = class.run(30);
        assert!(
            received.audio >= 0.98 && received.video[0].0 >= 0.9,
            "{received:?}"
        );
        assert_eq!(received.video[0].1, Some(layer));
    }
}

#[test]
fn random_loss_is_repaired_and_pauses_no_video() {
    for (loss, heard) in [(0.15, 0.99), (0.3, 0.98)] {
        let mut class = Class::of(OBS, 120);
        class.link.loss = loss;
        class.run(4);
        let received = class.run(10);
        assert!(
            received.audio >= heard && class.notices.is_empty(),
            "{received:?}"
        );
    }
}

#[test]
fn copies_of_retransmissions_halve_the_pauses_of_video_under_random_loss() {
    let mut class = Class::of(SMALL_CAMERA, 120);
    class.link.loss = 0.15;
    class.run(10);
    let (_, frozen) = class.follow(&[100_000_000; 600]);
    // This client has no jitter buffer. Without the copies it waits for 33 to 40 % of the time.
    assert!(frozen < 0.28, "{frozen}");
}

#[test]
fn random_loss_keeps_the_resolution_and_a_policer_lowers_it() {
    for (source, loss) in [(SMALL_CAMERA, 0.15), (BROWSER, 0.05), (BROWSER, 0.15)] {
        let mut class = Class::of(source, 120);
        class.link.loss = loss;
        class.run(15);
        assert_eq!(class.run(15).video[0].1, Some(0), "{loss}");
    }
    for loss in [0.0, 0.04] {
        let mut class = Class::of(BROWSER, 60);
        (class.link.bitrate, class.link.is_policer, class.link.loss) = (1_300_000, true, loss);
        class.run(15);
        let received = class.run(30);
        assert!(
            received.audio >= 0.98 && received.video[0].1 > Some(0),
            "{received:?}"
        );
    }
}

#[test]
fn video_with_temporal_layers_halves_its_frame_rate_before_it_pauses() {
    let mut class = Class::of((32_000, &[(1_000_000, 720)]), 60);
    (class.link.bitrate, class.has_temporal_layers) = (950_000, true);
    class.run(10);
    let narrow = class.run(20);
    assert!(
        narrow.audio >= 0.98 && narrow.video[0].0 >= 0.45,
        "{narrow:?}"
    );
    class.link.bitrate = 5_000_000;
    class.run(6);
    assert!(class.run(4).video[0].0 >= 0.95);
}

#[test]
fn a_browsers_video_resumes_within_two_seconds_after_a_tunnel() {
    let waits = [3, 6, 10, 13, 17, 21, 29, 42].map(|steps| {
        let mut class = Class::of(SMALL_CAMERA, 60);
        class.follow(&vec![50_000; steps]);
        let (_, frozen) = class.follow(&[1_000_000; 30]);
        (frozen * 6_000.0) as u64
    });
    assert!(waits.iter().all(|ms| *ms <= 2_000), "{waits:?}");
}

#[test]
fn a_viewer_begins_with_the_small_layer_unless_that_has_stopped() {
    let mut recent = crate::recent::Recent::default();
    let mut begins_after = |millis: std::ops::Range<u64>, layers| {
        let all =
            millis.flat_map(|at| frames((0, &BROWSER.1[..layers]), 0, at, None, Instant::now()));
        all.for_each(|frame| recent.push(&frame.into()));
        let frames = recent.frames(2, 0);
        frames
            .first()
            .map(|first| (first.key, first.layer, frames.len()))
    };
    assert_eq!(begins_after(1_000..2_000, 3), None);
    assert_eq!(begins_after(2_000..2_400, 3), Some((true, 2, 10)));
    assert_eq!(begins_after(2_400..3_600, 1), Some((true, 0, 40)));
}

#[test]
fn a_viewer_begins_with_the_key_frame_alone_if_much_has_followed_it() {
    for (millis, sent) in [(400, 10), (1_600, 1)] {
        let all = (0..millis).flat_map(|at| frames((0, OBS.1), 0, at, None, Instant::now()));
        let mut frames = Vec::from_iter(all);
        crate::recent::limit_burst(&mut frames);
        assert_eq!((frames[0].key, frames.len()), (true, sent));
    }
}

#[test]
fn a_longer_path_is_not_taken_for_a_queue() {
    for source in [OBS, SMALL_CAMERA] {
        let mut class = Class::of(source, 20);
        (class.link.delay, class.link.loss) = (Duration::from_millis(70), 0.15);
        class.run(8);
        // On average 0.4 % is lost. Among fewer packets, chance alone can make that 1 %.
        let received = class.run(40);
        assert!(received.audio >= 0.99, "{received:?}");
        assert!(!class.notices.last().is_some_and(|it| it.contains("paused")));
    }
}

#[test]
fn video_continues_while_the_client_uploads_or_its_packets_are_held_up_once() {
    let upload = Vec::from_iter((0..50).map(|step| [0, 120 + step % 6 * 56]));
    for delays_ms in [upload, vec![[300, 0]; 3], vec![[900, 0]; 4]] {
        let mut class = Class::of((96_000, &[(800_000, 720)]), 40);
        for step in &delays_ms {
            class.link.held_up = step.map(Duration::from_millis);
            (0..400).for_each(|_| class.step());
        }
        class.link.held_up = Default::default();
        class.run(4);
        assert!(class.run(4).video[0].0 >= 0.95, "{delays_ms:?}");
        assert!(
            class.notices.is_empty() || delays_ms[0][0] > 400,
            "{delays_ms:?}"
        );
    }
}

#[test]
fn an_upload_does_not_stop_the_video_on_a_narrow_link() {
    let mut class = Class::of(SMALL_CAMERA, 60);
    class.link.bitrate = 350_000;
    class.run(8);
    class.link.held_up[1] = Duration::from_millis(350);
    class.run(2);
    let received = class.run(6);
    assert!(received.video[0].0 >= 0.9, "{received:?}");
}

#[test]
fn audio_survives_a_swinging_bitrate() {
    for source in [BROWSER, OBS] {
        let mut class = Class::of(source, 60);
        let swings = [300_000, 3_000_000].repeat(3).into_iter().map(|bitrate| {
            class.link.bitrate = bitrate;
            class.run(10).audio
        });
        let audio = swings.sum::<f64>() / 6.0;
        assert!(audio >= 0.97, "{audio}");
    }
}

#[test]
fn video_settles_on_the_small_layer_while_the_bitrate_swings() {
    let frozen = [0, 3, 5, 7].map(|phase| {
        let steps = (phase..phase + 150).map(|step| [3_000_000, 300_000][step / 20 % 2]);
        Class::of(SMALL_CAMERA, 60).follow(&Vec::from_iter(steps)).1
    });
    assert!(frozen.iter().sum::<f64>() / 4.0 <= 0.1, "{frozen:?}");
}

#[test]
fn small_video_continues_through_the_fades_of_a_mobile_network() {
    let results =
        [0, 1, 2, 3, 4, 5].map(|seed| Class::of(SMALL_CAMERA, 60).follow(&mobile_trace(seed)));
    let heard = results.iter().map(|(heard, _)| heard / 6.0).sum::<f64>();
    let frozen = results.iter().map(|(_, frozen)| frozen / 6.0).sum::<f64>();
    assert!(heard >= 0.95 && frozen <= 0.33, "{results:?}");
}

#[test]
fn small_video_takes_what_audio_leaves_of_a_narrow_link_and_recovers_soon() {
    let mut class = Class::of(SMALL_CAMERA, 60);
    class.link.bitrate = 150_000;
    class.run(6);
    let slow = class.run(30);
    assert!(slow.audio >= 0.98 && slow.video[0].0 >= 0.35, "{slow:?}");
    class.link.bitrate = 1_000_000;
    class.run(4);
    assert!(class.run(2).video[0].0 >= 0.9);
}

#[test]
fn twelve_speakers_and_a_screen_share_1500_kbit_per_second() {
    let view = |is_screen, is_speaker| View {
        height: Some(180),
        is_screen,
        is_speaker,
    };
    let mut sources = vec![(BROWSER, view(false, false)); 11];
    sources.extend([(BROWSER, view(false, true)), (SCREEN, view(true, false))]);
    let mut class = Class::new(&sources, 60);
    class.link.bitrate = 1_500_000;
    class.run(15);
    let received = class.run(20);
    assert!(
        received.audio >= 0.99 && received.video[12].0 >= 0.9,
        "{received:?}"
    );
    let (speaker, others) = (received.video[11].0, &received.video[..11]);
    assert!(
        others.iter().all(|(share, _)| *share <= speaker),
        "{received:?}"
    );

    // The screen no longer fits, and its key frames keep coming.
    class.link.bitrate = 1_000_000;
    class.run(5);
    let received = class.run(20);
    assert!(
        received.audio >= 0.98 && received.video[12].0 >= 0.01,
        "{received:?}"
    );
}

#[test]
fn a_silent_client_gets_no_video_until_it_is_back() {
    let mut class = Class::of(BROWSER, 60);
    class.run(3);
    class.link.is_uplink_cut = true;
    class.run(9);
    assert_eq!(class.run(1).video[0].0, 0.0);
    class.link.is_uplink_cut = false;
    class.run(12);
    assert!(class.run(4).video[0].0 >= 0.9);
}

#[test]
fn silent_microphones_take_nothing_from_video_and_keep_the_session_alive() {
    let mut sources = vec![((32_000, &[][..]), View::default()); 20];
    sources[0].0 = SMALL_CAMERA;
    let mut class = Class::new(&sources, 60);
    // The headers alone of 20 audio tracks would take more.
    (class.silent_from, class.link.bitrate) = (1, 500_000);
    class.run(20);
    class.pauses.clear();
    assert!(class.run(10).video[0].0 > 0.8);
    assert!(class.pauses.is_empty(), "{:?}", class.pauses);

    (class.silent_from, class.link.bitrate) = (0, 100_000_000);
    class.run(4);
    assert!((10..45).contains(&class.pauses.len()), "{:?}", class.pauses);
    assert!(class.pauses.windows(2).all(|it| it[1] - it[0] <= 500));

    let from = class.millis;
    class.silent_from = 2;
    class.run(2);
    assert_eq!(
        class.heard.range((1, from + 1)..=(1, from + 1_000)).count(),
        50
    );
}

#[test]
fn a_microphones_packets_wait_for_no_missing_one() {
    let mut class = Class::of(SMALL_CAMERA, 20);
    let now = |class: &Class| class.started + STEP * class.millis as u32;
    let (began, mut change) = (now(&class), class.client.sdp_api());
    let mid = change.add_media(
        MediaKind::Audio,
        media::Direction::SendOnly,
        None,
        None,
        None,
    );
    let (offer, pending) = change.apply().unwrap();
    let (answer, _) = (class.session.negotiate(offer, began, &mut class.outbox)).unwrap();
    let parsed = SdpAnswer::from_sdp_string(&answer.sdp).unwrap();
    (class.client.sdp_api().accept_answer(pending, parsed)).unwrap();
    let (frames, mut published) = tokio::sync::mpsc::channel(8);
    let lines = Lines::first(&answer.lines[2..]);
    class.session.add_receiver(1, Receiver::new(lines, frames));

    for (packet, number) in [(0, 1), (4, 5), (2, 3)] {
        let (pt, at) = (lines.audio.unwrap().pt.unwrap(), now(&class));
        let write = RtpWrite::new(pt, number.into(), packet * 960, at, [0xf8, 1, 2]);
        let mut api = class.client.direct_api();
        api.stream_tx_by_mid(mid, None).unwrap().write_rtp(write);
        class.feed_client(at, Input::Timeout(at));
        (0..20).for_each(|_| class.step());
        assert!(published.try_recv().is_ok(), "packet {packet}");
    }
}

impl Class {
    /// Sends a group of two frames, and waits for a second. Returns how many frames the client got.
    fn send_group(&mut self, number: u64, is_repeated: bool, last_loss: f64) -> u64 {
        self.seen.clear();
        for (index, loss) in [(0, 0.0), (1, last_loss)] {
            let now = self.started + STEP * self.millis as u32;
            let frame = RtcFrame {
                number: number + index,
                is_repeated,
                time: self.millis * 1_000,
                ..frames(SCREEN, 0, 0, Some(index == 0), now).remove(0)
            };
            self.link.loss = loss;
            self.session.write(0, &frame, now, &mut self.outbox);
            (0..20).for_each(|_| self.step());
        }
        self.link.loss = 0.0;
        (0..1_000).for_each(|_| self.step());
        self.seen.values().sum()
    }

    fn request_key_frame(&mut self) {
        let (mid, mut api) = (
            self.streams[0].1.video.unwrap().mid,
            self.client.direct_api(),
        );
        let stream = api.stream_rx_by_mid(mid, None).unwrap();
        stream.request_keyframe(media::KeyframeRequestKind::Pli);
        (0..100).for_each(|_| self.step());
    }
}

#[test]
fn a_still_screen_is_repeated_only_for_a_viewer_who_may_lack_its_image() {
    let mut class = Class::of((0, &[]), 20);
    // It is new, and then has the image.
    let groups = [0, 2, 4, 6].map(|number| class.send_group(number, true, 0.0));
    assert_eq!(groups, [2, 0, 0, 0]);
    assert_eq!(class.notices, [r#"{"id":0,"state":"still"}"#; 3]);
    // A browser asks because nothing comes.
    class.request_key_frame();
    assert_eq!(class.send_group(8, true, 0.0), 0);
    // It fails to decode the next slide.
    assert_eq!(class.send_group(10, false, 0.0), 2);
    class.request_key_frame();
    assert_eq!(class.send_group(12, true, 0.0), 2);
    // A frame was lost on the backbone.
    assert_eq!(class.send_group(15, true, 0.0), 2);
    // The last frame is lost on the last mile, which only the next packet reveals.
    assert_eq!(class.send_group(17, false, 1.0), 1);
    class.send_group(19, true, 0.0);
    assert_eq!([21, 23].map(|it| class.send_group(it, true, 0.0)), [2, 0]);
}
