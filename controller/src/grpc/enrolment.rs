//! What machines reach that have no certificate yet.

use std::{sync::Arc, time::SystemTime};

use longspan_core::parse::at_most;
use longspan_proto::{
    control::{
        self, ControllerSecrets, EnrolReply, EnrolRequest, RenewReply, RenewRequest,
        enrolment_server::Enrolment as Server,
    },
    ids::NodeId,
    join_token::Role,
    version::CURRENT,
};
use tonic::{Request, Response, Status};

use super::{certificate, services};
use crate::driver::Handle;
use longspan_clock::unix_ms;
use longspan_core::state::{State, query};
use longspan_platform::{
    Services,
    enrolment::{self, Enrolled, Enrolment, Error},
};

/// Names and addresses of a controller that joins.
const MAX_HOSTS: usize = 8;

/// The service.
pub struct Service {
    handle: Handle,

    /// None: this controller signs no certificates.
    enrolment: enrolment::Shared,
}

impl Service {
    /// In front of this store.
    pub fn new(handle: Handle, enrolment: enrolment::Shared) -> Service {
        Service { handle, enrolment }
    }

    async fn take(
        &self,
        services: &Services,
        request: EnrolRequest,
        address: &str,
    ) -> Result<(Arc<Enrolment>, Enrolled), Status> {
        let enrolment = settings(&self.enrolment)?.clone();
        let backbone = self.handle.backbone.inspect(query::backbone_version).await;
        let backbone = backbone.map_err(|why| Status::unavailable(why.to_string()))?;
        // The previous release (`release_0_9`) announces none.
        let release = Some(request.version.as_str()).filter(|release| !release.is_empty());
        let admitted = backbone.admit("this machine", release.unwrap_or("0.9.0"));
        admitted.map_err(|why| Status::failed_precondition(why.to_string()))?;
        let mut request = parse(request, address).map_err(Status::invalid_argument)?;
        if request.hosts.is_empty() {
            request.hosts.push(address.to_owned());
        }
        if let Some(name) = request.name.clone() {
            // The store may not know a node yet that has just joined.
            let find = move |state: &State| {
                (
                    query::is_connected(state, &name).then_some(name),
                    query::awaits_nodes(state),
                )
            };
            match self.handle.inspect(find).await {
                Some((Some(name), _)) => {
                    return Err(status(&Error::NameTaken(name, String::new())));
                }
                found => {
                    request.is_name_down = found.is_some_and(|(_, awaits_nodes)| !awaits_nodes)
                }
            }
        }
        let now = SystemTime::now();
        let enrolled = services.members.enrol(&enrolment, &request, now).await;
        let enrolled = enrolled.map_err(|error| {
            let token = request.token.id_text();
            tracing::warn!(token, %error, "machine could not join");
            status(&error)
        })?;
        Ok((enrolment, enrolled))
    }
}

