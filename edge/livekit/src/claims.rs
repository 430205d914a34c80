//! The claims of a token that only this protocol uses, and what a refreshed token holds. Pure.
//!
//! They are read before the token is verified, because it alone names the room.

use std::collections::HashMap;

use livekit_protocol::{RoomConfiguration, TrackSource, participant_info::Kind};
use longspan_access::auth::{Denied, MAX_TOKEN};
use longspan_proto::ids::{NodeId, Room};
use serde::{Deserialize, Serialize};

use crate::{Refusal, participant::Profile};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Claims {
    metadata: Option<String>,
    attributes: Option<HashMap<String, Option<String>>>,
    kind: Option<serde_json::Value>,
    video: Option<Grants>,
    room_config: Option<serde_json::Value>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct Grants {
    room: Option<String>,
    can_subscribe: Option<bool>,
    can_update_own_metadata: Option<bool>,
    can_publish_sources: Option<Vec<String>>,
}

/// What a client presents: its application's token, or a refreshed one, which is this in encrypted JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Ticket {
    /// The application's token.
    pub token: String,
    /// When the session began, in Unix seconds.
    pub began: Option<u64>,
    /// The edge that has the session.
    pub edge: Option<NodeId>,
    /// The [changes](Profile::changes_from) of its profile, if that is no longer the token's.
    pub profile: Option<Profile>,
}

/// A token's room, its profile without the name and `hidden`, and its settings for a new room.
pub(crate) fn read(token: &str) -> Result<(Room, Profile, Option<RoomConfiguration>), Refusal> {
    if token.len() > MAX_TOKEN {
        return Err(Denied::Invalid(format!("it has more than {MAX_TOKEN} bytes")).into());
    }
    let claims: Claims = jsonwebtoken::dangerous::insecure_decode_claims(token)
        .map_err(|why| Denied::Invalid(format!("it cannot be parsed ({why})")))?;
    let config = claims
        .room_config
        .map(read_config)
        .transpose()?
        .filter(|it| *it != RoomConfiguration::default());
    let video = claims.video.unwrap_or_default();
    let room = video
        .room
        .ok_or_else(|| Denied::Forbidden("it names no room in video.room".to_owned()))?;
    // A misspelt source must not leave the list empty, which allows all.
    let source = |name: &String| {
        TrackSource::from_str_name(&name.to_uppercase())
            .unwrap_or_default()
            .into()
    };
    let attributes = claims.attributes.into_iter().flatten();
    // `Ingress` stands for the users of other protocols.
    let kind = (claims.kind.as_ref())
        .and_then(|name| Kind::from_str_name(&name.as_str()?.to_uppercase()))
        .filter(|kind| *kind != Kind::Ingress);
    let profile = Profile {
        kind: kind.unwrap_or_default().into(),
        metadata: claims.metadata.unwrap_or_default(),
        attributes: attributes
            .filter_map(|(key, value)| Some((key, value?)))
            .collect(),
        can_subscribe: video.can_subscribe != Some(false),
        can_update_metadata: video.can_update_own_metadata == Some(true),
        sources: video
            .can_publish_sources
            .iter()
            .flatten()
            .map(source)
            .collect(),
        ..Profile::default()
    };
    Ok((
        Room::titled(&room).map_err(|why| Refusal::Invalid(why.to_string()))?,
        profile,
        config,
    ))
}

/// Only the fields that have an effect.
fn read_config(mut json: serde_json::Value) -> Result<RoomConfiguration, Refusal> {
    const READ: [&str; 6] = [
        "agents",
        "departuretimeout",
        "egress",
        "emptytimeout",
        "maxparticipants",
        "metadata",
    ];
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|name, value| {
            !value.is_null() && READ.contains(&&*name.replace('_', "").to_lowercase())
        });
    }
    let invalid = |why: String| Refusal::Invalid(format!("the token's roomConfig {why}"));
    let config: RoomConfiguration =
        serde_json::from_value(json).map_err(|why| invalid(format!("cannot be parsed ({why})")))?;
    match config.egress {
        Some(_) => Err(invalid(
            "asks for automatic Egress, which Longspan does not support; use a recording policy"
                .to_owned(),
        )),
        None => Ok(config),
    }
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{EncodingKey, Header};
    use serde_json::{Value, json};

    use super::*;

    fn profile(mut claims: Value) -> Profile {
        claims["video"] = json!({"room": "math"});
        let token = jsonwebtoken::encode(
            &Header::default(),
            &claims,
            &EncodingKey::from_secret(&[7; 32]).unwrap(),
        );
        read(&token.unwrap()).unwrap().1
    }

    #[test]
    fn a_null_attribute_is_absent() {
        let profile = profile(json!({"attributes": {"role": null, "seat": "1"}}));
        assert_eq!(profile.attributes, [("seat".into(), "1".into())].into());
    }

    #[test]
    fn the_kind_is_the_tokens_if_a_session_can_have_it() {
        assert_eq!(
            profile(json!({"kind": "agent"})).kind,
            i32::from(Kind::Agent)
        );
        for other in [json!("ingress"), json!("robot"), json!(4), Value::Null] {
            assert_eq!(
                profile(json!({"kind": other})).kind,
                i32::from(Kind::Standard)
            );
        }
    }
}
