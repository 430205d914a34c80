//! Whether a node is who it says it is.

use longspan_proto::{ids::NodeId, wire::Role};
use longspan_tls::{self as tls, PeerCertificate};
use rustls::pki_types::CertificateDer;
use tonic::Status;

/// Checks that a node's certificate is for its name, and for its role if there is one to check. `None`: there is no TLS.
pub fn check(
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
