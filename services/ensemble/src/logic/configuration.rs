//! Generates ZooKeeper's configuration file, `zoo.cfg`.

use core::net::SocketAddr;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

/// Four-letter commands that this crate needs.
const COMMANDS: [&str; 4] = ["conf", "mntr", "ruok", "srvr"];
const WHITELIST: &str = "4lw.commands.whitelist";

/// The tick and the limits of ZooKeeper's sample configuration.
const USUAL_TICK: Duration = Duration::from_secs(2);
const USUAL_LIMITS: [(&str, &str); 2] = [("initLimit", "10"), ("syncLimit", "5")];
/// The same times in shorter ticks, except that followers give up a dead leader after 6 s. With 3 s, a pause of 4 s cost the
/// cluster its leader.
const SHORT_TICK: Duration = Duration::from_millis(500);
const SHORT_LIMITS: [(&str, &str); 3] =
    [("initLimit", "40"), ("syncLimit", "12"), ("maxSessionTimeout", "40000")];

/// Settings that can't be overridden, because they have their own flags or are needed for safety.
const OWN: [&str; 13] = [
    "tickTime",
    "dataDir",
    "clientPort",
    "clientPortAddress",
    "dynamicConfigFile",
    "reconfigEnabled",
    "standaloneEnabled",
    "quorumListenOnAllIPs",
    "autopurge.snapRetainCount",
    "peerType",
    "server",
    "group",
    "weight",
];

/// Settings of a server, the same at each start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// ZooKeeper's unit of time, if the operator has chosen it.
    pub tick: Option<Duration>,
    /// Number of snapshots that are kept.
    pub snapshots: u32,
    /// Whether the ports for other servers are open on all addresses of this host.
    pub listens_everywhere: bool,
    /// Whether the client port requires TLS.
    pub is_secure: bool,
    /// Additional settings by name.
    pub others: BTreeMap<String, String>,
}

/// The parts of `zoo.cfg` that depend on the member.
#[derive(Clone, Copy, Debug)]
pub struct MemberSettings<'a> {
    pub data_dir: &'a str,
    /// Address for clients; none if the list of members has it.
    pub client: Option<SocketAddr>,
    /// File with the list of members; none for an ensemble of one server.
    pub members: Option<&'a str>,
}

/// Parses additional `name=value` settings, separated by semicolons or newlines.
pub fn parse_others(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut settings = BTreeMap::new();
    for setting in text.split([';', '\n']).map(str::trim).filter(|setting| !setting.is_empty()) {
        let Some((name, value)) = setting.split_once('=').map(|(name, value)| (name.trim(), value.trim()))
        else {
            return Err(format!("'{setting}' is not a valid setting; expected name=value;name=value"));
        };

        if name == "dataLogDir" {
            return Err("dataLogDir is not supported: the loss of only one of two disks could go unnoticed"
                .to_owned());
        }
        let is_reserved = |setting: &&str| {
            name == *setting || name.strip_prefix(*setting).is_some_and(|rest| rest.starts_with('.'))
        };
        if OWN.iter().any(is_reserved) {
            return Err(format!("{name} is set by tepui; see the other flags of tepui ensemble"));
        }

        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if name.is_empty() || !name.chars().all(is_allowed) {
            return Err(format!("'{name}' is not a valid setting name"));
        }
        settings.insert(name.to_owned(), value.to_owned());
    }
    Ok(settings)
}

impl Settings {
    /// Renders `zoo.cfg`.
    pub fn text(&self, member: MemberSettings<'_>) -> String {
        let mut entries: BTreeMap<&str, String> = BTreeMap::new();
        // Limits that the operator has counted in ticks keep the usual tick.
        let counts_ticks = ["initLimit", "syncLimit"].iter().any(|name| self.others.contains_key(*name));
        let tick = if self.tick.is_some() || counts_ticks {
            entries.extend(USUAL_LIMITS.map(|(name, value)| (name, value.to_owned())));
            self.tick.unwrap_or(USUAL_TICK)
        } else {
            entries.extend(SHORT_LIMITS.map(|(name, value)| (name, value.to_owned())));
            SHORT_TICK
        };
        // ZooKeeper's admin server would take port 8080.
        entries.insert("admin.enableServer", "false".to_owned());
        entries.insert("autopurge.purgeInterval", "1".to_owned());

        // The operator's settings override the defaults above, but not the entries below.
        entries.extend(self.others.iter().map(|(name, value)| (name.as_str(), value.clone())));
        entries.insert("tickTime", tick.as_millis().to_string());
        entries.insert("autopurge.snapRetainCount", self.snapshots.to_string());
        entries.insert("dataDir", member.data_dir.to_owned());
        entries.insert(WHITELIST, self.commands());

        if let Some(client) = member.client {
            let [port, address] = if self.is_secure {
                ["secureClientPort", "secureClientPortAddress"]
            } else {
                ["clientPort", "clientPortAddress"]
            };
            entries.insert(port, client.port().to_string());
            entries.insert(address, client.ip().to_string());
        }
        if let Some(members) = member.members {
            entries.insert("dynamicConfigFile", members.to_owned());
            entries.insert("reconfigEnabled", "true".to_owned());
            entries.insert("standaloneEnabled", "false".to_owned());
            entries.insert("quorumListenOnAllIPs", self.listens_everywhere.to_string());
        }

        entries.iter().map(|(name, value)| format!("{name}={}\n", escaped(value))).collect()
    }

