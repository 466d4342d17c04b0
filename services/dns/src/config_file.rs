//! Reads Mesos-DNS' configuration file, whose keys become flags.

use std::fs;
use std::path::Path;

use model::flags::{BadFlag, Flag, FlagGroup as _, FlagValues};
use serde_json::{Map, Value};

use crate::flags::Flags;

/// Largest configuration file in bytes.
const MAX_SIZE: u64 = 1 << 20;

/// Keys whose flags have other names, and keys about the connection to the masters.
const OTHER_NAMES: &[(&str, &str)] = &[
    ("zk", "master"),
    ("mesoshttpson", "ssl_enabled"),
    ("cacertfile", "ssl_ca_file"),
    ("certfile", "ssl_cert_file"),
    ("keyfile", "ssl_key_file"),
];
/// Keys without effect: records follow the master's events at once, and stay while no master is connected. The last key
/// appears in old sample files.
const WITHOUT_EFFECT: &[&str] = &["zkdetectiontimeout", "statetimeoutseconds", "soaserial", "file", "ns"];

/// Applies the `--config` file, if any, to the flags that aren't set. This includes the TLS settings and
/// credentials for the masters: `mesos_authentication_principal` and `mesos_authentication_secret`.
pub fn read_config_file(values: &mut FlagValues) -> Result<(), BadFlag> {
    let flags = Flags::from(&*values);
    let Some(path) = flags.config.get()? else { return Ok(()) };
    let refused = |why: String| flags.config.invalid(why);
    let text = read(&path).map_err(refused)?;
    let file_flags = flags_in(&text).map_err(refused)?;
    // Mesos-DNS: with a configuration file it listens on all addresses, and forwards queries for other domains.
    let defaults = [
        (flags.listener.name(), "0.0.0.0"),
        (flags.port.name(), "53"),
        (flags.http_listener.name(), "0.0.0.0"),
        (flags.resolvers.name(), "8.8.8.8"),
    ];
    for (flag, value) in file_flags.into_iter().chain(defaults.map(|(flag, value)| (flag, value.to_owned())))
    {
        if values.given(flag).is_none() {
            values.set(flag, value);
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, String> {
    let length = fs::metadata(path).map_err(|error| format!("can't be read: {error}"))?.len();
    if length > MAX_SIZE {
        return Err("this is not a Mesos-DNS configuration: it is longer than 1 MB".to_owned());
    }
    plain_text::read(path).map_err(|error| format!("can't be read: {error}"))
}

/// Converts a configuration file to flags with their values.
fn flags_in(text: &str) -> Result<Vec<(&'static str, String)>, String> {
    let entries: Map<String, Value> =
        serde_json::from_str(text).map_err(|why| format!("invalid JSON: {why}"))?;
    let mut flags = Vec::new();
    for (key, value) in entries.iter().filter(|(_, value)| !value.is_null()) {
        // Mesos-DNS: keys are case-insensitive.
        let lower = key.to_lowercase();
        if let Some(flag) = flag_of(&lower) {
            let text =
                text_of(value).ok_or_else(|| format!("'{key}' is {value}, which is not a valid value"))?;
            flags.push((flag, text));
        } else if !["mesosauthentication", "mesoscredentials", "iamconfigfile"].contains(&lower.as_str())
            && !WITHOUT_EFFECT.contains(&lower.as_str())
        {
            tracing::warn!("ignoring '{key}' in the configuration: there is no such key");
        }
    }
    flags.extend(authentication_flags(&entries)?);
    Ok(flags)
}

/// The flags for `mesosAuthentication` and `mesosCredentials`.
fn authentication_flags(entries: &Map<String, Value>) -> Result<Vec<(&'static str, String)>, String> {
    let value = |name: &str| {
        let entry = entries.iter().find(|(key, value)| key.to_lowercase() == name && !value.is_null());
        entry.map(|(_, value)| value)
    };
    let credentials = value("mesoscredentials");
    let method = value("mesosauthentication").and_then(Value::as_str).unwrap_or_default();

    if method.is_empty() {
        if credentials.is_some() {
            tracing::warn!("'mesosCredentials' are not used: 'mesosAuthentication' isn't \"basic\"");
        }
        return Ok(Vec::new());
    }
    if method != "basic" {
        return Err(format!("'mesosAuthentication' is '{method}'; only \"basic\" is supported"));
    }

    let credentials = credentials
        .and_then(Value::as_object)
        .ok_or("'mesosAuthentication' needs 'mesosCredentials', too")?;
    let part = |name: &str| {
        let entry = credentials.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        let text = entry.and_then(|(_, value)| value.as_str());
        text.map(str::to_owned).ok_or_else(|| format!("'mesosCredentials' has no '{name}'"))
    };
    Ok(vec![
        ("mesos_authentication_principal", part("principal")?),
        ("mesos_authentication_secret", part("secret")?),
    ])
}

/// The flag for a key in lower case.
fn flag_of(key: &str) -> Option<&'static str> {
    // Unless `OTHER_NAMES` lists it, a key is its flag's name without underscores.
    let renamed_flag = OTHER_NAMES.iter().find(|(name, _)| *name == key).map(|(_, flag)| *flag);
    let is_key = |name: &str| !["config", "master"].contains(&name) && !name.starts_with("ssl_");
    let matches_key = |flag: &&Flag| flag.name.replace('_', "") == key && is_key(flag.name);
    renamed_flag.or_else(|| Flags::table().iter().find(matches_key).map(|flag| flag.name))
}

/// Converts a JSON value to the text of a flag.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Array(items) => Some(items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(",")),
        Value::Object(items) => {
            let item = |(key, value): (&String, &Value)| Some(format!("{key}={}", text_of(value)?));
            Some(items.iter().map(item).collect::<Option<Vec<_>>>()?.join(";"))
        }
        Value::Null => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Converts a configuration to one line per flag.
    fn read(text: &str) -> Result<String, String> {
        let flags: BTreeMap<_, _> = flags_in(text)?.into_iter().collect();
        Ok(flags.iter().map(|(flag, value)| format!("{flag}={value}\n")).collect())
    }

    #[test]
    fn config_file_keys_map_to_flags() {
        let text = "{\r\n\"zk\": \"zk://127.0.0.1:2181/mesos\", \"masters\": [\"10.0.0.1:5050\", \"10.0.0.2:5050\"],
            \"REFRESHSECONDS\": 30, \"SOAMname\": \"ns1.mesos\", \"IPSources\": [\"host\"], \"dnson\": true, \"port\": \"8053\",
            \"zoneResolvers\": {\"weave\": [\"172.17.0.1\"], \"consul\": [\"127.0.0.1:8600\", \"10.0.0.3\"]},
            \"ns\": \"ns1\", \"stateTimeoutSeconds\": 300, \"EnforceRFC952\": false, \"resolvers\": [], \"timeout\": null}";
        let expected = "dns_on=true\nenforce_rfc952=false\nip_sources=host\nmaster=zk://127.0.0.1:2181/mesos\n\
                        masters=10.0.0.1:5050,10.0.0.2:5050\nport=8053\nrefresh_seconds=30\nresolvers=\n\
                        soa_mname=ns1.mesos\nzone_resolvers=consul=127.0.0.1:8600,10.0.0.3;weave=172.17.0.1\n";
        assert_eq!(read(text).as_deref(), Ok(expected));
    }

    #[test]
    fn credentials_and_certificates_apply_to_master_connections() {
        let credentials = r#""mesosCredentials": {"principal": "me", "Secret": "hush"}"#;
        let with = |more: &str| read(&format!("{{{credentials}, {more}}}"));
        let flags = "mesos_authentication_principal=me\nmesos_authentication_secret=hush\n";
        assert_eq!(with(r#""mesosAuthentication": "basic""#).as_deref(), Ok(flags));
        assert_eq!(with(r#""mesosAuthentication": """#).as_deref(), Ok(""));
        let tls = r#""mesosHTTPSOn": true, "caCertFile": "/ca.pem", "certFile": "/c", "keyFile": "/k""#;
        let flags = "ssl_ca_file=/ca.pem\nssl_cert_file=/c\nssl_enabled=true\nssl_key_file=/k\n";
        assert_eq!(with(tls).as_deref(), Ok(flags));
    }

    #[test]
    fn invalid_config_files_are_reported() {
        for (text, word) in [
            ("", "invalid JSON"),
            ("[]", "invalid JSON"),
            (r#"{"port": 53,}"#, "invalid JSON"),
            (r#"{"resolvers": [null]}"#, "'resolvers' is [null]"),
            (r#"{"mesosAuthentication": "iam"}"#, "'iam'"),
            (r#"{"mesosAuthentication": "basic"}"#, "needs 'mesosCredentials'"),
            (r#"{"mesosAuthentication": "basic", "mesosCredentials": {"principal": "me"}}"#, "no 'secret'"),
        ] {
            let why = read(text).unwrap_err();
            assert!(why.contains(word), "{why}");
        }
    }

    #[test]
    fn flags_win_over_the_file() {
        let path = std::env::temp_dir().join(format!("tepui-dns-{}.json", std::process::id()));
        fs::write(&path, r#"{"port": 5300, "ttl": 5}"#).unwrap();
        let mut values = FlagValues::default();
        assert_eq!(read_config_file(&mut values), Ok(()));
        values.set("config", path.display().to_string());
        values.set("port", "5301");
        read_config_file(&mut values).unwrap();
        fs::remove_file(&path).unwrap();
        let text = |name| values.text(name).unwrap_or_default();
        assert_eq!((text("port"), text("ttl"), text("listener")), ("5301", "5", "0.0.0.0"));
        let why = read_config_file(&mut values).unwrap_err().to_string();
        assert!(why.starts_with("--config=") && why.contains("can't be read"), "{why}");
    }
}
