use super::{super::tests, *};
use crate::wire::entries;

fn message(seq: u64, key: Option<&str>, body: &str) -> Envelope {
    Envelope {
        body: body.as_bytes().to_vec().into(),
        ..tests::message(seq, key)
    }
}

fn snapshot(seq: u64, history: std::ops::Range<u64>) -> Snapshot {
    Snapshot {
        seq,
        history: history.map(|seq| message(seq, None, "x")).collect(),
        ..Snapshot::default()
    }
}

fn log(group: u64) -> LogId {
    LogId { group, era: 1 }
}

fn view() -> View {
    let mut view = View::new(Limits {
        messages: 4,
        ephemeral: 2,
        ..Limits::default()
    });
    view.load(log(1), snapshot(0, 1..1));
    view
}

fn apply(view: &mut View, seqs: std::ops::RangeInclusive<u64>) {
    for seq in seqs {
        assert_eq!(view.apply(message(seq, None, "x")), Applied::Appended);
    }
}

#[test]
fn members_get_nothing_of_a_class_that_has_ended_and_a_recorder_misses_nothing() {
    let mut view = view();
    let (mut member, mut recorder) = (view.latest(), view.oldest());
    apply(&mut view, 1..=2);
    view.expect_class(5_000);
    assert!(!view.is_loaded());
    let class = Some(ClassStart {
        after_ms: 5_000,
        earlier_seq: 2,
        cleared_seq: 3,
    });
    view.load(
        log(1),
        Snapshot {
            class,
            ..snapshot(4, 1..5)
        },
    );
    assert!(view.is_loaded());
    assert_eq!(
        Vec::from_iter(view.history(1 << 20).iter().map(|it| it.seq)),
        [3, 4]
    );
    assert_eq!(next(&view, &mut member), "gap 1-4");
    assert_eq!(next(&view, &mut view.resume(1)), "gap 2-4");
    assert_eq!(next(&view, &mut recorder), "1 2 3 4");
}

#[test]
fn strokes_push_no_chat_out_of_the_history() {
    let mut view = view();
    apply(&mut view, 1..=1);
    for seq in 2..20 {
        view.apply(message(seq, Some("stroke"), "x"));
    }
    assert_eq!(view.history(1 << 20).len(), 1);
    let (class, chat) = (Some(ClassStart::default()), vec![message(1, None, "x")]);
    view.load(
        log(2),
        Snapshot {
            class,
            chat,
            ..snapshot(20, 20..21)
        },
    );
    assert_eq!(view.history(1 << 20).len(), 2);
}

/// The next batch as text: `3 4`, `gap 1-5` or `-`.
fn next(view: &View, cursor: &mut Cursor) -> String {
    match view.next(cursor, 64, 1 << 20) {
        Next::Nothing => "-".into(),
        Next::Gap { from, to } => format!("gap {from}-{to}"),
        Next::Events(batch) => {
            let seqs: Vec<String> = batch
                .events
                .iter()
                .map(|event| event.message().seq.to_string())
                .collect();
            seqs.join(" ")
        }
    }
}

#[test]
fn a_member_gets_everything_in_order() {
    let mut view = view();
    let mut cursor = view.latest();
    assert_eq!(next(&view, &mut cursor), "-");
    apply(&mut view, 1..=3);
    assert_eq!(next(&view, &mut cursor), "1 2 3");
    assert_eq!(view.apply(message(3, None, "x")), Applied::Known);
    assert_eq!(view.apply(message(5, None, "x")), Applied::Gap);
    assert_eq!(next(&view, &mut cursor), "-");
}

#[test]
fn a_member_that_lags_just_too_far_gets_a_gap() {
    let mut view = view();
    let (mut a, mut b) = (view.latest(), view.latest());
    apply(&mut view, 1..=4);
    assert_eq!(next(&view, &mut a), "1 2 3 4");
    apply(&mut view, 5..=5);
    assert_eq!(next(&view, &mut b), "gap 1-5");
    assert_eq!(next(&view, &mut b), "-");
    assert_eq!(next(&view, &mut a), "5");
}

#[test]
fn a_member_resumes_even_if_it_is_ahead_of_this_edge() {
    let mut view = view();
    apply(&mut view, 1..=6);
    assert_eq!(next(&view, &mut view.resume(2)), "3 4 5 6");
    assert_eq!(next(&view, &mut view.resume(1)), "gap 2-6");
    let mut ahead = view.resume(8);
    assert_eq!(next(&view, &mut ahead), "-");
    apply(&mut view, 7..=9);
    assert_eq!(next(&view, &mut ahead), "9");
    assert_eq!(next(&view, &mut view.resume_other_log(9)), "gap 10-9");
}