    /// The commands that clients may send: the operator's, and those that this crate needs.
    fn commands(&self) -> String {
        let whitelist = self.others.get(WHITELIST).map(String::as_str).unwrap_or_default();
        let mut commands: Vec<&str> =
            whitelist.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
        if !commands.contains(&"*") {
            let missing: Vec<&str> = COMMANDS.into_iter().filter(|word| !commands.contains(word)).collect();
            commands.extend(missing);
        }
        commands.join(",")
    }
}

/// Escapes a value for Java's properties, whose files are in Latin-1.
fn escaped(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for c in value.chars() {
        match c {
            '\\' => text.push_str("\\\\"),
            ' '..='~' => text.push(c),
            _ => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    // Writing to a `String` can't fail.
                    let _ = write!(text, "\\u{unit:04x}");
                }
            }
        }
    }
    text
}

/// Looks up a setting in a configuration file, which ZooKeeper may have rewritten.
pub fn value_of<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(others: &str) -> Settings {
        let others = parse_others(others).unwrap();
        Settings { tick: None, snapshots: 5, listens_everywhere: false, is_secure: false, others }
    }

    #[test]
    fn member_config_includes_a_membership_file() {
        let client = "10.0.0.1:2181".parse().ok();
        let member = MemberSettings { data_dir: "/data/ü", client, members: Some("/data/zoo.cfg.dynamic") };
        let text = settings("maxClientCnxns=0; initLimit=20;4lw.commands.whitelist=stat, ruok").text(member);
        for line in [
            "dataDir=/data/\\u00fc",
            "clientPort=2181",
            "clientPortAddress=10.0.0.1",
            "dynamicConfigFile=/data/zoo.cfg.dynamic",
            "reconfigEnabled=true",
            "initLimit=20",
            "maxClientCnxns=0",
            "tickTime=2000",
            "4lw.commands.whitelist=stat,ruok,conf,mntr,srvr",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in:\n{text}");
        }
        assert_eq!(value_of(&text, "clientPort"), Some("2181"));
        assert_eq!(value_of(&text, "client"), None);
        let secure = Settings { is_secure: true, ..settings("") }.text(member);
        assert_eq!(
            (value_of(&secure, "secureClientPort"), value_of(&secure, "clientPort")),
            (Some("2181"), None)
        );
    }

    #[test]
    fn a_dead_leader_is_noticed_after_six_seconds_unless_the_operator_counts_in_ticks() {
        let times = |settings: Settings| {
            let text = settings.text(MemberSettings { data_dir: "/d", client: None, members: None });
            ["tickTime", "syncLimit", "maxSessionTimeout"]
                .map(|name| value_of(&text, name).unwrap_or("-"))
                .join(" ")
        };

        assert_eq!(times(settings("")), "500 12 40000");
        assert_eq!(times(settings("syncLimit=8")), "2000 8 -");
        assert_eq!(times(Settings { tick: Some(Duration::from_secs(3)), ..settings("") }), "3000 5 -");
    }

    #[test]
    fn a_single_server_is_not_reconfigured() {
        let member = MemberSettings { data_dir: "/d", client: None, members: None };
        let text = settings("4lw.commands.whitelist=*").text(member);
        assert!(!text.contains("reconfig") && !text.contains("clientPort"), "{text}");
        assert_eq!(value_of(&text, "4lw.commands.whitelist"), Some("*"));
    }

    #[test]
    fn managed_settings_cannot_be_overridden() {
        for (text, word) in [
            ("maxClientCnxns", "name=value"),
            ("dataDir=/x", "set by tepui"),
            ("server.4=m4:1:2", "set by tepui"),
            ("dataLogDir=/x", "not supported"),
            ("a b=c", "not a valid setting name"),
        ] {
            let why = parse_others(text).unwrap_err();
            assert!(why.contains(word), "{why}");
        }
        assert!(parse_others("serverCnxnFactory=x").is_ok());
    }
}
