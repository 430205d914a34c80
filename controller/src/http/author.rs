//! The reason and the owner of a change, for the audit log.

use longspan_api::moderation::{self, one_line};

use super::Failure;

/// In bytes.
const MAX_OWNER: usize = 128;

/// The reason for the audit log.
pub fn reason(reason: &str) -> Result<String, Failure> {
    moderation::reason(reason).map_err(Failure::bad)
}

/// The owner that the bearer of the admin token claims, for the audit log.
pub fn owner(owner: Option<&str>) -> Result<String, Failure> {
    match one_line("owner", owner.unwrap_or_default().trim(), MAX_OWNER).map_err(Failure::bad)? {
        "" => Ok("unnamed".to_owned()),
        // It must not pass for a named token or a user.
        owner if owner.starts_with("token:") || owner.starts_with("user:") => {
            Ok(format!("admin as {owner}"))
        }
        owner => Ok(owner.to_owned()),
    }
}