#[test]
fn retention_binds_members_that_resume_and_not_those_that_stayed() {
    let mut view = view();
    let mut stayed = view.latest();
    let keep = |messages| Retention {
        messages,
        ..Retention::ALL
    };
    view.set_retention(keep(2));
    apply(&mut view, 1..=4);
    assert_eq!(next(&view, &mut view.resume(2)), "3 4");
    let mut early = view.resume(1);
    assert_eq!(next(&view, &mut early), "gap 2-4");
    assert_eq!(next(&view, &mut early), "-", "the state follows the gap");
    assert_eq!(next(&view, &mut stayed), "1 2 3 4");
    assert_eq!(
        next(&view, &mut view.resume(9)),
        "-",
        "a cursor ahead of the view"
    );
    // With no retention only a member that has seen the newest message resumes without a gap.
    view.set_retention(keep(0));
    assert_eq!(next(&view, &mut view.resume(4)), "-");
    assert_eq!(next(&view, &mut view.resume(3)), "gap 4-4");
    // A policy of more than the view holds.
    view.set_retention(keep(1_000));
    apply(&mut view, 5..=5);
    assert_eq!(next(&view, &mut view.resume(1)), "2 3 4 5");
    assert_eq!(next(&view, &mut view.resume(0)), "gap 1-5");
}

#[test]
fn the_history_has_the_newest_log_messages_within_the_retention() {
    let mut view = view();
    for (seq, key) in (1..).zip([None, None, Some("k"), None]) {
        view.apply(message(seq, key, "x"));
    }
    let seqs =
        |view: &View, bytes| -> Vec<u64> { view.history(bytes).iter().map(|it| it.seq).collect() };
    assert_eq!(seqs(&view, 1 << 20), [1, 2, 4]);
    assert_eq!(seqs(&view, 300), [2, 4]);
    view.set_retention(Retention {
        messages: 2,
        ..Retention::ALL
    });
    assert_eq!(seqs(&view, 1 << 20), [2, 4]);
}

#[test]
fn retention_counts_bytes_and_age_like_the_log() {
    let mut view = view();
    for (seq, at) in (1..=4).zip([0, 1_000, 2_000, 3_000]) {
        let message = Envelope {
            at,
            ..message(seq, None, "x")
        };
        view.apply(message);
    }
    let one = {
        let fits = |bytes| {
            let kept = Retention {
                bytes,
                ..Retention::ALL
            };
            kept.count_retained([&message(4, None, "x")]) == 1
        };
        (1..1_000).find(|bytes| fits(*bytes)).unwrap()
    };
    view.set_retention(Retention {
        bytes: 2 * one,
        ..Retention::ALL
    });
    assert_eq!(next(&view, &mut view.resume(2)), "3 4");
    assert_eq!(next(&view, &mut view.resume(1)), "gap 2-4");
    view.set_retention(Retention {
        age: std::time::Duration::from_millis(1_999),
        ..Retention::ALL
    });
    assert_eq!(next(&view, &mut view.resume(2)), "3 4");
    assert_eq!(next(&view, &mut view.resume(1)), "gap 2-4");
    view.set_retention(Retention {
        age: std::time::Duration::from_millis(2_000),
        ..Retention::ALL
    });
    assert_eq!(next(&view, &mut view.resume(1)), "2 3 4");
}

#[test]
fn a_state_with_enough_history_leaves_no_gap() {
    let mut view = view();
    apply(&mut view, 1..=3);
    let mut cursor = view.latest();
    view.load(log(1), snapshot(6, 3..7));
    assert_eq!(next(&view, &mut cursor), "4 5 6");
    view.load(log(1), snapshot(6, 3..7));
    assert_eq!(next(&view, &mut cursor), "-");
    view.load(log(1), snapshot(9, 8..10));
    assert_eq!(next(&view, &mut cursor), "gap 7-9");
    apply(&mut view, 10..=10);
    assert_eq!(next(&view, &mut cursor), "10");
}

#[test]
fn an_erasure_replaces_the_history_and_is_a_gap_for_members_before_it() {
    let placeholder = |seq| Envelope {
        topic: roster::TOPIC.into(),
        n: 0,
        ..message(seq, Some("presence/"), "")
    };
    let mut view = view();
    apply(&mut view, 1..=2);
    let mut connected = view.latest();
    assert_eq!(view.apply(placeholder(3)), Applied::Gap);
    let mut erased = snapshot(3, 1..2);
    erased.history.extend([placeholder(2), placeholder(3)]);
    view.load(log(1), erased);
    assert_eq!(view.history(1 << 20).len(), 1);
    assert_eq!(next(&view, &mut connected), "gap 3-3");
    apply(&mut view, 4..=4);
    assert_eq!(next(&view, &mut connected), "4");
    assert_eq!(next(&view, &mut view.resume(1)), "gap 2-4");
    assert_eq!(next(&view, &mut view.oldest()), "4");
}

