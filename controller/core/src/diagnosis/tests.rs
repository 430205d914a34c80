//! What the simulation (`lab/sim/src/diagnosis.rs`) does not inject.

use longspan_api::{Cause, Diagnosis, LaneKind, Level};
use longspan_proto::ids::NodeId;
use longspan_telemetry::{Body, Failover, Feed, Link, Lost, Node, Player, Row, Session, Traffic};

use super::{diagnose, link_history::Points, quality::Assessment};

/// 30 s of a stream over `origin → relay → edge` to anna and ben. `change` edits the records of the middle 10 s.
fn lesson(member: Option<&str>, change: impl Fn(&str, &mut Body)) -> Diagnosis {
    lesson_with(member, |at_ms, node, body| {
        if at_ms == 20_000 {
            change(node, body);
        }
    })
}

/// `change` edits each record, by its end and its node.
fn lesson_with(member: Option<&str>, change: impl Fn(u64, &str, &mut Body)) -> Diagnosis {
    diagnose(&records(change), 0..30_000, member)
}

fn records(change: impl Fn(u64, &str, &mut Body)) -> Vec<(NodeId, Row)> {
    let session = |member: &str| Session {
        member: member.into(),
        stream: "camera".into(),
        ..Session::default()
    };
    let link = |net: &str| {
        Body::Link(Link {
            from: "relay".into(),
            net: net.into(),
            rtt_ms: 20.0,
            ..Link::default()
        })
    };
    let path = ["origin", "relay", "edge"].map(String::from).into();
    let bodies = [
        ("origin", Body::Publisher(session("teacher"))),
        (
            "relay",
            Body::Traffic(Traffic {
                to: "edge".into(),
                net: "internet".into(),
                ..Traffic::default()
            }),
        ),
        ("edge", link("internet")),
        ("edge", link("line")),
        ("edge", Body::Node(Node::default())),
        (
            "edge",
            Body::Feed(Feed {
                stream: "camera".into(),
                path,
                frames: 250,
                age_ms: 80,
                ..Feed::default()
            }),
        ),
        ("edge", Body::Session(session("anna"))),
        ("edge", Body::Session(session("ben"))),
        (
            "edge",
            Body::Player(Player {
                member: "anna".into(),
                stream: "camera".into(),
                ..Player::default()
            }),
        ),
    ];
    let mut records = Vec::new();
    for at_ms in [10_000, 20_000, 30_000] {
        for (node, mut body) in bodies.clone() {
            change(at_ms, node, &mut body);
            let record = Row {
                room: "math".into(),
                ..Row::new(at_ms, 10_000, None, body)
            };
            records.push((node.parse().unwrap(), record));
        }
    }
    records
}

#[test]
fn a_viewer_is_not_interrupted_before_it_came_or_after_it_left() {
    let mut records = records(|_, _, body| {
        if let Body::Publisher(session) = body {
            session.stalled_ms = 10_000;
        }
    });
    for (_, row) in &mut records {
        match (&row.body, row.at_ms) {
            (Some(Body::Session(_)), 10_000) => row.span_ms = 2_000,
            (Some(Body::Session(_)), 30_000) => (row.at_ms, row.span_ms) = (23_000, 3_000),
            _ => {}
        }
    }
    let anna = &diagnose(&records, 0..30_000, Some("anna")).members[0];
    assert_eq!((anna.watched_ms, anna.interrupted_ms), (15_000, 15_000));
}

#[test]
fn a_viewer_who_comes_during_or_after_a_stall_lacks_only_its_rest() {
    for (came_ms, interrupted_ms) in [(10_500, 4_000), (14_000, 1_000), (16_000, 0)] {
        let mut records = records(|at_ms, _, body| {
            if let (Body::Feed(it), 20_000) = (body, at_ms) {
                (it.stalled_ms, it.first_stall_ms, it.last_stall_ms) = (4_000, 9_000, 5_000);
            }
        });
        records.retain(|(_, row)| row.at_ms > 10_000);
        for (_, row) in &mut records {
            if let (Some(Body::Session(_)), 20_000) = (&row.body, row.at_ms) {
                row.span_ms = 20_000 - came_ms;
            }
        }
        let anna = &diagnose(&records, 0..30_000, Some("anna")).members[0];
        assert_eq!(anna.interrupted_ms, interrupted_ms, "from {came_ms}");
    }
}

