//! Errors of commands: one line on stderr, and an exit code for scripts.

use std::{fmt, process::ExitCode};

/// The kind of an error, which decides the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The command was valid but failed.
    Failed,
    /// The command line or a configuration is invalid.
    Usage,
    /// Something that was named does not exist.
    NotFound,
    /// Forbidden by policy, permissions or a safety check.
    Refused,
    /// Some nodes have not confirmed a change that is stored, or their part of an answer.
    Unconfirmed,
}

/// An error with a message of one line: what failed, why, and what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Decides the exit code.
    pub kind: Kind,
    message: String,
}

/// The result of a command.
pub type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    /// Exit code 1.
    pub fn failed(message: impl fmt::Display) -> Failure {
        Failure::new(Kind::Failed, message)
    }

    /// Exit code 2.
    pub fn usage(message: impl fmt::Display) -> Failure {
        Failure::new(Kind::Usage, message)
    }

    /// Exit code 3.
    pub fn not_found(message: impl fmt::Display) -> Failure {
        Failure::new(Kind::NotFound, message)
    }

    /// Exit code 4.
    pub fn refused(message: impl fmt::Display) -> Failure {
        Failure::new(Kind::Refused, message)
    }

    /// Exit code 5.
    pub fn unconfirmed(message: impl fmt::Display) -> Failure {
        Failure::new(Kind::Unconfirmed, message)
    }

    fn new(kind: Kind, message: impl fmt::Display) -> Failure {
        let message = message.to_string();
        let lines: Vec<&str> = message
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .collect();
        Failure {
            kind,
            message: lines.join("; "),
        }
    }

    /// The exit code of the program.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self.kind {
            Kind::Failed => 1,
            Kind::Usage => 2,
            Kind::NotFound => 3,
            Kind::Refused => 4,
            Kind::Unconfirmed => 5,
        })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The most similar name in `known`, if it is similar enough for a typing error.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // Jaro–Winkler similarity suits typing errors: swapped and doubled letters, a wrong ending.
    const NEAR: f64 = 0.7;
    known
        .into_iter()
        .map(|known| (strsim::jaro_winkler(name, known), known))
        .filter(|(likeness, _)| *likeness >= NEAR)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, known)| known)
}

/// ` (did you mean …?)`, or nothing.
pub fn hint<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(name, known).map_or_else(String::new, |near| format!(" (did you mean {near}?)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_one_line() {
        let failure = Failure::failed("one\n\n  two\n");
        assert_eq!(failure.to_string(), "one; two");
    }

    #[test]
    fn similar_names_are_suggested() {
        let known = ["cn-beijing", "cn-shanghai", "hk"];
        assert_eq!(nearest("cn-bejing", known), Some("cn-beijing"));
        assert_eq!(nearest("xyzzy", known), None);
        assert_eq!(hint("kh", ["hq"]), "");
    }
}
