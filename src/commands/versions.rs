//! Which versions the controllers and nodes of a backbone run, for `longspan status`.

use std::{cmp::Reverse, collections::BTreeMap};

use longspan_api::text::{counted, listed};
use semver::Version;
use serde::Serialize;

/// Those that run one version.
#[derive(Debug, Serialize)]
pub struct Release {
    /// Empty if it is not known.
    version: String,
    controllers: Vec<String>,
    nodes: Vec<String>,
}

/// The newest first, and versions that are not known or not valid last.
#[derive(Debug, Default, Serialize)]
pub struct Versions(Vec<Release>);

impl Versions {
    /// Both have names with their versions.
    pub fn new<'a>(
        controllers: impl Iterator<Item = (&'a str, &'a str)>,
        nodes: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Versions {
        let mut by_version = BTreeMap::<&str, (Vec<String>, Vec<String>)>::new();
        for (id, version) in controllers {
            by_version.entry(version).or_default().0.push(id.into());
        }
        for (id, version) in nodes {
            by_version.entry(version).or_default().1.push(id.into());
        }
        let releases = by_version
            .into_iter()
            .map(|(version, (controllers, nodes))| Release {
                version: version.into(),
                controllers,
                nodes,
            });
        let mut releases: Vec<Release> = releases.collect();
        releases.sort_by_cached_key(|release| Reverse(release.number()));
        Versions(releases)
    }

    /// Each version, and how many run it.
    pub fn summary(&self) -> String {
        let releases = self.0.iter().map(|release| {
            let version = match release.version.as_str() {
                "" => "unknown",
                version => version,
            };
            let counts = [
                (&release.controllers, "controller"),
                (&release.nodes, "node"),
            ];
            let counts = counts.into_iter().filter(|(ids, _)| !ids.is_empty());
            let counts = counts.map(|(ids, kind)| counted(ids.len(), kind));
            format!("{version} ({})", listed(counts))
        });
        listed(releases)
    }
}

impl Release {
    fn number(&self) -> Option<Version> {
        self.version.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(controllers: &[(&str, &str)], nodes: &[(&str, &str)]) -> Versions {
        Versions::new(controllers.iter().copied(), nodes.iter().copied())
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        let nodes = [("a", "0.10.0-beta"), ("b", "0.10.0"), ("c", "0.9.0")];
        let versions = versions(&[("c1", "0.9.0")], &nodes);
        assert_eq!(
            versions.summary(),
            "0.10.0 (1 node), 0.10.0-beta (1 node), 0.9.0 (1 controller, 1 node)"
        );
    }

    #[test]
    fn unknown_versions_are_last() {
        let versions = versions(&[("c1", "")], &[("a", "0.2.0"), ("b", "next")]);
        assert_eq!(
            versions.summary(),
            "0.2.0 (1 node), unknown (1 controller), next (1 node)"
        );
    }

    #[test]
    fn thousands_of_nodes_and_versions_take_one_line() {
        let nodes: Vec<_> = (0..3_000)
            .map(|n| (format!("n{n}"), format!("0.{n}.0")))
            .collect();
        let nodes: Vec<_> = nodes
            .iter()
            .map(|(id, version)| (&**id, &**version))
            .collect();
        let versions = versions(&[], &nodes);
        assert!(
            versions
                .summary()
                .ends_with(" 0.2995.0 (1 node) and 2995 more")
        );
    }
}
