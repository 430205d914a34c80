//! Where `longspan init` and `longspan join` keep the files of a node, and the controller that lives on this machine.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use toml::Table;

use crate::{
    failure::{Failure, Outcome},
    local::data_dir,
    role::Role,
    text_file,
};

/// The configuration in a node's folder.
pub const CONFIG: &str = "config.toml";

/// Where root's nodes have their folders.
const STATE: &str = "/var/lib/longspan";

/// A node's folder: as given, else `/var/lib/longspan/ROLE` for root, and below the user's state directory for others.
pub fn folder(given: Option<&Path>, role: Role) -> Outcome<PathBuf> {
    Ok(match given {
        Some(path) => path.to_owned(),
        None if rustix::process::geteuid().is_root() => Path::new(STATE).join(role.to_string()),
        None => data_dir::default()?.join(role.to_string()),
    })
}

/// How to start a node for good: by its systemd unit where the package installed one that reads this configuration.
pub fn start_command(role: Role, config: &Path) -> String {
    let unit = format!("longspan-{role}");
    let is_installed = ["/etc", "/usr/local/lib", "/usr/lib", "/lib"]
        .iter()
        .any(|at| {
            Path::new(at)
                .join(format!("systemd/system/{unit}.service"))
                .exists()
        });
    let serves = Path::new(STATE).join(role.to_string()).join(CONFIG) == config;
    match is_installed && serves && Path::new("/run/systemd/system").exists() {
        true => format!("systemctl enable --now {unit}"),
        false => format!("longspan {role} --config {}", config.display()),
    }
}

/// The controller of this machine, as operators' commands need it.
pub struct Controller {
    /// Its HTTP API.
    pub url: String,
    /// The operator's token.
    pub token: String,
    /// The certificate of its CA.
    pub ca: Option<PathBuf>,
    /// The file of users' keys.
    pub jwt_keys: Option<PathBuf>,
}

impl Controller {
    /// The one in that folder, if there is one.
    pub fn find(given: Option<&Path>) -> Outcome<Option<Controller>> {
        let folder = folder(given, Role::Controller)?;
        let file = folder.join(CONFIG);
        let failed = |why: &dyn std::fmt::Display| {
            Failure::failed(format!("cannot use {}: {why}", file.display()))
        };
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            // Operators who are not root have their own ways to a controller.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied
                ) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(failed(&error)),
        };
        let table: Table = text.parse().map_err(|error| failed(&error))?;
        let value = |section: &str, key: &str| table.get(section)?.get(key)?.as_str();
        let Some(token_file) = value("admin", "token_file") else {
            // Another node's folder.
            return Ok(None);
        };
        let http = value("controller", "http_listen").unwrap_or("127.0.0.1:7480");
        let token = text_file::token(&folder.join(token_file)).map_err(|error| failed(&error))?;
        Ok(Some(Controller {
            url: format!("http://{http}"),
            token,
            ca: value("tls", "ca").map(|file| folder.join(file)),
            jwt_keys: value("auth", "jwt_keys").map(|file| folder.join(file)),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_controller_of_a_folder_is_found() {
        let temp = tempfile::tempdir().expect("a folder");
        let find = || Controller::find(Some(temp.path())).expect("readable");
        assert!(find().is_none());
        let config = temp.path().join(CONFIG);
        fs::write(&config, "[node]\nid = \"sg-relay-1\"\n").expect("written");
        assert!(find().is_none());
        fs::write(temp.path().join("token"), "0123456789abcdef\n").expect("written");
        fs::write(
            &config,
            "[admin]\ntoken_file = \"token\"\n[auth]\njwt_keys = \"keys\"\n",
        )
        .expect("written");
        let found = find().expect("a controller");
        assert_eq!(found.url, "http://127.0.0.1:7480");
        assert_eq!(found.token, "0123456789abcdef");
        assert_eq!(found.jwt_keys, Some(temp.path().join("keys")));
    }
}
