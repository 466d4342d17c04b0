//! The flags with which `tepui run`, apps and jobs use secrets.

use clap::{Arg, ArgMatches};
use command_line::flags::{all_values, repeatable};
use command_line::invocation::{CommandError, usage};
use model::flags::invalid_flag;
use model::secrets::{SecretPath, SecretTarget, SecretUse};

pub fn arguments() -> [Arg; 3] {
    [
        repeatable(
            "secret_env",
            "NAME=PATH",
            "Environment variable with the value of a secret, such as PASSWORD=/shop/db-password; repeatable.",
        ),
        repeatable(
            "secret_file",
            "FILE=PATH",
            "File in memory with the value of a secret; a relative FILE is in the sandbox; repeatable.",
        ),
        Arg::new("pull_secret").long("pull_secret").value_name("PATH").help(
            "Secret with Docker's config.json for pulling the image, instead of that of `tepui image login`.",
        ),
    ]
}

/// Reads the flags. Errors don't show what was given, which may be a value instead of a path.
pub fn read(matches: &ArgMatches) -> Result<Vec<SecretUse>, CommandError> {
    let source = |flag: &str, text: &str| {
        text.parse::<SecretPath>()
            .map(|path| path.to_string())
            .map_err(|why| invalid_flag(flag, "…", &why.to_string()))
    };
    let mut uses = Vec::new();
    let [variable, file]: [fn(String) -> SecretTarget; 2] = [SecretTarget::Variable, SecretTarget::File];
    let targets = [("secret_env", "NAME", variable), ("secret_file", "FILE", file)];
    for (flag, placeholder, target) in targets {
        for text in all_values(matches, flag) {
            let pair = text.split_once('=').filter(|(name, _)| !name.trim().is_empty());
            let (name, path) = pair.ok_or_else(|| usage(format!("--{flag}: expected {placeholder}=PATH")))?;
            let new = SecretUse { source: source(flag, path)?, target: target(name.trim().to_owned()) };
            uses.retain(|old: &SecretUse| old.target != new.target);
            uses.push(new);
        }
    }
    if let Some(path) = matches.get_one::<String>("pull_secret") {
        uses.push(SecretUse { source: source("pull_secret", path)?, target: SecretTarget::PullConfig });
    }
    Ok(uses)
}

pub fn has_pull_secret(uses: &[SecretUse]) -> bool {
    uses.iter().any(|secret| secret.target == SecretTarget::PullConfig)
}

/// The deepest directory of the secrets, as the path of a task that uses them.
pub fn deepest_dir(uses: &[SecretUse]) -> Option<String> {
    let paths = uses.iter().filter_map(|secret| secret.source.parse::<SecretPath>().ok());
    paths.map(|path| path.folder().to_owned()).filter(|directory| directory != "/").max_by_key(String::len)
}
