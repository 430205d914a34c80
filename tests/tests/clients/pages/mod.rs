//! The classroom and the dashboard.

pub mod dashboard;
mod page;
pub mod stage;
mod tenant_dashboard;