#[test]
fn another_log_is_a_gap_for_everybody() {
    let mut view = view();
    apply(&mut view, 1..=3);
    let mut cursor = view.latest();
    view.load(log(2), snapshot(0, 1..1));
    assert_eq!(next(&view, &mut cursor), "gap 4-0");
    apply(&mut view, 1..=1);
    assert_eq!(next(&view, &mut cursor), "1");
    // A former leader knows less than the view.
    view.load(log(2), snapshot(0, 1..1));
    assert_eq!(next(&view, &mut cursor), "-");
}

#[test]
fn old_ephemeral_messages_are_dropped_without_a_gap() {
    let mut view = view();
    let mut cursor = view.latest();
    let mut fast = view.latest();
    for _ in 0..2 {
        view.apply_ephemeral(message(0, None, "x"));
    }
    assert_eq!(next(&view, &mut fast), "0 0");
    view.apply_ephemeral(message(0, None, "x"));
    assert_eq!(next(&view, &mut fast), "0");
    assert_eq!(next(&view, &mut cursor), "0 0");
    assert_eq!(next(&view, &mut cursor), "-");
    assert_eq!(next(&view, &mut view.latest()), "-");
}

#[test]
fn a_member_that_lags_gets_the_newest_of_each_label() {
    let mut view = View::new(Limits::default());
    view.load(log(1), snapshot(0, 1..1));
    let mut slow = view.latest();
    let mut fast = view.latest();
    let bodies = |view: &View, cursor: &mut Cursor| -> String {
        match view.next(cursor, 64, 1 << 20) {
            Next::Nothing => "-".into(),
            Next::Gap { .. } => "gap".into(),
            Next::Events(batch) => {
                let bodies = batch.events.iter().map(|e| e.message().body.to_vec());
                bodies
                    .map(|body| String::from_utf8(body).unwrap())
                    .collect::<Vec<_>>()
                    .join(" ")
            }
        }
    };
    for (key, body) in [("a", "1"), ("b", "2"), ("a", "3")] {
        view.apply_ephemeral(message(0, Some(key), body));
        assert_eq!(bodies(&view, &mut fast), body);
    }
    view.apply_ephemeral(message(0, None, "4"));
    view.apply_ephemeral(message(0, None, "5"));
    assert_eq!(bodies(&view, &mut slow), "2 3 4 5");
    assert_eq!(bodies(&view, &mut slow), "-");
    // Far more messages than the view holds, of few labels: the newest of each stay.
    for n in 0..10_000 {
        view.apply_ephemeral(message(0, Some(["a", "b", "c"][n % 3]), &n.to_string()));
    }
    assert_eq!(bodies(&view, &mut slow), "9997 9998 9999");
    assert!(view.labels.len() <= 3);
}

