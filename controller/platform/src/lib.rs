//! What a platform runs its business on. [`Services`] exist while this controller leads, and each holds the collections
//! of its own resources.
//!
//! * [`tenants`], [`api_tokens`], [`keys`], [`stream_keys`], [`auth_webhooks`], [`enrolment`]: who may do what.
//! * `tenant_defaults`: gives tenants the default settings.
//! * [`rooms`]: creates and ends rooms, and restricts participants; [`participants`]: counts them; [`cdns`].
//! * [`actions`]: records what edges have decided. [`routing`]: overrides, and the policies of rooms.
//! * [`events`]: rooms' events and attendance; [`messages`]: the application's messages; [`webhooks`].
//! * `preparation`: keeps the logs of classes that are still to come. `generations`: deletes those of past streams.
//! * [`bookings`]: the classes that are planned. [`classes`]: each use of a room, with its attendance; [`database`]: where history goes.
//! * [`erasures`]: erases tenants, rooms and participants at all nodes.
//! * [`jobs`]: assigns work to edges; [`recordings`], [`decks`], [`restreams`]: such work; [`stores`]: where it is kept.
//! * [`metering`]: totals of usage and their reports; tariffs and budgets.
//! * [`capacity`]: the edges that regions need. [`version`]: the backbone's version.
//! * [`problems`]: what is wrong, now and in the past; `upkeep`: what the services contribute to that; [`problem_webhook`].
//! * [`telemetry`]: reads it from the nodes; [`residency`]: where a room's data has been.
//! * [`feed`], [`history`]: the events of nodes and links. `loads`: sends edges each other's load.
//! * [`backbone`]: the leader's state and nodes; [`vault`]: encrypts secrets; [`outbound`]: requests to tenants' servers.
//! * [`SharedSettings`]: what controllers must agree on; [`retention_clock`]: the time by which data is deleted.

pub mod actions;
pub mod agents;
pub mod api_tokens;
pub mod auth_webhooks;
pub mod backbone;
pub mod bookings;
pub mod capacity;
pub mod cdns;
pub mod classes;
mod context;
pub mod database;
pub mod decks;
pub mod enrolment;
pub mod erasures;
mod error;
pub mod events;
pub mod feed;
mod generations;
pub mod history;
pub mod jobs;
pub mod keys;
mod limits;
mod loads;
pub mod messages;
pub mod metering;
pub mod outbound;
pub mod participants;
mod preparation;
pub mod problem_webhook;
pub mod problems;
pub mod recordings;
pub mod residency;
pub mod restreams;
pub mod retention_clock;
mod room_service;
pub mod rooms;
pub mod routing;
mod secrets;
mod services;
mod shared_settings;
pub mod snapshots;
pub mod stores;
pub mod stream_keys;
pub mod telemetry;
mod tenant_defaults;
pub mod tenant_removal;
pub mod tenants;
pub mod transcodes;
mod upkeep;
pub mod vault;
pub mod version;
pub mod webhooks;

pub use self::{
    context::Settings, error::Error, services::Services, shared_settings::SharedSettings,
};
