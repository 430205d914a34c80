use std::ops::Range;

use super::*;

fn at(ms: u64) -> Time {
    Time::from_micros(ms * 1_000)
}

fn dialer(protocol: Protocol, is_first: bool) -> Dialer {
    Dialer::new(Config {
        protocol,
        is_first,
        has_ports: true,
    })
}

/// `works`: none without a connection.
fn wanted(works: Option<bool>) -> Situation {
    let connection = works.map(|works| Connection {
        works,
        ..Connection::default()
    });
    Situation {
        is_wanted: true,
        connection,
        ..Situation::default()
    }
}

/// When it dials or closes in these ms. Each attempt fails at once.
fn actions(dialer: &mut Dialer, times: Range<u64>, seen: Situation) -> Vec<u64> {
    let mut all = Vec::new();
    for ms in times {
        while let Some(action) = dialer.poll(at(ms), &seen, || 0) {
            all.extend((action != Action::UpdateReachable).then_some(ms));
            dialer.handle_end();
        }
    }
    all
}

fn connected() -> Dialer {
    let mut dialer = dialer(Protocol::Udp, true);
    assert!(actions(&mut dialer, 0..1_000, wanted(Some(true))).is_empty());
    dialer
}

#[test]
fn a_paused_peer_keeps_its_connection() {
    let mut dialer = connected();
    assert!(actions(&mut dialer, 1_000..1_499, wanted(Some(false))).is_empty());
    assert!(actions(&mut dialer, 1_499..9_000, wanted(Some(true))).is_empty());
}

#[test]
fn pauses_are_shorter_beside_an_old_connection() {
    let times = |works| actions(&mut connected(), 1_000..4_000, wanted(works));
    assert_eq!(times(None), [1_100, 1_300, 1_700, 2_500]);
    assert_eq!(
        times(Some(false)),
        [1_500, 1_700, 2_100, 2_600, 3_100, 3_600]
    );
}

#[test]
fn a_sign_of_the_peer_brings_the_attempt_forward_once() {
    let (down, heard) = (wanted(Some(false)), Some(at(1_100)));
    let connection = down.connection.map(|old| Connection {
        last_probe: heard,
        ..old
    });
    for seen in [
        Situation { connection, ..down },
        Situation {
            heard_elsewhere: heard,
            ..down
        },
        Situation { route: 1, ..down },
    ] {
        let mut dialer = connected();
        actions(&mut dialer, 1_000..1_100, down);
        assert_eq!(actions(&mut dialer, 1_100..1_400, seen), [1_120, 1_320]);
    }
}

#[test]
fn the_second_end_and_tcp_wait_their_turn() {
    assert_eq!(
        actions(&mut dialer(Protocol::Udp, false), 0..4_000, wanted(None)),
        [3_000]
    );
    let (mut tcp, seen) = (dialer(Protocol::Tcp, true), wanted(None));
    assert_eq!(
        actions(
            &mut tcp,
            0..40_000,
            Situation {
                udp_works: true,
                ..seen
            }
        ),
        [500, 30_600]
    );
    assert_eq!(actions(&mut tcp, 40_000..40_100, seen), [40_000]);
}

#[test]
fn a_connection_is_closed_only_if_it_stays_unwanted() {
    let (mut dialer, seen) = (connected(), wanted(Some(true)));
    let unwanted = Situation {
        is_wanted: false,
        ..seen
    };
    assert!(actions(&mut dialer, 1_000..30_000, unwanted).is_empty());
    assert!(actions(&mut dialer, 30_000..40_000, seen).is_empty());
    assert_eq!(actions(&mut dialer, 40_000..80_000, unwanted), [70_000]);
    assert!(dialer.is_idle());
}

#[test]
fn an_unwanted_connection_stays_while_it_is_used() {
    let unwanted = |is_used| Situation {
        connection: Some(Connection {
            works: true,
            is_used,
            ..Connection::default()
        }),
        ..Situation::default()
    };
    let mut dialer = connected();
    assert!(actions(&mut dialer, 1_000..70_000, unwanted(true)).is_empty());
    assert_eq!(
        actions(&mut dialer, 70_000..99_000, unwanted(false)),
        [91_000]
    );
}
