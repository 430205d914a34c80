//! The records, by what they describe.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, Range},
};

use longspan_proto::ids::NodeId;
use longspan_telemetry::{Body, Failover, Feed, Link, Lost, Node, Player, Row, Session, Traffic};

/// A record's body, with its node and its span.
#[derive(Debug)]
pub(super) struct Seen<'a, T> {
    pub node: &'a str,
    pub span: Range<u64>,
    /// Its span was cut where its viewer left without a word. Its counts include the time after that.
    pub is_cut: bool,
    body: &'a T,
}

impl<'a, T> Seen<'a, T> {
    pub fn body(&self) -> &'a T {
        self.body
    }
}

impl<T> Seen<'_, T> {
    /// The time between these ages before the end of its span; none if they are 0.
    pub fn time_before(&self, first_ms: u32, last_ms: u32) -> Option<Range<u64>> {
        let at = |age_ms: u32| self.span.end.saturating_sub(age_ms.into());
        (first_ms > 0).then(|| at(first_ms)..at(last_ms))
    }
}

impl<T> Deref for Seen<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.body
    }
}

/// Two names: an edge and a stream, or the sender and the receiver of a link.
pub(super) type Pair<'a> = (&'a str, &'a str);

/// Records by key, oldest first.
pub(super) type Table<'a, K, T> = BTreeMap<K, Vec<Seen<'a, T>>>;

#[derive(Default)]
pub(super) struct Index<'a> {
    /// By member.
    pub sessions: Table<'a, &'a str, Session>,
    pub players: Table<'a, &'a str, Player>,
    /// By stream.
    pub publishers: Table<'a, &'a str, Session>,
    pub failovers: Table<'a, &'a str, Failover>,
    pub feeds: Table<'a, Pair<'a>, Feed>,
    /// Only of nets that carried the room, where that is known.
    pub links: Table<'a, Pair<'a>, Link>,
    pub nodes: Table<'a, &'a str, Node>,
    pub lost: Table<'a, &'a str, Lost>,
    /// The room's traffic, by receiver.
    pub traffic: Table<'a, &'a str, Traffic>,
}

/// The records of a key.
pub(super) fn rows<'t, 'a, K: Ord, T>(table: &'t Table<'a, K, T>, key: K) -> &'t [Seen<'a, T>] {
    table.get(&key).map_or(&[], Vec::as_slice)
}

/// Whether two spans overlap, or have less than `slack_ms` between them. With a negative one they must overlap by more.
pub(super) fn is_near(a: &Range<u64>, b: &Range<u64>, slack_ms: i64) -> bool {
    a.start < b.end.saturating_add_signed(slack_ms)
        && b.start < a.end.saturating_add_signed(slack_ms)
}

/// The time that two spans have in common.
pub(super) fn overlap_ms(a: &Range<u64>, b: &Range<u64>) -> u64 {
    a.end.min(b.end).saturating_sub(a.start.max(b.start))
}

impl<'a> Index<'a> {
    pub fn new(records: &'a [(NodeId, Row)]) -> Index<'a> {
        fn add<'a, K: Ord, T>(
            table: &mut Table<'a, K, T>,
            key: K,
            (node, record): &'a (NodeId, Row),
            body: &'a T,
        ) {
            let (node, span) = (node.as_str(), record.start_ms()..record.at_ms);
            let seen = Seen {
                node,
                span,
                is_cut: false,
                body,
            };
            table.entry(key).or_default().push(seen);
        }
        let mut sorted: Vec<_> = records.iter().collect();
        sorted.sort_by_key(|(_, record)| record.at_ms);
        let (mut index, mut nets) = (Index::default(), BTreeMap::<Pair, BTreeSet<&str>>::new());
        for row in sorted {
            let (node, record) = (row.0.as_str(), &row.1);
            match &record.body {
                Some(Body::Session(it)) if !it.stream.is_empty() => {
                    add(&mut index.sessions, &*it.member, row, it)
                }
                Some(Body::Player(it)) => add(&mut index.players, &*it.member, row, it),
                Some(Body::Publisher(it)) => add(&mut index.publishers, &*it.stream, row, it),
                Some(Body::Failover(it)) => add(&mut index.failovers, &*it.stream, row, it),
                Some(Body::Feed(it)) => add(&mut index.feeds, (node, &*it.stream), row, it),
                Some(Body::Link(it)) => add(&mut index.links, (&*it.from, node), row, it),
                Some(Body::Node(it)) => add(&mut index.nodes, node, row, it),
                Some(Body::Lost(it)) => add(&mut index.lost, node, row, it),
                Some(Body::Traffic(it)) if !record.room.is_empty() => {
                    nets.entry((node, &it.to)).or_default().insert(&it.net);
                    add(&mut index.traffic, &*it.to, row, it);
                }
                _ => {}
            }
        }
        index.sessions.values_mut().for_each(cut_at_departures);
        for (ends, used) in nets {
            index
                .links
                .entry(ends)
                .or_default()
                .retain(|it| used.contains(&*it.net));
        }
        index
    }

    /// The identities that watched.
    pub fn members(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let names = self.sessions.keys().chain(self.players.keys());
        names.copied().collect::<BTreeSet<_>>().into_iter()
    }
}

/// Ends a viewer's sessions where she was last heard. An edge goes on sending to a closed tab until its timeout, or
/// until the room ends.
fn cut_at_departures(sessions: &mut Vec<Seen<Session>>) {
    let silent = sessions.iter().filter(|it| it.silent_ms > 0);
    let departures: BTreeMap<_, _> = silent
        .map(|it| {
            (
                (it.node, it.id),
                it.span.end.saturating_sub(it.silent_ms.into()),
            )
        })
        .collect();
    sessions.retain_mut(|it| match departures.get(&(it.node, it.id)) {
        Some(&left_ms) if left_ms < it.span.end => {
            (it.span.end, it.is_cut) = (left_ms, true);
            it.span.start < left_ms
        }
        _ => true,
    });
}

/// The links of a path.
pub(super) fn hops(path: &[String]) -> impl Iterator<Item = Pair<'_>> {
    path.windows(2).map(|it| (&*it[0], &*it[1]))
}
