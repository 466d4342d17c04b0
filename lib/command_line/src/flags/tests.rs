//! Tests the sources of flags and their precedence.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use model::flags::Json;

use super::*;

model::flags! {
    struct TestFlags {
        /// Where state lives.
        work_dir: Option<PathBuf>,
        /// Port.
        port: u16 = "5051",
        /// Strict.
        strict: bool = "true",
        /// Resources.
        resources: Option<String>,
        /// Domain.
        domain: Option<Json>,
        /// Address.
        advertise_ip: Option<String>,
        /// Command.
        command: Option<String>,
        /// Master.
        master: Option<String>,
        /// Ping.
        agent_ping_timeout | slave_ping_timeout: Option<Duration>,
        tls: TlsFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<TestFlags>().ignoring(&[&["quorum"], &["launcher_dir", "quorum"]]);

/// Arguments, environment and directory of one case.
#[derive(Default)]
struct Case {
    arguments: Vec<&'static str>,
    environment: BTreeMap<&'static str, &'static str>,
    directory: Option<PathBuf>,
}

impl Case {
    fn arguments(arguments: &[&'static str]) -> Case {
        Case { arguments: arguments.to_vec(), ..Case::default() }
    }

    fn resolve(&self) -> Result<Flags, BadUsage> {
        let command = TABLE.add_to(Command::new("agent").no_binary_name(true));
        let matches = command.try_get_matches_from(normalise(self.arguments.iter().map(OsString::from)))?;
        let variable = |name: &str| self.environment.get(name).map(OsString::from);
        let directories: Vec<_> = self.directory.iter().cloned().collect();
        TABLE.resolve(&matches, &FlagSources { variable: &variable, directories: &directories, files: &[] })
    }

    fn text(&self, name: &str) -> Option<String> {
        self.resolve().unwrap().values.text(name).map(str::to_owned)
    }
}

fn directory(files: &[(&str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in files {
        std::fs::write(directory.path().join(name), content).unwrap();
    }
    directory
}

#[test]
fn all_flag_syntaxes_are_accepted() {
    let check = |arguments: &[&'static str], name: &str, expect: Option<&str>| {
        assert_eq!(Case::arguments(arguments).text(name).as_deref(), expect, "{arguments:?}");
    };
    check(&["--work_dir=/a"], "work_dir", Some("/a"));
    check(&["--work-dir=/a"], "work_dir", Some("/a"));
    check(&["--work-dir", "/a"], "work_dir", Some("/a"));
    check(&[], "work_dir", None);
    check(&[], "port", Some("5051"));
    check(&["--strict"], "strict", Some("true"));
    check(&["--strict=false"], "strict", Some("false"));
    check(&["--no-strict"], "strict", Some("false"));
    check(&["--no_strict"], "strict", Some("false"));
    check(&["--no-strict="], "strict", Some("false"));
    check(&["--resources='cpus:1;mem:2' "], "resources", Some("cpus:1;mem:2"));
    check(&["--port=\u{feff}\"7\""], "port", Some("7"));
    check(&["--command='a b' "], "command", Some("'a b' "));
    check(&["--slave_ping_timeout=1secs"], "agent_ping_timeout", Some("1secs"));
    check(&["--slave-ping-timeout", "1secs"], "agent_ping_timeout", Some("1secs"));
}

#[test]
fn deprecated_flag_name_is_recorded_from_any_source() {
    let shown = |case: Case| {
        let flags = case.resolve().unwrap();
        let shown = flags.values.iter().find(|(name, _)| name.ends_with("ping_timeout"));
        shown.map(|(name, value)| format!("{name}={value}"))
    };
    let older = Some("slave_ping_timeout=1secs".to_owned());
    assert_eq!(shown(Case::arguments(&["--slave_ping_timeout=1secs"])), older);
    let environment = BTreeMap::from([("MESOS_SLAVE_PING_TIMEOUT", "1secs")]);
    assert_eq!(shown(Case { environment: environment.clone(), ..Case::default() }), older);
    let directory = directory(&[("slave_ping_timeout", "1secs")]);
    assert_eq!(shown(Case { directory: Some(directory.path().to_owned()), ..Case::default() }), older);
    let now = Some("agent_ping_timeout=2secs".to_owned());
    assert_eq!(shown(Case { environment, ..Case::arguments(&["--agent_ping_timeout=2secs"]) }), now);
    assert_eq!(shown(Case::default()), None);
    let both = Case::arguments(&["--agent_ping_timeout=1secs", "--slave_ping_timeout=1secs"]).resolve();
    let both = both.unwrap_err().to_string();
    assert!(both.contains("cannot be used with"), "{both}");
}

#[test]
fn mesos_tls_variables_are_accepted() {
    let environment = BTreeMap::from([
        ("LIBPROCESS_SSL_ENABLED", "1"),
        ("LIBPROCESS_SSL_CERT_FILE", "/cert"),
        ("TEPUI_SSL_KEY_FILE", "/key"),
        ("LIBPROCESS_SSL_KEY_FILE", "/other"),
        ("LIBPROCESS_SSL_VERIFY_CERT", "true"),
        ("LIBPROCESS_PORT", "7"),
    ]);
    let case = Case { environment, ..Case::default() };
    assert_eq!(case.text("ssl_enabled").as_deref(), Some("1"));
    assert_eq!(case.text("ssl_cert_file").as_deref(), Some("/cert"));
    assert_eq!(case.text("ssl_key_file").as_deref(), Some("/key"));
    assert_eq!(case.text("ssl_verify_server_cert").as_deref(), Some("true"));
    assert_eq!(case.text("port").as_deref(), Some("5051"));
    // The former names. SSL_CERT_FILE alone has another meaning.
    let old = BTreeMap::from([("SSL_ENABLED", "true"), ("SSL_CERT_FILE", "/old")]);
    let case = Case { environment: old, ..Case::default() };
    assert_eq!(case.text("ssl_cert_file").as_deref(), Some("/old"));
    let case = Case { environment: BTreeMap::from([("SSL_CERT_FILE", "/etc/ssl")]), ..Case::default() };
    assert_eq!(case.text("ssl_cert_file"), None);
}

#[test]
fn libprocess_advertise_ip_is_the_flags_default() {
    let environment = BTreeMap::from([("LIBPROCESS_ADVERTISE_IP", "10.0.0.1"), ("LIBPROCESS_PORT", "0")]);
    let case = Case { environment: environment.clone(), ..Case::default() };
    assert_eq!(case.text("advertise_ip").as_deref(), Some("10.0.0.1"));
    let given = Case { environment, ..Case::arguments(&["--advertise_ip=10.0.0.2"]) };
    assert_eq!(given.text("advertise_ip").as_deref(), Some("10.0.0.2"));
}

#[test]
fn unknown_flag_suggests_the_closest_match() {
    let error = Case::arguments(&["--wrok_dir=/a"]).resolve().unwrap_err();
    let text = error.to_string();
    assert!(text.contains("'--wrok_dir'") && text.contains("'--work_dir'"), "{text}");
    let both = Case::arguments(&["--strict", "--no-strict"]).resolve().unwrap_err().to_string();
    assert!(both.contains("cannot be used with"), "{both}");
}

#[test]
fn ignored_flags_get_one_note_each() {
    let mut case = Case::arguments(&["--quorum=2", "--launcher-dir", "/x"]);
    case.environment = BTreeMap::from([("MESOS_QUORUM", "2")]);
    let notes = case.resolve().unwrap().notes;
    assert_eq!(notes.len(), 2, "{notes:?}");
    assert!(matches!(&notes[0], Note::Ignored(why) if why.contains("--launcher_dir")), "{notes:?}");
    assert_eq!(
        (case.text("quorum").as_deref(), case.text("launcher_dir").as_deref()),
        (Some("2"), Some("/x"))
    );
}

#[test]
fn precedence_is_command_line_environment_directory_default() {
    let directory = directory(&[("port", "4\n"), ("resources", "cpus:1"), ("work_dir", "/directory")]);
    let mut case = Case { directory: Some(directory.path().to_owned()), ..Case::default() };
    assert_eq!(case.text("port").as_deref(), Some("4"));
    case.environment.insert("MESOS_PORT", "3");
    assert_eq!(case.text("port").as_deref(), Some("3"));
    case.environment.insert("TEPUI_PORT", "2");
    assert_eq!(case.text("port").as_deref(), Some("2"));
    case.arguments = vec!["--port=1"];
    assert_eq!(case.text("port").as_deref(), Some("1"));
    assert_eq!(case.text("resources").as_deref(), Some("cpus:1"));
    let flags = case.resolve().unwrap();
    assert!(matches!(&flags.notes[..], [Note::Read(files)] if files.len() == 3), "{:?}", flags.notes);
}

#[test]
fn flag_directories_support_booleans_and_deprecated_names() {
    let directory =
        directory(&[("?no-strict", ""), ("slave_ping_timeout", "2secs"), ("quorum", "1"), (".hidden", "x")]);
    std::fs::create_dir(directory.path().join("sub")).unwrap();
    let case = Case { directory: Some(directory.path().to_owned()), ..Case::default() };
    assert_eq!(case.text("strict").as_deref(), Some("false"));
    assert_eq!(case.text("agent_ping_timeout").as_deref(), Some("2secs"));
    let notes = case.resolve().unwrap().notes;
    assert_eq!(notes.iter().filter(|note| matches!(note, Note::Ignored(_))).count(), 2, "{notes:?}");
}

#[test]
fn a_protection_whose_file_is_a_broken_link_is_refused_unless_another_source_sets_it() {
    let directory = directory(&[]);
    for name in ["work_dir", "port"] {
        std::os::unix::fs::symlink("/nonexistent", directory.path().join(name)).unwrap();
    }
    let mut case = Case { directory: Some(directory.path().to_owned()), ..Case::default() };

    let refusal = case.resolve().unwrap_err().to_string();
    assert!(refusal.starts_with("--work_dir would be dropped"), "{refusal}");

    case.arguments = vec!["--work_dir=/w"];
    assert!(case.resolve().is_ok());
}

#[test]
fn flag_directories_from_packages_and_puppet_are_read() {
    let directory = directory(&[("no-strict", "\n"), ("?no-logger", ""), ("?no-quorum", "text")]);
    std::fs::create_dir(directory.path().join("resources")).unwrap();
    for (name, value) in [("cpus", "4\n"), ("ports", "[1-5]\r\n"), (".hidden", "x")] {
        std::fs::write(directory.path().join("resources").join(name), value).unwrap();
    }
    let case = Case { directory: Some(directory.path().to_owned()), ..Case::default() };
    assert_eq!(case.text("strict").as_deref(), Some("false"));
    assert_eq!(case.text("resources").as_deref(), Some("cpus:4;ports:[1-5]"));
    let notes = case.resolve().unwrap().notes;
    let ignored: Vec<_> = notes.iter().filter(|note| matches!(note, Note::Ignored(_))).collect();
    assert_eq!(ignored.len(), 2, "{ignored:?}");
}

#[test]
fn a_directory_that_cannot_be_used_is_reported() {
    let wrong = directory(&[("prot", "1")]);
    let case = Case { directory: Some(wrong.path().to_owned()), ..Case::default() };
    let text = case.resolve().unwrap_err().to_string();
    assert!(text.ends_with("prot: there is no flag 'prot'; did you mean 'port'?"), "{text}");
    let missing = Case::arguments(&["--config_dir=/nonexistent/directory"]).resolve().unwrap_err();
    assert!(
        missing.to_string().starts_with("--config_dir=/nonexistent/directory: can't be read"),
        "{missing}"
    );
    let default = Case { directory: Some("/nonexistent/directory".into()), ..Case::default() };
    assert!(default.resolve().is_ok());
}

#[test]
fn flag_value_can_be_read_from_a_file() {
    let directory = directory(&[("r", "\"cpus:3\"\n")]);
    let url = format!("file://{}", directory.path().join("r").display());
    let mut case = Case::default();
    let variables: &'static str = Box::leak(url.clone().into_boxed_str());
    case.environment = BTreeMap::from([("MESOS_RESOURCES", variables), ("MESOS_WORK_DIR", variables)]);
    assert_eq!(case.text("resources").as_deref(), Some("cpus:3"));
    assert_eq!(case.text("work_dir"), Some(url["file://".len()..].to_owned()));
    case.environment = BTreeMap::from([("MESOS_COMMAND", variables)]);
    assert_eq!(case.text("command").as_deref(), Some("\"cpus:3\""));
    let missing = Case::arguments(&["--resources=file:///nonexistent"]).resolve().unwrap_err().to_string();
    assert!(missing.starts_with("--resources=file:///nonexistent: can't be read"), "{missing}");
}

/// For each way to read a value from a file.
#[test]
fn password_file_must_be_private() {
    let (open, private, login) = (0o644, 0o600, "zk://me:secret@h:2181/mesos");
    for (value, mode, warns) in
        [(login, open, true), (login, private, false), ("zk://h:2181/mesos", open, false)]
    {
        let directory = directory(&[("master", value)]);
        let file = directory.path().join("master");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        let url: &'static str = Box::leak(format!("file://{}", file.display()).into_boxed_str());
        let environment = BTreeMap::from([("TEPUI_MASTER", url)]);
        let in_variable = Case { environment, ..Case::default() };
        let in_dir = Case { directory: Some(directory.path().to_owned()), ..Case::default() };
        for case in [in_variable, in_dir] {
            let flags = case.resolve().unwrap();
            assert_eq!(flags.values.text("master"), Some(value));
            let warning = |note: &Note| match note {
                Note::ReadableSecret(why) => Some(why.clone()),
                _ => None,
            };
            let warnings: Vec<String> = flags.notes.iter().filter_map(warning).collect();
            assert_eq!(warnings.len(), usize::from(warns), "{value} {mode:o}");
            assert!(warnings.iter().all(|why| why.starts_with("--master=/") && !why.contains("secret")));
        }
    }
}

/// Mesos: JSON flags also accept a path, other flags only with `file://`.
#[test]
fn json_flag_accepts_a_file_path() {
    let directory = directory(&[("d", "{\"a\":1}\n")]);
    let path: &'static str = Box::leak(directory.path().join("d").display().to_string().into_boxed_str());
    let url: &'static str = Box::leak(format!("file://{path}").into_boxed_str());
    for (given, read) in [(path, r#"{"a":1}"#), (url, r#"{"a":1}"#), (r#"{"b":2}"#, r#"{"b":2}"#)] {
        let case = Case { environment: BTreeMap::from([("MESOS_DOMAIN", given)]), ..Case::default() };
        assert_eq!(case.text("domain").as_deref(), Some(read), "{given}");
    }
    assert_eq!(
        Case::arguments(&["--resources=/nonexistent"]).text("resources").as_deref(),
        Some("/nonexistent")
    );
    let missing = Case::arguments(&["--domain=/nonexistent"]).resolve().unwrap_err().to_string();
    assert!(missing.starts_with("--domain=/nonexistent: can't be read"), "{missing}");
}

#[test]
fn unknown_and_unsupported_flags_of_all_sources_are_named_together() {
    let table = TABLE.refusing(|values| TestFlags::from(values).domain.refuse("not supported"));
    let command = table.add_to(Command::new("agent").no_binary_name(true));
    let line = ["--prot", "1", "--no_strict", "--password=secret", "--quorum=1", "--xyzzy"];
    let mut arguments = line.map(OsString::from).to_vec();
    let unknown = take_unknown(&command, &mut arguments);
    assert_eq!(arguments, ["--no_strict", "--quorum=1"]);
    let files = directory(&[("first", "1"), ("port", "1"), ("second", "1")]);
    let variable = |name: &str| (name == "MESOS_DOMAIN").then(|| "{}".into());
    let sources = FlagSources { variable: &variable, directories: &[files.path().to_owned()], files: &[] };
    let error = table.resolve_with(&command.get_matches_from(arguments), &sources, &unknown).unwrap_err();
    let text = error.to_string().replace(files.path().to_str().unwrap(), "");
    let named: Vec<_> = text.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(named, ["--prot", "--password", "--xyzzy", "/first", "/second", "--domain={}"]);
    assert!(text.contains("did you mean 'port'?") && !text.contains("secret"), "{text}");
}

#[test]
fn flags_from_sources_of_mesos_are_recorded() {
    let environment = [("MESOS_PORT", "1"), ("MESOS_MASTER", "a:1"), ("TEPUI_WORK_DIR", "/w")].into();
    let case = Case { environment, ..Case::arguments(&["--port=2", "--quorum=1"]) };
    assert_eq!(Vec::from_iter(case.resolve().unwrap().from_mesos), ["master", "quorum"]);
}
