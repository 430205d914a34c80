//! The rules of a room (docs/decisions/autonomy.md). Pure. Times are Unix ms.
//!
//! A room's state is a [`RoomControl`](longspan_proto::control::RoomControl). [`decide`] makes an action of a request, at an
//! edge or in the operator API. Edges and controllers then [`apply`] it. An action may arrive late, out of order and
//! several times.

mod action;
mod apply;
mod decisions;
pub mod recording;
pub mod restriction;
pub mod schedule;
#[cfg(test)]
mod tests;

pub use self::{
    action::{Details, Request, decide},
    apply::{apply, apply_overtaken, is_overtaken},
};
