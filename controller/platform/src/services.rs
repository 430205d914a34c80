//! Creates the services of one term, and runs their background work.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use longspan_store::Leader;

use crate::{
    actions::Actions,
    agents::Agents,
    api_tokens::ApiTokens,
    backbone::Backbone,
    capacity::Capacity,
    cdns::Cdns,
    classes::Classes,
    context::{Context, Settings},
    database::Database,
    decks::Decks,
    enrolment::{self, Members},
    erasures::Erasures,
    events::RoomLogs,
    generations,
    history::History,
    jobs::{Board, Reconciler},
    keys::SigningKeys,
    loads,
    metering::Metering,
    participants::Participants,
    problems::Problems,
    recordings::Recordings,
    restreams::Restreams,
    rooms::Rooms,
    routing::Routing,
    snapshots::Snapshots,
    stores::Stores,
    stream_keys::StreamKeys,
    tenant_defaults::TenantDefaults,
    tenants::Tenants,
    transcodes::Transcodes,
    version::Versions,
    webhooks::{self, Webhooks},
};

/// The services of the leader. Each uses only those that are created before it.
#[expect(missing_docs, reason = "each field is named for its type")]
pub struct Services {
    pub(crate) cx: Context,
    pub erasures: Erasures,
    pub tenants: Tenants,
    pub api_tokens: ApiTokens,
    pub keys: SigningKeys,
    pub stream_keys: StreamKeys,
    pub members: Members,
    pub rooms: Rooms,
    pub routing: Routing,
    pub snapshots: Snapshots,
    pub participants: Participants,
    pub actions: Actions,
    pub agents: Agents,
    pub capacity: Capacity,
    pub cdns: Cdns,
    pub webhooks: Webhooks,
    pub classes: Classes,
    pub logs: RoomLogs,
    pub stores: Stores,
    pub recordings: Recordings,
    pub decks: Decks,
    pub restreams: Restreams,
    pub transcodes: Transcodes,
    pub metering: Metering,
    pub history: History,
    pub database: Database,
    pub versions: Versions,
    pub problems: Problems,
    pub(crate) board: Board,
    tenant_defaults: TenantDefaults,
}

impl Services {
    /// Services that have not read their resources yet.
    pub fn new(
        settings: Arc<Settings>,
        enrolment: enrolment::Shared,
        leader: Leader,
        backbone: Backbone,
    ) -> Services {
        let (cx, board) = (Context::new(settings, leader, backbone), Board::default());
        let erasures = Erasures::new(&cx);
        let tenants = Tenants::new(&cx, &erasures);
        let api_tokens = ApiTokens::new(&cx, &tenants);
        let keys = SigningKeys::new(&cx, &tenants);
        let stream_keys = StreamKeys::new(&cx);
        let members = Members::new(&cx, &tenants, enrolment);
        let rooms = Rooms::new(&cx);
        let webhooks = Webhooks::new(&cx, &tenants, keys.secrets());
        let classes = Classes::new(&cx, &tenants, &erasures, &rooms, &webhooks);
        let stores = Stores::new(&cx, &board);
        let recordings = Recordings::new(
            &cx, &tenants, &erasures, &rooms, &webhooks, &classes, &stores,
        );
        Services {
            routing: Routing(cx.clone()),
            snapshots: cx.snapshots.clone(),
            participants: Participants::new(&cx, &rooms),
            actions: Actions::new(&cx, &tenants, &erasures, &rooms, &classes),
            agents: Agents::new(&cx, keys.secrets()),
            capacity: Capacity::new(&cx, &rooms, &recordings, &members.tokens),
            cdns: Cdns::new(&cx, &tenants),
            logs: RoomLogs::new(&cx, &rooms, &webhooks, &classes, &erasures),
            decks: recordings.decks.clone(),
            restreams: Restreams::new(&cx, &tenants, &webhooks, &board),
            transcodes: Transcodes::new(&cx, &board),
            metering: Metering::new(&cx, &erasures, &tenants, &recordings),
            history: History::new(&cx),
            database: Database::new(&cx),
            tenant_defaults: TenantDefaults::new(&cx.leader, &tenants.tenants),
            versions: Versions::new(&cx),
            problems: Problems::new(&cx),
            cx,
            erasures,
            tenants,
            api_tokens,
            keys,
            stream_keys,
            members,
            rooms,
            webhooks,
            classes,
            stores,
            recordings,
            board,
        }
    }

    /// The store and its collections.
    pub fn leader(&self) -> &Leader {
        &self.cx.leader
    }

    /// Does the background work, until it is dropped at the end of the term.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let jobs = Reconciler {
                cx: &self.cx,
                board: &self.board,
                webhooks: &self.webhooks,
                features: &[
                    &self.recordings,
                    &self.decks,
                    &self.restreams,
                    &self.transcodes,
                ],
            };
            tokio::join!(
                self.cx.leader.run(),
                self.versions.run(),
                self.tenant_defaults.run(&self.cx),
                self.keys.follow(),
                self.keys.follow_key_sets(),
                self.stream_keys.follow(),
                self.webhooks.encrypt_urls(),
                self.members.remove_ephemeral_edges(&self.recordings),
                self.capacity.report(),
                loads::share(&self.cx),
                self.history.run(),
                self.problems.run(),
                self.database.run(),
                self.classes.run(&self.logs),
                self.continue_erasures(),
                self.watch_restores(),
                self.report_limits(),
                self.rooms.record_use(),
                self.logs.end_booked_classes(),
                self.logs.hold_used(),
                self.logs.hold_prepared(),
                generations::delete_old(&self.cx),
                self.participants.count(),
                self.metering.run(),
                self.recordings.apply_retention(),
                self.recordings.publish_rules(),
                self.recordings.keep_copies(),
                self.recordings.tidy_shares(),
                self.decks.expire(),
                self.remove_retired_stores(),
                jobs.run(),
                webhooks::dispatch([
                    self.logs.deliveries(),
                    self.logs.redeliveries(),
                    self.classes.deliveries(),
                    jobs.deliveries()
                ]),
            );
        })
    }
}