#[test]
fn a_batch_is_bounded_in_messages_and_bytes() {
    let mut view = view();
    apply(&mut view, 1..=4);
    let mut cursor = view.resume(0);
    let count = |next| match next {
        Next::Events(batch) => batch.events.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(count(view.next(&mut cursor, 3, 1 << 20)), 3);
    assert_eq!(count(view.next(&mut cursor, 3, 1 << 20)), 1);
    assert_eq!(count(view.next(&mut view.resume(0), 64, 1)), 1);
}

#[test]
fn the_state_follows_the_log_and_is_cut_into_parts() {
    let mut view = view();
    view.apply(message(1, Some("a"), "1"));
    view.apply(message(2, Some("b"), "2"));
    view.apply(message(3, Some("a"), "3"));
    let state = view.state(1 << 20);
    assert_eq!(state.len(), 1);
    assert_eq!(entries(&state[0])["a"].revision, 3);
    view.apply(message(4, Some("a"), ""));
    assert_eq!(
        entries(&view.state(1 << 20)[0]).keys().collect::<Vec<_>>(),
        ["b"]
    );
    view.apply(message(5, Some("c"), "5"));
    assert_eq!(view.state(1).len(), 2);
}

/// The next batch and how many were left out as text: `3 5 (2)`.
fn batch(view: &View, cursor: &mut Cursor, messages: usize) -> String {
    match view.next(cursor, messages, 1 << 20) {
        Next::Events(Batch { events, skipped }) => {
            let seqs = events.iter().map(|event| event.message().seq.to_string());
            let seqs: Vec<String> = seqs.collect();
            format!("{} ({skipped})", seqs.join(" "))
        }
        Next::Nothing => "-".into(),
        Next::Gap { from, to } => format!("gap {from}-{to}"),
    }
}

#[test]
fn overwritten_state_is_left_out_for_a_member_that_lags() {
    let mut view = View::new(Limits::default());
    view.load(log(1), snapshot(0, 1..1));
    let keys = [
        Some("a"),
        None,
        Some("a"),
        Some("b"),
        Some("b"),
        Some("a"),
        None,
    ];
    for (at, key) in keys.into_iter().enumerate() {
        // The fifth deletes the key.
        let body = if at == 4 { "" } else { "x" };
        view.apply(message(at as u64 + 1, key, body));
    }
    let skipping = |seq| view.resume(seq).skipping(true);
    let mut cursor = skipping(0);
    assert_eq!(batch(&view, &mut cursor, 3), "2 5 6 (3)");
    assert_eq!(batch(&view, &mut cursor, 3), "7 (0)");
    // Nothing is left out if the cursor lags by no more than a batch, or does not skip.
    assert_eq!(batch(&view, &mut skipping(0), 7), "1 2 3 4 5 6 7 (0)");
    assert_eq!(batch(&view, &mut view.resume(0), 3), "1 2 3 (0)");
    // A batch ends with its last message: what follows is examined again.
    let mut cursor = skipping(0);
    assert_eq!(batch(&view, &mut cursor, 1), "2 (1)");
    assert_eq!(batch(&view, &mut cursor, 1), "5 (2)");
    // A cursor keeps skipping after a gap.
    let mut cursor = view.resume_other_log(1).skipping(true);
    assert_eq!(batch(&view, &mut cursor, 3), "gap 2-7");
    assert_eq!(cursor, view.latest().skipping(true));
}

proptest::proptest! {
    /// However slowly it reads, a member that skips ends with the same state as one that does not,
    /// and gets every message of class `log`.
    #[test]
    fn skipping_ends_in_the_same_state(
        messages in proptest::collection::vec((0u8..4, 0u8..6, proptest::bool::ANY), 1..300),
        reads in proptest::collection::vec((0usize..40, 1usize..8), 1..60),
    ) {
        let mut view = View::new(Limits { messages: 400, ..Limits::default() });
        view.load(log(1), snapshot(0, 1..1));
        let (mut slow, mut full) = (Reader::new(&view, true), Reader::new(&view, false));
        let mut messages = (1..).zip(messages);
        for (arrived, most) in reads {
            for (seq, (class, key, deletes)) in messages.by_ref().take(arrived) {
                let key = (class > 0).then(|| format!("key-{key}"));
                let body = if key.is_some() && deletes { "" } else { "x" };
                view.apply(message(seq, key.as_deref(), body));
            }
            slow.read(&view, most);
        }
        while slow.read(&view, 5) {}
        while full.read(&view, 5) {}
        proptest::prop_assert_eq!(slow.state, full.state);
        proptest::prop_assert_eq!(slow.log, full.log);
        proptest::prop_assert_eq!(slow.seq, view.seq());
    }
}

struct Reader {
    cursor: Cursor,
    seq: u64,
    state: BTreeMap<String, u64>,
    log: Vec<u64>,
}

impl Reader {
    fn new(view: &View, skips: bool) -> Reader {
        Reader {
            cursor: view.latest().skipping(skips),
            seq: view.seq(),
            state: BTreeMap::new(),
            log: Vec::new(),
        }
    }

    /// Reads like a client: missing numbers have to match `skipped`.
    fn read(&mut self, view: &View, most: usize) -> bool {
        let Next::Events(Batch { events, skipped }) = view.next(&mut self.cursor, most, 1 << 20)
        else {
            return false;
        };
        let mut left = skipped;
        for event in events {
            let message = event.message();
            left -= message.seq - self.seq - 1;
            self.seq = message.seq;
            match &message.key {
                None => self.log.push(message.seq),
                Some(key) if message.body.is_empty() => drop(self.state.remove(key)),
                Some(key) => drop(self.state.insert(key.clone(), message.seq)),
            }
        }
        assert_eq!(left, 0, "`skipped` is wrong");
        true
    }
}

#[test]
fn the_deletions_that_clear_a_sheet_cause_no_gap() {
    let mut view = view();
    let (mut member, mut slow) = (view.latest(), view.latest());
    apply(&mut view, 1..=1);
    for seq in 2..=7 {
        let deletion = message(seq, Some(&format!("board/stroke/1/{seq}")), "");
        view.apply(Envelope { n: 0, ..deletion });
    }
    apply(&mut view, 8..=8);
    assert_eq!(next(&view, &mut member), "1 2 3 4 5 6 7 8");
    apply(&mut view, 9..=12);
    assert_eq!(next(&view, &mut slow), "gap 1-12");
    assert_eq!((view.events.len(), view.cleared_strokes), (4, 0));
}
