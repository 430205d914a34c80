//! `longspan token …`: with which machines join.

use clap::{Subcommand, ValueEnum};
use longspan_command::{Context, Format, Outcome, http::escape, output};
use longspan_proto::join_token::Role;
use serde_json::{Value, json};

/// Join tokens.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Makes a token and prints the command for the new machine
    Create {
        /// What the machine becomes
        #[arg(long, value_enum)]
        role: Kind,
        /// Where it stands: a region as your cloud names it, a city (frankfurt, cn-shanghai), or any name with
        /// --country and --at
        #[arg(long)]
        region: String,
        /// ISO 3166-1, such as SG; for a region that is not known
        #[arg(long, requires = "at")]
        country: Option<String>,
        /// Its coordinates in degrees, such as 1.35,103.82; for a region that is not known
        #[arg(long, value_name = "LAT,LON", requires = "country", value_parser = coordinates, allow_hyphen_values = true)]
        at: Option<(f64, f64)>,
        /// How long it opens, such as 10m or 1h
        #[arg(long, default_value = "1h", value_parser = output::duration)]
        ttl: std::time::Duration,
        /// How many machines may use it
        #[arg(long, default_value_t = 1)]
        uses: u32,
    },
    /// Tokens and who used them; never their secrets
    Ls,
    /// Takes a token back; machines that joined with it stay
    Revoke {
        /// As `longspan token ls` prints it
        id: String,
    },
}

/// As it is typed.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Kind {
    /// A backbone node
    Relay,
    /// A node near users
    Edge,
    /// Another controller
    Controller,
}

fn coordinates(text: &str) -> Result<(f64, f64), String> {
    let (lat, lon) = text
        .split_once(',')
        .ok_or("write it as LAT,LON, such as 1.35,103.82")?;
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
        } => {
            let role = match role {
                Kind::Relay => Role::Relay,
                Kind::Edge => Role::Edge,
                Kind::Controller => Role::Controller,
            };
            let mut body = json!({
                "role": role,
                "region": region,
                "ttl_s": ttl.as_secs_f64(),
                "uses": uses,
                "owner": std::env::var("USER").ok(),
            });
            if let (Some(country), Some((lat, lon))) = (country, at) {
                body["country"] = country.into();
                body["lat"] = lat.into();
                body["lon"] = lon.into();
            }
            let mut answer = api.post("/join-tokens", &body).await?;
            let text = |field: &str| answer[field].as_str().unwrap_or_default().to_owned();
            let command = format!(
                "longspan join {} --token {}",
                text("controller"),
                text("token")
            );
            match context.format {
                Format::Json => {
                    answer["command"] = command.into();
                    output::json(&answer)
                }
                Format::Table => {
                    let place = &answer["place"];
                    eprintln!(
                        "longspan: run this on the new machine within {} (region {}: {}, {}):",
                        output::short_duration(ttl.as_millis() as u64),
                        region,
                        place["city"]
                            .as_str()
                            .filter(|city| !city.is_empty())
                            .unwrap_or("its place"),
                        place["country"].as_str().unwrap_or_default()
                    );
                    output::print(&format!("{command}\n"))
                }
            }
        }
        Verb::Ls => {
            let tokens = output::items(api.get("/join-tokens").await?);
            let tokens: Vec<Value> = tokens
                .into_iter()
                .map(|mut token| {
                    let ends = token["ends_ms"].as_u64().unwrap_or_default();
                    token["ends"] = output::utc_time(ends).into();
                    token
                })
                .collect();
            let columns = [
                ("ID", "/id"),
                ("STATE", "/state"),
                ("ROLE", "/role"),
                ("REGION", "/region"),
                ("USES LEFT", "/uses_left"),
                ("ENDS", "/ends"),
                ("USED BY", "/used_by"),
            ];
            output::list(context.format, &tokens, &columns)
        }
        Verb::Revoke { id } => {
            let path = format!("/join-tokens/{}/revoke", escape(&id));
            let answer = api.post(&path, &json!({})).await?;
            match context.format {
                Format::Json => output::json(&answer),
                Format::Table => output::print(&format!("{id} opens nothing any more\n")),
            }
        }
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
