//! Settings that a user has written where they have no effect, such as in a variable that only a shell could evaluate.
//!
//! Most of them cause a warning. But without some flags a daemon would be open to everyone, or run on other state.

use super::{BadUsage, FlagSet, Flags, spelling};

/// Parts of the names of the flags that restrict access, or say where the state is.
const PROTECTIONS: [&str; 12] = [
    "acls",
    "authenticate",
    "credentials",
    "firewall_rules",
    "image_policy",
    "root_submissions",
    "seccomp_profile",
    "ssl_enabled",
    "ssl_require",
    "whitelist",
    "work_dir",
    "zk",
];
/// Booleans that lift a protection. Mesos doesn't have them.
const OPENINGS: [&str; 2] = ["--insecure", "--allow_privileged"];

impl FlagSet {
    /// Whether the command has a flag of this name, and no source sets it.
    pub(crate) fn lacks(&self, flags: &Flags, name: &str) -> bool {
        self.row(name).is_some_and(|flag| flags.values.given(flag.name).is_none())
    }

    /// Fails if the command would run without the protection `name`. `cause` says which setting is dropped, and why.
    pub(crate) fn require_protection(&self, flags: &Flags, name: &str, cause: &str) -> Result<(), BadUsage> {
        let is_protection = PROTECTIONS.iter().any(|part| name.contains(part)) && !name.ends_with("timeout");
        if is_protection && self.lacks(flags, name) {
            return Err(BadUsage::Other(format!("--{name} would be dropped: {cause}")));
        }
        Ok(())
    }

    /// Warns about the `words` among the `arguments` that aren't flags, or fails if a protection depends on one.
    /// Mesos: they are skipped, such as the second word of `--no-hostname_lookup true`.
    pub fn check_stray_words(
        &self,
        flags: &Flags,
        arguments: &[std::ffi::OsString],
        words: &[String],
    ) -> Result<(), BadUsage> {
        for opening in OPENINGS {
            if arguments.windows(2).any(|pair| pair[0] == opening && pair[1].eq_ignore_ascii_case("false")) {
                return Err(BadUsage::Other(format!(
                    "'{opening} false' would mean true; write {opening}=false"
                )));
            }
        }

        for word in words {
            // Editors turn two hyphens into a dash.
            let setting = word.trim_start_matches(|c: char| !c.is_alphanumeric());
            let name = spelling::underscored(setting.split('=').next().unwrap_or_default());
            self.require_protection(flags, &name, "its argument doesn't begin with two hyphens")?;
            tracing::warn!(
                "ignoring the argument '{word}': it is not a flag; flags are written --name=value"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    model::flags! {
        struct DaemonFlags {
            /// Rules.
            acls: Option<String>,
            /// Name.
            cluster: Option<String>,
            /// Time.
            zk_session_timeout: Option<String>,
        }
    }

    fn check(flags: &Flags, line: &str) -> Result<(), BadUsage> {
        let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let words: Vec<String> =
            line.split(' ').filter(|word| !word.starts_with("--")).map(str::to_owned).collect();
        FlagSet::of::<DaemonFlags>().check_stray_words(flags, &arguments, &words)
    }

    #[test]
    fn a_stray_word_is_refused_only_if_a_protection_depends_on_it() {
        let mut flags = Flags::default();
        for line in ["acls=/etc/acls", "–acls=/etc/acls", "--insecure false", "--allow_privileged False"] {
            assert!(check(&flags, line).is_err(), "{line}");
        }
        for line in [
            "cluster=a",
            "zk_session_timeout=1secs",
            "whitelist",
            "--insecure true",
            "--hostname_lookup false",
        ] {
            assert!(check(&flags, line).is_ok(), "{line}");
        }

        flags.values.set("acls", "{}");
        assert!(check(&flags, "acls=/etc/acls").is_ok());
    }
}