#[test]
fn a_closed_tab_has_left_when_it_was_last_heard() {
    let why = lesson_with(Some("anna"), |at_ms, _, body| {
        if let (Body::Session(it), 20_000..) = (body, at_ms) {
            it.loss = Some(1.0);
            it.silent_ms = if at_ms == 30_000 { 18_000 } else { 0 };
        }
    });
    assert_eq!(
        (why.cause, why.members[0].watched_ms),
        (Cause::None, 12_000)
    );
}

#[test]
fn a_cut_link_is_named_with_its_lossy_detour() {
    let why = lesson(Some("anna"), |_, body| match body {
        Body::Link(it) if it.net == "internet" => it.loss = 0.3,
        Body::Link(it) => (it.from, it.down_ms) = ("origin".into(), 10_000),
        Body::Feed(it) => it.video_lost_ms = 4_000,
        _ => {}
    });
    assert_eq!(why.culprit.as_deref(), Some("origin → edge"));
    assert!(
        why.summary.contains("on the detour the link relay → edge"),
        "{}",
        why.summary
    );
}

#[test]
fn a_break_of_the_publisher_is_no_interruption() {
    for (end, back_ms, cause) in [
        ("closed", 15_000, Cause::Publisher),
        ("closed", 60_000, Cause::None),
        ("timeout", 60_000, Cause::Publisher),
    ] {
        let mut records = records(|_, _, _| {});
        for (_, row) in &mut records {
            match (&mut row.body, row.at_ms) {
                (Some(Body::Publisher(it)), 10_000) => {
                    (it.protocol, it.end) = ("rtmp".into(), end.into())
                }
                (Some(Body::Publisher(_)), _) => row.at_ms += back_ms - 10_000,
                _ => {}
            }
        }
        assert_eq!(
            diagnose(&records, 0..90_000, None).cause,
            cause,
            "{end} until {back_ms}"
        );
    }
}

#[test]
fn an_assessment_tells_audio_from_video_and_names_users_only_in_their_own_rows() {
    let records = records(|at_ms, _, body| match (body, at_ms) {
        (Body::Publisher(it), 20_000) => (it.role, it.video_stalled_ms) = ("teacher".into(), 4_000),
        (Body::Session(it), _) => {
            (it.path, it.age_ms, it.rtt_ms) = (vec!["edge".into()], 80, Some(40))
        }
        _ => {}
    });
    let mut assessment = Assessment::default();
    assessment.add(&records);
    assessment.add(&records);
    let (class, participants) = assessment.finish();
    assert_eq!(
        (class.impaired_participants, class.cause, class.culprit),
        (2, Cause::Publisher, None)
    );
    assert_eq!(
        (
            class.without_audio_s,
            class.without_video_s,
            class.mean_interrupted_s
        ),
        (0.0, 8.0, 8.0)
    );
    let [anna, _, teacher] = &participants[..] else {
        panic!("{participants:?}")
    };
    assert_eq!(
        (anna.delay_ms, anna.culprit.as_deref()),
        (Some(100), Some("teacher"))
    );
    assert_eq!(
        (teacher.role.as_deref(), &teacher.cause),
        (Some("teacher"), &Cause::None)
    );
}

#[test]
fn a_lossy_link_is_not_blamed_while_the_stream_is_in_time() {
    let why = lesson(Some("anna"), |_, body| {
        if let Body::Link(it) = body {
            it.loss = 0.15;
        }
    });
    assert_eq!(
        why.summary,
        "Nothing wrong was seen for anna between 00:00:00 and 00:00:30 UTC."
    );
    let lane = why
        .timeline
        .iter()
        .find(|it| it.kind == LaneKind::Link && it.name == "relay → edge");
    let levels: Vec<_> = lane
        .unwrap()
        .spans
        .iter()
        .map(|it| it.level.clone())
        .collect();
    assert_eq!(levels, [Level::Ok, Level::Degraded, Level::Ok]);
}

