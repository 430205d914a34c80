//! Reads a database's URL and the files that it names, which the controllers do not have.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

use longspan_command::{Failure, Outcome, text_file};
use longspan_store::archive::ConnectionString;
use pem::{EncodeConfig, LineEnding, Pem};

/// The longest CA file, in bytes. With the URL it fits into a request.
const MAX_CA: usize = 12_000;

pub struct Url {
    /// With the contents of `sslcert` and `sslkey`, and without `ca_file`.
    pub text: String,
    /// The file that `sslrootcert` names.
    pub ca_file: Option<PathBuf>,
    /// It chooses the system's CAs, or no verification.
    pub needs_no_ca: bool,
}

impl Url {
    pub fn read(file: &Path) -> Outcome<Url> {
        let text = read_line(file).map_err(|why| unreadable(file, why))?;
        let mut options: ConnectionString = text.parse().map_err(Failure::failed)?;
        let (mut ca_file, mut has_files) = (None, false);
        for name in ["sslrootcert", "sslcert", "sslkey"] {
            match options.take(name) {
                Some(value) if value == "system" || value.contains("-----BEGIN") => {
                    options.set(name, value)
                }
                Some(file) if name == "sslrootcert" => {
                    (ca_file, has_files) = (Some(file.into()), true)
                }
                Some(file) => {
                    options.set(name, encode(&read_pem(file.as_ref())?));
                    has_files = true;
                }
                None => {}
            }
        }
        Ok(Url {
            text: if has_files { options.to_url() } else { text },
            ca_file,
            needs_no_ca: options.take("sslrootcert").is_some()
                || options.take("sslmode").as_deref() == Some("no-verify"),
        })
    }

    /// Of Amazon's bundle for all regions, which is too long, it keeps the CAs of the hosts' regions.
    pub fn read_ca(&self, file: &Path) -> Outcome<String> {
        let whole = text_file::read(file).map_err(|why| unreadable(file, why))?;
        if whole.len() <= MAX_CA {
            return Ok(whole);
        }
        let mut cas = read_pem(file)?;
        if encode(&cas).len() > MAX_CA {
            cas.retain(|ca| {
                rds_region(ca).is_some_and(|region| self.text.contains(&format!(".{region}.")))
            });
        }
        let why = format!(
            "it is longer than {MAX_CA} bytes; keep only the server's CA, or add the bundle to the controllers' \
             system CAs and use sslrootcert=system"
        );
        let cas = Some(encode(&cas)).filter(|cas| (1..=MAX_CA).contains(&cas.len()));
        cas.ok_or_else(|| unreadable(file, why))
    }
}

/// The region in a name such as "Amazon RDS eu-west-1 Root CA RSA2048 G1".
fn rds_region(ca: &Pem) -> Option<String> {
    let text = String::from_utf8_lossy(ca.contents());
    let (region, _) = text.split_once("Amazon RDS ")?.1.split_once(' ')?;
    Some(region.to_owned())
}

/// The sections of a PEM file, without the text between them.
fn read_pem(file: &Path) -> Outcome<Vec<Pem>> {
    let text = text_file::read(file).map_err(|why| unreadable(file, why))?;
    match pem::parse_many(text) {
        Ok(sections) if sections.is_empty() => Err(unreadable(file, "it is not in PEM")),
        Ok(sections) => Ok(sections),
        Err(why) => Err(unreadable(file, format!("invalid PEM: {why}"))),
    }
}

fn encode(sections: &[Pem]) -> String {
    let format = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let sections = sections.iter();
    sections.map(|it| pem::encode_config(it, format)).collect()
}

fn read_line(file: &Path) -> io::Result<String> {
    let text = match file == Path::new("-") {
        true => {
            let mut bytes = Vec::new();
            io::stdin().read_to_end(&mut bytes)?;
            longspan_proto::text::decode(&bytes)?
        }
        false => text_file::read(file)?,
    };
    // Providers show it as a command.
    let line = text.trim().trim_start_matches("psql ");
    let unquoted = |quote| line.strip_prefix(quote)?.strip_suffix(quote);
    match line.lines().count() {
        1 => Ok(unquoted('"').or(unquoted('\'')).unwrap_or(line).to_owned()),
        _ => Err(io::Error::other("it must have one line, with the URL")),
    }
}

fn unreadable(file: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot read {}: {why}", file.display()))
}
