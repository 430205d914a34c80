//! Join tokens as operators make them.

use std::time::Duration;

use longspan_api::Event;
use longspan_clock::unix_ms;
use longspan_proto::join_token::{JoinToken, Role};
use longspan_store::{Author, Resource};

use super::{
    Enrolment, Error, Members,
    resource::{Kind, Place, Token},
};
use crate::secrets::{random, secret_hash};

/// What a token is to allow.
pub struct NewToken {
    /// What machines that bring it become.
    pub kind: Kind,
    /// Where they stand.
    pub place: Place,
    /// How long it opens.
    pub ttl: Duration,
    /// For how many machines.
    pub uses: u32,
    /// Makes them ephemeral: they are removed when they have been down for so long.
    pub remove_after: Option<Duration>,
}

impl Members {
    /// Creates a token. Only the result has its secret.
    pub async fn create_token(
        &self,
        enrolment: &Enrolment,
        wanted: NewToken,
        author: &Author,
    ) -> Result<JoinToken, Error> {
        let role = wanted.kind.role();
        if role == Role::Controller && enrolment.etcd.is_none() {
            return Err(Error::OneController);
        }
        if role == Role::Controller && !enrolment.authority.can_sign() {
            return Err(Error::NoKey);
        }
        if wanted.kind.scope().is_some() && !enrolment.authority.can_sign() {
            let why = "a tenant's edge requires controllers that sign certificates (tls.ca_key)";
            return Err(Error::Invalid(why.to_owned()));
        }
        let secret = JoinToken {
            role,
            id: random()?,
            secret: random()?,
            ca: enrolment.authority.hash(),
        };
        let id = secret.id_text();
        let event = Event::JoinTokenMade {
            token: id.clone(),
            role: role.name().into(),
            region: wanted.place.region.clone(),
            uses: wanted.uses,
            owner: author.owner.clone(),
        };
        let token = Token {
            secret: secret_hash(&secret.secret),
            kind: wanted.kind,
            place: wanted.place,
            ends_ms: unix_ms() + wanted.ttl.as_millis() as u64,
            uses_left: wanted.uses,
            used_by: Vec::new(),
            remove_after_s: wanted.remove_after.map(|after| after.as_secs()),
        };
        let created = self.cx.leader.transact(|tx| {
            if let Some(tenant) = token.tenant(&id) {
                self.tenants.require(tx, &tenant)?;
            }
            self.tokens.expect(tx, &id, None);
            tx.audit_event(author.actor(), event.clone());
            Ok::<_, Error>(self.tokens.put(tx, &id, &token)?)
        });
        created.await.map(|_| secret)
    }

    /// All tokens by ID, also those that have expired lately.
    pub async fn tokens(&self) -> Result<Vec<(String, Token)>, crate::Error> {
        let tokens = self.tokens.read().await?;
        Ok(tokens
            .all()
            .map(|(id, token)| (id.clone(), Token::clone(token)))
            .collect())
    }

    /// Revokes a token. Machines that have joined with it stay.
    pub async fn revoke_token(&self, id: &String, author: &Author) -> Result<(), crate::Error> {
        let revoked = self.cx.change(|tx| {
            let (token, owner) = (id.clone(), author.owner.clone());
            tx.audit_event(author.actor(), Event::JoinTokenRevoked { token, owner });
            let before = self.tokens.delete(tx, id)?;
            before
                .ok_or_else(|| crate::Error::NotFound(format!("join token {}", id.escape_debug())))
        });
        revoked.await.map(drop)
    }
}
