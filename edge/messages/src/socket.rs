//! A member's WebSocket: the driver of [`Member`].

use std::{collections::VecDeque, future::Future, time::Duration};

use axum::{
    body::Bytes,
    extract::ws::{CloseFrame, Message, Utf8Bytes, WebSocket, WebSocketUpgrade},
};
use longspan_access::auth::Denied;
use longspan_proto::wire::room::Request;
use longspan_rooms::{
    Permit, RightsWatch,
    metrics::{Session, rejected},
};
use metrics::counter;
use tokio::time::{sleep, sleep_until, timeout};
use tokio_tungstenite::tungstenite::{self, error::ProtocolError};

use super::{
    context::Context,
    hub::{LeaderResponse, Membership, NotQueued},
    member::{Action, CLOSE_AWAY, CLOSE_POLICY, Member},
    wire::{self, Encoding, Invalid, Outgoing},
};

/// A larger WebSocket message ends the connection with 1009 (RFC 6455 §7.4.1). Between
/// [`wire::MAX_MESSAGE`] and this it is answered with an error.
const MAX_FRAME: usize = 1 << 20;

/// The read buffer of each connection, in bytes.
const READ_BUFFER: usize = 4 << 10;

/// The member sent invalid frames (RFC 6455 §7.4.1).
const CLOSE_PROTOCOL: u16 = 1002;
/// A text frame was not UTF-8.
const CLOSE_NOT_TEXT: u16 = 1007;
/// A message was larger than [`MAX_FRAME`].
const CLOSE_TOO_BIG: u16 = 1009;

/// How long the member has to close its side. A connection that is closed with unread data is
/// reset, and the member may never see the reason.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Sets the limits of the connection and selects its encoding. The error is the subprotocols offered, if none of them
/// is known.
pub(crate) fn negotiate(upgrade: WebSocketUpgrade) -> Result<(WebSocketUpgrade, Encoding), String> {
    let upgrade = upgrade
        .max_message_size(MAX_FRAME)
        .max_frame_size(MAX_FRAME)
        .read_buffer_size(READ_BUFFER)
        .protocols(Encoding::PROTOCOLS);
    let selected = upgrade
        .selected_protocol()
        .and_then(|it| Encoding::of(it.to_str().ok()?));
    let offered = upgrade.requested_protocols();
    let offered: Vec<_> = offered
        .map(|it| it.as_bytes().escape_ascii().to_string())
        .collect();
    match selected {
        Some(encoding) => Ok((upgrade, encoding)),
        None if offered.is_empty() => Ok((upgrade, Encoding::Json)),
        None => Err(offered.join(", ")),
    }
}

pub(crate) struct Connection<'a> {
    pub(crate) context: &'a Context,
    pub(crate) session: Session,
    pub(crate) socket: WebSocket,
    pub(crate) encoding: Encoding,
    pub(crate) member: Member,
    pub(crate) membership: Membership,
    pub(crate) permit: &'a Permit,
    pub(crate) rights: RightsWatch,
}

/// The connection has ended.
struct Disconnected;

