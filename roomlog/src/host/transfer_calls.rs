//! Calls to other groups, which transfer rooms to them.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    ids::{Generation, NodeId, RoomName},
    wire::{
        call::{Open, Status, Verb},
        room::Leadership,
        transfer::{TransferRequest, TransferStatus},
    },
};
use longspan_relay::node::{Call, CallError, Handle};
use tokio::{sync::mpsc, time::timeout};

use super::{
    super::room_transfer::Input,
    Incarnation,
    handle::{HostHandle, HostRequest},
};

/// A callee that does not say within this time whether it is the leader is given up: three of the longest round trips on
/// Earth.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Requests that wait to be sent on a call. The manager never has as many without an answer; if the queue is full, the
/// call is ended.
// limit: requests of a room's move | room | The call is ended, and the move continues on a new one
const REQUEST_QUEUE: usize = 64;

/// The calls to other groups.
pub(super) struct TransferCalls {
    node: Handle,
    host: Arc<HostHandle>,
    group: u64,
    incarnation: Incarnation,
    /// By the manager's call id.
    calls: HashMap<u64, mpsc::Sender<TransferRequest>>,
}

impl TransferCalls {
    pub fn new(
        node: Handle,
        host: Arc<HostHandle>,
        group: u64,
        incarnation: Incarnation,
    ) -> TransferCalls {
        TransferCalls {
            node,
            host,
            group,
            incarnation,
            calls: HashMap::new(),
        }
    }

    /// Ends all calls.
    pub fn clear(&mut self) {
        self.calls.clear();
    }

    /// Sends a request, or ends the call if its queue is full. The call's task reports the end.
    pub fn send(&mut self, call: u64, request: TransferRequest) {
        let sender = self.calls.get(&call);
        if sender.is_some_and(|sender| sender.try_send(request).is_err()) {
            self.calls.remove(&call);
        }
    }

    pub fn disconnect(&mut self, call: u64) {
        self.calls.remove(&call);
    }

    /// Calls a member of another group. Its events go to the group's transfer manager.
    pub fn connect(&mut self, call: u64, room: RoomName, group: u64, callee: NodeId) {
        let (sender, requests) = mpsc::channel(REQUEST_QUEUE);
        self.calls.insert(call, sender);
        let events = Events {
            host: self.host.clone(),
            group: self.group,
            incarnation: self.incarnation,
        };
        let node = self.node.clone();
        tokio::spawn(async move {
            let connected = timeout(CONNECT_TIMEOUT, open(&node, &room, group, &callee)).await;
            let ended = match connected {
                Ok(Ok(connection)) => run(connection, call, requests, &events).await,
                Ok(Err(ended)) => ended,
                Err(_) => format!("no response within {CONNECT_TIMEOUT:?}").into(),
            };
            let Ended { leader, why } = ended;
            let why = format!("{callee}: {why}");
            events.send(Input::Disconnected { call, leader, why }).await;
        });
    }
}

/// Sends the events of a call to the manager.
struct Events {
    host: Arc<HostHandle>,
    group: u64,
    incarnation: Incarnation,
}

impl Events {
    async fn send(&self, input: Input) {
        let event = HostRequest::TransferEvent {
            group: self.group,
            incarnation: self.incarnation,
            input,
        };
        self.host.request(event).await;
    }
}

/// Why a call ended.
struct Ended {
    /// The leader that the callee named.
    leader: Option<NodeId>,
    why: String,
}

impl Ended {
    fn not_leading(leader: Option<NodeId>) -> Ended {
        let why = "it is no longer the leader".into();
        Ended { leader, why }
    }
}

impl From<String> for Ended {
    fn from(why: String) -> Ended {
        Ended { leader: None, why }
    }
}

impl From<&str> for Ended {
    fn from(why: &str) -> Ended {
        why.to_owned().into()
    }
}

impl From<CallError> for Ended {
    fn from(error: CallError) -> Ended {
        error.to_string().into()
    }
}

/// Calls a member of another group. Succeeds if it is the leader.
async fn open(node: &Handle, room: &RoomName, group: u64, callee: &NodeId) -> Result<Call, Ended> {
    let open = Open {
        verb: Verb::Move,
        path: Vec::new(),
        crossed: Vec::new(),
        room: room.clone(),
        generation: Generation::default(),
        ticket: Bytes::new(),
        group,
    };
    let mut call = match node.call(callee, open).await {
        Ok(call) => call,
        Err(CallError::Refused {
            status: Status::Elsewhere,
            message,
            ..
        }) => {
            return Err(Ended {
                leader: NodeId::new(&message).ok(),
                why: "another member is the leader".into(),
            });
        }
        Err(error) => return Err(error.into()),
    };
    match call.recv().await?.map(Leadership::decode) {
        Some(Ok(Some(Leadership::Leading { .. }))) => Ok(call),
        Some(Ok(Some(Leadership::NotLeading { node }))) => Err(Ended::not_leading(node)),
        _ => Err("its first message is not a generation".into()),
    }
}

/// Sends requests and reports answers until the call ends.
async fn run(
    connection: Call,
    call: u64,
    mut requests: mpsc::Receiver<TransferRequest>,
    events: &Events,
) -> Ended {
    events.send(Input::Connected { call }).await;
    let (mut sender, mut receiver) = connection.split();
    loop {
        tokio::select! {
            request = requests.recv() => {
                let Some(request) = request else {
                    return "the call is no longer needed".into();
                };
                let mut out = BytesMut::new();
                request.encode(&mut out);
                if let Err(error) = sender.send(out.freeze()).await {
                    return error.into();
                }
            }
            message = receiver.recv() => {
                let message = match message {
                    Ok(Some(message)) => message,
                    Ok(None) => return "the call ended".into(),
                    Err(error) => return error.into(),
                };
                match (Leadership::decode(message.clone()), TransferStatus::decode(message)) {
                    (Ok(Some(Leadership::NotLeading { node })), _) => {
                        return Ended::not_leading(node);
                    }
                    (Ok(None), Ok(Some(status))) => {
                        events.send(Input::Answered { call, status }).await;
                    }
                    _ => return "it sent an unexpected message".into(),
                }
            }
        }
    }
}
