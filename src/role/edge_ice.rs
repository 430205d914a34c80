//! The operator's own ICE servers, from `[webrtc]`.

use longspan_command::{Failure, Outcome};
use longspan_edge::{ExternalServers, TurnAuth};

use crate::config;

pub fn ice_servers(config: &config::WebRtc) -> Outcome<ExternalServers> {
    let config = config.clone();
    let has_turn = config.ice_servers.iter().any(|url| url.starts_with("turn"));
    let auth = match (
        config.ice_secret,
        config.ice_username,
        config.ice_credential,
    ) {
        (None, None, None) if !has_turn => None,
        (Some(secret), None, None) => Some(TurnAuth::SharedSecret(secret)),
        (None, Some(username), Some(credential)) => {
            // They are sent in a header.
            let mut characters = username.chars().chain(credential.chars());
            if !characters.all(|character| matches!(character, ' '..='~')) {
                return Err(Failure::usage(
                    "webrtc.ice_username and webrtc.ice_credential must be printable ASCII",
                ));
            }
            Some(TurnAuth::Static {
                username,
                credential,
            })
        }
        _ => {
            return Err(Failure::usage(
                "the TURN servers in webrtc.ice_servers need either webrtc.ice_secret, or webrtc.ice_username and \
                 webrtc.ice_credential",
            ));
        }
    };
    Ok(ExternalServers {
        urls: config.ice_servers,
        auth,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turn_servers_need_one_kind_of_credentials() {
        let is_valid = |url: &str, rest: &str| {
            let config = toml::from_str(&format!("ice_servers = [{url:?}]\n{rest}"));
            ice_servers(&config.unwrap()).is_ok()
        };
        let (secret, user) = ("ice_secret = 's'\n", "ice_username = 'u'\n");
        let both = format!("{user}ice_credential = 'p'\n");
        assert!(is_valid("stun:a", "") && is_valid("turn:a", secret) && is_valid("turn:a", &both));
        for invalid in [
            "",
            user,
            &format!("{secret}{both}"),
            &both.replace('p', "é"),
        ] {
            assert!(!is_valid("turns:a", invalid), "{invalid}");
        }
    }
}
