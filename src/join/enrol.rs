//! Brings the token and a request for a certificate to the controller that leads.

use longspan_command::{Failure, Outcome, block_on};
use longspan_proto::{
    LEADER_METADATA,
    control::{EnrolReply, EnrolRequest, enrolment_client::EnrolmentClient},
    release_0_9, version,
};
use rcgen::{CertificateParams, KeyPair};
use tonic::{Code, Status};

use super::{Join, trust::Address};
use crate::channel::{connect, why};

/// Asks for a certificate; `key` is the node's private key, PEM.
pub fn ask(address: &Address, ca: &str, join: &Join, key: &str) -> Outcome<EnrolReply> {
    let key = KeyPair::from_pem(key).map_err(Failure::failed)?;
    let csr = CertificateParams::new(Vec::new())
        .and_then(|params| params.serialize_request(&key))
        .map_err(Failure::failed)?;
    let request = EnrolRequest {
        token: join.token.to_string(),
        certificate_request: csr.der().to_vec().into(),
        node: join
            .name
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        hosts: join.advertise.iter().cloned().collect(),
        version: version::RELEASE.to_owned(),
        features: release_0_9::NODE_FEATURES,
    };
    block_on(async {
        let refused = match send(&address.url, ca, &request).await? {
            Ok(reply) => return Ok(reply),
            Err(refused) => refused,
        };
        // A controller that does not lead names the one that does.
        let leader = refused.metadata().get(LEADER_METADATA);
        let leader = leader.and_then(|url| url.to_str().ok()).map(str::to_owned);
        let refused = match leader {
            None => refused,
            Some(leader) => match send(&leader, ca, &request).await? {
                Ok(reply) => return Ok(reply),
                Err(refused) => refused,
            },
        };
        let message = format!("{}: {}", address.url, why(&refused));
        Err(match refused.code() {
            Code::PermissionDenied | Code::AlreadyExists => Failure::refused(message),
            Code::InvalidArgument => Failure::usage(message),
            _ => Failure::failed(message),
        })
    })
}

async fn send(url: &str, ca: &str, request: &EnrolRequest) -> Outcome<Result<EnrolReply, Status>> {
    let channel = connect(url, ca, None).await?;
    let reply = EnrolmentClient::new(channel).enrol(request.clone()).await;
    Ok(reply.map(tonic::Response::into_inner))
}
