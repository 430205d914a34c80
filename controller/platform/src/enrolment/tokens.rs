//! Join tokens as operators make them.

use std::time::Duration;

use aws_lc_rs::rand;
use longspan_proto::join_token::{JoinToken, Role};

use super::{
    Enrolment, Error,
    record::{self, Kind, Place, Token},
};
use crate::{
    state::record::{read, write},
    store::{Compare, Store, Txn, Write},
};

/// Tokens at once; those that ended are removed when another is made.
const MAX_TOKENS: usize = 1_000;
/// A token is kept for so long after its end, so that whoever comes late is told why.
const KEPT: Duration = Duration::from_secs(24 * 3_600);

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

/// Makes a token. Its secret stands nowhere but in the answer.
pub async fn create(
    enrolment: &Enrolment,
    store: &dyn Store,
    wanted: NewToken,
    now_ms: u64,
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
    let snapshot = store.read(&record::tokens(), None).await?;
    let kept_ms = KEPT.as_millis() as u64;
    let ended =
        |value: &str| read::<Token>(value).is_some_and(|token| token.ends_ms + kept_ms < now_ms);
    let (old, current): (Vec<_>, Vec<_>) = snapshot
        .entries
        .iter()
        .partition(|entry| ended(&entry.value));
    if current.len() >= MAX_TOKENS {
        return Err(Error::Invalid(format!(
            "the limit of {MAX_TOKENS} join tokens is reached; revoke unused ones"
        )));
    }
    let mut token = JoinToken {
        role,
        id: [0; 4],
        secret: [0; 16],
        ca: enrolment.authority.hash(),
    };
    let random = |bytes: &mut [u8]| {
        rand::fill(bytes)
            .map_err(|_| Error::Invalid("the system's random number generator failed".to_owned()))
    };
    random(&mut token.id)?;
    random(&mut token.secret)?;
    let record = Token {
        secret: record::secret_hash(&token.secret),
        kind: wanted.kind,
        place: wanted.place,
        ends_ms: now_ms + wanted.ttl.as_millis() as u64,
        uses_left: wanted.uses,
        used_by: Vec::new(),
        remove_after_s: wanted.remove_after.map(|after| after.as_secs()),
    };
    let key = format!("{}{}", record::tokens(), token.id_text());
    let mut writes = vec![Write::Put {
        key: key.clone(),
        value: write(&record),
        lease: None,
    }];
    // A few at a time: the rest goes with the next ones.
    writes.extend(
        old.iter()
            .take(50)
            .map(|entry| Write::Delete(entry.key.to_string())),
    );
    let compares = vec![Compare::Absent(key)];
    store.commit(Txn { compares, writes }).await?;
    Ok(token)
}

/// All tokens by id, also those that ended lately.
pub async fn list(store: &dyn Store) -> Result<Vec<(String, Token)>, Error> {
    let below = record::tokens();
    let snapshot = store.read(&below, None).await?;
    let tokens = snapshot.entries.iter().filter_map(|entry| {
        let id = entry.key.strip_prefix(&*below)?.to_owned();
        Some((id, read(&entry.value)?))
    });
    Ok(tokens.collect())
}

/// Takes a token back; whoever joined with it stays. False: there is none of that id.
pub async fn revoke(store: &dyn Store, id: &str) -> Result<bool, Error> {
    let key = format!("{}{id}", record::tokens());
    let txn = Txn {
        compares: vec![Compare::Present(key.clone())],
        writes: vec![Write::Delete(key)],
    };
    match store.commit(txn).await {
        Ok(_) => Ok(true),
        Err(crate::store::Error::Conflict) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
