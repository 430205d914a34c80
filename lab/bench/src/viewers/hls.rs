//! A viewer of low-latency HLS (RFC 8216bis).

use longspan_command::{Failure, Outcome};
use longspan_media::fmp4;

use super::{Arrival, Server, http::Connection};

/// Plays `ROOM/STREAM` from its newest independent part on, with two requests for each part as players make them: the
/// playlist, and the part that it announces. The frames of a part arrive together.
pub async fn hls(server: &Server, stream: &str, mut arrived: impl FnMut(Arrival)) -> Outcome {
    let mut connection = Connection::open(server, server.connect().await?).await?;
    let index = format!("/hls/{stream}/index.m3u8?_HLS_skip=YES");
    let mut last = None;
    loop {
        let playlist = connection.get(&index).await?.all().await?;
        let playlist = str::from_utf8(&playlist).map_err(Failure::failed)?;
        let parts = parts_after(playlist, last.as_deref());
        if parts.is_empty() {
            return Err(Failure::failed("the HLS playlist announces no new part"));
        }
        for name in parts {
            let part = connection.get(&format!("/hls/{stream}/{name}")).await?;
            report(&part.all().await?, &mut arrived)?;
            last = Some(name.to_owned());
        }
    }
}

/// The names of the parts after `last`, up to the announced one. If `last` is not listed they begin with the newest
/// independent part.
fn parts_after<'a>(playlist: &'a str, last: Option<&str>) -> Vec<&'a str> {
    let (mut names, mut independent) = (Vec::new(), None);
    let mut is_listed = false;
    for line in playlist.lines().rev() {
        if !line.starts_with("#EXT-X-PART:") && !line.starts_with("#EXT-X-PRELOAD-HINT:") {
            continue;
        }
        let name = line.split('"').nth(1);
        is_listed = name == last;
        if is_listed {
            break;
        }
        names.extend(name);
        if line.ends_with("INDEPENDENT=YES") {
            independent.get_or_insert(names.len());
        }
    }
    if !is_listed {
        names.truncate(independent.unwrap_or(1));
    }
    names.reverse();
    names
}

fn report(part: &[u8], arrived: &mut impl FnMut(Arrival)) -> Outcome {
    for run in fmp4::runs(part).map_err(Failure::failed)? {
        let mut rest = part.get(run.offset as usize..).unwrap_or_default();
        for sample in run.samples {
            let split = rest.split_at_checked(sample.size as usize);
            let frame;
            (frame, rest) = split.ok_or_else(|| Failure::failed("an HLS part is truncated"))?;
            arrived(Arrival::new(run.kind, frame));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_viewer_continues_after_its_last_part_or_starts_at_an_independent_one() {
        let playlist = "#EXT-X-PART:URI=\"a\",INDEPENDENT=YES\n#EXT-X-PART:URI=\"b\"\n#EXTINF:2,\nab\n\
                        #EXT-X-PART:URI=\"c\",INDEPENDENT=YES\n#EXT-X-PART:URI=\"d\"\n\
                        #EXT-X-PRELOAD-HINT:TYPE=PART,URI=\"e\"\n";
        assert_eq!(parts_after(playlist, Some("a")), ["b", "c", "d", "e"]);
        assert_eq!(parts_after(playlist, Some("d")), ["e"]);
        assert_eq!(parts_after(playlist, None), ["c", "d", "e"]);
        assert_eq!(parts_after(playlist, Some("expired")), ["c", "d", "e"]);
    }
}
