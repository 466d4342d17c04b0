//! Flags for the privileges of tasks: capabilities and privileged containers.

use std::collections::BTreeSet;

use model::flags::{BadFlag, Json, Setting};
use runtime::Capability;

use crate::Flags;
use crate::isolation::Isolators;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Privileges {
    /// Capabilities of tasks that request none.
    pub default: BTreeSet<Capability>,
    /// Capabilities that tasks may request.
    pub bounding: BTreeSet<Capability>,
    /// Tasks may request all rights of the host's root. Docker: `--privileged`.
    pub allow_privileged: bool,
}

/// Reads `--effective_capabilities`, `--bounding_capabilities` and `--allow_privileged`.
pub(super) fn privileges(flags: &Flags, isolators: &Isolators) -> Result<Privileges, BadFlag> {
    let allow_privileged = flags.allow_privileged.get()?;
    let default = capabilities(&flags.effective_capabilities, isolators)?;
    let bounding = capabilities(&flags.bounding_capabilities, isolators)?;
    if !isolators.runtime.capabilities {
        // Without `linux/capabilities`, root has all capabilities; the seccomp filter depends on those that the task requests.
        return Ok(Privileges {
            default: Capability::defaults(),
            bounding: Capability::all(),
            allow_privileged,
        });
    }
    // Unlike here, Mesos lets a task request any capability unless --bounding_capabilities is given.
    let bounding = bounding.or_else(|| default.clone()).unwrap_or_else(Capability::defaults);
    let default =
        default.unwrap_or_else(|| Capability::defaults().intersection(&bounding).copied().collect());
    if let Some(excess) = default.difference(&bounding).next() {
        let why = format!("{excess} is not among --bounding_capabilities");
        return Err(flags.effective_capabilities.invalid(why));
    }
    Ok(Privileges { default, bounding, allow_privileged })
}

/// Reads a flag that lists capabilities; `None` if it is not set. It needs the isolator `linux/capabilities`.
fn capabilities(
    flag: &Setting<Option<Json>>,
    isolators: &Isolators,
) -> Result<Option<BTreeSet<Capability>>, BadFlag> {
    if flag.is_given() && !isolators.runtime.capabilities {
        return Err(flag.invalid("it needs linux/capabilities in --isolation"));
    }
    flag.parse(read)
}

/// Reads Mesos' JSON, `{"capabilities": ["NET_RAW", ...]}`, or a comma-separated list of names.
fn read(text: &str) -> Result<BTreeSet<Capability>, String> {
    let parse = |name: &str| name.parse::<Capability>().map_err(|why| why.to_string());
    let expected =
        || r#"expected {"capabilities":["NET_RAW",...]} or names such as NET_RAW,SYS_PTRACE"#.to_owned();
    if !text.trim_start().starts_with('{') {
        let names: Vec<&str> = text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
        return if names.is_empty() { Err(expected()) } else { names.into_iter().map(parse).collect() };
    }
    let json: serde_json::Value =
        serde_json::from_str(text).map_err(|why| format!("{}: {why}", expected()))?;
    let names = json["capabilities"].as_array().ok_or_else(expected)?;
    names.iter().map(|name| parse(name.as_str().ok_or_else(expected)?.trim())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capability_names_are_parsed_from_json_or_a_list() {
        let both = ["CAP_CHOWN", "CAP_NET_RAW"].map(|name| name.parse().unwrap());
        for text in [r#" {"capabilities": ["CHOWN", "NET_RAW"]}"#, "chown, cap_net_raw,"] {
            assert_eq!(read(text), Ok(both.into()), "{text}");
        }
        assert_eq!(read(r#"{"capabilities":[]}"#), Ok(BTreeSet::new()));
        for (text, part) in [
            ("", "expected"),
            ("{}", "expected"),
            (r#"{"capabilities":[1]}"#, "expected"),
            (r#"{"capabilities":["#, "expected"),
            ("CHOWN,EVERYTHING", "\"EVERYTHING\" is not a Linux capability"),
        ] {
            let why = read(text).unwrap_err();
            assert!(why.contains(part), "{text}: {why}");
        }
    }
}
