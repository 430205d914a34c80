//! Clients behind networks of their own.

mod economy;
mod school;
