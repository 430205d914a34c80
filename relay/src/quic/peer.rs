//! One connection, from the hellos to its end.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::BytesMut;
use longspan_proto::wire::{
    End, EndReason, FEATURE_LANES, MAX_MESSAGE, Message, Policy, Start, Subscribe,
    call::MessageReader, datagram, probe, ticket,
};
use longspan_topology::link::ProbeIntervals;
use parking_lot::Mutex;
use quinn::{Connection, ConnectionError, RecvStream, SendStream};
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::task::TaskTracker;

use super::{
    datagrams,
    hello::Greeted,
    lanes,
    limits::close,
    pace,
    packet_queue::PacketQueue,
    packets, read,
    refusal::{Refusal, refuse},
    repairing::Repairing,
    transport::{self, Flow},
    worker::Worker,
    write::{Counters, Writer},
};
use crate::{
    calls, confinement,
    congestion::Sender,
    engine::{CONTROL_QUEUE, PeerOutputs},
    forward::{Input, PeerKey},
    neighbours::Protocol,
    peer::{Peer, PeerState},
    peers::Refused,
    probe::{Link, fallback, monitor::Monitor},
    repair::policy::Mode,
    shared::Shared,
};

/// How long the end of a connection may follow that of its control stream.
const CLOSE_DELAY: Duration = Duration::from_millis(200);

/// Admits the connection and starts its tasks. `replaced`: the connection before, if this node has dialed beside one. The
/// other end may have closed that already.
pub(super) fn begin(
    shared: &Arc<Shared>,
    tasks: &TaskTracker,
    worker: &Arc<Worker>,
    conn: Connection,
    greeted: Greeted,
    dialed: bool,
    replaced: Option<Arc<Peer>>,
) -> Result<Arc<Peer>, Refusal> {
    let closing = || Refusal::Limit("this node is shutting down".into());
    let writers = shared.endpoint.writers[worker.thread.index]
        .upgrade()
        .ok_or_else(closing)?;
    let mut secret = [0; 32];
    conn.export_keying_material(&mut secret, probe::EXPORT_LABEL, b"")
        .map_err(|e| Refusal::Protocol(format!("cannot derive the probe key: {e:?}")))?;
    let mut connection = [0; 8];
    conn.export_keying_material(&mut connection, datagram::EXPORT_LABEL, b"")
        .map_err(|e| {
            Refusal::Protocol(format!("cannot derive the connection's identifier: {e:?}"))
        })?;
    let is_tcp = worker.protocol == Protocol::Tcp;
    let engine = &shared.engine;
    let now = engine.clock().now();
    let intervals = if is_tcp {
        ProbeIntervals::reliable()
    } else {
        ProbeIntervals::default()
    };
    let mut monitor = Monitor::new(now, shared.config.boot, greeted.boot, intervals);
    monitor.assume_rtt(conn.rtt());
    let flow = Flow::of(conn.congestion_state());
    let flow = flow.unwrap_or_else(|| transport::idle_flow(&shared.config.transport));
    let mut repair = shared.config.repair;
    if is_tcp {
        flow.with(Sender::set_reliable);
        repair.forced = Some(Mode::Streams);
    }
    let peer = Arc::new(Peer {
        key: PeerKey(engine.next_id()),
        worker: worker.clone(),
        link: Arc::new(Link::new(probe::Key::new(&secret), monitor, now)),
        repair: Arc::new(Repairing::new(repair, connection)),
        node: greeted.node,
        role: greeted.role,
        boot: greeted.boot,
        region: greeted.region,
        certificate: greeted.certificate,
        address: conn.remote_address(),
        local_ip: conn.local_ip(),
        conn,
        primary: greeted.primary,
        dialed,
        accepts_lanes: greeted.features & FEATURE_LANES != 0,
        since: now,
        state: Mutex::new(PeerState::new(now, is_tcp)),
        leaving: AtomicBool::new(false),
        sent_us: AtomicU64::new(0),
        received_us: AtomicU64::new(0),
        probed_closely_until_us: AtomicU64::new(0),
        is_backup: AtomicBool::new(false),
        flow,
        uses_ecn: Arc::default(),
        padding: Default::default(),
        received_bps: AtomicU64::new(0),
        sent_bps: AtomicU64::new(0),
        is_refused: AtomicBool::new(false),
        probe_bytes: Default::default(),
        half_frames: AtomicUsize::new(0),
        packets: PacketQueue::default(),
    });
    if let Some(before) =
        replaced.or_else(|| shared.peers.on(&peer.node, &worker.net, worker.protocol))
    {
        peer.inherit(&before);
    }
    // First, as a new connection may replace the one of the machine that has the name rightfully.
    check_revoked(shared, &peer)?;
    // The core must know the connection before it is told of a change of transport.
    let choosing = shared.choosing.lock();
    shared
        .peers
        .admit(peer.clone())
        .map_err(|refused| match refused {
            Refused::Duplicate => Refusal::Duplicate,
            Refused::TooMany => Refusal::Limit(format!(
                "the limit of {} connected neighbours is reached",
                shared.config.limits.peers
            )),
            Refused::Closing => closing(),
        })?;
    // Whoever is admitted from here on is found by `close_revoked`.
    if let Err(refusal) = check_revoked(shared, &peer) {
        shared.peers.remove(&peer);
        return Err(refusal);
    }
    let (address, net) = (peer.shown_address(), &worker.net);
    if !is_tcp {
        (shared.drop_large_packets.lock()).remove(&(peer.node.clone(), net.clone()));
    }
    match is_tcp {
        false if peer.is_lane() => {
            tracing::info!(peer = %peer.node, %address, %net, "opened a lane for the busy link")
        }
        false => tracing::info!(peer = %peer.node, %address, %net, dialed, "connected"),
        true => tracing::debug!(peer = %peer.node, %address, %net, dialed, "connected over TCP"),
    }

    let (control, outgoing) = mpsc::channel(CONTROL_QUEUE);
    let (kick, kicked) = mpsc::channel(1);
    let runtime = &worker.thread.runtime;
    let ready = writers.waker(peer.key);
    let counters = Counters::new(|class| shared.link_bytes(&peer, class));
    writers.add(peer.key, Writer::new(peer.clone(), counters, ready.clone()));
    worker.probes.add(&peer);
    engine.peer_up(
        peer.key,
        PeerOutputs {
            control,
            ready: ready.clone(),
            repair: peer.repair.clone(),
            kick,
            reading: HashMap::new(),
        },
        match &peer.primary {
            Some(primary) => Input::LaneUp {
                peer: peer.key,
                primary: primary.key,
            },
            None => Input::PeerUp {
                peer: peer.key,
                node: peer.node.clone(),
                role: peer.role,
                net: worker.net.clone(),
                is_standby: is_tcp,
            },
        },
    );
    drop(choosing);
    fallback::choose(shared, &peer);
    tasks.spawn_on(
        pace::run(shared.clone(), peer.clone(), ready.clone()),
        runtime,
    );
    tasks.spawn_on(
        read::groups(
            shared.clone(),
            tasks.clone(),
            peer.clone(),
            Handle::current(),
        ),
        runtime,
    );
    tasks.spawn_on(crate::probe::drive(shared.clone(), peer.clone()), runtime);
    tasks.spawn_on(datagrams::run(shared.clone(), peer.clone(), ready), runtime);
    tasks.spawn(run(
        shared.clone(),
        tasks.clone(),
        peer.clone(),
        ControlStream {
            send: greeted.send,
            recv: greeted.recv,
            reader: greeted.reader,
            outgoing,
            kicked,
        },
    ));
    Ok(peer)
}

