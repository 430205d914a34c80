//! Reads PEM files (RFC 7468), and names the cause if one is unusable.

use std::{fs, path::Path};

use longspan_proto::text;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject},
};

use super::Error;

/// The PEM data of a file with at least one certificate. `what` names its content in errors.
pub fn read_certificates(what: &'static str, path: &Path) -> Result<Vec<u8>, Error> {
    read(what, path, |pem| {
        // All are checked: a damaged one must not be missing from the chain.
        let mut found = CertificateDer::pem_slice_iter(pem);
        found.next().unwrap_or(Err(pem::Error::NoItemsFound))?;
        found.try_for_each(|certificate| certificate.map(drop))
    })
}

/// The PEM data of a file with a private key.
pub fn read_key(path: &Path) -> Result<Vec<u8>, Error> {
    read("private key", path, |pem| {
        PrivateKeyDer::from_pem_slice(pem).map(drop)
    })
}

fn read(
    what: &'static str,
    path: &Path,
    check: impl Fn(&[u8]) -> Result<(), pem::Error>,
) -> Result<Vec<u8>, Error> {
    let bytes = fs::read(path).map_err(|source| Error::Read {
        what,
        path: path.to_owned(),
        source,
    })?;
    let unusable = |why| Error::File {
        what,
        path: path.to_owned(),
        why,
    };
    let text = text::decode_pem(&bytes);
    // DER begins with an ASN.1 SEQUENCE.
    let is_der = bytes.starts_with(&[0x30]) && !text.as_ref().is_ok_and(|t| t.contains("-----"));
    if is_der {
        let why = "it is DER or PKCS #12, not PEM; convert it with openssl";
        return Err(unusable(why.to_owned()));
    }
    let text = text.map_err(|error| unusable(error.to_string()))?;
    let pem = format!("{}\n", text.trim_end());
    match check(pem.as_bytes()) {
        Ok(()) => Ok(pem.into_bytes()),
        Err(pem::Error::NoItemsFound) => Err(unusable(format!("it contains {}", content(&pem)))),
        Err(error) => Err(unusable(explain(&error))),
    }
}

/// What a file contains instead.
fn content(pem: &str) -> String {
    let label = |line: &str| {
        let label = line.strip_prefix("-----BEGIN ")?.strip_suffix("-----")?;
        Some(label.to_owned())
    };
    match pem.lines().find_map(label) {
        Some(label) if label.starts_with("ENCRYPTED") => {
            "an encrypted key; decrypt it with `openssl pkey`".to_owned()
        }
        Some(label) => format!("only {label}"),
        None => "no -----BEGIN …----- line".to_owned(),
    }
}

pub(super) fn explain(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { end_marker } => {
            let label = String::from_utf8_lossy(end_marker);
            format!("the line -----END {label}----- is missing")
        }
        pem::Error::IllegalSectionStart { line } => {
            format!("invalid PEM: {:?}", String::from_utf8_lossy(line))
        }
        pem::Error::Base64Decode(_) => "its base64 is corrupt; copy the file again".to_owned(),
        pem::Error::NoItemsFound => "it is empty".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The parser checks only base64, so these need not be certificates.
    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAEC\nAwQF\n-----END CERTIFICATE-----\n";
    const TWO: &str = "-----BEGIN CERTIFICATE-----\nBgcI\n-----END CERTIFICATE-----\n";

    fn read(content: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.pem");
        fs::write(&file, content).unwrap();
        let pem = read_certificates("certificate", &file).map_err(|error| error.to_string())?;
        let found = CertificateDer::pem_slice_iter(&pem);
        Ok(found.map(|der| der.unwrap().to_vec()).collect())
    }

    #[test]
    fn a_chain_is_whole_however_it_was_saved() {
        let chain = format!("{ONE}{TWO}");
        let whole = vec![vec![0, 1, 2, 3, 4, 5], vec![6, 7, 8]];
        let utf16 = format!("\u{feff}{chain}").replace('\n', "\r\n");
        let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&utf16), Ok(whole.clone()));
        for form in [
            chain.clone(),
            chain.replace('\n', "\r\n"),
            chain.trim_end().to_owned(),
            format!("\u{feff}{chain}"),
            format!("subject=CN = n\n{chain}"),
        ] {
            assert_eq!(read(form.as_bytes()), Ok(whole.clone()), "{form:?}");
        }
    }

    #[test]
    fn what_is_no_certificate_is_told_with_its_file() {
        let cut = format!("{ONE}{}", &TWO[..40]);
        let joined = format!("{}{TWO}", ONE.trim_end());
        let indented = format!("{ONE}  {TWO}");
        for (content, why) in [
            (&b""[..], "it contains no -----BEGIN"),
            (
                b"-----BEGIN PRIVATE KEY-----\nAAEC\n-----END PRIVATE KEY-----\n",
                "it contains only PRIVATE KEY",
            ),
            (&[0x30, 0x82, 0x01, 0xff], "it is DER"),
            (&[0x30, 0x77, 0x02, 0x01], "it is DER"),
            (joined.as_bytes(), "line 4: -----BEGIN must be at the start"),
            (
                indented.as_bytes(),
                "line 5: -----BEGIN must be at the start",
            ),
            (cut.as_bytes(), "END CERTIFICATE----- is missing"),
            (
                &ONE.replace("AAEC", "AA!C").into_bytes(),
                "base64 is corrupt",
            ),
        ] {
            let error = read(content).unwrap_err();
            assert!(error.contains(why) && error.contains("node.pem"), "{error}");
            assert_eq!(error.lines().count(), 1);
        }
    }
}
