//! A room's settings, from `CreateRoom` or from the token of its first user.

use livekit_protocol::{CreateRoomRequest, RoomAgentDispatch, RoomConfiguration};
use longspan_clock::unix_ms;
use longspan_core::state::controls::resource::{Control, Dispatch};
use longspan_proto::{control::RoomServiceRequest, ids::RoomName};
use longspan_store::Author;

use super::body;
use crate::{Error, Services, rooms::MAX_METADATA};

/// LiveKit's defaults, in seconds.
const EMPTY_TIMEOUT: u32 = 300;
const DEPARTURE_TIMEOUT: u32 = 20;

// limit: dispatches of agents | room | A further one is refused
const MAX_DISPATCHES: usize = 100;

// limit: bytes of dispatches of agents, as JSON | room | A further one is refused
const MAX_DISPATCH_BYTES: usize = 24 << 10;

/// In seconds; 0 is the default.
pub(super) fn set_timeouts(control: &mut Control, empty: u32, departure: u32) {
    let ms =
        |given: u32, default: u32| Some(u64::from(if given > 0 { given } else { default }) * 1_000);
    (control.end_unjoined_ms, control.end_when_empty_ms) =
        (ms(empty, EMPTY_TIMEOUT), ms(departure, DEPARTURE_TIMEOUT));
}

pub(super) fn new_dispatch(request: &RoomAgentDispatch) -> Dispatch {
    Dispatch {
        id: format!("AD_{:016x}", rand::random::<u64>()),
        agent_name: request.agent_name.clone(),
        deployment: request.deployment.clone(),
        metadata: request.metadata.clone(),
        attributes: request.attributes.clone().into_iter().collect(),
        created_ms: unix_ms(),
    }
}

pub(super) fn check(control: &Control) -> Result<(), Error> {
    let dispatch_bytes = serde_json::to_vec(&control.dispatches)
        .unwrap_or_default()
        .len();
    match control.metadata.as_ref().map_or(0, String::len) {
        len if len > MAX_METADATA => Err(Error::Invalid(format!(
            "the metadata has {len} bytes; the limit is {MAX_METADATA}"
        ))),
        _ if control.dispatches.len() > MAX_DISPATCHES || dispatch_bytes > MAX_DISPATCH_BYTES => {
            Err(Error::Invalid(format!(
                "a room has at most {MAX_DISPATCHES} dispatches of agents, with {MAX_DISPATCH_BYTES} bytes together"
            )))
        }
        _ => Ok(()),
    }
}

impl Services {
    /// Creates a room. One that is created keeps its agents, and the settings that the request lacks.
    pub(super) async fn set_room(
        &self,
        room: &RoomName,
        request: &RoomServiceRequest,
        author: &Author,
    ) -> Result<(), Error> {
        let CreateRoomRequest {
            empty_timeout,
            departure_timeout,
            agents,
            ..
        } = body(request)?;
        let has_timeouts = !agents.is_empty() || (empty_timeout, departure_timeout) != (0, 0);
        let change = |control: &mut Control, _| {
            if request.method == "CreateRoom" {
                control.decided_ms = control.decided_ms.max(unix_ms());
            }
            control.metadata = request.metadata.clone().or(control.metadata.take());
            control.max_participants = request.max_participants.or(control.max_participants);
            if has_timeouts {
                set_timeouts(control, empty_timeout, departure_timeout);
            }
            if control.dispatches.is_empty() {
                control.dispatches = agents.iter().map(new_dispatch).collect();
            }
            check(control)
        };
        self.rooms.amend(room, author, change).await
    }

    /// Creates a room with the settings of a token that an edge has checked, unless it is created or closed.
    pub(super) async fn open_room(
        &self,
        request: &RoomServiceRequest,
        confined: Option<&str>,
    ) -> Result<(), Error> {
        let names = request
            .tenant
            .parse()
            .ok()
            .zip(request.rooms.concat().parse().ok());
        let names = names.filter(|_| confined.is_none_or(|own| own == request.tenant));
        let (tenant, room) =
            names.ok_or_else(|| Error::Refused("the edge does not serve this room".into()))?;
        let (room, config) = (
            RoomName { tenant, room },
            body::<RoomConfiguration>(request)?,
        );
        if self
            .rooms
            .control(&room)
            .await?
            .is_some_and(|it| it.is_created() || it.is_closed(unix_ms()))
        {
            return Ok(());
        }
        self.tenants.get(&room.tenant).await?;
        let author = Author {
            owner: format!("user:{}", request.identity.escape_debug()),
            reason: "the roomConfig of a token".to_owned(),
        };
        let change = |control: &mut Control, is_new: bool| {
            if is_new {
                control.metadata = Some(config.metadata.clone()).filter(|it| !it.is_empty());
                control.max_participants = Some(config.max_participants).filter(|it| *it > 0);
                control.dispatches = config.agents.iter().map(new_dispatch).collect();
                control.started_ms = control.created_ms;
                set_timeouts(control, config.empty_timeout, config.departure_timeout);
            }
            check(control)
        };
        self.rooms.amend(&room, &author, change).await
    }
}