#[tonic::async_trait]
impl Server for Service {
    async fn enrol(&self, request: Request<EnrolRequest>) -> Result<Response<EnrolReply>, Status> {
        let services = services(&self.handle)?;
        let address = request.remote_addr().map(|addr| addr.ip().to_canonical());
        let address = address.map(|ip| ip.to_string()).unwrap_or_default();
        // Such an edge (`release_0_9`) keeps the secrets in a file. Others get them in their sessions.
        let keeps_file = !CURRENT.is_reached_by(&request.get_ref().version);
        let (enrolment, enrolled) = self.take(&services, request.into_inner(), &address).await?;
        let user_keys = match enrolled.role {
            Role::Relay => String::new(),
            Role::Edge if enrolled.tenant.is_some() || !keeps_file => String::new(),
            Role::Edge | Role::Controller => (services.keys.file_for_joining().await)
                .map_err(|why| Status::unavailable(why.to_string()))?,
        };
        let controller = match enrolled.role {
            Role::Controller => Some(secrets(&enrolment).map_err(|error| status(&error))?),
            Role::Relay | Role::Edge => None,
        };
        let role = match enrolled.role {
            Role::Relay => control::Role::Relay,
            Role::Edge => control::Role::Edge,
            Role::Controller => control::Role::Controller,
        };
        Ok(Response::new(EnrolReply {
            node: enrolled.node.to_string(),
            role: role.into(),
            region: enrolled.place.region,
            country: enrolled.place.country,
            city: enrolled.place.city,
            latitude: enrolled.place.lat,
            longitude: enrolled.place.lon,
            certificate: enrolled.certificate,
            ca: enrolment.authority.certificate().to_owned(),
            controllers: enrolled.controllers,
            address,
            unix_ms: unix_ms(),
            user_keys,
            controller,
            tenant: enrolled.tenant.unwrap_or_default(),
        }))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let certificates = request.peer_certs();
        let RenewRequest {
            node,
            certificate_request,
            expired_certificate,
        } = request.into_inner();
        let node = NodeId::new(&node).map_err(|why| Status::invalid_argument(why.to_string()))?;
        if !expired_certificate.is_empty() {
            let (enrolment, services) = (settings(&self.enrolment)?, services(&self.handle)?);
            let members = &services.members;
            let signed =
                members.renew_expired(enrolment, &node, &expired_certificate, &certificate_request);
            let certificate = signed.await.map_err(|error| status(&error))?;
            return Ok(Response::new(RenewReply { certificate }));
        }
        let certificates = certificates.as_deref().map(Vec::as_slice);
        let Some(peer) = certificate::identify(certificates, &node, None)? else {
            return Err(Status::unauthenticated(format!(
                "{node} presented no certificate"
            )));
        };
        let enrolment = settings(&self.enrolment)?;
        let store = &*self.handle.store;
        let signed = enrolment::renew(enrolment, store, &node, &peer, &certificate_request).await;
        let certificate = signed.map_err(|error| status(&error))?;
        Ok(Response::new(RenewReply { certificate }))
    }
}

/// What a further controller gets.
fn secrets(enrolment: &Enrolment) -> Result<ControllerSecrets, Error> {
    let secrets = ControllerSecrets {
        ca_key: enrolment.authority_key.clone().unwrap_or_default(),
        admin_token: enrolment.admin_token.clone(),
        ticket_secret: enrolment.ticket_secret.clone().unwrap_or_default(),
        ..ControllerSecrets::default()
    };
    let Some(etcd) = &enrolment.etcd else {
        return Ok(secrets);
    };
    let access = (etcd.access)().map_err(Error::File)?;
    let (cert, key) = access.identity.unzip();
    let (user, password) = access.user.unzip();
    Ok(ControllerSecrets {
        etcd: etcd.endpoints.clone(),
        etcd_ca: access.ca.map(|ca| ca.text).unwrap_or_default(),
        etcd_cert: cert.map(|cert| cert.text).unwrap_or_default(),
        etcd_key: key.unwrap_or_default(),
        etcd_user: user.unwrap_or_default(),
        etcd_password: password.unwrap_or_default(),
        etcd_prefix: etcd.prefix.clone(),
        etcd_compact: etcd.compact,
        ..secrets
    })
}

fn settings(enrolment: &enrolment::Shared) -> Result<&Arc<Enrolment>, Status> {
    enrolment.as_ref().ok_or_else(|| {
        Status::failed_precondition(
            "this controller has no certificates ([tls]), which nodes need to join",
        )
    })
}

fn parse(request: EnrolRequest, address: &str) -> Result<enrolment::Request, String> {
    let token = request.token.parse().map_err(|error| format!("{error}"))?;
    let name = (!request.node.is_empty()).then(|| NodeId::new(&request.node));
    at_most("hosts", request.hosts.len(), "hosts", MAX_HOSTS)?;
    Ok(enrolment::Request {
        token,
        certificate_request: request.certificate_request.to_vec(),
        name: name.transpose().map_err(|error| error.to_string())?,
        hosts: request.hosts,
        address: address.to_owned(),
        is_name_down: false,
    })
}

fn status(error: &Error) -> Status {
    let reason = match error {
        Error::Token(_) => "join_token",
        _ => "enrolment",
    };
    metrics::counter!("longspan_rejected_total", "reason" => reason).increment(1);
    let text = error.to_string();
    match error {
        Error::Token(_) => Status::permission_denied(text),
        Error::Invalid(_) => Status::invalid_argument(text),
        Error::NameTaken(..) => Status::already_exists(text),
        Error::Revoked(..) | Error::Expired(_) => Status::permission_denied(text),
        Error::StoreLoss | Error::OneController | Error::NoKey | Error::File(_) => {
            Status::failed_precondition(text)
        }
        Error::Store(_) | Error::Platform(_) => Status::unavailable(text),
    }
}
