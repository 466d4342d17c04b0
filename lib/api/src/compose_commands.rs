//! The `tepui compose` commands that servers and agents advise.
//!
//! Each names its stack with `-p`. One directory can deploy several stacks, and without it the command would act on the
//! directory's default stack.

/// The command that discards the kept files of the app `id`, in backticks. `aliases` is the value of its
/// [`model::services::ALIASES_LABEL`], which has the service's name if an id can't spell that.
pub fn recreate_command(id: &str, aliases: &str) -> String {
    let (stack, segment) = id.trim_start_matches('/').rsplit_once('/').unwrap_or(("STACK", "SERVICE"));
    let service = aliases.split(',').find(|alias| alias.replace('_', "-") == segment).unwrap_or(segment);
    format!("`tepui compose -p {stack} up -d --force_recreate {service}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_names_the_stack_and_the_service_of_the_file() {
        assert_eq!(
            recreate_command("/store-staging/web", ""),
            "`tepui compose -p store-staging up -d --force_recreate web`"
        );
        assert_eq!(
            recreate_command("/blog/site/image-worker", "cache,image_worker"),
            "`tepui compose -p blog/site up -d --force_recreate image_worker`"
        );
        assert_eq!(recreate_command("/", ""), "`tepui compose -p STACK up -d --force_recreate SERVICE`");
    }
}