#[test]
fn only_the_net_that_carried_the_room_is_blamed() {
    for (net, cause) in [("internet", Cause::Link), ("line", Cause::Unknown)] {
        let why = lesson(Some("anna"), |_, body| match body {
            Body::Link(it) if it.net == net => it.down_ms = 4_000,
            Body::Feed(it) => it.stalled_ms = 4_000,
            _ => {}
        });
        assert_eq!(why.cause, cause, "{}", why.summary);
    }
}

#[test]
fn a_link_that_fails_later_is_not_blamed() {
    for (down_at_ms, cause) in [
        (10_000, Cause::Link),
        (20_000, Cause::Link),
        (30_000, Cause::Unknown),
    ] {
        let why = lesson_with(Some("anna"), |at_ms, _, body| match body {
            Body::Link(link) if at_ms == down_at_ms => link.down_ms = 4_000,
            Body::Feed(feed) if at_ms == 20_000 => feed.video_lost_ms = 4_000,
            _ => {}
        });
        let found = (why.cause, why.members[0].interrupted_ms);
        assert_eq!(found, (cause, 4_000), "{}", why.summary);
    }
}

#[test]
fn a_link_that_is_found_full_explains_the_start_of_the_interruption_too() {
    let why = lesson_with(Some("anna"), |at_ms, _, body| match body {
        Body::Link(link) if at_ms == 30_000 => link.state = "policed".into(),
        Body::Feed(feed) if at_ms == 20_000 => feed.video_lost_ms = 4_000,
        Body::Feed(feed) if at_ms == 30_000 => feed.video_lost_ms = 1_000,
        _ => {}
    });
    assert!(
        why.summary.contains("for 5.0 s") && why.summary.contains("policed"),
        "{}",
        why.summary
    );
}

#[test]
fn a_restart_is_blamed_only_for_late_frames() {
    for (audio_late_ms, cause) in [(0, Cause::None), (40, Cause::Failover)] {
        let why = lesson(Some("anna"), |_, body| match body {
            Body::Feed(feed) => feed.audio_late_ms = audio_late_ms,
            Body::Player(_) => {
                *body = Body::Failover(Failover {
                    stream: "camera".into(),
                    cause: "leaving".into(),
                    to: "other".into(),
                    took_ms: 120,
                })
            }
            _ => {}
        });
        assert_eq!(why.cause, cause, "{}", why.summary);
    }
}

#[test]
fn a_slower_move_downstream_does_not_hide_the_link_that_failed() {
    let moved = |cause: &str, took_ms| {
        Body::Failover(Failover {
            stream: "camera".into(),
            cause: cause.into(),
            to: "other".into(),
            took_ms,
        })
    };
    let down = Body::Link(Link {
        from: "origin".into(),
        net: "internet".into(),
        down_ms: 6_000,
        ..Link::default()
    });
    let mut records = records(|_, _, _| {});
    for (node, at_ms, span_ms, body) in [
        ("relay", 20_000, 10_000, down),
        ("relay", 12_300, 300, moved("silence", 300)),
        ("edge", 13_300, 1_300, moved("upstream", 1_300)),
    ] {
        let record = Row {
            room: "math".into(),
            ..Row::new(at_ms, span_ms, None, body)
        };
        records.push((node.parse().unwrap(), record));
    }
    let why = diagnose(&records, 0..30_000, Some("anna"));
    assert_eq!(why.cause, Cause::Failover, "{}", why.summary);
    assert_eq!(why.culprit.unwrap(), "origin → relay");
}

#[test]
fn a_camera_that_stops_is_a_fault_unless_a_browser_may_have_turned_it_off() {
    for (protocol, cause) in [("rtmp", Cause::Publisher), ("whip", Cause::None)] {
        let why = lesson(Some("anna"), |_, body| {
            if let Body::Publisher(session) = body {
                (session.protocol, session.video_stalled_ms) = (protocol.into(), 8_000);
            }
        });
        assert_eq!(why.cause, cause, "{}", why.summary);
        assert!(
            why.evidence[0].text.contains("no video for 8.0 s"),
            "{why:?}"
        );
    }
}

