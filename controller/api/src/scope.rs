//! What an override names.

use std::{fmt, str::FromStr};

use longspan_proto::ids::{NameError, NodeId, Region};
use serde::{Deserialize, Serialize};

/// One node, or all present and future nodes of a region.
///
/// A region sorts first, so of two overrides of a link the more specific one is applied last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Scope {
    /// `region:{region}`. That is no valid name of a node.
    Region(Region),
    /// `{id}`.
    Node(NodeId),
}

impl FromStr for Scope {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Scope, NameError> {
        match text.strip_prefix("region:") {
            Some(region) => region.parse().map(Scope::Region),
            None => text.parse().map(Scope::Node),
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Region(region) => write!(f, "region:{region}"),
            Scope::Node(id) => id.fmt(f),
        }
    }
}

impl TryFrom<String> for Scope {
    type Error = NameError;

    fn try_from(text: String) -> Result<Scope, NameError> {
        text.parse()
    }
}

impl From<Scope> for String {
    fn from(scope: Scope) -> String {
        scope.to_string()
    }
}

impl From<NodeId> for Scope {
    fn from(id: NodeId) -> Scope {
        Scope::Node(id)
    }
}
