//! Which CAs a client trusts.

use std::{fmt::Display, fs, io, path::Path, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, pem::PemObject},
};

/// Trusts the system's CAs, and fails if there are none. It blocks while it reads them.
pub fn system() -> io::Result<Arc<ClientConfig>> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let summary = "no CA certificates found (install ca-certificates)".to_owned();
        let errors = found.errors.iter();
        let why = errors.fold(summary, |why, error| format!("{why}; {error}"));
        return Err(io::Error::other(why));
    }
    config(roots)
}

/// Trusts the CAs in a PEM file, and with `and_system` those of the system.
pub fn trusting(file: &Path, and_system: bool) -> io::Result<Arc<ClientConfig>> {
    let invalid = |why: &dyn Display| {
        let file = file.display();
        io::Error::other(format!("cannot use the CA certificate {file}: {why}"))
    };
    let content = fs::read(file).map_err(|why| invalid(&why))?;
    let text = longspan_proto::text::decode_pem(&content).map_err(|why| invalid(&why))?;
    let mut roots = parse(&text).map_err(|why| invalid(&why))?;
    if and_system {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    config(roots)
}

fn parse(text: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for ca in CertificateDer::pem_slice_iter(text.as_bytes()) {
        let ca = ca.map_err(|why| why.to_string())?;
        roots.add(ca).map_err(|why| why.to_string())?;
    }
    match roots.is_empty() {
        true => Err("it contains no PEM certificate".into()),
        false => Ok(roots),
    }
}

fn config(roots: RootCertStore) -> io::Result<Arc<ClientConfig>> {
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}
