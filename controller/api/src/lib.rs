//! Request and response types of the operator API (`/api/v1`), shared by the controller and the CLI.
//!
//! The doc comments here are the descriptions in the OpenAPI document and in docs/reference/operator-api.md.
//!
//! Any CLI must work with any controller:
//!
//! * Responses ignore unknown fields, and enums keep unknown values as `Other`.
//! * A field that is added to a response is an `Option` or has `#[serde(default)]`.
//! * Requests reject unknown fields, so the CLI leaves out those that are null or false.

#[macro_use]
mod string_enum;

mod auth_webhooks;
mod bookings;
mod capacity;
mod cdn;
mod classes;
mod credentials;
mod database;
mod decks;
mod diagnosis;
mod discovery;
mod erasures;
mod error;
mod events;
mod groups;
mod limits;
mod links;
pub mod moderation;
mod nodes;
mod outages;
mod overrides;
mod page;
mod params;
mod policies;
mod problems;
mod recordings;
mod residency;
mod restreams;
mod room_control;
mod room_events;
mod rooms;
mod routes;
mod scope;
mod shares;
mod tariffs;
mod tenants;
pub mod text;
mod usage;
mod version;
mod webhooks;

pub use self::{
    auth_webhooks::*, bookings::*, capacity::*, cdn::*, classes::*, credentials::*, database::*,
    decks::*, diagnosis::*, discovery::*, erasures::*, error::*, events::*, groups::*, limits::*,
    links::*, nodes::*, outages::*, overrides::*, page::*, params::*, policies::*, problems::*,
    recordings::*, residency::*, restreams::*, room_control::*, room_events::*, rooms::*,
    routes::*, scope::*, shares::*, tariffs::*, tenants::*, usage::*, version::*, webhooks::*,
};
