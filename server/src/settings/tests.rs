//! Tests of the server's command line.

use std::collections::BTreeSet;

use command_line::flags::FlagSources;

use super::catalog::{AGENT, CHRONOS, DNS, GATEWAY, MARATHON, MASTER};
use super::*;
use crate::commands::server::TABLE;

fn read(line: &str, variables: &[(&str, &str)]) -> Result<FlagValues, String> {
    let command = TABLE.add_to(clap::Command::new("server").no_binary_name(true));
    let matches = command.try_get_matches_from(line.split_whitespace()).map_err(|error| error.to_string())?;
    let variable = |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| value.into());
    let flags = TABLE.resolve(&matches, &FlagSources { variable: &variable, directories: &[], files: &[] });
    flags.map(|flags| flags.values).map_err(|error| error.to_string())
}

fn value(part: &Part, server: &FlagValues, name: &str) -> String {
    part.values(server, Defaults::Legacy).given(name).unwrap_or("not given").to_owned()
}

#[test]
fn every_component_flag_is_derived_or_accepted() {
    for part in PARTS {
        for Flag { name, .. } in (part.table)() {
            let flag = part.prefixed(name);
            assert!(part.accepts(name) || part.source_of(name).is_some(), "add --{flag} to catalog.rs");
        }
        let line: Vec<_> = part
            .accepted_flags()
            .map(|flag| format!("--{}={}", part.prefixed(flag.name), flag.name))
            .collect();
        let values = part.values(&read(&line.join(" "), &[]).unwrap(), Defaults::Production);
        for flag in part.accepted_flags() {
            assert_eq!(values.given(flag.name), Some(flag.name), "{}", part.prefix);
        }
    }
}

#[test]
fn the_catalog_names_only_existing_flags() {
    let exists = |part: &Part, name: &str| (part.table)().iter().any(|flag| flag.name == name);
    for part in PARTS {
        let lists = part.derived.iter().map(|derived| derived.0).chain([part.accepted]);
        for name in lists.flat_map(str::split_whitespace) {
            assert!(exists(part, name), "{}", part.prefixed(name));
        }
    }
    let defaults = defaults::SERVER.iter().chain(&defaults::PRODUCTION).map(|(name, _)| *name);
    let lists = DERIVED.iter().map(|derived| derived.0).chain([SHARED, VAGUE]).chain(defaults);
    for name in lists.flat_map(str::split_whitespace) {
        assert!(PARTS.iter().any(|part| exists(part, name)), "{name}");
    }
    for name in [IMPORTANT, FROM_MESOS_VARIABLES].into_iter().flat_map(str::split_whitespace) {
        assert!(TABLE.rows().any(|flag| flag.name == name), "{name}");
    }
}

#[test]
fn no_two_flags_share_a_variable() {
    let mut variables = BTreeSet::new();
    for name in TABLE.rows().flat_map(|flag| flag.aliases.iter().chain([&flag.name])) {
        assert!(variables.insert(name.replace('.', "_")), "{name}");
    }
}

#[test]
fn authentication_and_tls_flags_are_never_accepted() {
    for Flag { name, .. } in PARTS.iter().flat_map(|part| part.accepted_flags()) {
        let is_guard = ["authenticate", "ssl_", "jwt_"].iter().any(|start| name.starts_with(start));
        assert!(!is_guard && !["insecure", "http_listener"].contains(name), "{name}");
    }
}

#[test]
fn refused_flags_name_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("agent.work_dir"), "/x").unwrap();
    for (line, expected) in [
        ("--insecure", "always requires authentication"),
        ("--no_master.authenticate_http", "always requires authentication"),
        ("--marathon.http_port 1", "--marathon_port"),
        ("--port=1", "--master_port"),
        ("--mesos_role=a", "is ambiguous; give --marathon.mesos_role or --chronos.mesos_role"),
        (&format!("--config_dir={}", dir.path().display()), "the server sets it from --work_dir"),
    ] {
        let error = read(line, &[]).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn flags_come_from_all_sources_in_order() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["dns.ttl", "slack_url", "marathon.mesos_role"] {
        std::fs::write(dir.path().join(name), "file").unwrap();
    }
    let line = "--ttl=line --no_agent.strict --http_rate_limit=all --master.http_rate_limit=own";
    let variables =
        [("TEPUI_CHRONOS_SLACK_URL", "variable"), ("TEPUI_CONFIG_DIR", dir.path().to_str().unwrap())];
    let server = read(line, &variables).unwrap();
    for (part, name, expected) in [
        (&DNS, "ttl", "line"),
        (&AGENT, "strict", "false"),
        (&CHRONOS, "slack_url", "variable"),
        (&MARATHON, "mesos_role", "file"),
        (&CHRONOS, "mesos_role", "not given"),
        (&MARATHON, "http_rate_limit", "all"),
        (&MASTER, "http_rate_limit", "own"),
        (&GATEWAY, "ingress_https_port", "443"),
    ] {
        assert_eq!(value(part, &server, name), expected, "{name}");
    }
}

#[test]
fn variables_of_other_programs_are_ignored() {
    let stray = ["MESOS_ROLES", "MESOS_MASTER_PORT", "MESOS_AGENT_RESOURCES", "MESOS_PORT", "TEPUI_MASTER"];
    let server = read("", &stray.map(|name| (name, "1"))).unwrap();
    assert_eq!(server.iter().find(|(name, _)| server.given(name).is_some()), None);
    assert_eq!(value(&AGENT, &server, "resources"), "not given");
    assert_eq!(value(&AGENT, &read("", &[("MESOS_RESOURCES", "cpus:1")]).unwrap(), "resources"), "cpus:1");
}
