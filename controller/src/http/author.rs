//! The reason and the owner of a change, for the audit log.

use super::Failure;

/// In bytes.
const MAX_REASON: usize = 512;
const MAX_OWNER: usize = 128;

/// The reason for the audit log.
pub fn reason(reason: &str) -> Result<String, Failure> {
    one_line("reason", reason.trim(), MAX_REASON).map(str::to_owned)
}

/// The owner that the bearer of the admin token claims, for the audit log.
pub fn owner(owner: Option<&str>) -> Result<String, Failure> {
    match one_line("owner", owner.unwrap_or_default().trim(), MAX_OWNER)? {
        "" => Ok("unnamed".to_owned()),
        // It must not pass for a named token or a user.
        owner if owner.starts_with("token:") || owner.starts_with("user:") => {
            Ok(format!("admin as {owner}"))
        }
        owner => Ok(owner.to_owned()),
    }
}

fn one_line<'a>(name: &str, text: &'a str, limit: usize) -> Result<&'a str, Failure> {
    let len = text.len();
    if len > limit {
        return Err(Failure::bad(format!(
            "{name} is {len} bytes long; the limit is {limit}"
        )));
    }
    match text.chars().find(|c| c.is_control()) {
        Some(found) => Err(Failure::bad(format!(
            "{name} contains the control character {found:?}"
        ))),
        None => Ok(text),
    }
}