#[test]
fn a_viewer_who_stays_behind_after_a_stall_is_not_blamed_for_it() {
    let why = lesson_with(Some("anna"), |at_ms, _, body| match body {
        Body::Publisher(session) if at_ms == 20_000 => session.stalled_ms = 3_000,
        Body::Session(session) if at_ms >= 20_000 => session.behind_ms = 3_200,
        _ => {}
    });
    let found = (why.cause, why.members[0].interrupted_ms);
    assert_eq!(found, (Cause::Publisher, 3_000), "{}", why.summary);
}

#[test]
fn a_slow_viewer_is_at_fault_unless_most_are_slow() {
    for (slow_viewers, cause) in [(4, Cause::Viewer), (5, Cause::Overload)] {
        let why = lesson(None, |_, body| match body {
            Body::Session(it) if it.member == "ben" => it.stalled_ms = 9_000,
            Body::Feed(it) => (it.viewers, it.slow_viewers) = (10, slow_viewers),
            _ => {}
        });
        let members: Vec<_> = why
            .members
            .iter()
            .map(|it| (&*it.member, it.interrupted_ms, &it.cause))
            .collect();
        assert_eq!(members, [("ben", 9_000, &cause), ("anna", 0, &Cause::None)]);
    }
}

#[test]
fn a_freeze_is_attributed_to_a_busy_edge_or_a_move_before_the_viewer() {
    for (cpu_percent, moves, cause) in [
        (89, 0, Cause::Viewer),
        (90, 0, Cause::Overload),
        (0, 1, Cause::Failover),
    ] {
        let why = lesson(Some("anna"), |_, body| match body {
            Body::Player(it) => (it.stalled_ms, it.moves) = (3_000, moves),
            Body::Node(it) => it.cpu_percent = cpu_percent,
            _ => {}
        });
        assert_eq!((why.cause, why.members[0].interrupted_ms), (cause, 3_000));
    }
}

#[test]
fn a_restarted_edge_is_told_from_one_that_could_not_write_its_records() {
    for (is_lost, cause, interrupted_ms) in
        [(false, Cause::Failover, 10_000), (true, Cause::None, 0)]
    {
        let why = lesson(Some("anna"), |node, body| match (node, is_lost) {
            ("edge", true) => *body = Body::Lost(Lost { records: 1 }),
            ("edge", false) => *body = Body::Traffic(Traffic::default()),
            _ => {}
        });
        let found = (why.cause, why.members[0].interrupted_ms);
        assert_eq!(found, (cause, interrupted_ms), "{}", why.summary);
    }
}

/// Kills a node at `killed_ms`, and starts it again at `back_ms`. Its link to the relay is down meanwhile.
fn crash(records: &mut Vec<(NodeId, Row)>, node: &str, killed_ms: u64, back_ms: u64) {
    records.retain(|(own, row)| **own != *node || !(killed_ms..back_ms).contains(&row.at_ms));
    for (own, row) in records.iter_mut() {
        if **own == *node && row.at_ms > back_ms {
            row.span_ms = row.span_ms.min(row.at_ms - back_ms);
        }
    }
    for at_ms in [10_000, 20_000, 30_000] {
        let down_ms = at_ms
            .min(back_ms + 500)
            .saturating_sub(killed_ms.max(at_ms - 10_000));
        let link = Body::Link(Link {
            from: node.into(),
            net: "internet".into(),
            rtt_ms: if down_ms < 10_000 { 1.0 } else { 0.0 },
            down_ms: down_ms as u32,
            ..Link::default()
        });
        records.push((
            "relay".parse().unwrap(),
            Row::new(at_ms, 10_000, None, link),
        ));
    }
}

fn verdict(records: &[(NodeId, Row)]) -> (Cause, String, u64) {
    let why = diagnose(records, 0..30_000, Some("anna"));
    let culprit = why.culprit.unwrap_or_default();
    (why.cause, culprit, why.members[0].interrupted_ms)
}

#[test]
fn the_crash_of_a_viewers_edge_is_dated_by_its_link() {
    for (killed_ms, back_ms) in [(18_000, 24_000), (12_000, 17_000), (16_000, 99_000)] {
        let mut records = records(|at_ms, _, body| {
            // Its slow start is part of the outage.
            if let (Body::Node(node), true) = (body, (back_ms..back_ms + 10_000).contains(&at_ms)) {
                (node.stalled_ms, node.stopped_ms) = (2_000, 2_000);
            }
        });
        crash(&mut records, "edge", killed_ms, back_ms);
        let lost_ms = back_ms.min(30_000) - killed_ms;
        assert_eq!(verdict(&records), (Cause::Failover, "edge".into(), lost_ms));
    }
}

