//! Slides.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A set of slides of a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Deck {
    /// Its ID.
    pub id: String,
    /// Its room's tenant.
    pub tenant: String,
    /// Its room.
    pub room: String,
    /// Its title; may be empty.
    pub title: String,
    /// The number of its pages.
    pub pages: u32,
    /// Their size.
    pub bytes: u64,
    /// The name of its store; null: a directory of the edges.
    #[schema(required)]
    pub store: Option<String>,
    /// The country of that.
    pub country: String,
    /// When it was added, Unix ms.
    pub created_ms: u64,
    /// When it is deleted unless it is shown before, Unix ms.
    pub expires_ms: u64,
    /// It is being copied to another store, or its old copy is being deleted.
    #[serde(default)]
    pub is_moving: bool,
    /// Why it cannot be shown or moved.
    #[serde(default)]
    pub problems: Vec<String>,
}

/// Selects decks.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DecksQuery {
    /// List only this tenant's; with `room`, its tenant.
    pub tenant: Option<String>,
    /// List only this room's.
    pub room: Option<String>,
    /// List only those whose only copy is in this edge's directory.
    pub only_on: Option<String>,
    /// List only those in this store; empty: in edges' directories.
    pub store: Option<String>,
}

/// The path of a deck.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct DeckPath {
    /// The deck's ID.
    pub id: String,
}
