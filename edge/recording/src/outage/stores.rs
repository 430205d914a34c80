//! Whether a room has a store, by the controller's rule. Pure.

use longspan_proto::snapshot::RecordingRule;

/// Fails if a controller would find no store for a recording.
pub fn check_stores(rule: &RecordingRule, residency: &[String]) -> Result<(), String> {
    let is_allowed = |country: &String| residency.is_empty() || residency.contains(country);
    if rule.stores.is_empty() || rule.stores.iter().any(is_allowed) {
        return Ok(());
    }
    let countries = residency.join(", ");
    Err(format!(
        "no store of the tenant is within the room's residency ({countries})"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_room_needs_a_store_within_its_residency_or_a_directory() {
        let mut rule = RecordingRule::default();
        assert!(check_stores(&rule, &["CN".into()]).is_ok());
        rule.stores.push("SG".into());
        assert!(check_stores(&rule, &[]).is_ok() && check_stores(&rule, &["SG".into()]).is_ok());
        assert!(check_stores(&rule, &["CN".into()]).is_err());
    }
}