impl Connection<'_> {
    pub(crate) async fn run(mut self, ended: impl Future<Output = Denied>) {
        // An error means that there is nobody left to send to.
        let _ = self.serve(ended).await;
        // Count what the hub wrote since this task last did.
        if let Some((_, bytes)) = self.membership.writer.take_back() {
            self.session.sent(bytes);
        }
    }

    async fn serve(&mut self, ended: impl Future<Output = Denied>) -> Result<(), Disconnected> {
        tokio::pin!(ended);
        let stop = self.context.rooms.stop.clone();
        let mut goaway = self.context.goaway.subscribe();
        // It may have been set while the connection was being made.
        goaway.mark_changed();
        let mut timer = Box::pin(sleep_until(
            self.context.clock.instant(self.member.poll_timeout()),
        ));
        let (mut more, mut listing) = (false, None);
        loop {
            let actions = tokio::select! {
                frame = self.socket.recv() => self.receive(frame).await?,
                Some(response) = self.membership.responses.recv() => match response {
                    LeaderResponse::Answer(answer) => self.member.answer(answer),
                    LeaderResponse::Unavailable { n, why } => self.member.unavailable(n, why),
                    LeaderResponse::Direct(event) => self.member.direct(event),
                },
                () = self.membership.writer.woken() => Vec::new(),
                () = std::future::ready(()), if more => Vec::new(),
                () = &mut timer => {
                    let actions = self.member.handle_timeout(self.context.clock.now());
                    timer.as_mut().reset(self.context.clock.instant(self.member.poll_timeout()));
                    actions
                }
                denied = &mut ended => {
                    return self.close(CLOSE_POLICY, denied.slug(), &denied.to_string()).await;
                }
                Ok(()) = goaway.changed() => match &*goaway.borrow_and_update() {
                    Some(goaway) => self.member.goaway(goaway),
                    None => Vec::new(),
                },
                () = stop.cancelled() => {
                    return self.close(CLOSE_AWAY, "going_away", "this edge is shutting down").await;
                }
            };
            self.take_back().await?;
            self.perform(actions).await?;
            let now = self.context.clock.now();
            let actions = self.membership.hub.view(|view| self.member.poll(now, view));
            more = !actions.is_empty();
            if let Some(name) = self.member.joined_name()
                && !self.permit.access.hidden
            {
                listing.get_or_insert_with(|| self.context.rooms.list(self.permit, name));
            }
            self.perform(actions).await?;
            // Only an earlier deadline resets the timer. If the deadline has moved later, the timer
            // fires too early once and is reset then.
            let due = self.context.clock.instant(self.member.poll_timeout());
            if due < timer.deadline() {
                timer.as_mut().reset(due);
            }
            more = more || !self.membership.writer.lend(self.member.cursor());
        }
    }

    /// Takes the connection back from the hub, so that this task can write.
    async fn take_back(&mut self) -> Result<(), Disconnected> {
        let Some((cursor, bytes)) = self.membership.writer.take_back() else {
            return Ok(());
        };
        self.member.set_cursor(cursor);
        self.session.sent(bytes);
        write_within(self.context.limits.write, self.membership.writer.flush()).await
    }

    async fn receive(
        &mut self,
        frame: Option<Result<Message, axum::Error>>,
    ) -> Result<Vec<Action>, Disconnected> {
        let now = self.context.clock.now();
        let message = match frame {
            None => return Err(Disconnected),
            Some(Ok(Message::Close(_))) => {
                self.take_back().await?;
                // The next read sends the close frame that answers the member's (RFC 6455 §5.5.1).
                let _ = timeout(CLOSE_TIMEOUT, self.socket.recv()).await;
                return Err(Disconnected);
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {
                self.member.keep_alive(now);
                return Ok(Vec::new());
            }
            Some(Ok(Message::Text(text))) if self.encoding == Encoding::Json => {
                wire::decode(self.encoding, text.as_bytes())
            }
            Some(Ok(Message::Binary(bytes))) if self.encoding == Encoding::Cbor => {
                wire::decode(self.encoding, &bytes)
            }
            Some(Ok(Message::Text(_))) => Err(wrong_frame("text", "longspan.v1+cbor")),
            Some(Ok(Message::Binary(_))) => Err(wrong_frame("binary", "longspan.v1+json")),
            Some(Err(error)) => return Err(self.read_failed(error).await),
        };
        self.member.set_muted(!self.rights.get().messages);
        let hub = &self.membership.hub;
        Ok(hub.view(|view| self.member.receive(now, message, view)))
    }

    async fn perform(&mut self, actions: Vec<Action>) -> Result<(), Disconnected> {
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                Action::Send(message) => self.send_message(message.encode(self.encoding)).await?,
                Action::SendState(part) => self.send_message(part.encode(self.encoding)).await?,
                Action::Deliver(batch) => {
                    let encoded = wire::encode_batch(self.encoding, &batch.events, batch.skipped);
                    self.send_message(encoded).await?;
                }
                Action::AskLeader { preceding, request } => {
                    actions.extend(self.ask_leader(preceding, &request))
                }
                Action::Ping => self.send_frame(Message::Ping(Bytes::new())).await?,
                Action::CountGap => counter!("longspan_log_gaps_total").increment(1),
                Action::LeaveStage => self.context.rooms.leave_stage(self.permit),
                Action::Close {
                    code,
                    slug,
                    message,
                } => {
                    self.close(code, slug, &message).await?;
                    return Err(Disconnected);
                }
            }
        }
        Ok(())
    }

    fn ask_leader(&mut self, preceding: Option<Request>, request: &Request) -> Vec<Action> {
        let now = self.context.clock.now();
        let asked = self
            .membership
            .hub
            .ask_leader(now, self.membership.key, preceding, request);
        match (asked, request) {
            (Ok(()), _) => Vec::new(),
            (Err(NotQueued::Busy { limit }), Request::Publish(message)) => {
                self.member.busy(message.n, limit)
            }
            (Err(NotQueued::RateLimited { limit }), Request::Publish(message)) => {
                self.member.room_rate_limited(message.n, limit)
            }
            (Err(_), _) => self.member.unavailable(0, None),
        }
    }

    async fn send_message(&mut self, encoded: Bytes) -> Result<(), Disconnected> {
        self.session.sent(encoded.len());
        let message = match self.encoding {
            Encoding::Cbor => Message::Binary(encoded),
            Encoding::Json => Message::Text(
                // JSON is written as UTF-8.
                Utf8Bytes::try_from(encoded).map_err(|_| Disconnected)?,
            ),
        };
        self.send_frame(message).await
    }

    /// Sends a frame; fails if the member does not accept it in time.
    async fn send_frame(&mut self, message: Message) -> Result<(), Disconnected> {
        write_within(self.context.limits.write, self.socket.send(message)).await
    }

    /// Reading failed. If the member broke the protocol it is told how.
    async fn read_failed(&mut self, error: axum::Error) -> Disconnected {
        let message = error.to_string();
        let error = error.into_inner().downcast::<tungstenite::Error>();
        let (code, limit) = match error.as_deref() {
            Ok(
                tungstenite::Error::Io(_)
                | tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake),
            ) => return Disconnected,
            Ok(tungstenite::Error::Capacity(_)) => (CLOSE_TOO_BIG, Some(MAX_FRAME as u64)),
            Ok(tungstenite::Error::Utf8(_)) => (CLOSE_NOT_TEXT, None),
            _ => (CLOSE_PROTOCOL, None),
        };
        let sent = self
            .send_close(code, "invalid_frame", &message, limit)
            .await;
        if sent.is_ok() {
            // The rest of the input cannot be divided into frames, so the member's close frame
            // cannot be awaited.
            sleep(CLOSE_TIMEOUT).await;
        }
        Disconnected
    }

    /// Sends the reason, closes, and waits for the member to close its side.
    async fn close(
        &mut self,
        code: u16,
        slug: &'static str,
        message: &str,
    ) -> Result<(), Disconnected> {
        self.send_close(code, slug, message, None).await?;
        let closed = async { while let Some(Ok(_)) = self.socket.recv().await {} };
        // After the timeout the connection is dropped.
        let _ = timeout(CLOSE_TIMEOUT, closed).await;
        Ok(())
    }

    async fn send_close(
        &mut self,
        code: u16,
        slug: &'static str,
        message: &str,
        limit: Option<u64>,
    ) -> Result<(), Disconnected> {
        rejected(slug);
        let error = Outgoing::Err {
            n: None,
            error: slug.into(),
            message: message.to_owned(),
            limit,
        };
        self.send_message(error.encode(self.encoding)).await?;
        let frame = CloseFrame {
            code,
            reason: slug.into(),
        };
        self.send_frame(Message::Close(Some(frame))).await
    }
}

/// Fails if the member does not accept the data within `limit`.
async fn write_within<E>(
    limit: Duration,
    write: impl Future<Output = Result<(), E>>,
) -> Result<(), Disconnected> {
    match timeout(limit, write).await {
        Ok(written) => written.map_err(|_| Disconnected),
        Err(_) => {
            rejected("too_slow");
            Err(Disconnected)
        }
    }
}

fn wrong_frame(kind: &str, protocol: &str) -> Invalid {
    Invalid {
        n: None,
        slug: "wrong_frame",
        message: format!("{kind} frames are not allowed with the subprotocol {protocol}"),
        limit: None,
    }
}
