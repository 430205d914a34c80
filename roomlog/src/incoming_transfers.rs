//! Receives rooms from other groups (WIRE.md, "Moving a room"). Every request becomes a command in the group's log, and
//! the answer follows from the log.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    ids::NodeId,
    wire::{
        Role,
        call::{Open, Status},
        room::{Answer, Leadership},
        transfer::{TransferRequest, TransferStatus},
    },
};
use longspan_relay::node::{CallError, CallReceiver, CallSender, Directory, IncomingCall};
use metrics::counter;
use tokio::sync::{mpsc, oneshot, watch};

use super::{
    calls::{
        ELECTION_WAIT, RoomCalls, encode, leadership_lost, not_leading, reject, stopping,
        wait_for_leader,
    },
    group::RequestError,
    host::handle::{CommandResult, GroupAccess, HostRequest, Rejection},
    room_transfer,
};

/// Most requests of a call without an answer. Further ones are not read. A caller has half as many.
// limit: unanswered parts of a room's move | room | The sender waits
const MAX_UNANSWERED: usize = 64;

/// A request whose command is not applied yet.
struct PendingRequest {
    transfer_id: u64,
    result: oneshot::Receiver<CommandResult>,
}

impl RoomCalls {
    /// Serves a `move` call until it ends.
    pub async fn receive_room(
        &self,
        call: IncomingCall,
        directory: &watch::Receiver<Arc<Directory>>,
    ) -> Result<(), CallError> {
        let open = call.open().clone();
        let other = find_non_relay(&open, &directory.borrow()).cloned();
        if let Some(other) = other {
            counter!("longspan_rejected_total", "reason" => "room_move").increment(1);
            let why = format!("{other} is not a relay; only relays may move rooms");
            call.refuse(Status::Forbidden, &why).await;
            return Ok(());
        }
        let access = match self.open_group(&open).await {
            Err(Rejection::NoLeader(mut leader_status)) => {
                wait_for_leader(&mut leader_status, ELECTION_WAIT).await;
                self.open_group(&open).await
            }
            access => access,
        };
        let access = match access {
            Ok(access) => access,
            Err(rejection) => return reject(call, rejection).await,
        };
        let mut call = call.accept().await?;
        let leading = Leadership::Leading {
            generation: access.generation,
            source: None,
        };
        call.send(encode(&leading)).await?;
        let (mut sender, mut receiver) = call.split();
        let (pending, mut requests) = mpsc::channel(MAX_UNANSWERED);
        let mut leader_status = access.leader_status.clone();
        let receive = async {
            match self
                .receive_transfer_requests(&open, &access, &mut receiver, pending)
                .await
            {
                // The caller has finished. `answer_transfer_requests` ends once everything is answered.
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        };
        let is_leader = tokio::select! {
            is_leader = self.answer_transfer_requests(&open, &mut sender, &mut requests) => is_leader?,
            () = leadership_lost(&mut leader_status, access.generation) => false,
            error = receive => return Err(error),
        };
        if !is_leader {
            sender.send(not_leading(&leader_status)).await?;
        }
        sender.finish();
        Ok(())
    }

    async fn open_group(&self, open: &Open) -> Result<GroupAccess, Rejection> {
        let (reply, access) = oneshot::channel();
        let group = open.group;
        let request = HostRequest::OpenGroup { group, reply };
        self.host.request(request).await;
        access.await.map_err(|_| stopping())?
    }

    async fn receive_transfer_requests(
        &self,
        open: &Open,
        access: &GroupAccess,
        receiver: &mut CallReceiver,
        pending: mpsc::Sender<PendingRequest>,
    ) -> Result<(), CallError> {
        while let Some(body) = receiver.recv().await? {
            let request = TransferRequest::decode(body).map_err(|e| {
                counter!("longspan_rejected_total", "reason" => "room_move").increment(1);
                CallError::Broken(e.to_string())
            })?;
            let transfer_id = request.transfer_id();
            let (reply, result) = oneshot::channel();
            // In the order of arrival: the log accepts parts only in order.
            let propose = HostRequest::Propose {
                group: open.group,
                generation: access.generation,
                command: room_transfer::command(open.room.clone(), request),
                reply,
            };
            self.host.request(propose).await;
            let request = PendingRequest {
                transfer_id,
                result,
            };
            if pending.send(request).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Answers the requests in order. Returns false if this relay is no longer the leader.
    async fn answer_transfer_requests(
        &self,
        open: &Open,
        sender: &mut CallSender,
        pending: &mut mpsc::Receiver<PendingRequest>,
    ) -> Result<bool, CallError> {
        while let Some(request) = pending.recv().await {
            let status = match request.result.await {
                Ok(Ok(Some(Answer::Refused { message, .. }))) => TransferStatus::Refused(message),
                // After `Busy` the command had no effect, which the status shows.
                Ok(Ok(_) | Err(RequestError::Busy { .. })) => {
                    match self.transfer_status(open, request.transfer_id).await {
                        Some(status) => status,
                        None => return Ok(false),
                    }
                }
                Ok(Err(_)) | Err(_) => return Ok(false),
            };
            let mut out = BytesMut::new();
            status.encode(&mut out);
            let message: Bytes = out.freeze();
            sender.send(message).await?;
        }
        Ok(true)
    }

    async fn transfer_status(&self, open: &Open, transfer_id: u64) -> Option<TransferStatus> {
        let (reply, status) = oneshot::channel();
        let request = HostRequest::GetTransferStatus {
            group: open.group,
            room: open.room.clone(),
            transfer_id,
            reply,
        };
        self.host.request(request).await;
        status.await.ok()
    }
}

/// A node on the call's path that is not known as a relay. Edges do not forward calls, so an edge on the path made the
/// call, and edges may not transfer rooms.
fn find_non_relay<'a>(open: &'a Open, directory: &Directory) -> Option<&'a NodeId> {
    open.crossed.iter().find(|node| {
        let known = directory.get(node);
        known.is_none_or(|known| known.role != Role::Relay)
    })
}
