//! Errors about an identity that name its files.

use std::fmt;

use super::{Error, Identity};

impl Identity {
    /// The certificate cannot be used, because of `why`.
    pub(crate) fn unusable(&self, why: &dyn fmt::Display) -> Error {
        self.locate(Error::Parse {
            what: "certificate",
            why: why.to_string(),
        })
    }

    /// Adds the file to an error about its content.
    pub(crate) fn locate(&self, error: Error) -> Error {
        let Identity::Files { ca, cert, key } = self else {
            return error;
        };
        let (what, path, why) = match error {
            Error::Name { node, why } => (
                "certificate",
                cert,
                format!("it is not valid for node {node}: {why}"),
            ),
            Error::Parse { what, why } if what.starts_with("CA") => (what, ca, why),
            Error::Parse { what, why } if what.ends_with("key") => (
                "certificate",
                cert,
                format!("{why}; its key is {}", key.display()),
            ),
            Error::Parse { what, why } => (what, cert, why),
            error => return error,
        };
        Error::File {
            what,
            path: path.clone(),
            why,
        }
    }
}
