//! Normalises the spelling of flags: dashes equal underscores. For an unknown name, the nearest known one is suggested.

use std::ffi::OsString;

/// Rewrites `--work-dir=x` to `--work_dir=x` in everything before a lone `--`.
pub fn normalise(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut is_after_separator = false;
    let rewrite = |argument: OsString| {
        is_after_separator |= argument == "--";
        match argument.to_str() {
            Some(text) if !is_after_separator && text.starts_with("--") => flag(text).into(),
            _ => argument,
        }
    };
    arguments.into_iter().map(rewrite).collect()
}

/// Normalises the name in one argument that begins with `--`; the value stays as it is.
fn flag(text: &str) -> String {
    let (name, value) = text.split_at(text.find('=').unwrap_or(text.len()));
    let name = underscored(&name[2..]);
    // The start script of Mesos' packages makes `--no-name=` of a file `no-name`.
    let value = if name.starts_with("no_") && value == "=" { "" } else { value };
    format!("--{name}{value}")
}

/// A flag's name with underscores, as in the tables.
pub fn underscored(name: &str) -> String {
    name.replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashes_become_underscores_in_names_only() {
        let given = ["agent", "--work-dir=/a-b", "--no-strict=", "-x", "a-b", "--", "--k-v=1"];
        let read = normalise(given.into_iter().map(OsString::from));
        assert_eq!(read, ["agent", "--work_dir=/a-b", "--no_strict", "-x", "a-b", "--", "--k-v=1"]);
    }
}
