//! Tells users that a stack is outside of their paths. Lists hide such a stack, so it would seem to be empty.

use client::{Master, Optional as _, Permissions};
use security::access::{Path, Role};

/// Advice for a user with these roles, if none covers the stack.
pub fn advise(name: &str, roles: &[(Role, Path)]) -> Option<String> {
    let stack = Path::of(name);
    if roles.iter().any(|(_, path)| path.covers(&stack)) {
        return None;
    }
    // Within a team, the usual mistake is the token of another stage.
    if let Some((_, role_path)) = roles.iter().find(|(_, path)| path.top_level() == stack.top_level()) {
        return Some(format!(
            "you have no role at /{name}, only at {role_path}; check -p, and your token or login"
        ));
    }
    let (_, home) = roles.first()?;
    let suggested_name = format!("{}/{}", &home.as_str()[1..], name.rsplit('/').next()?);
    Some(format!("you have no role at /{name}; `-p {suggested_name}` puts the stack into {home}"))
}

/// Fails if the master says that none of the user's roles covers the stack.
pub async fn require_role(master: &Master, name: &str) -> anyhow::Result<()> {
    let roles = master
        .get::<Permissions>("/access/may")
        .await
        .if_available()?
        .and_then(|permissions| permissions.roles);
    advise(name, &roles.unwrap_or_default()).map_or(Ok(()), |advice| Err(anyhow::Error::msg(advice)))
}
