//! Sets `LONGSPAN_VERSION`: the package's version, and the commit if it is known.

use std::{env, path::Path, process::Command};

/// `git archive` replaces this with the commit (see .gitattributes).
const ARCHIVED: &str = "$Format:%H$";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let version = env::var("CARGO_PKG_VERSION").expect("Cargo sets it");
    let archived = (!ARCHIVED.starts_with('$')).then(|| ARCHIVED.to_owned());
    let version = match checked_out().or(archived) {
        Some(commit) => format!("{version} ({commit:.8})"),
        None => version,
    };
    println!("cargo::rustc-env=LONGSPAN_VERSION={version}");
}

/// The commit of the checkout. Cargo runs this again when it changes, but not when the index or a file does.
fn checked_out() -> Option<String> {
    // An archive may have been unpacked inside another repository.
    if !Path::new(".git").exists() {
        return None;
    }
    let commit = git(&["rev-parse", "HEAD"])?;
    let branch = git(&["symbolic-ref", "-q", "HEAD"]);
    for name in ["HEAD"].into_iter().chain(branch.as_deref()) {
        let file = git(&["rev-parse", "--git-path", name])?;
        // A missing path always counts as changed. A packed branch has no file until its next commit.
        let watched = Path::new(&file).ancestors().find(|path| path.exists())?;
        println!("cargo::rerun-if-changed={}", watched.display());
    }
    Some(commit)
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
