//! The proxy variables of an installed service.

use anyhow::ensure;

/// Each also counts in lower case.
const NAMES: [&str; 4] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];

fn is_proxy_variable(name: &str) -> bool {
    NAMES.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// The proxy variables of this process, with their values.
pub(super) fn given() -> Vec<(String, String)> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    variables.filter(|(name, _)| is_proxy_variable(name)).collect()
}

/// Whether the parent process has a proxy, as sudo does when it withholds the user's variables.
pub(super) fn is_set_in_parent() -> bool {
    let path = format!("/proc/{}/environ", std::os::unix::process::parent_id());
    let environ = std::fs::read(path).unwrap_or_default();
    let environ = String::from_utf8_lossy(&environ);
    environ
        .split('\0')
        .filter_map(|entry| entry.split_once('='))
        .any(|(name, value)| is_proxy_variable(name) && !value.is_empty())
}

/// Updates the text of an `EnvironmentFile`. An empty value removes its variable.
pub(super) fn merge(installed: &str, variables: &[(String, String)]) -> anyhow::Result<String> {
    let is_replaced = |line: &str| {
        line.split_once('=')
            .is_some_and(|(key, _)| variables.iter().any(|(name, _)| name.eq_ignore_ascii_case(key)))
    };
    let mut text: String =
        installed.lines().filter(|line| !is_replaced(line)).flat_map(|line| [line, "\n"]).collect();
    for (name, value) in variables {
        let value = value.trim().replace('\\', "\\\\").replace('"', "\\\"");
        ensure!(
            !value.contains(char::is_control),
            "{name} has a line break or control character; write it on one line"
        );
        if !value.is_empty() {
            text.push_str(&format!("{name}=\"{value}\"\n"));
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn given_variables_replace_or_remove_installed_ones() {
        let merged =
            |name: &str, value: &str| merge("https_proxy=a\nNO_PROXY=b\n", &[(name.into(), value.into())]);
        assert_eq!(merged("HTTPS_PROXY", "u:\"@c\r").unwrap(), "NO_PROXY=b\nHTTPS_PROXY=\"u:\\\"@c\"\n");
        assert_eq!(merged("no_proxy", "").unwrap(), "https_proxy=a\n");
        assert!(merged("NO_PROXY", "a\nb").is_err());
    }
}
