//! Settings that a user has written where they have no effect, or under a name that nothing reads.
//!
//! A daemon doesn't start if a name of tepui's is misspelt, or if it would lose a protection: without those flags it
//! would be open to everyone, or run on other state. Any other dropped setting causes a warning.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use clap::Command;
use client::context::TOKEN_VARIABLE;

use super::unknown::{has_another_word, is_misspelt, words};
use super::{BadUsage, FlagSet, Flags, READ_FROM_VARIABLE, spelling};

/// Parts of the names of the flags that restrict access, or say where the state is.
const PROTECTIONS: [&str; 15] = [
    "acls",
    "authenticate",
    "credentials",
    "firewall_rules",
    "host_access",
    "image_policy",
    "ingress_address",
    "ingress_group",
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

fn is_protection(name: &str) -> bool {
    PROTECTIONS.iter().any(|part| name.contains(part)) && !name.ends_with("timeout")
}

/// The names that `command` and its subcommands read from variables, without the prefix.
fn names_in_use(command: &Command) -> BTreeSet<String> {
    let flags = command.get_arguments().filter(|arg| arg.get_value_hint() == READ_FROM_VARIABLE);
    let names = flags.filter_map(|arg| arg.get_long()).map(|name| name.replace('.', "_"));
    names.chain(command.get_subcommands().flat_map(names_in_use)).collect()
}

impl FlagSet {
    /// Fails if a variable that no command reads seems to be meant for a flag of this daemon.
    ///
    /// `other_prefixes` are those that it reads besides `TEPUI_`. One that `replaces_mesos` only warns about them, since
    /// Mesos starts with any variables. `program` builds all commands, which is slow, so only a suspect name calls it.
    pub(crate) fn check_variables(
        &self,
        flags: &Flags,
        variables: &[String],
        other_prefixes: &[String],
        replaces_mesos: bool,
        program: fn() -> Command,
    ) -> Result<(), BadUsage> {
        let all_names = LazyCell::new(|| names_in_use(&program()));
        let is_unused = |name: &str| {
            if self.names().any(|flag| flag.replace('.', "_") == name) {
                return false;
            }

            // `workdir` is a flag of `tepui run`, but a daemon's user means `work_dir`.
            self.names().any(|flag| words(flag).concat() == words(name).concat()) || !all_names.contains(name)
        };

        let mut refused = Vec::new();
        for variable in variables.iter().filter(|variable| *variable != TOKEN_VARIABLE) {
            let name_after = |prefix: &str| variable.strip_prefix(prefix).map(str::to_ascii_lowercase);
            if let Some(name) = name_after("TEPUI_") {
                // The first word may name a component.
                let prefixed = name.replacen('_', ".", 1);
                let is_refused = self.refusal(&prefixed).is_some();
                if (is_refused || !self.similar_flags(&name).is_empty()) && is_unused(&name) {
                    refused.push(self.unknown(variable, if is_refused { &prefixed } else { &name }));
                }
            } else if let Some(name) = other_prefixes.iter().find_map(|prefix| name_after(prefix))
                && self.resembles_missing_protection(flags, &name)
                && is_unused(&name)
            {
                if replaces_mesos {
                    tracing::warn!("ignoring {}", self.unknown(variable, &name));
                } else {
                    refused.push(self.unknown(variable, &name));
                }
            }
        }

        if refused.is_empty() {
            return Ok(());
        }
        refused.push("if a variable isn't meant for this daemon, unset or rename it".to_owned());
        Err(BadUsage::Refused(refused))
    }

    /// Whether a name with another program's prefix seems to be meant for a protection that isn't set. Tasks and scripts
    /// have many such names, so a whole word may differ only for the ingress, which those programs don't have.
    fn resembles_missing_protection(&self, flags: &Flags, name: &str) -> bool {
        let given = words(name);
        let is_missing =
            |flag: &&str| is_protection(flag) && self.lacks(flags, flag) && self.reads_mesos_variable(flag);
        self.names().filter(is_missing).any(|flag| {
            is_misspelt(&given, &words(flag))
                || (flag.starts_with("ingress_") && has_another_word(&given, &words(flag)))
        })
    }

    /// Whether the command has a flag of this name, and no source sets it.
    fn lacks(&self, flags: &Flags, name: &str) -> bool {
        self.row(name).is_some_and(|flag| flags.values.given(flag.name).is_none())
    }

    /// Fails if the command would run without the protection `name`. `cause` says which setting is dropped, and why.
    pub(crate) fn require_protection(&self, flags: &Flags, name: &str, cause: &str) -> Result<(), BadUsage> {
        if is_protection(name) && self.lacks(flags, name) {
            return Err(BadUsage::Other(format!("--{name} would be dropped: {cause}")));
        }
        Ok(())
    }

    /// Warns about a dropped setting if its flag stays unset, or fails if that is a protection.
    pub(crate) fn report_dropped(&self, flags: &Flags, name: &str, cause: &str) -> Result<(), BadUsage> {
        self.require_protection(flags, name, cause)?;
        if self.lacks(flags, name) {
            tracing::warn!("ignoring {cause}");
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
            /// Address.
            ingress_address: Option<String>,
            /// Switch.
            root_submissions: bool,
            /// Time.
            zk_session_timeout: Option<String>,
        }
    }

    model::flags! {
        struct ClientFlags {
            /// Address.
            server_address: Option<String>,
            /// Like the daemon's flag, without the underscore.
            ingressaddress: Option<String>,
        }
    }

    const DAEMON: FlagSet = FlagSet::of::<DaemonFlags>().ignoring(&[&["external_address"]]);

    fn program() -> Command {
        let client = FlagSet::of::<ClientFlags>().add_to(Command::new("show"));
        // No variable sets a plain argument.
        let client = client.arg(clap::Arg::new("acl").long("acl"));
        Command::new("tepui")
            .subcommand(DAEMON.add_to(Command::new("daemon")))
            .subcommand(Command::new("app").subcommand(client))
    }

    fn refusal(flags: &Flags, variable: &str, replaces_mesos: bool) -> Option<String> {
        let checked = DAEMON.check_variables(
            flags,
            &[variable.to_owned()],
            &["MESOS_".to_owned()],
            replaces_mesos,
            program,
        );
        checked.err().map(|error| error.to_string())
    }

    #[test]
    fn an_unused_variable_that_resembles_a_flag_is_refused_with_that_flag() {
        for (variable, flag) in [
            ("TEPUI_INGRES_ADDRESS", "ingress_address"),
            ("TEPUI_VISITORS_ADDRESS", "ingress_address"),
            ("TEPUI_visitors_address", "ingress_address"),
            ("TEPUI_INGRES_ADRESS", "ingress_address"),
            ("TEPUI_INGRESSADDRESS", "ingress_address"),
            ("TEPUI_INGRESS-ADDRESS", "ingress_address"),
            ("TEPUI_INGRESS_BIND_ADDRESS", "ingress_address"),
            ("TEPUI_ZK_TIMEOUT", "zk_session_timeout"),
            ("TEPUI_NO_ROOT_SUBMISSIONS", "root_submissions"),
            ("TEPUI_ACL", "acls"),
            ("TEPUI_ACLS_FILE", "acls"),
        ] {
            let text = refusal(&Flags::default(), variable, true).unwrap_or_default();
            let is_named = text.starts_with(variable) && text.contains(&format!("did you mean '{flag}'?"));
            assert!(is_named && text.ends_with("unset or rename it"), "{variable}: {text}");
        }
    }

    #[test]
    fn variables_in_use_and_unrelated_ones_pass() {
        for variable in [
            "TEPUI_INGRESS_ADDRESS",
            "TEPUI_ingress_address",
            "TEPUI_SERVER_ADDRESS",
            "TEPUI_EXTERNAL_ADDRESS",
            "TEPUI_VERSION",
            "TEPUI_ADDRESS",
            "TEPUI_DOWNLOAD_URL",
            "TEPUI_",
            "INGRES_ADDRESS",
            "MESOS_CLUSTR",
            "MESOS_ROOT_DIR",
            "MESOS_SERVER_ADDRESS",
        ] {
            assert_eq!(refusal(&Flags::default(), variable, false), None, "{variable}");
        }
    }

    #[test]
    fn a_variable_with_mesos_prefix_is_refused_only_for_a_missing_protection_and_never_by_mesos_daemons() {
        let mut flags = Flags::default();
        for variable in ["MESOS_VISITORS_ADDRESS", "MESOS_ACL"] {
            assert!(refusal(&flags, variable, false).is_some(), "{variable}");
            assert_eq!(refusal(&flags, variable, true), None, "{variable}");
        }

        flags.values.set("ingress_address", "127.0.0.1");
        assert_eq!(refusal(&flags, "MESOS_VISITORS_ADDRESS", false), None);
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
