//! Fields whose stored form differs from their type.

use longspan_proto::release_0_9;

use super::role_name;
use crate::state::key::parse_generation;

/// Is stored as [`release_0_9::NODE_FEATURES`], and never read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AllFeatures;

impl serde::Serialize for AllFeatures {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_u64(release_0_9::NODE_FEATURES)
    }
}

/// A generation as `"era.counter"`.
pub mod generation {
    use longspan_proto::ids::Generation;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(g: &Generation, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(g)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Generation, D::Error> {
        let text = String::deserialize(d)?;
        let parsed = super::parse_generation(&text);
        parsed.ok_or_else(|| D::Error::custom(format!("{text:?} is not a valid era.counter")))
    }
}

/// The same where there may be none.
pub mod optional_generation {
    use longspan_proto::ids::Generation;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(g: &Option<Generation>, s: S) -> Result<S::Ok, S::Error> {
        match g {
            Some(g) => s.collect_str(g),
            None => s.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Generation>, D::Error> {
        let Some(text) = Option::<String>::deserialize(d)? else {
            return Ok(None);
        };
        let parsed = super::parse_generation(&text).map(Some);
        parsed.ok_or_else(|| D::Error::custom(format!("{text:?} is not a valid era.counter")))
    }
}

pub mod hex_u64 {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(number: &u64, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(&format_args!("{number:016x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<u64, D::Error> {
        let text = String::deserialize(d)?;
        u64::from_str_radix(&text, 16).map_err(D::Error::custom)
    }
}

pub mod hex {
    use longspan_proto::ids::BootId;
    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(boot: &BootId, s: S) -> Result<S::Ok, S::Error> {
        super::hex_u64::serialize(&boot.0, s)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<BootId, D::Error> {
        super::hex_u64::deserialize(d).map(BootId)
    }
}

pub mod role {
    use longspan_proto::wire::Role;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(role: &Role, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(super::role_name(*role))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Role, D::Error> {
        match &*String::deserialize(d)? {
            "relay" => Ok(Role::Relay),
            "edge" => Ok(Role::Edge),
            other => Err(D::Error::custom(format!("{other:?} is not a valid role"))),
        }
    }
}
