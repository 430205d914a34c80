//! The wall clock, for the drivers: the pure cores take the time as an argument.

pub use longspan_clock::unix_ms;
