//! The files that a program may open (Landlock).

use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
};

use landlock::{
    ABI, Access, AccessFs, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetStatus,
    path_beneath_rules,
};

use crate::{Devices, kernel};

/// An older kernel enforces the part that it knows. The filter of system calls covers the rest.
const NEWEST: ABI = ABI::V5;

/// Not all of `/usr`: `/usr/local/etc` and `/usr/local/var` may hold keys.
const SYSTEM: [&str; 8] = [
    "/bin",
    "/lib",
    "/lib64",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/local/lib",
    "/etc/ld.so.cache",
];

const FONTS: [&str; 5] = [
    "/etc/fonts",
    "/usr/share/fontconfig",
    "/usr/share/fonts",
    "/usr/local/share/fonts",
    "/var/cache/fontconfig",
];

/// With an `output`, the current directory and the fonts can be read.
pub(crate) fn restrict(
    program: &Path,
    devices: Devices,
    output: Option<PathBuf>,
) -> Result<(), Box<dyn Error>> {
    let mut readable = Vec::from(SYSTEM.map(PathBuf::from));
    readable.push(program.to_owned());
    readable.extend(own_libraries(program));
    let mut writable = vec![PathBuf::from("/dev/null")];
    if devices == Devices::Gpus {
        readable.extend(["/sys/devices", "/sys/dev", "/proc/driver"].map(PathBuf::from));
        writable.push("/dev/dri".into());
        writable.extend(entries(Path::new("/dev"), "nvidia"));
    }
    let folder = output.as_ref().map(|_| ".");
    let data = folder
        .into_iter()
        .flat_map(|folder| FONTS.into_iter().chain([folder]));
    let read_write = AccessFs::ReadFile | AccessFs::ReadDir | AccessFs::WriteFile;
    let status = Ruleset::default()
        .handle_access(AccessFs::from_all(NEWEST))?
        .create()?
        .add_rules(path_beneath_rules(readable, AccessFs::from_read(NEWEST)))?
        .add_rules(path_beneath_rules(
            writable,
            read_write | AccessFs::IoctlDev,
        ))?
        .add_rules(path_beneath_rules(
            data,
            AccessFs::ReadFile | AccessFs::ReadDir,
        ))?
        .add_rules(path_beneath_rules(
            output,
            AccessFs::WriteFile | AccessFs::Truncate,
        ))?
        .restrict_self()?;
    match status.ruleset {
        RulesetStatus::NotEnforced => Err(kernel::explain(status.landlock).into()),
        _ => Ok(()),
    }
}

/// `PREFIX/lib` of `PREFIX/bin/PROGRAM`, if it has ffmpeg's libraries. Any other one could be `/var/lib`.
fn own_libraries(program: &Path) -> Option<PathBuf> {
    let libraries = fs::canonicalize(program)
        .ok()?
        .parent()?
        .parent()?
        .join("lib");
    entries(&libraries, "libavcodec.so").next()?;
    Some(libraries)
}

fn entries(directory: &Path, prefix: &'static str) -> impl Iterator<Item = PathBuf> + use<> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    all.filter(move |entry| entry.file_name().to_string_lossy().starts_with(prefix))
        .map(|entry| entry.path())
}
