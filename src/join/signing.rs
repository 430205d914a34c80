//! Certificates that somebody signs elsewhere: `longspan join --csr FILE` writes a request for one.

use std::path::Path;

use longspan_command::{Failure, Outcome, Role};
use longspan_files::Readers;
use longspan_tls::{Role as CertifiedRole, authority};

use super::{
    Node,
    files::{CERTIFICATE, Folder},
};

/// Writes the request, and says what is to be done with it.
pub fn request(file: &Path, node: &Node, folder: &Folder) -> Outcome {
    let role = match node.role {
        Role::Relay => CertifiedRole::Relay,
        Role::Edge => CertifiedRole::Edge,
        Role::Controller => CertifiedRole::Controller,
    };
    let request = authority::request(&folder.key()?, &[node.id.to_string()], role);
    let request = request.map_err(Failure::failed)?;
    longspan_files::replace(file, request.as_bytes(), Readers::Usual)
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))?;
    eprintln!(
        "longspan: have {} signed with the names and key usages that it requests, save the certificate as {}, \
         then run the same command again",
        file.display(),
        folder.file(CERTIFICATE).display()
    );
    Ok(())
}
