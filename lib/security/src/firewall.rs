//! Endpoints that an operator has disabled with `--firewall_rules`.

use serde::Deserialize;
use wire::InvalidInput;

/// Disabled endpoints, which are answered with 403.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Firewall {
    paths: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rules {
    disabled_endpoints: Option<Endpoints>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Endpoints {
    #[serde(default)]
    paths: Vec<String>,
}

impl Firewall {
    /// Parses `{"disabled_endpoints": {"paths": ["/files/browse"]}}`. Unknown kinds of rules are refused, since
    /// ignoring them would leave something unprotected.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn parse(text: &str) -> Result<Firewall, InvalidInput> {
        let expected = r#"expected {"disabled_endpoints": {"paths": ["/files/browse"]}}"#;
        let rules: Rules = serde_json::from_str(text).map_err(|why| format!("{expected}: {why}"))?;
        let paths = rules.disabled_endpoints.map(|endpoints| endpoints.paths).unwrap_or_default();
        if let Some(bad) = paths.iter().find(|path| !path.starts_with('/')) {
            return Err(format!("{expected}: '{bad}' doesn't begin with a slash").into());
        }
        Ok(Firewall { paths })
    }

    /// Reads the value of the flag. Mesos: JSON, or the path of a file with it.
    pub fn of_flag(value: &str) -> Result<Firewall, InvalidInput> {
        if value.starts_with('/') {
            let text = plain_text::read(value).map_err(|why| format!("can't be read: {why}"))?;
            return Firewall::parse(&text);
        }
        Firewall::parse(value)
    }

    /// The message of the response 403 if the path is disabled. Mesos compares the path literally. Here all spellings
    /// of an endpoint are disabled: `is_same_endpoint` tells whether a listed path is another spelling of `path`.
    pub fn refuses(&self, path: &str, is_same_endpoint: impl Fn(&str) -> bool) -> Option<String> {
        let is_disabled = self.paths.iter().any(|listed| listed == path || is_same_endpoint(listed));
        is_disabled.then(|| format!("Endpoint '{path}' is disabled"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_read() {
        let rules =
            Firewall::parse(r#"{"disabled_endpoints": {"paths": ["/files/browse", "/state"]}}"#).unwrap();
        assert_eq!(rules.refuses("/state", |_| false).as_deref(), Some("Endpoint '/state' is disabled"));
        let other_spelling = rules.refuses("/state.json", |listed| listed == "/state");
        assert_eq!(other_spelling.as_deref(), Some("Endpoint '/state.json' is disabled"));
        assert_eq!(rules.refuses("/slaves", |_| false), None);
        assert_eq!(Firewall::parse("{}").unwrap(), Firewall::default());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), r#"{"disabled_endpoints": {"paths": ["/files/browse", "/state"]}}"#)
            .unwrap();
        assert_eq!(Firewall::of_flag(file.path().to_str().unwrap()).unwrap(), rules);
    }

    #[test]
    fn invalid_rules_are_refused() {
        for bad in [
            "",
            "[]",
            r#"{"enabled_endpoints": {"paths": []}}"#,
            r#"{"disabled_endpoints": ["/state"]}"#,
            r#"{"disabled_endpoints": {"paths": ["state"]}}"#,
            r#"{"disabled_endpoints": {"path": "/state"}}"#,
        ] {
            assert!(Firewall::parse(bad).unwrap_err().to_string().contains("disabled_endpoints"), "{bad}");
        }
        assert!(Firewall::of_flag("/nowhere/rules").unwrap_err().to_string().contains("can't be read"));
    }
}
