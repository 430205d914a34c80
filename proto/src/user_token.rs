//! The times, the tenant and the role in a user's token, which edges and controllers must read alike.

use std::str::FromStr;

use crate::{
    ids::Tenant,
    version::{CURRENT, Version},
};

/// How far the clocks of a node and of the issuer of tokens may differ, in seconds.
pub const LEEWAY: u64 = 10;

/// When a token was issued, in Unix ms, from its claims and the time in Unix seconds. It is 0 if the token does not say, or
/// names a time in the future: that, such as one in ms, would be later than any removal.
pub fn issued_ms(iat: Option<f64>, nbf: Option<f64>, now: u64) -> u64 {
    let issued = match iat {
        Some(iat) => (iat <= (now + LEEWAY) as f64).then_some(iat),
        // LiveKit's SDKs set only this.
        None => nbf.filter(|nbf| *nbf as u64 <= now),
    };
    issued.map_or(0, |seconds| (seconds * 1e3) as u64)
}

/// The tenant for which the key `id` from a key file signs; none: all. `all_tenants` has the IDs that an operator has
/// allowed that. In `release_0_9` every such key signs for all tenants.
pub fn tenant_of_file_key(id: &str, all_tenants: &[String], backbone: Version) -> Option<Tenant> {
    let signs_for_all = backbone < CURRENT || all_tenants.iter().any(|allowed| allowed == id);
    (!signs_for_all).then(Tenant::default_tenant)
}

/// The claim `video.role`, which gives the defaults of a token's grants. Nobody moderates a higher role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Watches, chats, raises a hand and votes.
    Student,
    /// As a teacher, but neither ends the class nor starts or stops a recording.
    Assistant,
    /// Publishes, presents and moderates.
    Teacher,
}

impl Role {
    /// Its name in a token.
    pub fn name(self) -> &'static str {
        match self {
            Role::Teacher => "teacher",
            Role::Assistant => "assistant",
            Role::Student => "student",
        }
    }

    /// The default of `canPublish` and `roomAdmin`.
    pub fn teaches(self) -> bool {
        self != Role::Student
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(name: &str) -> Result<Role, String> {
        let mut all = [Role::Teacher, Role::Assistant, Role::Student].into_iter();
        all.find(|role| role.name() == name)
            .ok_or_else(|| format!("unknown role {name:?}; expected teacher, assistant or student"))
    }
}
