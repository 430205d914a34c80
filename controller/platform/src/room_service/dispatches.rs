//! `AgentDispatchService`. A dispatch is a setting of its room, and ends with it.

use livekit_protocol::{
    AgentDispatch, AgentDispatchState, CreateAgentDispatchRequest, DeleteAgentDispatchRequest,
    ListAgentDispatchRequest, ListAgentDispatchResponse, RoomAgentDispatch,
};
use longspan_clock::unix_ms;
use longspan_core::state::controls::resource::{Control, Dispatch};
use longspan_proto::{ids::RoomName, room_title::title_of};
use longspan_store::{Author, Resource};

use super::settings::{check, new_dispatch, set_timeouts};
use crate::{Error, Services};

impl Services {
    pub(super) async fn create_dispatch(
        &self,
        room: &RoomName,
        request: CreateAgentDispatchRequest,
        author: &Author,
    ) -> Result<AgentDispatch, Error> {
        if self
            .rooms
            .control(room)
            .await?
            .is_some_and(|it| it.is_closed(unix_ms()))
        {
            return Err(Error::Refused(format!("room {room} has ended")));
        }
        let CreateAgentDispatchRequest {
            agent_name,
            deployment,
            metadata,
            attributes,
            ..
        } = request;
        let dispatch = new_dispatch(&RoomAgentDispatch {
            agent_name,
            deployment,
            metadata,
            attributes,
            ..Default::default()
        });
        let add = |control: &mut Control, is_new: bool| {
            if is_new {
                set_timeouts(control, 0, 0);
            }
            control.dispatches.push(dispatch.clone());
            check(control)
        };
        self.rooms.amend(room, author, add).await?;
        Ok(self.dispatch_view(room, dispatch))
    }

    pub(super) async fn delete_dispatch(
        &self,
        room: &RoomName,
        request: DeleteAgentDispatchRequest,
        author: &Author,
    ) -> Result<AgentDispatch, Error> {
        let id = request.dispatch_id;
        let deleted = self.cx.change_state(|tx| {
            tx.audit(author, Control::KIND, room, "called");
            let deleted = self.rooms.tables.update(tx, room, |control| {
                control.dispatches.extract_if(.., |it| it.id == id).next()
            })?;
            deleted.ok_or_else(|| Error::NotFound(format!("dispatch {}", id.escape_debug())))
        });
        Ok(self.dispatch_view(room, deleted.await?))
    }

    pub(super) async fn list_dispatches(
        &self,
        room: &RoomName,
        request: ListAgentDispatchRequest,
        author: &Author,
    ) -> Result<ListAgentDispatchResponse, Error> {
        self.audit_call(&room.tenant, room.to_string(), author)
            .await?;
        let control = self
            .rooms
            .control(room)
            .await?
            .filter(|it| it.is_created())
            .unwrap_or_default();
        let listed = control
            .dispatches
            .iter()
            .filter(|it| ["", &it.id].contains(&&*request.dispatch_id));
        Ok(ListAgentDispatchResponse {
            agent_dispatches: listed
                .map(|it| self.dispatch_view(room, it.clone()))
                .collect(),
        })
    }

    fn dispatch_view(&self, room: &RoomName, dispatch: Dispatch) -> AgentDispatch {
        AgentDispatch {
            state: Some(AgentDispatchState {
                jobs: self.agents.jobs_of(&room.tenant, &dispatch.id),
                created_at: dispatch.created_ms as i64 * 1_000_000,
                ..AgentDispatchState::default()
            }),
            id: dispatch.id,
            agent_name: dispatch.agent_name,
            deployment: dispatch.deployment,
            room: title_of(&room.room),
            metadata: dispatch.metadata,
            attributes: dispatch.attributes.into_iter().collect(),
            ..AgentDispatch::default()
        }
    }
}
