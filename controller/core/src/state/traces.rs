//! Traces: the paths of a room's tracks as its edges report them, compared with the route tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_api::{EdgeTrace, RoomTrace, StreamTrace, TracedPath, Verdict};
use longspan_proto::{
    control::{self, to_node},
    ids::{Generation, NodeId, RoomName, Stream},
    time::Time,
};

use super::{Output, RequestId, TracedTrack, TracesMut};

/// How long edges have to answer. The farthest answers within half a second; one that does not answer is
/// shown as silent.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Traces under way.
#[derive(Debug, Default)]
pub(crate) struct Traces(BTreeMap<RequestId, Trace>);

#[derive(Debug)]
struct Trace {
    room: RoomName,
    /// Edges that have not answered.
    awaited: BTreeSet<NodeId>,
    answers: BTreeMap<NodeId, Vec<TracedTrack>>,
    deadline: Time,
}

impl Traces {
    /// The next deadline.
    pub fn due(&self) -> Option<Time> {
        self.0.values().map(|trace| trace.deadline).min()
    }
}

impl TracesMut<'_> {
    /// Asks the room's edges. The operator is answered when all have reported, or after [`TIMEOUT`].
    pub fn begin(&mut self, id: RequestId, name: RoomName) {
        let Some(room) = self.rooms.get(&name) else {
            self.cx.output(Output::AnswerTrace(id, None));
            return;
        };
        let edges = room.edges.keys().filter_map(|edge| {
            let conn = self.nodes.get(edge)?.conn?;
            Some((edge.clone(), conn))
        });
        let mut edges: Vec<_> = edges.collect();
        if self.traces.0.len() >= self.cx.limits.traces {
            edges.clear();
        }
        for (_, conn) in &edges {
            let trace = control::Trace {
                id,
                tenant: name.tenant.to_string(),
                room: name.room.to_string(),
            };
            self.cx.push(*conn, to_node::Message::Trace(trace));
        }
        let trace = Trace {
            room: name,
            awaited: edges.into_iter().map(|(edge, _)| edge).collect(),
            answers: BTreeMap::new(),
            deadline: self.cx.now.time + TIMEOUT,
        };
        self.traces.0.insert(id, trace);
        self.answer_trace(id);
    }

    /// An edge has answered.
    pub fn traced(&mut self, edge: &NodeId, id: RequestId, tracks: Vec<TracedTrack>) {
        if let Some(trace) = self.traces.0.get_mut(&id)
            && trace.awaited.remove(edge)
        {
            trace.answers.insert(edge.clone(), tracks);
            self.answer_trace(id);
        }
    }

    /// Answers traces whose deadline has passed.
    pub fn end_overdue(&mut self) {
        let traces = self.traces.0.iter_mut();
        let expired = traces.filter(|(_, trace)| trace.deadline <= self.cx.now.time);
        let expired: Vec<RequestId> = expired
            .map(|(id, trace)| {
                trace.awaited.clear();
                *id
            })
            .collect();
        for id in expired {
            self.answer_trace(id);
        }
    }

    /// Answers the operator if no edge is awaited any more.
    fn answer_trace(&mut self, id: RequestId) {
        let trace = self.traces.0.get(&id);
        if !trace.is_some_and(|trace| trace.awaited.is_empty()) {
            return;
        }
        let Some(trace) = self.traces.0.remove(&id) else {
            return;
        };
        let answer = self.room_trace(&trace.room, &trace.answers).map(Box::new);
        self.cx.output(Output::AnswerTrace(id, answer));
    }

    fn room_trace(
        &self,
        name: &RoomName,
        answers: &BTreeMap<NodeId, Vec<TracedTrack>>,
    ) -> Option<RoomTrace> {
        let room = self.rooms.get(name)?;
        let published = room.streams.iter().map(|(stream, published)| {
            let resource = &published.resource;
            let class =
                self.policies
                    .stream_class(self.store, self.rooms, self.groups, name, resource);
            (stream.clone(), &resource.origin, resource.generation, class)
        });
        let leader = room
            .group
            .and_then(|group| self.groups.leader(self.nodes, group));
        let messages = leader.map(|(leader, term)| (Stream::room(), leader, term, 0));
        let streams = published
            .chain(messages)
            .map(|(stream, origin, generation, class)| {
                let edges = room.edges.keys().filter(|edge| *edge != origin);
                let edges = edges.map(|edge| {
                    let table = self.nodes.path(self.router, class, edge, origin);
                    let answer = answers.get(edge);
                    let actual = answer.map(|tracks| paths(tracks, &stream, generation));
                    EdgeTrace {
                        edge: edge.clone(),
                        verdict: compare(&table, actual.as_deref()),
                        table,
                        table_nets: self.router.path_nets(
                            class,
                            edge,
                            origin,
                            &self.nodes.attached(self.router, origin),
                        ),
                        actual: actual.unwrap_or_default(),
                    }
                });
                StreamTrace {
                    edges: edges.collect(),
                    stream,
                    origin: origin.clone(),
                    generation: generation.to_string(),
                }
            });
        Some(RoomTrace {
            room: name.room.to_string(),
            tenant: name.tenant.to_string(),
            streams: streams.collect(),
        })
    }
}

/// The paths of one stream's tracks, without those of older generations.
fn paths(tracks: &[TracedTrack], stream: &Stream, generation: Generation) -> Vec<TracedPath> {
    let mut paths: BTreeMap<&[NodeId], TracedPath> = BTreeMap::new();
    let of_stream = tracks
        .iter()
        .filter(|track| track.stream == *stream && track.generation == generation);
    for track in of_stream {
        let path = paths.entry(&track.chain).or_insert_with(|| TracedPath {
            nodes: track.chain.clone(),
            tracks: Vec::new(),
            receivers: 0,
        });
        path.tracks.push(track.track.clone());
        path.receivers += track.receivers;
    }
    paths.into_values().collect()
}

fn compare(table: &[NodeId], actual: Option<&[TracedPath]>) -> Verdict {
    match actual {
        None => Verdict::Silent,
        Some([]) => Verdict::NotPulled,
        Some(paths) if paths.iter().all(|path| path.nodes == table) => Verdict::MatchesTable,
        Some(_) => Verdict::Differs,
    }
}
