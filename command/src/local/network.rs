//! The emulated network as the command line describes it: a matrix of round-trip times and a profile.

use std::path::Path;

use longspan_lab::{matrix::Matrix, wan::Profile, world::Everywhere};

use crate::{
    failure::{Failure, Outcome, hint},
    text_file,
};

/// Reads a matrix of round-trip times, or returns the bundled one. `option` is the name of the option, for
/// errors.
pub fn matrix(option: &str, file: Option<&Path>) -> Outcome<Matrix> {
    let Some(file) = file else {
        return Ok(Matrix::bundled());
    };
    let text = text_file::read(file).map_err(|error| {
        Failure::usage(format!("cannot read {option} {}: {error}", file.display()))
    })?;
    Matrix::with_rtt(&text)
        .map_err(|error| Failure::usage(format!("{option} {}: {error}", file.display())))
}

/// Parses the value of `--profile`: a name or a file.
pub fn everywhere(text: &str) -> Outcome<Everywhere> {
    everywhere_for("--profile", text)
}

/// Parses a profile's name or file. `option` is the name of the option, for errors.
pub fn everywhere_for(option: &str, text: &str) -> Outcome<Everywhere> {
    if let Some(profile) = profile_file(option, text)? {
        return Ok(Everywhere::Same(profile));
    }
    Everywhere::named(text).map_err(|error| {
        let hint = hint(text, Profile::NAMES);
        Failure::usage(format!(
            "{option}: {error}{hint}, or a file ending in .toml"
        ))
    })
}

/// Reads a profile if `text` is the path of a TOML file.
pub fn profile_file(option: &str, text: &str) -> Outcome<Option<Profile>> {
    if !text.ends_with(".toml") && !text.contains('/') {
        return Ok(None);
    }
    let failed = |why: &dyn std::fmt::Display| Failure::usage(format!("{option} {text}: {why}"));
    let content = text_file::read(Path::new(text)).map_err(|error| failed(&error))?;
    let profile = Profile::parse(&content).map_err(|error| failed(&error))?;
    Ok(Some(profile))
}
