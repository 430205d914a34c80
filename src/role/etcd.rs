//! What opens an operator's etcd: reads the files that its configuration names.

use std::{fs, io, path::Path, sync::Arc};

use longspan_controller::{Access, EtcdConfig, Pem};
use longspan_proto::text;
use longspan_relay::tls::{read_certificates, read_key};
use longspan_tls::Certificate;

use crate::config;

/// Converts the configuration. Its files are read when the store is opened, and again whenever a call fails.
pub fn convert(etcd: config::Etcd) -> EtcdConfig {
    EtcdConfig {
        endpoints: etcd.endpoints.clone(),
        prefix: etcd.prefix.clone(),
        compact: etcd.compact,
        access: Arc::new(move || access(&etcd)),
    }
}

fn access(etcd: &config::Etcd) -> Result<Access, String> {
    Ok(Access {
        ca: etcd
            .ca
            .as_deref()
            .map(|file| pem("etcd CA certificate", file))
            .transpose()?,
        identity: identity(etcd)?,
        user: user(etcd)?,
    })
}

fn pem(what: &'static str, file: &Path) -> Result<Pem, String> {
    let text = read_certificates(what, file).map_err(|error| error.to_string())?;
    Ok(Pem {
        text: String::from_utf8_lossy(&text).into_owned(),
        file: file.to_owned(),
    })
}

fn identity(etcd: &config::Etcd) -> Result<Option<(Pem, String)>, String> {
    let (cert, key) = match (&etcd.cert, &etcd.key) {
        (None, None) => return Ok(None),
        (Some(cert), Some(key)) => (cert, key),
        (Some(_), None) => return Err("store.cert is set, but not store.key".to_owned()),
        (None, Some(_)) => return Err("store.key is set, but not store.cert".to_owned()),
    };
    let chain = pem("etcd client certificate", cert)?;
    let private = read_key(key).map_err(|error| error.to_string())?;
    Certificate::new(chain.text.as_bytes(), &private).map_err(|why| {
        let (cert, key) = (cert.display(), key.display());
        format!("the certificate {cert} does not match the key {key}: {why}")
    })?;
    Ok(Some((
        chain,
        String::from_utf8_lossy(&private).into_owned(),
    )))
}

fn user(etcd: &config::Etcd) -> Result<Option<(String, String)>, String> {
    let password = match (&etcd.password, &etcd.password_file) {
        (Some(_), Some(_)) => {
            return Err("set store.password or store.password_file, not both".to_owned());
        }
        (Some(password), None) => Some(password.clone()),
        (None, Some(file)) => Some(password(file)?),
        (None, None) => None,
    };
    match (&etcd.user, password) {
        (None, None) => Ok(None),
        (Some(user), Some(password)) => Ok(Some((user.clone(), password))),
        (Some(_), None) => {
            Err("store.user is set, but neither store.password_file nor store.password".to_owned())
        }
        (None, Some(_)) => Err("an etcd password is set, but not store.user".to_owned()),
    }
}

/// Everything in the file but the end of its line: blanks may be part of a password.
fn password(file: &Path) -> Result<String, String> {
    let text = fs::read(file).and_then(|bytes| text::decode(&bytes).map_err(io::Error::from));
    let text = text.map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    match text.trim_end_matches('\n') {
        "" => Err(format!(
            "{} is empty; write the password into it",
            file.display()
        )),
        password if password.contains('\n') => Err(format!(
            "{} contains several lines; keep only the password",
            file.display()
        )),
        password => Ok(password.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_open_an_etcd_is_told() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name: &str, content: &str| {
            let path = folder.path().join(name);
            fs::write(&path, content).expect("written");
            path.display().to_string()
        };
        let right = file("password", " pass word \r\n");
        let (none, two) = (file("none", "\n"), file("two", "user\npassword\n"));
        let read = |settings: &str| {
            let text = format!("endpoints = [\"http://127.0.0.1:2379\"]\n{settings}");
            access(&toml::from_str(&text).expect("settings"))
        };
        let opened = read(&format!("user = \"ann\"\npassword_file = \"{right}\""));
        let user = opened.ok().and_then(|access| access.user);
        assert_eq!(user, Some(("ann".to_owned(), " pass word ".to_owned())));
        for (settings, why) in [
            ("user = \"ann\"".to_owned(), "neither store.password_file"),
            ("password = \"secret\"".to_owned(), "not store.user"),
            (
                format!("password = \"secret\"\npassword_file = \"{right}\""),
                "not both",
            ),
            (
                format!("user = \"ann\"\npassword_file = \"{none}\""),
                "none is empty",
            ),
            (
                format!("user = \"ann\"\npassword_file = \"{two}\""),
                "two contains several lines",
            ),
            (
                "user = \"ann\"\npassword_file = \"/no/such/file\"".to_owned(),
                "/no/such/file",
            ),
            (format!("ca = \"{right}\""), "invalid etcd CA certificate"),
            (format!("cert = \"{right}\""), "not store.key"),
            (format!("key = \"{right}\""), "not store.cert"),
        ] {
            let told = read(&settings).err().unwrap_or_default();
            assert!(told.contains(why), "{settings}: {told}");
        }
    }
}