struct ControlStream {
    send: SendStream,
    recv: RecvStream,
    reader: MessageReader,
    outgoing: mpsc::Receiver<Message>,
    kicked: mpsc::Receiver<String>,
}

async fn run(shared: Arc<Shared>, tasks: TaskTracker, peer: Arc<Peer>, streams: ControlStream) {
    let ControlStream {
        send,
        recv,
        reader,
        outgoing,
        mut kicked,
    } = streams;
    let work = async {
        tokio::join!(
            write_control(&shared, &peer, send, outgoing),
            read_control(&shared, &peer, recv, reader),
            packets::write(&shared, &peer),
            calls::accept::accept(&shared, &tasks, &peer),
        )
    };
    tokio::select! {
        _ = work => {}
        Some(reason) = kicked.recv() => peer.disconnect(&reason),
        () = peer.worker.broken.cancelled() => peer.conn.close(close::DONE.into(), b"the TCP connection has ended"),
        () = lanes::not_needed(&shared, &peer) => peer.close(close::DONE, b"the lane is not needed"),
        _ = peer.conn.closed() => {}
    }

    let why = peer.conn.closed().await;
    if matches!(&why, ConnectionError::ApplicationClosed(closed) if closed.error_code == close::LARGE_PACKETS.into())
        && !peer.is_lane()
    {
        (shared.drop_large_packets.lock()).insert((peer.node.clone(), peer.worker.net.clone()));
    }
    if peer.is_lane() {
        tracing::info!(peer = %peer.node, net = %peer.worker.net, "closed a lane: {why}");
    } else if peer.is_standby() {
        tracing::debug!(peer = %peer.node, net = %peer.worker.net, "standby disconnected: {why}");
    } else {
        tracing::info!(peer = %peer.node, net = %peer.worker.net, "disconnected: {why}");
        metrics::counter!(
            "longspan_disconnects_total",
            "peer" => peer.node.to_string(),
            "cause" => cause(&why)
        )
        .increment(1);
    }
    if let Some(writers) = shared.endpoint.writers[peer.worker.thread.index].upgrade() {
        writers.remove(peer.key);
    }
    peer.worker.probes.remove(&peer);
    // Its task sees that the connection is closed.
    peer.link.wake();
    shared.peers.remove(&peer);
    fallback::choose(&shared, &peer);
    shared.engine.peer_down(peer.key);
}

