//! What an error of etcd means, and what an operator can do about it.

use std::{error::Error as Cause, io};

use etcd_client::Error;

use super::{handshake::Tls, settings::Access};
use crate::{self as store};

/// Whether a failed call may have been carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No: the member was not reached.
    Unreached,
    /// No: the member refused it because the cluster has no leader.
    NoLeader,
    /// No: the user may not do it. All members say the same.
    Forbidden,
    /// It is not known.
    Unknown,
}

/// Why a member does not answer as it should.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// It does not run or cannot be reached, which may pass.
    Away(String),
    /// It is there, and an operator has to change something.
    Settings(String),
}

impl Fault {
    /// What it is, in words.
    pub fn text(self) -> String {
        match self {
            Fault::Away(text) | Fault::Settings(text) => text,
        }
    }
}

/// Errors are identified by their text (api/v3rpc/rpctypes/error.go), as several share a code.
const NO_LEADER: &str = "etcdserver: no leader";
const NO_USER: &str = "etcdserver: user name is empty";
const OLD_TOKEN: &str = "etcdserver: invalid auth token";
const OLD_REVISION: &str = "etcdserver: revision of auth store is old";
const WRONG_PASSWORD: &str = "etcdserver: authentication failed, invalid user ID or password";
const FORBIDDEN: &str = "etcdserver: permission denied";
const FULL: &str = "database space exceeded";

/// All are returned before a request is processed (server/etcdserver/api/v3rpc/interceptor.go, etcdserver/apply_auth.go).
pub fn outcome(error: &Error) -> Outcome {
    match text(error) {
        NO_LEADER => Outcome::NoLeader,
        NO_USER | OLD_TOKEN | OLD_REVISION | WRONG_PASSWORD | FORBIDDEN => Outcome::Forbidden,
        _ if causes(error).any(|cause| cause.is::<tonic::ConnectError>()) => Outcome::Unreached,
        _ => Outcome::Unknown,
    }
}

/// What a member answered, if that is one of the store's own errors.
pub fn answer(error: &Error) -> Option<store::Error> {
    // A lease that is not there any more is told by the client, not by etcd.
    let text = match error {
        Error::GRpcStatus(status) => status.message().to_owned(),
        other => other.to_string(),
    };
    if text.contains("lease not found") {
        Some(store::Error::LeaseNotFound(0))
    } else if text.contains("lease already exists") {
        Some(store::Error::LeaseExists(0))
    } else if text.contains("has been compacted") {
        Some(store::Error::Compacted { oldest: 0 })
    } else if text.contains("future revision") {
        Some(store::Error::Future)
    } else {
        None
    }
}

/// The member was reached, and the connection broke.
pub fn is_broken(error: &Error) -> bool {
    let mut causes = causes(error).peekable();
    let is_away = |cause: &(dyn Cause + 'static)| {
        use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, TimedOut};
        let away = [
            ConnectionRefused,
            HostUnreachable,
            NetworkUnreachable,
            TimedOut,
        ];
        let error = cause.downcast_ref::<io::Error>();
        error.is_some_and(|error| away.contains(&error.kind()))
    };
    causes.peek().is_some() && !causes.any(is_away)
}

/// The member wants a new token for the user.
pub fn is_signed_out(error: &Error) -> bool {
    matches!(text(error), NO_USER | OLD_TOKEN | OLD_REVISION)
}

/// The user may not read or write these keys.
pub fn is_forbidden(error: &Error) -> bool {
    text(error) == FORBIDDEN
}

/// What was wrong with TLS, if the error tells it.
pub fn tls_error(error: &Error) -> Option<Tls> {
    causes(error).find_map(|cause| cause.downcast_ref().map(Tls::of))
}

/// Why a member did not do what it was asked, in words. `tls`: what was wrong with TLS.
pub fn explain(
    error: &Error,
    tls: Option<Tls>,
    endpoint: &str,
    prefix: &str,
    access: &Access,
) -> Fault {
    let keys = format!("keys under {prefix}/longspan/");
    let why = match (text(error), &access.user) {
        (NO_USER, _) => "it requires a user and password (store.user, store.password_file)".into(),
        (FORBIDDEN, None) => format!(
            "it requires a user with read and write access to {keys} (store.user, store.password_file); without \
             one, it uses the name in the controller's certificate"
        ),
        (WRONG_PASSWORD, Some((user, _))) => {
            format!("authentication failed for user {user:?}: wrong name or password")
        }
        (FORBIDDEN, Some((user, _))) => format!(
            "user {user:?} has no read and write access to {keys}; grant it with `etcdctl role grant-permission \
             ROLE --prefix=true readwrite {prefix}/longspan/`"
        ),
        // It accepts no writes until an operator has freed space.
        (text, _) if text.contains(FULL) => {
            return Fault::Away(format!(
                "etcd {endpoint} is full: run `etcdctl compact REVISION` with the revision from `etcdctl endpoint status -w \
                 json`, then `etcdctl defrag` and `etcdctl alarm disarm`; or raise its --quota-backend-bytes"
            ));
        }
        _ => match tls {
            Some(Tls::Absent) => "it does not use TLS; use http://".into(),
            Some(Tls::Refused(error)) => tls_fault(&error, endpoint, access),
            None => return Fault::Away(format!("etcd {endpoint}: {}", root_cause(error))),
        },
    };
    Fault::Settings(format!("etcd {endpoint}: {why}"))
}

fn text(error: &Error) -> &str {
    match error {
        Error::GRpcStatus(status) => status.message(),
        _ => "",
    }
}

/// All causes, the outermost first.
fn causes(error: &Error) -> impl Iterator<Item = &(dyn Cause + 'static)> {
    let first: Option<&(dyn Cause + 'static)> = match error {
        Error::GRpcStatus(status) => status.source(),
        Error::TransportError(error) => Some(error),
        _ => None,
    };
    std::iter::successors(first, |cause| inner(*cause))
}

fn inner<'a>(cause: &'a (dyn Cause + 'static)) -> Option<&'a (dyn Cause + 'static)> {
    match cause.downcast_ref::<io::Error>() {
        // `source` leaves out the error that it holds.
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Cause + 'static)),
        None => cause.source(),
    }
}

fn tls_fault(error: &rustls::Error, endpoint: &str, access: &Access) -> String {
    use rustls::{
        CertificateError::{BadSignature, UnknownIssuer},
        Error as E,
    };
    let ca = access.ca.as_ref().map(|ca| ca.file.display());
    let own = access.identity.as_ref().map(|(own, _)| own.file.display());
    match (error, ca, own) {
        _ if endpoint.starts_with("http://") => {
            "it uses TLS; use https:// and set its CA (store.ca)".into()
        }
        (E::InvalidCertificate(UnknownIssuer | BadSignature), Some(ca), _) => {
            format!("its certificate was not signed by the CA in {ca}")
        }
        (E::InvalidCertificate(why), ..) => format!("its certificate was rejected: {why}"),
        (E::AlertReceived(_), _, None) => {
            "it requires a client certificate (store.cert, store.key)".into()
        }
        (E::AlertReceived(why), _, Some(own)) => {
            format!("it rejected the certificate {own}: {why:?}")
        }
        (other, ..) => other.to_string(),
    }
}

/// The innermost cause: "connection refused" instead of "transport error".
fn root_cause(error: &Error) -> String {
    match (causes(error).last(), error) {
        (Some(cause), _) => cause.to_string(),
        (None, Error::GRpcStatus(status)) => status.message().to_owned(),
        (None, other) => other.to_string(),
    }
}
