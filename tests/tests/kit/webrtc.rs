//! What tests of WebRTC need, with or without a browser.

use longspan_tests::{http, process::Process};

use super::{backbone::Region, media};

/// How often an edge has refused something for this reason.
pub async fn rejected(edge: &Region, reason: &str) -> usize {
    let metrics = http::get(&format!("{}/metrics", edge.edge_admin)).await;
    let metrics = metrics.expect("the edge answers").body;
    let label = format!("reason=\"{reason}\"");
    let text = String::from_utf8_lossy(&metrics);
    http::metric(&text, "longspan_rejected_total", &[&label]).unwrap_or(0.0) as usize
}

/// With as many B-frames in a row.
pub fn encode(url: &str, b_frames: &str) -> Process {
    let clip = media::clip(
        "size=320x180:rate=15",
        44_100,
        &format!("-g 30 -bf {b_frames}"),
    );
    Process::spawn("ffmpeg", media::play(&clip).args(["-f", "flv", url]))
}
