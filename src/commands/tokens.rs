//! `longspan token …`: join tokens.

use clap::{Subcommand, ValueEnum};
use longspan_api::{
    CredentialState, JoinToken, JoinTokenRequest, NewJoinToken, RevokeRequest, Revoked, Role,
};
use longspan_command::{Context, Format, Outcome, http::escape, output, table};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::overrides::Owner;

/// Join tokens.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create a join token and print the command to run on the new machine
    Create {
        /// Role of the new machine
        #[arg(long, value_enum)]
        role: Kind,
        /// Location of the new machine: a cloud region, a city (frankfurt, cn-shanghai), or any name with
        /// --country and --at
        #[arg(long)]
        region: String,
        /// Country of a custom region (ISO 3166-1), such as SG
        #[arg(long, requires = "at")]
        country: Option<String>,
        /// Coordinates of a custom region in degrees, such as 1.35,103.82
        #[arg(long, value_name = "LAT,LON", requires = "country", value_parser = coordinates, allow_hyphen_values = true)]
        at: Option<(f64, f64)>,
        /// Expire after this time, such as 10m or 1h
        #[arg(long, default_value = "1h", value_parser = output::duration)]
        ttl: std::time::Duration,
        /// Number of machines that can use the token
        #[arg(long, default_value_t = 1)]
        uses: u32,
        /// Remove the edges that join with it from the node list when they are gone, as for autoscaling
        #[arg(long)]
        ephemeral: bool,
        /// How long an ephemeral edge is down before it is removed [default: 10m]
        #[arg(long, value_name = "TIME", requires = "ephemeral", value_parser = output::duration)]
        remove_after: Option<std::time::Duration>,
        /// Confine the edge to this tenant, for a machine on a school's premises: it is on no public list and holds no secrets
        #[arg(long)]
        tenant: Option<String>,
        /// Send the tenant's users from this public address or CIDR block to the edge; repeatable
        #[arg(long, value_name = "CIDR", requires = "tenant")]
        serves: Vec<String>,
        #[command(flatten)]
        owner: Owner,
    },
    /// List join tokens and the nodes that used them
    Ls,
    /// Revoke a join token; machines that have joined with it are not affected
    Revoke {
        /// The ID, as listed by `longspan token ls`
        id: String,
        #[command(flatten)]
        owner: Owner,
    },
}

/// The role on the command line.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Kind {
    /// Forwards media between nodes
    Relay,
    /// Serves users
    Edge,
    /// An additional controller
    Controller,
}

fn coordinates(text: &str) -> Result<(f64, f64), String> {
    let (lat, lon) = text
        .split_once(',')
        .ok_or("expected LAT,LON, such as 1.35,103.82")?;
    Ok((output::number(lat.trim())?, output::number(lon.trim())?))
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        Verb::Create {
            role,
            region,
            country,
            at,
            ttl,
            uses,
            ephemeral,
            remove_after,
            tenant,
            serves,
            owner,
        } => {
            let role = match role {
                Kind::Relay => Role::Relay,
                Kind::Edge => Role::Edge,
                Kind::Controller => Role::Controller,
            };
            let body = JoinTokenRequest {
                role,
                region,
                country,
                city: None,
                lat: at.map(|(lat, _)| lat),
                lon: at.map(|(_, lon)| lon),
                ttl_s: Some(ttl.as_secs_f64()),
                uses: Some(uses),
                ephemeral: ephemeral.then_some(true),
                remove_after_s: remove_after.map(|after| after.as_secs_f64()),
                tenant,
                serves,
                owner: owner.name(),
            };
            let mut json = api.send("/join-tokens", &body).await?;
            let NewJoinToken {
                controller,
                token,
                place,
                ..
            } = output::decode(&json)?;
            let command = format!("longspan join {controller} --token {token}");
            if context.format == Format::Json {
                json["command"] = command.into();
                return output::json(&json);
            }
            let location = [&place.city, &place.country].into_iter();
            eprintln!(
                "longspan: run this on the new machine within {} (region {}: {}):",
                output::short_duration(ttl.as_millis() as u64),
                place.region,
                output::join(location.filter(|it| !it.is_empty()), ", ")
            );
            output::print(&format!("{command}\n"))
        }
        Verb::Ls => {
            let expires = |token: &JoinToken| output::utc_time(token.ends_ms);
            let json = with_expiry(api.read("/join-tokens").await?, expires)?;
            output::show(context.format, &json, |tokens: Vec<JoinToken>| {
                table! { token in &tokens;
                    "ID" => token.id,
                    "STATE" => state(&token.state),
                    "ROLE" => token.role,
                    "REGION" => token.region,
                    "USES LEFT" => token.uses_left,
                    "EXPIRES" => expires(token),
                    "USED BY" => token.used_by,
                    "TENANT" => token.tenant,
                }
            })
        }
        Verb::Revoke { id, owner } => revoke(context, "/join-tokens", &id, &owner).await,
    }
}

/// Revokes a join token or a stream key.
pub async fn revoke(context: &Context, collection: &str, id: &str, owner: &Owner) -> Outcome {
    let path = format!("{collection}/{}/revoke", escape(id));
    let owner = owner.name();
    let json = context.api()?.send(&path, &RevokeRequest { owner }).await?;
    output::show(context.format, &json, |Revoked { id, .. }| {
        format!("{id}: revoked\n")
    })
}

/// Adds `ends`, which `-o json` has beside the controller's fields.
pub fn with_expiry<T: DeserializeOwned>(
    mut items: Vec<Value>,
    expires: impl Fn(&T) -> String,
) -> Outcome<Value> {
    for item in &mut items {
        item["ends"] = expires(&output::decode(item)?).into();
    }
    Ok(items.into())
}

pub fn state(state: &CredentialState) -> &str {
    match state {
        CredentialState::Active => "active",
        CredentialState::Expired => "expired",
        other => other.as_str(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinates_are_read_as_they_are_typed() {
        assert_eq!(coordinates("1.35, 103.82"), Ok((1.35, 103.82)));
        assert_eq!(coordinates("-23.55,-46.63"), Ok((-23.55, -46.63)));
        for text in ["", "1.35", "1.35;103", "north,south"] {
            assert!(coordinates(text).is_err(), "{text}");
        }
    }
}
