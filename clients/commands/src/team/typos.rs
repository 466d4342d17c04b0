//! Catches mistyped user names in a change of members. The master accepts any name, since its user may join later.

use anyhow::bail;
use command_line::print::visible;
use security::access::{AccessRecord, TeamSettings};

/// Refuses a new name that differs from a known one only by case, and a handover to unknown names by an `author` who
/// couldn't undo it.
pub(super) fn check(
    grants: &AccessRecord,
    settings: &TeamSettings,
    author: Option<&str>,
) -> anyhow::Result<()> {
    let known_users = grants.roles_by_name();
    let mentioned_users = settings.members.iter().chain(&settings.admins).flatten().chain(&settings.add);
    for user in mentioned_users.filter(|user| !known_users.contains_key(*user)) {
        let mut staying = known_users.keys().filter(|name| !settings.remove.contains(*name));
        if let Some(similar) = staying.find(|name| name.eq_ignore_ascii_case(user)) {
            bail!(visible(&format!(
                "there is no user {user}; did you mean {similar}? To add {user}, give --force"
            )));
        }
    }

    if let Some(admins) = &settings.admins
        && author.is_some_and(|author| grants.team_admins(&settings.name).contains(author))
        && !admins.iter().any(|user| known_users.contains_key(user))
    {
        bail!(
            "--admins replaces all admins of {}, including you, and names none of its members; check the names, or \
             give --force",
            settings.name
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn a_mistyped_name_demotes_nobody() {
        let row = |who, role| json!({"who": who, "role": role, "path": "/shop"});
        let rows = [row("anna", "admin"), row("team:shop", "edit")];
        let record = json!({"version": 1, "grants": rows, "teams": {"shop": ["anna", "ben"]}});
        let record: AccessRecord = from_value(record).unwrap();
        let accepts = |mut settings: Value, author| {
            settings["name"] = "shop".into();
            check(&record, &from_value(settings).unwrap(), author).is_ok()
        };
        for key in ["admins", "members", "add"] {
            assert!(!accepts(json!({key: ["Ben"]}), None) && accepts(json!({key: ["dora"]}), None));
        }
        assert!(accepts(json!({"add": ["Ben"], "remove": ["ben"]}), None));
        assert!(!accepts(json!({"admins": ["bne"]}), Some("anna")));
        assert!(accepts(json!({"admins": ["ben"]}), Some("anna")));
        assert!(accepts(json!({"admins": ["anna", "dora"]}), Some("anna")));
    }
}
