//! Whether a node is who it says it is.

use longspan_proto::{ids::NodeId, wire::Role};
use longspan_tls::{self as tls, PeerCertificate};
use rustls::pki_types::CertificateDer;
use tonic::{Request, Status};

/// Checks that a node's certificate is for its name, and for its role if there is one to check. `None`: there is no TLS.
/// It may be that of a tenant's edge, which the caller must confine.
pub fn identify(
    certificates: Option<&[CertificateDer<'static>]>,
    id: &NodeId,
    role: Option<Role>,
) -> Result<Option<PeerCertificate>, Status> {
    let Some(chain) = certificates else {
        // Without TLS the listener is on loopback only, see `Config::tls`.
        return Ok(None);
    };
    let denied = |why: String| {
        metrics::counter!("longspan_rejected_total", "reason" => "certificate").increment(1);
        Status::permission_denied(why)
    };
    let leaf = chain.first();
    let leaf = leaf.ok_or_else(|| denied(format!("{id} presented no certificate")))?;
    tls::check_name(leaf, id.as_str()).map_err(|error| {
        denied(format!(
            "the presented certificate is not valid for {id}: {error}"
        ))
    })?;
    let peer = PeerCertificate::read(leaf).map_err(|error| denied(format!("{id}: {error}")))?;
    let role = role.map(|role| match role {
        Role::Relay => tls::Role::Relay,
        Role::Edge => tls::Role::Edge,
    });
    if let Some(Err(why)) = role.map(|role| peer.check_role(role)) {
        return Err(denied(format!("{id}: {why}")));
    }
    Ok(Some(peer))
}

/// The same for a request that a tenant's edge may not make.
pub fn check(
    certificates: Option<&[CertificateDer<'static>]>,
    id: &NodeId,
    role: Option<Role>,
) -> Result<Option<PeerCertificate>, Status> {
    match identify(certificates, id, role)? {
        Some(peer) if peer.scope.is_some() => Err(confined()),
        peer => Ok(peer),
    }
}

/// The tenant to which the sender of a request is confined.
pub fn tenant<T>(request: &Request<T>) -> Result<Option<String>, Status> {
    let certificates = request.peer_certs();
    let leaf = certificates.as_ref().and_then(|chain| chain.first());
    let peer = leaf.map(PeerCertificate::read).transpose();
    let peer = peer.map_err(|why| Status::permission_denied(why.to_string()))?;
    Ok(peer.and_then(|peer| Some(peer.scope?.tenant)))
}

/// Checks that the sender of a request is not confined to another tenant than this one.
pub fn check_tenant<T>(request: &Request<T>, wanted: &str) -> Result<(), Status> {
    match tenant(request)? {
        Some(own) if own != wanted => Err(confined()),
        _ => Ok(()),
    }
}

/// The answer to what a tenant's edge may not ask.
pub fn confined() -> Status {
    metrics::counter!("longspan_rejected_total", "reason" => "tenant").increment(1);
    Status::permission_denied("this edge is confined to its tenant")
}