#[test]
fn a_crash_lasts_until_the_first_frame_of_the_viewers_next_session() {
    // The second wait ends in the session's second record.
    for (back_ms, row_ms) in [(17_000, 20_000), (19_000, 30_000)] {
        let mut records = records(|at_ms, _, body| {
            if let (Body::Session(session), true) = (body, at_ms == row_ms) {
                session.first_frame_ms = 1_200;
            }
        });
        crash(&mut records, "edge", 12_000, back_ms);
        assert_eq!(verdict(&records).2, back_ms + 1_200 - 12_000);
    }
}

#[test]
fn a_viewer_whose_first_session_was_lost_in_a_crash_is_known_by_the_traffic_to_her_edge() {
    for (bytes, interrupted_ms) in [(100_000, 6_000), (0, 0)] {
        let mut records = records(|_, _, body| {
            if let Body::Traffic(traffic) = body {
                traffic.bytes = bytes;
            }
        });
        records.retain(|(_, row)| row.at_ms > 10_000 || matches!(row.body, Some(Body::Node(_))));
        crash(&mut records, "edge", 18_000, 24_000);
        assert_eq!(verdict(&records).2, interrupted_ms);
    }
}

#[test]
fn the_crash_of_a_publishers_edge_is_not_blamed_on_its_link() {
    let mut records = records(|at_ms, _, body| match (body, at_ms) {
        (Body::Feed(feed), 20_000) => feed.stalled_ms = 6_000,
        (Body::Feed(feed), 30_000) => feed.stalled_ms = 2_000,
        _ => {}
    });
    for at_ms in [10_000, 20_000, 30_000] {
        let load = Row::new(at_ms, 10_000, None, Body::Node(Node::default()));
        records.push(("origin".parse().unwrap(), load));
    }
    crash(&mut records, "origin", 14_000, 21_000);
    assert_eq!(verdict(&records), (Cause::Failover, "origin".into(), 8_000));
}

#[test]
fn a_stall_in_several_records_counts_once() {
    let mut records = records(|at_ms, _, body| match (body, at_ms) {
        (Body::Feed(feed), 10_000) => (feed.stalled_ms, feed.first_stall_ms) = (3_000, 3_000),
        (Body::Feed(feed), 20_000) => (feed.stalled_ms, feed.first_stall_ms) = (10_000, 10_000),
        (Body::Feed(feed), _) => {
            (feed.stalled_ms, feed.video_lost_ms, feed.age_ms) = (2_000, 15_000, 15_080)
        }
        (Body::Link(link), _) => link.down_ms = 2_000,
        _ => {}
    });
    let moved = Body::Failover(Failover {
        stream: "camera".into(),
        cause: "silence".into(),
        to: "other".into(),
        took_ms: 15_000,
    });
    records.push((
        "edge".parse().unwrap(),
        Row::new(22_000, 15_000, None, moved),
    ));
    assert_eq!(verdict(&records).2, 15_000);
}

#[test]
fn audio_and_video_on_a_narrow_link_each_lack_their_own_time() {
    let records = records(|at_ms, _, body| match (body, at_ms) {
        (Body::Feed(feed), 20_000) => {
            (feed.stalled_ms, feed.first_stall_ms) = (5_900, 8_000);
            (feed.audio_lost_ms, feed.video_lost_ms) = (3_000, 7_400);
        }
        // This audio was lost during the stalls of the previous record.
        (Body::Feed(feed), 30_000) => (feed.stalled_ms, feed.audio_lost_ms) = (800, 1_900),
        (Body::Link(link), _) => link.state = "policed".into(),
        _ => {}
    });
    let mut assessment = Assessment::default();
    assessment.add(&records);
    let (class, _) = assessment.finish();
    assert_eq!((class.without_audio_s, class.without_video_s), (6.7, 8.2));
}

