//! Restreams as jobs.

use std::sync::Arc;

use longspan_api::{RestreamState, RoomEvent};
use longspan_clock::unix_ms;
use longspan_core::state::{State, jobs::RoomActivity, query};
use longspan_proto::{
    control::{self, Job, job::Task},
    ids::{NodeId, RoomName},
};
use longspan_store::{Collection, Transaction};
use metrics::gauge;

use super::{
    Restreams,
    restream::{Event, Facts, Restream},
};
use crate::{
    Error,
    jobs::{Feature, Round, Work},
    webhooks::job_payload,
};

const UNDECRYPTABLE: &str =
    "the controller cannot decrypt the stream key; remove the destination and add it again";

impl Restream {
    fn event_id(&self, event: &Event) -> String {
        format!("evt_{}_{}", self.id, event.number)
    }
}

impl Work for Restream {
    fn room(&self) -> RoomName {
        self.name()
    }

    fn is_due(&self, state: &State) -> bool {
        let name = &self.name();
        self.is_running()
            || self.progress.class.is_some()
            || query::is_published(state, name, &self.stream)
            || (self.ends_with_class && query::ended_ms(state, name) > self.created_ms)
    }

    fn events(&self) -> Vec<(RoomEvent, &[String])> {
        let events = self.progress.events.iter().map(|event| {
            let mut payload =
                job_payload(&self.name(), self.event_id(event), &event.kind, event.at_ms);
            let data = &mut payload.data;
            (data.restream, data.stream) = (Some(self.id.clone()), Some(self.stream.to_string()));
            (data.edge, data.reason) = (event.edge.clone().map(Into::into), event.reason.clone());
            (payload, &event.waiting[..])
        });
        events.collect()
    }

    fn delivered(&mut self, sent: &RoomEvent, webhook: &str) {
        if let Some(event) = self
            .progress
            .events
            .iter()
            .find(|event| self.event_id(event) == sent.id)
        {
            Restream::delivered(self, event.number, webhook);
        }
    }
}

impl Feature for Restreams {
    type Work = Restream;

    fn collection(&self) -> &Collection<Restream> {
        &self.all
    }

    fn has_secrets(&self) -> Result<bool, Error> {
        Ok(self.all.view()?.count(None) > 0)
    }

    fn advance(
        &self,
        restream: &mut Restream,
        room: &RoomActivity,
        round: &Round,
    ) -> Result<bool, Error> {
        let secrets = round
            .cipher
            .as_ref()
            .and_then(|cipher| restream.reveal(cipher));
        let facts = Facts {
            now_ms: unix_ms(),
            room,
            is_published: room.streams.contains_key(&restream.stream),
            is_new_leader: round.is_new_leader,
            fault: secrets.is_none().then_some(UNDECRYPTABLE),
            webhooks: &self.webhooks.ids(&restream.tenant)?,
        };
        self.board
            .with_edges(|edges| restream.advance(&facts, edges));
        Ok(false)
    }

    fn save(&self, tx: &mut Transaction, restream: &Restream) -> Result<(), Error> {
        match restream.secrets.is_none() && restream.progress.events.is_empty() {
            true => drop(self.all.delete(tx, &restream.id)?),
            false => self.all.put(tx, &restream.id, restream)?,
        }
        Ok(())
    }

    fn log(_: &Restream, after: &Restream) {
        let (edge, error) = (
            after.progress.edge.as_deref(),
            after.progress.error.as_deref(),
        );
        tracing::info!(restream = after.id, room = %after.name(), state = %after.state(), edge, error, "a restream has changed");
    }

    fn jobs(&self, restream: &Restream, round: &Round) -> Result<Vec<(NodeId, Job)>, Error> {
        let job = restream.progress.edge.clone().and_then(|edge| {
            let (url, key) = restream.reveal(round.cipher.as_ref()?)?;
            let task = Some(Task::Restream(control::Restream {
                id: restream.id.clone(),
                tenant: restream.tenant.to_string(),
                room: restream.room.to_string(),
                stream: restream.stream.to_string(),
                audio: restream.audio.as_deref().unwrap_or_default().into(),
                url,
                key,
                class_ms: if restream.ends_with_class {
                    restream.created_ms
                } else {
                    0
                },
                allow: self.cx.settings.outbound.allowed().entries(),
            }));
            let id = restream.job_id();
            Some((edge, Job { id, task }))
        });
        Ok(Vec::from_iter(job))
    }

    fn report(&self, working: &[(Arc<Restream>, Option<RoomActivity>)]) {
        use RestreamState::*;
        for state in [Waiting, Connecting, Live, Retrying] {
            let count = working
                .iter()
                .filter(|(restream, _)| restream.state() == state)
                .count();
            gauge!("longspan_restreams", "state" => state.to_string()).set(count as f64);
        }
    }
}