/// The label of `longspan_disconnects_total`.
fn cause(why: &ConnectionError) -> &'static str {
    match why {
        ConnectionError::ApplicationClosed(_) | ConnectionError::LocallyClosed => "closed",
        // The neighbour's process was restarted.
        ConnectionError::Reset => "reset",
        ConnectionError::TimedOut => "timeout",
        _ => "broken",
    }
}

/// Writes the control stream, which has priority over every group.
async fn write_control(
    shared: &Shared,
    peer: &Peer,
    mut send: SendStream,
    mut outgoing: mpsc::Receiver<Message>,
) {
    let _ = send.set_priority(i32::MAX);
    let bytes = shared.link_bytes(peer, "control");
    let mut out = BytesMut::new();
    let encode = |message: Message, out: &mut BytesMut| {
        if confinement::may_send(&shared.engine, peer, &message) {
            message.encode(out);
        }
    };
    while let Some(message) = outgoing.recv().await {
        encode(message, &mut out);
        while out.len() < MAX_MESSAGE
            && let Ok(message) = outgoing.try_recv()
        {
            encode(message, &mut out);
        }
        bytes.increment(out.len() as u64);
        // The connection is gone, which `run` handles.
        if send.write_chunk(out.split().freeze()).await.is_err() {
            break;
        }
    }
    // The control stream must not end before the connection does.
    peer.conn.closed().await;
}

async fn read_control(
    shared: &Shared,
    peer: &Peer,
    mut recv: RecvStream,
    mut reader: MessageReader,
) {
    loop {
        loop {
            let message = match reader.poll() {
                Ok(None) => break,
                Ok(Some(message)) => Message::decode(message),
                Err(e) => Err(e),
            };
            match message {
                // A message that only newer nodes know.
                Ok(None) => {}
                Ok(Some(Message::Hello(_))) => {
                    return peer.disconnect("duplicate hello");
                }
                Ok(Some(Message::Subscribe(subscribe)))
                    if let Err(why) = permit(shared, peer, &subscribe) =>
                {
                    let end = End {
                        id: subscribe.id,
                        reason: EndReason::Forbidden,
                        streams: 0,
                        message: why,
                    };
                    shared.engine.send(peer.key, Message::End(end));
                }
                // Only a controller changes a policy.
                Ok(Some(Message::Policy(Policy { track, ticket })))
                    if shared
                        .permit(peer, &track.room, ticket::SUBSCRIBE, &ticket, true)
                        .is_err() => {}
                Ok(Some(message)) => {
                    if matches!(message, Message::GoAway { .. }) {
                        peer.leaving.store(true, Ordering::Relaxed);
                        shared.peers.touch();
                    }
                    if let Message::LinkStatus(status) = message {
                        peer.state.lock().incoming = Some(status);
                        fallback::choose(shared, peer);
                    }
                    shared.engine.handle(Input::Control {
                        peer: peer.key,
                        message,
                    });
                }
                Err(e) => return peer.disconnect(&format!("control stream error: {e}")),
            }
        }
        match recv.read_chunk(MAX_MESSAGE, true).await {
            Ok(Some(chunk)) => reader.push(&chunk.bytes),
            Ok(None) => {
                // A peer that gives up a connection during the hellos ends the stream just before it.
                let _ = tokio::time::timeout(CLOSE_DELAY, peer.conn.closed()).await;
                return peer.disconnect("it closed the control stream");
            }
            Err(quinn::ReadError::Reset(_)) => {
                return peer.disconnect("it reset the control stream");
            }
            Err(_) => return,
        }
    }
}

/// Whether a neighbour may subscribe to this track.
fn permit(shared: &Shared, peer: &Peer, subscribe: &Subscribe) -> Result<(), String> {
    let room = &subscribe.track.room;
    let continues = subscribe.start != Start::Latest;
    shared.permit(peer, room, ticket::SUBSCRIBE, &subscribe.ticket, continues)
}

fn check_revoked(shared: &Shared, peer: &Peer) -> Result<(), Refusal> {
    let revoked = shared.revocations.check(&peer.node, &peer.certificate);
    revoked.map_err(|revoked| Refusal::Revoked {
        node: peer.node.clone(),
        revoked,
    })
}

/// Closes the connections to nodes that are revoked.
pub(crate) fn close_revoked(shared: &Shared) {
    for peer in shared.peers.all() {
        if let Err(refusal) = check_revoked(shared, &peer) {
            refuse(&peer.conn, &refusal);
        }
    }
}

/// Announces to all neighbours that this node will close.
pub(crate) fn announce_close(shared: &Shared) {
    let message = Message::GoAway {
        deadline_ms: shared.config.limits.leave.as_millis() as u32,
    };
    for peer in shared.peers.all() {
        shared.engine.send(peer.key, message.clone());
    }
}

/// Closes all connections in order.
pub(crate) fn close_all(shared: &Shared, reason: &[u8]) {
    for peer in shared.peers.all() {
        peer.close(close::DONE, reason);
    }
}