#[test]
fn a_publishers_stall_counts_once_although_its_tracks_are_recorded_later() {
    let records = records(|at_ms, _, body| match (body, at_ms) {
        (Body::Publisher(it), 10_000) => (it.stalled_ms, it.first_stall_ms) = (2_000, 2_000),
        (Body::Publisher(it), 20_000) => (it.stalled_ms, it.video_stalled_ms) = (4_000, 6_000),
        _ => {}
    });
    assert_eq!(
        verdict(&records),
        (Cause::Publisher, "teacher".into(), 6_000)
    );
}

#[test]
fn a_viewers_stall_includes_the_time_in_which_her_socket_filled() {
    // The second rate would need 12 s.
    for (sent_bytes, interrupted_ms) in [(245_760, 6_000), (40_960, 7_000), (4_915_200, 4_100)] {
        let records = records(|at_ms, _, body| {
            if let Body::Session(it) = body {
                it.sent_bytes = sent_bytes;
                if at_ms == 20_000 {
                    (it.stalls, it.stalled_ms) = (1, 4_000);
                    (it.first_stall_ms, it.last_stall_ms) = (5_000, 1_000);
                }
            }
        });
        assert_eq!(
            verdict(&records),
            (Cause::Viewer, "anna".into(), interrupted_ms)
        );
    }
}

#[test]
fn a_viewer_who_is_away_during_a_stall_lacks_nothing() {
    let mut records = records(|at_ms, _, body| match (body, at_ms) {
        (Body::Session(session), 10_000) => session.end = "closed".into(),
        (Body::Feed(it), 20_000) => {
            (it.stalled_ms, it.first_stall_ms, it.last_stall_ms) = (4_000, 8_000, 4_000)
        }
        _ => {}
    });
    for (_, row) in &mut records {
        if let (Some(Body::Session(_)), 20_000) = (&row.body, row.at_ms) {
            row.span_ms = 3_000;
        }
    }
    assert_eq!(verdict(&records).2, 0);
}

#[test]
fn a_publishers_stall_does_not_date_one_that_begins_after_the_viewer_has_left() {
    let mut records = records(|at_ms, _, body| match (body, at_ms) {
        (Body::Publisher(it), 20_000) => {
            (it.stalled_ms, it.first_stall_ms, it.last_stall_ms) = (6_000, 9_000, 3_000)
        }
        (Body::Feed(it), 30_000) => (it.stalled_ms, it.first_stall_ms) = (5_000, 5_000),
        _ => {}
    });
    for (_, row) in &mut records {
        if let (Some(Body::Session(_)), 30_000) = (&row.body, row.at_ms) {
            (row.at_ms, row.span_ms) = (25_000, 5_000);
        }
    }
    assert_eq!(verdict(&records).2, 6_000);
}

#[test]
fn a_short_stall_of_the_stream_does_not_hide_a_viewers_packet_loss() {
    let why = lesson(Some("anna"), |_, body| match body {
        Body::Link(link) => link.down_ms = 800,
        Body::Feed(feed) => feed.stalled_ms = 800,
        Body::Session(session) => session.loss = Some(1.0),
        Body::Player(player) => player.stalled_ms = 6_000,
        _ => {}
    });
    assert_eq!(why.cause, Cause::Viewer, "{}", why.summary);
}

#[test]
fn somebody_who_did_not_watch_has_no_records() {
    assert_eq!(lesson(Some("chen"), |_, _| {}).cause, Cause::NoRecords);
}

#[test]
fn a_links_point_has_the_worst_figures_and_the_mean_bitrate() {
    let mut points = Points::new(86_400_000);
    for (at_ms, rtt_ms, bps, down_ms) in [
        (10_000, 30.1, 1_000_000, 0),
        (20_000, 20.0, 3_000_000, 500),
        (310_000, 0.0, 0, 10_000),
    ] {
        points.add(
            at_ms,
            10_000,
            &Link {
                rtt_ms,
                bps,
                down_ms,
                ..Link::default()
            },
        );
    }
    let points: Vec<_> = points
        .finish()
        .iter()
        .map(|it| (it.at_ms, it.rtt_ms, it.mbps, it.down_ms))
        .collect();
    assert_eq!(
        points,
        [(0, Some(30.1), 2.0, 500), (300_000, None, 0.0, 10_000)]
    );
}
