//! What only a running backbone shows.

mod running;
