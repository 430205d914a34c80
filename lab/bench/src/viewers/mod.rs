//! Light viewers: they parse the container of a stream and report each frame's arrival, but decode nothing.
//!
//! [`rtmp()`], [`flv()`] and [`hls()`] play `ROOM/STREAM` until they are dropped. They return only with the reason
//! why the server refused or ended the stream.

mod flv;
mod hls;
mod http;
mod rtmp;

use std::sync::Arc;

use longspan_command::{Failure, Outcome};
use longspan_media::Kind;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

pub use self::{
    flv::{FlvTags, flv},
    hls::hls,
    rtmp::{rtmp, rtmp_polling},
};

/// The name in the certificate of a server with TLS.
pub const TLS_NAME: &str = "localhost";

/// TCP, with TLS or without.
pub type Socket = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// How the viewers play.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Rtmp,
    Flv,
    Hls,
}

impl Protocol {
    pub async fn play(
        self,
        server: &Server,
        stream: &str,
        arrived: impl FnMut(Arrival),
    ) -> Outcome {
        match self {
            Protocol::Rtmp => rtmp(server, stream, arrived).await,
            Protocol::Flv => flv(server, stream, arrived).await,
            Protocol::Hls => hls(server, stream, arrived).await,
        }
    }
}

/// Where viewers connect.
#[derive(Clone)]
pub struct Server {
    /// `IP:PORT`.
    pub address: String,
    tls: Option<TlsConnector>,
}

impl Server {
    /// A listener without TLS.
    pub fn plain(address: &str) -> Server {
        Server {
            address: address.to_owned(),
            tls: None,
        }
    }

    /// A listener with a certificate for [`TLS_NAME`] from the authority `ca` (PEM).
    pub fn secure(address: &str, ca: &str) -> Outcome<Server> {
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_slice(ca.as_bytes()).map_err(Failure::failed)?;
        roots.add(ca).map_err(Failure::failed)?;
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(Failure::failed)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Server {
            address: address.to_owned(),
            tls: Some(Arc::new(config).into()),
        })
    }

    pub async fn connect(&self) -> Outcome<Socket> {
        let failed = |error| Failure::failed(format!("{}: {error}", self.address));
        let tcp = TcpStream::connect(&self.address).await.map_err(failed)?;
        tcp.set_nodelay(true).map_err(failed)?;
        let Some(tls) = &self.tls else {
            return Ok(Either::Left(tcp));
        };
        let name = ServerName::try_from(TLS_NAME).map_err(Failure::failed)?;
        let tls = tls.connect(name, tcp).await.map_err(failed)?;
        Ok(Either::Right(Box::new(tls)))
    }
}

/// A frame that has just arrived.
#[derive(Debug, Clone, Copy)]
pub struct Arrival {
    /// Its size, without the container.
    pub bytes: usize,
    /// Only video frames of a padded publisher have one.
    pub stamp: Option<Stamp>,
}

impl Arrival {
    fn new(kind: Kind, frame: &[u8]) -> Arrival {
        Arrival {
            bytes: frame.len(),
            stamp: Stamp::read(frame).filter(|_| kind == Kind::Video),
        }
    }

    /// Of an FLV tag; `None` unless it has audio or video.
    fn of_tag(tag_type: u8, body: &[u8]) -> Option<Arrival> {
        use longspan_media::flv::tag_type::{AUDIO, VIDEO};
        match tag_type {
            AUDIO => Some(Arrival::new(Kind::Audio, body)),
            VIDEO => Some(Arrival::new(Kind::Video, body)),
            _ => None,
        }
    }
}

/// The last bytes of a video frame, from which viewers learn its latency and which frames they have lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Counts the publisher's video frames from 0.
    pub number: u64,
    /// When it was published, in µs since the Unix epoch.
    pub sent_us: u64,
}

impl Stamp {
    /// Ends with the stop bit of a NAL unit.
    const END: [u8; 4] = *b"LSP\x80";
    /// Two numbers and the end, in bytes.
    pub const SIZE: usize = 2 * 8 + Stamp::END.len();

    /// Each byte has seven bits of a number and is not zero, so that no start code results.
    pub fn write(self, frame: &mut Vec<u8>) {
        for value in [self.number, self.sent_us] {
            frame.extend((0..8).map(|at| (value >> (7 * at)) as u8 | 0x80));
        }
        frame.extend(Stamp::END);
    }

    fn read(frame: &[u8]) -> Option<Stamp> {
        let digits = frame.strip_suffix(&Stamp::END)?.last_chunk::<16>()?;
        let value = |digits: &[u8]| {
            let highest_first = digits.iter().rev();
            highest_first.fold(0, |sum, digit| sum << 7 | u64::from(digit & 0x7f))
        };
        Some(Stamp {
            number: value(&digits[..8]),
            sent_us: value(&digits[8..]),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_read_from_the_end_of_a_frame() {
        let stamp = Stamp {
            number: 0,
            sent_us: longspan_clock::unix_micros(),
        };
        let mut frame = vec![0xff; 30];
        assert_eq!(Stamp::read(&frame), None);
        stamp.write(&mut frame);
        assert_eq!(Stamp::read(&frame), Some(stamp));
        assert!(!frame.contains(&0));
    }
}
