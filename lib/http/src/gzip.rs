//! Text that many clients get, compressed once for all of them.

use std::{io::Read, sync::OnceLock};

use bytes::Bytes;
use flate2::{Compression, read::GzEncoder};
use http::{HeaderMap, header};

/// Text, and its gzip from when it is first needed.
#[derive(Debug)]
pub struct SharedText {
    plain: Bytes,
    gzip: OnceLock<Bytes>,
}

impl SharedText {
    /// Nothing is compressed yet.
    pub const fn new(plain: Bytes) -> SharedText {
        SharedText {
            plain,
            gzip: OnceLock::new(),
        }
    }

    /// The body for a request, and the headers that describe it.
    pub fn answer(&self, request: &HeaderMap) -> (HeaderMap, Bytes) {
        let value = header::HeaderValue::from_static;
        let mut headers = HeaderMap::from_iter([(header::VARY, value("accept-encoding"))]);
        if !takes_gzip(request) {
            return (headers, self.plain.clone());
        }
        let gzip = self.gzip.get_or_init(|| {
            let mut gzip = Vec::new();
            // Reading from memory cannot fail.
            let _ = GzEncoder::new(&self.plain[..], Compression::default()).read_to_end(&mut gzip);
            gzip.into()
        });
        headers.insert(header::CONTENT_ENCODING, value("gzip"));
        (headers, gzip.clone())
    }
}

/// As browsers say it. Weights and `*` are left to the router's compression.
fn takes_gzip(request: &HeaderMap) -> bool {
    let accepted = request.get(header::ACCEPT_ENCODING);
    let accepted = accepted.and_then(|value| value.to_str().ok());
    accepted.is_some_and(|list| list.split(',').any(|it| it.trim() == "gzip"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_who_take_gzip_share_one_copy() {
        let text = SharedText::new(Bytes::from_static(b"#EXTM3U"));
        let ask = |accepted: &str| {
            text.answer(&HeaderMap::from_iter([(
                header::ACCEPT_ENCODING,
                accepted.parse().unwrap(),
            )]))
        };
        let (headers, gzip) = ask("br, gzip");
        assert_eq!(headers[header::CONTENT_ENCODING], "gzip");
        assert_eq!(
            std::io::read_to_string(flate2::read::GzDecoder::new(&gzip[..])).unwrap(),
            "#EXTM3U"
        );
        assert_eq!(ask("gzip").1.as_ptr(), gzip.as_ptr());
        assert_eq!(ask("gzip;q=0").1, "#EXTM3U");
    }
}
