//! What players get of the irregular publishers of `longspan_tests::irregular`.

mod hls;
mod recording;
