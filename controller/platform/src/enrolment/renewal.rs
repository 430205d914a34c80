//! Certificates are renewed long before they end, so that a week without controllers harms nobody.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use longspan_proto::{ids::NodeId, text::hex};
use longspan_tls::{Certificate, PeerCertificate, Role, authority::key_hash};
use serde::de::DeserializeOwned;

use super::{Enrolment, Error, resource::Member};
use longspan_core::state::{key::Key, resource::Revocation};
use longspan_store::{Store, decode};

/// A certificate is renewed after this part of its life: one of a week every day.
pub const PART: u32 = 7;

/// A new certificate, PEM, for a node that joined by a token and shows its current one, which is `peer`'s.
pub async fn renew(
    enrolment: &Enrolment,
    store: &dyn Store,
    node: &NodeId,
    peer: &PeerCertificate,
    certificate_request: &[u8],
) -> Result<String, Error> {
    let unusable = |error| Error::Invalid(format!("invalid certificate request: {error}"));
    if let Some(revocation) = find::<Revocation>(store, &Key::Revoked(node.clone())).await? {
        // Also the new certificate is for a key that is accepted.
        let wanted = key_hash(certificate_request).map_err(unusable)?;
        if !(revocation.accepts(Some(peer.key)) && revocation.accepts(Some(wanted))) {
            return Err(Error::Revoked(node.clone(), revocation.reason));
        }
    }
    let member = find::<Member>(store, &Key::Member(node.clone())).await?;
    let member = member.ok_or_else(|| {
        Error::Invalid(format!(
            "{node} did not join with a token, so its certificate must be renewed by its issuer"
        ))
    })?;
    // The name of a removed edge may have been given to another machine.
    if peer.scope.is_some() && hex(&peer.key) != member.key {
        let why = "another machine has joined under this name";
        return Err(Error::Revoked(node.clone(), why.to_owned()));
    }
    if !enrolment.authority.can_sign() {
        return Err(Error::NoKey);
    }
    let names = [node.to_string()];
    let signed = enrolment.sign(certificate_request, &names, &member.kind, SystemTime::now());
    signed.map_err(unusable)
}

/// A resource of the store.
async fn find<T: DeserializeOwned>(store: &dyn Store, key: &Key) -> Result<Option<T>, Error> {
    let entry = store.get(&key.to_string()).await?;
    Ok(entry.and_then(|entry| decode(&entry.value)))
}

/// Gives the controller a new certificate of its own, where it makes that itself.
pub fn renew_own(enrolment: &Enrolment, own: &Certificate) -> Result<(), String> {
    if enrolment.own_names.is_empty() {
        return Ok(());
    }
    let pair = enrolment
        .authority
        .issue(
            &enrolment.own_names,
            Some(Role::Controller),
            SystemTime::now(),
            enrolment.lifetime,
        )
        .map_err(|error| error.to_string())?;
    let chain = format!("{}{}", pair.certificate, enrolment.authority.certificate());
    own.replace(chain.as_bytes(), pair.key.as_bytes())
        .map_err(|error| error.to_string())
}

/// Does so again and again.
pub async fn keep_own(enrolment: Arc<Enrolment>, own: Arc<Certificate>) {
    loop {
        tokio::time::sleep((enrolment.lifetime / PART).max(Duration::from_secs(1))).await;
        if let Err(why) = renew_own(&enrolment, &own) {
            tracing::error!(%why, "cannot renew this controller's certificate");
        }
    }
}
