//! Refuses `group:NAME` in place of a user. Only `--oidc_allow` has that form; grants name an SSO group as `team:NAME`.

use command_line::invocation::{CommandError, usage};
use command_line::print::visible;
use model::text::shell_word;

/// The name in `group:NAME`, without the leading slash that a sign-in removes too.
fn group_name(text: &str) -> Option<&str> {
    let (kind, name) = text.split_once(':')?;
    kind.trim().eq_ignore_ascii_case("group").then(|| name.trim().trim_start_matches('/'))
}

/// The `WHO` argument for an SSO group, quoted for a shell.
fn holder(group: &str) -> String {
    shell_word(&format!("team:{group}"))
}

/// Fails if the holder of a grant is written as a group.
pub(super) fn refuse_holder(who: &str) -> Result<(), CommandError> {
    let Some(group) = group_name(who) else { return Ok(()) };
    Err(usage(visible(&format!("{who} is not a user; for an SSO group, write {}", holder(group)))))
}

/// Fails if a new member is written as a group. The message suggests a grant of this role at this path.
pub(crate) fn refuse_member(member: &str, role: &str, path: &str) -> Result<(), CommandError> {
    let Some(group) = group_name(member) else { return Ok(()) };
    Err(usage(visible(&format!(
        "{member} can't be a member: members must be user names. To give an SSO group access: tepui access grant {} \
         {role} {path}",
        holder(group)
    ))))
}

/// Fails if a name to remove, which isn't a member, is written as a group.
pub(crate) fn refuse_removal(name: &str, path: &str) -> anyhow::Result<()> {
    let Some(group) = group_name(name) else { return Ok(()) };
    anyhow::bail!(visible(&format!(
        "{name} is not a member. To remove an SSO group's access: tepui access revoke {} {path}",
        holder(group)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_refused_with_the_command_that_works() {
        for (name, holder) in
            [("group:ops", "team:ops"), ("Group: /ops", "team:ops"), ("group:Site Ops", "'team:Site Ops'")]
        {
            let Err(CommandError::Usage(error)) = refuse_member(name, "edit", "/shop") else {
                panic!("{name}")
            };
            assert!(
                error.to_string().contains(&format!("tepui access grant {holder} edit /shop")),
                "{error}"
            );
            let error = refuse_removal(name, "/shop").unwrap_err().to_string();
            assert!(error.ends_with(&format!("tepui access revoke {holder} /shop")), "{error}");
            assert!(refuse_holder(name).is_err());
        }
        for name in ["group", "groups@shop.example", "team:group:ops"] {
            assert!(refuse_member(name, "edit", "/shop").is_ok() && refuse_holder(name).is_ok(), "{name}");
        }
    }
}
