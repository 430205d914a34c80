//! Why a connection over TLS was not made, for people. Libraries hide the cause beneath texts like "transport error".

use std::{error::Error, fmt::Write, io, iter::successors};

use rustls::{CertificateError, InvalidMessage};

/// Before the name of a TLS alert (RFC 8446 §6) in the text of an error. HTTP/2 keeps no more of it than the text.
const ALERT: &str = "received fatal alert: ";

/// What HTTP/1.1 and HTTP/2 without TLS make of the alert with which a TLS server answers them.
const NOT_HTTP: [&str; 2] = ["invalid HTTP version parsed", "frame with invalid size"];

/// The reason for `error`, on one line.
pub fn explain(error: &(dyn Error + 'static)) -> String {
    let tls = causes(error).find_map(|cause| cause.downcast_ref::<rustls::Error>());
    if let Some(why) = tls.and_then(tls_error) {
        return why;
    }
    let text = chain(error);
    if let Some((_, alert)) = text.split_once(ALERT) {
        return alert_text(alert);
    }
    if NOT_HTTP.iter().any(|it| text.contains(it)) {
        return "it does not speak plain HTTP; try https:// instead of http://".to_owned();
    }
    let mut kinds =
        causes(error).filter_map(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()));
    match kinds.find(|kind| *kind != io::ErrorKind::Other) {
        Some(io::ErrorKind::ConnectionRefused) => {
            "connection refused: nothing is listening on that port".to_owned()
        }
        Some(io::ErrorKind::TimedOut) => {
            "connection timed out: the machine is down, or a firewall drops the packets".to_owned()
        }
        _ => text,
    }
}

/// The error and what caused it, the innermost last.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |error| cause(*error))
}

fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        // Its `source` is that of the error within.
        Some(io) => io.get_ref().map(|within| within as &(dyn Error + 'static)),
        None => error.source(),
    }
}

/// All texts, without those that repeat the one before.
fn chain(error: &(dyn Error + 'static)) -> String {
    causes(error).fold(String::new(), |mut text, cause| {
        let cause = cause.to_string();
        if text.is_empty() {
            text = cause;
        } else if !text.ends_with(&cause) {
            let _ = write!(text, ": {cause}");
        }
        text
    })
}

fn tls_error(error: &rustls::Error) -> Option<String> {
    let why = match error {
        rustls::Error::InvalidCertificate(error) => match error {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                "its certificate is not signed by this node's CA (tls.ca)".to_owned()
            }
            CertificateError::NotValidForNameContext {
                expected,
                presented,
            } => format!(
                "its certificate is not valid for {}, only for {}",
                expected.to_str(),
                names(presented)
            ),
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "its certificate has expired, or this machine's clock is wrong".to_owned()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "its certificate is not valid yet; check this machine's clock".to_owned()
            }
            other => format!("its certificate was rejected: {other}"),
        },
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it responded without TLS; try http:// instead of https://, or check the port"
                .to_owned()
        }
        _ => return None,
    };
    Some(why)
}

fn alert_text(alert: &str) -> String {
    let name: String = alert
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect();
    let why = match name.as_str() {
        "CertificateExpired" => "it has expired or is not valid yet, according to the peer's clock",
        "UnknownCA" => "it is signed by another CA",
        "CertificateRevoked" => "it is revoked",
        "CertificateRequired" => "none was presented",
        "BadCertificate"
        | "CertificateUnknown"
        | "UnsupportedCertificate"
        | "AccessDenied"
        | "DecryptError" => "it was not accepted",
        _ => return format!("it aborted the TLS handshake: {name}"),
    };
    format!("it rejected this node's certificate (tls.cert): {why}")
}

/// The names in a certificate, as rustls and webpki tell them: `DnsName("relay-1")`.
pub(crate) fn names(presented: &[String]) -> String {
    let bare = |name: &String| {
        let inner = name
            .split_once('(')
            .map_or(name.as_str(), |(_, inner)| inner);
        inner.trim_matches(['(', ')', '"']).to_owned()
    };
    match presented {
        [] => "no name".to_owned(),
        names => names.iter().map(bare).collect::<Vec<_>>().join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("transport error")]
    struct Transport(#[source] io::Error);

    fn explained(kind: io::ErrorKind, inner: impl Into<Box<dyn Error + Send + Sync>>) -> String {
        explain(&Transport(io::Error::new(kind, inner)))
    }

    #[test]
    fn the_cause_is_found_beneath_other_errors() {
        let tls = |error| explained(io::ErrorKind::InvalidData, error);
        let certificate = |error| tls(rustls::Error::InvalidCertificate(error));
        assert!(certificate(CertificateError::UnknownIssuer).contains("not signed by"));
        assert!(certificate(CertificateError::Expired).contains("expired"));
        let name = CertificateError::NotValidForNameContext {
            expected: "ctl-2".try_into().expect("a name"),
            presented: vec!["DnsName(\"ctl-1\")".to_owned()],
        };
        assert_eq!(
            certificate(name),
            "its certificate is not valid for ctl-2, only for ctl-1"
        );
        let plain = rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType);
        assert!(tls(plain).contains("without TLS"));
        let refused = explained(io::ErrorKind::ConnectionRefused, "os error 111");
        assert!(refused.contains("refused"), "{refused}");
        assert_eq!(
            explained(io::ErrorKind::Other, "the name is not known"),
            "transport error: the name is not known"
        );
    }

    #[test]
    fn an_alert_is_explained_from_its_text_alone() {
        let text = "connection error: received fatal alert: CertificateExpired";
        let why = explained(io::ErrorKind::Other, text);
        assert!(
            why.contains("rejected this node's certificate") && why.contains("expired"),
            "{why}"
        );
    }
}
