//! The classroom and the dashboard.

pub mod dashboard;
mod page;
mod stage;
mod tenant_dashboard;
