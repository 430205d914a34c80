//! Measures a running relay or edge, for its [`telemetry`] and to limit its work under [`overload`].

pub mod overload;
pub mod telemetry;
