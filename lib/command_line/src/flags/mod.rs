//! Reads the values of flags: from the command line, then the environment, then the configuration directory, then the
//! default.
//!
//! Each command has a [`FlagSet`]. Names are Mesos', with underscores; `--work-dir` is the same as `--work_dir`.

mod components;
mod directory;
mod dropped;
mod spelling;
mod unknown;
mod value_names;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use client::context::ClusterContext;
use http_client::HttpClient;
use model::flags::{BadFlag, Flag, FlagGroup, FlagType, FlagValues};
use security::tls::flags::TlsFlags;

use crate::context::ContextFlag;
use crate::local_server::LocalServer;

pub use components::{ComponentFlag, ComponentFlags};
pub use spelling::normalise;
pub use unknown::take_unknown;

model::flags! {
    /// Flags of all commands.
    pub struct CommonFlags {
        /// Directory with one file per flag: the file is named like the flag and holds its value. For a boolean, create
        /// an empty file '?name' (true) or '?no-name' (false).
        config_dir: Option<PathBuf>,
        /// Format of the log on standard error: text or json.
        log_format: String = "text",
    }

    /// `--json` of every command whose output programs may read.
    pub struct JsonFlag {
        /// Print JSON, for programs.
        json: bool,
    }
}

/// Address variables of Mesos' library, which the variables for flags override. The port to listen on is never read
/// from there, because tasks have `LIBPROCESS_PORT=0`.
const ADDRESSES: [(&str, &str); 3] = [
    ("LIBPROCESS_IP", "ip"),
    ("LIBPROCESS_ADVERTISE_IP", "advertise_ip"),
    ("LIBPROCESS_ADVERTISE_PORT", "advertise_port"),
];

/// Flags with a list that is separated by commas. They may also be repeated.
const LISTS: [&str; 1] = ["accept"];

/// Flags whose text is passed on unchanged, including quotes.
const VERBATIM: [&str; 3] = ["command", "ip_discovery_command", "name"];

/// Flags whose value is or may contain a secret. ZooKeeper URLs are recognised by their credentials.
const SECRETS: [&str; 8] = [
    "docker_config",
    "heartbeat_url",
    "http_credentials",
    "http_notification_credentials",
    "join",
    "mesos_authentication_secret",
    "notify_url",
    "zk_auth",
];

/// Marks the arguments that a variable can set too. clap uses the hint for nothing else here.
const READ_FROM_VARIABLE: ValueHint = ValueHint::Other;

/// The flags that a command takes.
#[derive(Clone, Copy, Debug)]
pub struct FlagSet {
    table: fn() -> &'static [Flag],
    /// Mesos flags that are accepted without effect.
    ignored: &'static [&'static [&'static str]],
    components: Option<fn() -> &'static ComponentFlags>,
    refuse_unsupported: unknown::RefuseUnsupported,
}

/// Unusable arguments, which stop a command before it starts. Displays as the whole message.
#[derive(Debug, thiserror::Error)]
pub enum BadUsage {
    #[error(transparent)]
    CommandLine(#[from] clap::Error),
    #[error("--{flag}={value}: can't be read")]
    ValueFile { flag: String, value: String, source: std::io::Error },
    #[error(transparent)]
    Directory(#[from] directory::DirError),
    #[error("the environment variable {0} is not valid UTF-8")]
    NotText(String),
    #[error(transparent)]
    Value(#[from] BadFlag),
    /// One line for each flag that is unknown or not supported.
    #[error("{}", .0.join("\n"))]
    Refused(Vec<String>),
    #[error("{0}")]
    Other(String),
}

#[derive(Debug, Default)]
pub struct Flags {
    /// The values as text, including defaults.
    pub values: FlagValues,
    /// Notes to log once logging has started.
    pub notes: Vec<Note>,
    /// The cluster that the command reaches through its gateways.
    pub context: Option<ClusterContext>,
    /// The client for that cluster. All requests of a command share its connections, since each takes two round trips.
    pub context_client: OnceLock<HttpClient>,
    pub local_server: Option<LocalServer>,
    /// The flags that come from Mesos' variables and files, and those that only Mesos has.
    pub from_mesos: BTreeSet<String>,
}

/// A note about the flags for the log.
#[derive(Debug, PartialEq, Eq)]
pub enum Note {
    /// These files of a configuration directory were read.
    Read(Vec<PathBuf>),
    Ignored(String),
    /// All users of this host can read this file, which contains a secret.
    ReadableSecret(String),
}

impl Flags {
    /// The values of the flags in `G`, which is the command's group or a part of it.
    pub fn typed<G: FlagGroup>(&self) -> G {
        G::from(&self.values)
    }

    /// Reads `--json`.
    pub fn json(&self) -> Result<bool, BadFlag> {
        self.typed::<JsonFlag>().json.get()
    }

    /// Writes the notes into the log.
    pub fn log(&self) {
        for note in &self.notes {
            match note {
                Note::Read(files) => {
                    let files: Vec<_> = files.iter().map(|f| f.display().to_string()).collect();
                    tracing::info!(files = %files.join(", "), "read flags from files");
                }
                Note::Ignored(why) | Note::ReadableSecret(why) => tracing::warn!("{why}"),
            }
        }
    }
}

impl FlagSet {
    /// The flags of the group `G`.
    pub const fn of<G: FlagGroup>() -> FlagSet {
        FlagSet { table: G::table, ignored: &[], components: None, refuse_unsupported: |_| Ok(()) }
    }

    /// Also accepts these flags of Mesos, which have no effect.
    pub const fn ignoring(self, ignored: &'static [&'static [&'static str]]) -> FlagSet {
        FlagSet { ignored, ..self }
    }

    /// All flags of the command, including those of all commands.
    pub fn rows(&self) -> impl Iterator<Item = &Flag> + '_ {
        CommonFlags::table()
            .iter()
            .chain((self.table)())
            .chain(self.component_flags().iter().map(|row| &row.flag))
    }

    /// The flag with this name or former name.
    fn row(&self, name: &str) -> Option<&Flag> {
        self.rows().find(|flag| flag.name == name || flag.aliases.contains(&name))
    }

    /// Whether the command has the flags about TLS.
    pub fn speaks_tls(&self) -> bool {
        self.row(TlsFlags::default().ssl_enabled.name()).is_some()
    }

    /// Whether the command is a client of a cluster.
    pub fn takes_context(&self) -> bool {
        self.row(ContextFlag::default().context.name()).is_some()
    }

    /// Flags without effect, without duplicates and without those that this command does use.
    fn ignored(&self) -> BTreeSet<&'static str> {
        self.ignored
            .iter()
            .flat_map(|list| list.iter().copied())
            .filter(|name| self.row(name).is_none())
            .collect()
    }

    /// All known names, for suggestions.
    fn names(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.rows().flat_map(names)
    }

    /// Adds the flags to a command.
    pub fn add_to(&self, mut command: Command) -> Command {
        for flag in self.rows() {
            command = command.arg(arg(flag)).args(flag.aliases.iter().map(|older| older_arg(flag, older)));
            if flag.form == FlagType::Bool {
                // Aliases with a component's prefix, as in `--chronos.NAME`, can be negated too.
                let prefixed = flag.aliases.iter().filter(|name| name.contains('.'));
                command = command.arg(negation(flag.name).aliases(prefixed.map(|name| negated(name))));
            }
        }
        for name in self.ignored() {
            command = command.arg(ignored_arg(name)).arg(negation(name));
        }
        self.add_components(command)
    }

    /// Reads all sources in the order of their precedence.
    pub fn resolve(&self, matches: &ArgMatches, sources: &FlagSources<'_>) -> Result<Flags, BadUsage> {
        self.resolve_with(matches, sources, &[])
    }

    /// Like [`FlagSet::resolve`], for a command line that also had the flags in `unknown`, which are an error.
    pub(crate) fn resolve_with(
        &self,
        matches: &ArgMatches,
        sources: &FlagSources<'_>,
        unknown: &[String],
    ) -> Result<Flags, BadUsage> {
        let mut found = FoundValues { refused: self.refused_in(matches), ..FoundValues::default() };
        found.refused.extend(unknown.iter().map(|name| self.unknown(&format!("--{name}"), name)));
        self.command_line(matches, &mut found);
        self.environment(sources, &mut found)?;

        let mut notes = Vec::new();
        let mut strays = Vec::new();
        for (directory, must_exist) in self.directories(&found, sources) {
            let entries = directory::read(&directory, must_exist)?;
            found.is_reading_mesos = directory.to_string_lossy().starts_with("/etc/mesos");
            self.directory(&entries, &mut found);
            notes.push(Note::Read(entries.iter().map(|entry| entry.path.clone()).collect()));
            strays.extend(directory::strays(&directory));
        }

        // The single files are those of Mesos' packages.
        found.is_reading_mesos = true;
        self.single_files(sources, &mut found, &mut notes);

        self.check_refused(&found)?;
        notes.retain(|note| *note != Note::Read(Vec::new()));
        let mut flags = self.values(&found)?;
        for stray in strays {
            self.require_protection(&flags, &spelling::underscored(&stray.name), &stray.cause)?;
            notes.push(Note::Ignored(format!("ignoring a setting: {}", stray.cause)));
        }
        flags.notes.splice(0..0, notes);
        flags.from_mesos = found.from_mesos;

        // Mesos: /flags and /state show all given flags.
        found.ignored.iter().for_each(|(name, value)| flags.values.set(name, value.as_str()));
        flags.notes.extend(found.ignored.keys().map(|name| {
            Note::Ignored(format!("--{name} is ignored: this Mesos flag has no effect in tepui"))
        }));
        Ok(flags)
    }

    /// Records the flags that were given on the command line, including `--no_NAME` and ignored ones.
    fn command_line(&self, matches: &ArgMatches, found: &mut FoundValues) {
        let is_on_command_line = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        for flag in self.rows() {
            for name in names(flag).filter(|name| is_on_command_line(name)) {
                found.value(flag.name, name, &all_values(matches, name).join(","));
            }
        }
        for flag in self.rows().filter(|flag| flag.form == FlagType::Bool) {
            if is_on_command_line(&negated(flag.name)) {
                found.value(flag.name, flag.name, "false");
            }
        }
        for name in self.ignored() {
            if is_on_command_line(&negated(name)) {
                found.ignore(name, "false");
            } else if is_on_command_line(name) {
                found.ignore(name, matches.get_one::<String>(name).map_or("", String::as_str));
            }
        }
    }

    /// Records the flags that environment variables set, unless an earlier source has set them.
    fn environment(&self, sources: &FlagSources<'_>, found: &mut FoundValues) -> Result<(), BadUsage> {
        // Mesos sets up TLS only by variables, LIBPROCESS_SSL_…; formerly SSL_…. Other programs use some of the older
        // names, so they count only if SSL_ENABLED is set.
        let legacy_prefix = (sources.variable)("SSL_ENABLED").map(|_| ("", "ssl_"));
        // Each pair has a prefix of variables, and the start that a flag's name must have to be read with it.
        let prefixes = [("TEPUI_", ""), ("MESOS_", ""), (security::tls::flags::PREFIX, "ssl_")];
        for (prefix, flag_prefix) in prefixes.into_iter().chain(legacy_prefix) {
            found.is_reading_mesos = prefix != "TEPUI_";
            let read = |name: &str| {
                if !name.starts_with(flag_prefix) || (prefix == "MESOS_" && !self.reads_mesos_variable(name))
                {
                    return None;
                }
                text_of(sources, &format!("{prefix}{}", name.to_uppercase().replace('.', "_")))
            };

            for flag in self.rows() {
                for name in names(flag) {
                    if let Some(value) = read(name) {
                        found.value(flag.name, name, &value?);
                    }
                }
            }
            for name in self.ignored() {
                if let Some(value) = read(name) {
                    found.ignore(name, &value?);
                }
            }
        }

        for (variable, name) in ADDRESSES {
            if let (Some(flag), Some(value)) = (self.row(name), text_of(sources, variable)) {
                found.value(flag.name, flag.name, &value?);
            }
        }
        Ok(())
    }

    /// The directory in --config_dir, or else the default ones, and whether each must exist.
    fn directories(&self, found: &FoundValues, sources: &FlagSources<'_>) -> Vec<(PathBuf, bool)> {
        match found.values.get(CommonFlags::default().config_dir.name()) {
            Some((_, directory)) => {
                vec![(PathBuf::from(directory.strip_prefix("file://").unwrap_or(directory)), true)]
            }
            None => sources.directories.iter().map(|directory| (directory.clone(), false)).collect(),
        }
    }

    /// Records the flags from the files of a configuration directory. A file with an unknown name is refused.
    fn directory(&self, entries: &[directory::Entry], found: &mut FoundValues) {
        for entry in entries {
            let name = spelling::underscored(&entry.name);
            // Mesos' packages also accept a file `no-name` without the mark '?'.
            let negated_name = if entry.value.is_empty() { name.strip_prefix("no_") } else { None };
            let switch =
                negated_name.and_then(|name| self.row(name)).filter(|flag| flag.form == FlagType::Bool);
            if let Some(flag) = self.row(&name) {
                found.value_in(&entry.path, flag.name, &name, &entry.value);
            } else if let Some(flag) = switch {
                found.value(flag.name, flag.name, "false");
            } else if self.ignored().contains(name.as_str()) {
                found.ignore(&name, &entry.value);
            } else if let Some(name) = negated_name.filter(|name| self.ignored().contains(name)) {
                found.ignore(name, "false");
            } else {
                found.refused.push(self.unknown(&entry.path.display().to_string(), &name));
            }
        }
    }

    /// Single files that Mesos' packages use, such as `/etc/mesos/zk`.
    fn single_files(&self, sources: &FlagSources<'_>, found: &mut FoundValues, notes: &mut Vec<Note>) {
        for (path, name) in sources.files {
            if self.row(name).is_some()
                && let Ok(bytes) = std::fs::read(path)
            {
                match plain_text::decode(&bytes) {
                    Ok(content) => found.value_in(path, name, name, content.trim()),
                    Err(why) => found.refused.push(format!("{}: {why}", path.display())),
                }
                notes.push(Note::Read(vec![path.clone()]));
            }
        }
    }

    /// Applies the found values over the defaults, reading `file://` values and noting secrets that all users can read.
    fn values(&self, found: &FoundValues) -> Result<Flags, BadUsage> {
        let rows: Vec<Flag> = self.rows().copied().collect();
        let mut flags = Flags { values: FlagValues::defaults(&rows), ..Flags::default() };
        for flag in rows {
            let Some((given_name, text)) = found.values.get(flag.name) else { continue };
            let (value, file) = content(&flag, text)?;
            let file = file.or_else(|| found.files.get(flag.name).cloned());
            if let Some(file) = file
                && is_secret(&flag, &value)
                && let Ok(metadata) = std::fs::metadata(&file)
            {
                let warning = security::readable_secret(given_name, &file, &metadata);
                flags.notes.extend(warning.map(Note::ReadableSecret));
            }
            if given_name == flag.name {
                flags.values.set(flag.name, value);
            } else {
                flags.values.set_under(flag.name, given_name, value);
            }
        }
        Ok(flags)
    }
}

/// Sources of flags besides the command line.
pub struct FlagSources<'a> {
    /// Reads a variable of the environment.
    pub variable: &'a dyn Fn(&str) -> Option<OsString>,
    /// Directories to read if they exist and --config_dir is not given.
    pub directories: &'a [PathBuf],
    /// Single files that each hold the value of one flag.
    pub files: &'a [(PathBuf, &'static str)],
}

/// The values found so far. The first source of a flag wins.
#[derive(Default)]
struct FoundValues {
    /// For each flag the name by which it was given, which may be a former one, and its text.
    values: BTreeMap<String, (String, String)>,
    /// The files from which values were read, by flag.
    files: BTreeMap<String, PathBuf>,
    /// Flags without effect, with their texts.
    ignored: BTreeMap<String, String>,
    /// The messages about names that are not flags of the command.
    refused: Vec<String>,
    /// Whether the current source is one of Mesos.
    is_reading_mesos: bool,
    from_mesos: BTreeSet<String>,
}

impl FoundValues {
    /// Records a Mesos flag that has no effect.
    fn ignore(&mut self, name: &str, value: &str) {
        // A boolean flag without a value is switched on.
        let value = if value.is_empty() { "true" } else { value };
        self.from_mesos.insert(name.to_owned());
        self.ignored.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }

    /// Records the value of `flag` unless it has one already. `given_name` is the name or alias that was used.
    fn value(&mut self, flag: &str, given_name: &str, value: &str) {
        if self.is_reading_mesos && !self.values.contains_key(flag) {
            self.from_mesos.insert(flag.to_owned());
        }
        self.values.entry(flag.to_owned()).or_insert_with(|| (given_name.to_owned(), value.to_owned()));
    }

    /// As `value`, and remembers the file that the value came from.
    fn value_in(&mut self, file: &Path, flag: &str, given_name: &str, value: &str) {
        if !self.values.contains_key(flag) {
            self.files.insert(flag.to_owned(), file.to_owned());
        }
        self.value(flag, given_name, value);
    }
}

/// All names of a flag, the current one first.
fn names(flag: &Flag) -> impl Iterator<Item = &'static str> + use<> {
    std::iter::once(flag.name).chain(flag.aliases.iter().copied())
}

/// A variable's text, if it is set.
fn text_of(sources: &FlagSources<'_>, variable: &str) -> Option<Result<String, BadUsage>> {
    let value = (sources.variable)(variable)?;
    Some(value.into_string().map_err(|_| BadUsage::NotText(variable.to_owned())))
}

/// Mesos: `file:///path` means the content of that file, except for flags that are paths. For JSON flags `/path` alone
/// means the content as well. Returns the file, too, if there is one.
fn content(flag: &Flag, text: &str) -> Result<(String, Option<PathBuf>), BadUsage> {
    let text = match flag.form {
        _ if VERBATIM.contains(&flag.name) => text,
        FlagType::Json => clean(text),
        _ => unquoted(clean(text)),
    };
    let path = match text.strip_prefix("file://") {
        Some(path) if flag.form == FlagType::Path => return Ok((path.to_owned(), None)),
        // A host that has joined no longer needs its token, so the file is read later, and may be gone.
        Some(path) if flag.name == "join" => return Ok((text.to_owned(), Some(path.into()))),
        Some(path) => path,
        None if flag.form == FlagType::Json && text.starts_with('/') => text,
        None => return Ok((text.to_owned(), None)),
    };

    let content = plain_text::read(path).map_err(|source| BadUsage::ValueFile {
        flag: flag.name.to_owned(),
        value: text.to_owned(),
        source,
    })?;

    // Quotes may be part of a password.
    let keeps_quotes =
        flag.form == FlagType::Json || VERBATIM.contains(&flag.name) || SECRETS.contains(&flag.name);
    let value = if keeps_quotes { content.trim() } else { unquoted(content.trim()) };
    Ok((value.to_owned(), Some(path.into())))
}

/// Whether a value contains a password or another secret.
fn is_secret(flag: &Flag, value: &str) -> bool {
    let has_zookeeper_credentials = coordination::ZooKeeperUrl::is_one(value) && value.contains('@');
    // Some secret flags accept the path of a file instead. Its permissions are checked when it is read.
    let is_inline_secret = SECRETS.contains(&flag.name) && !value.is_empty() && !value.starts_with('/');
    has_zookeeper_credentials || is_inline_secret
}

/// Removes surrounding whitespace, and the byte order mark that `$(cat FILE)` or a paste brings along.
pub fn clean(text: &str) -> &str {
    text.trim().trim_start_matches('\u{feff}').trim_start()
}

/// Removes surrounding quotes. A shell does this, but unit files, Docker's lists of variables and YAML don't.
pub fn unquoted(text: &str) -> &str {
    let inner =
        |quote: char| text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote));
    inner('"').or_else(|| inner('\'')).unwrap_or(text)
}

/// An argument that may be repeated. Only the command line sets it.
pub fn repeatable(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::Append).num_args(1).value_name(value).help(help)
}

/// All values of an argument that may be repeated.
pub fn all_values(matches: &ArgMatches, name: &str) -> Vec<String> {
    matches.get_many::<String>(name).into_iter().flatten().cloned().collect()
}

fn negated(name: &str) -> String {
    format!("no_{name}")
}

fn arg(flag: &Flag) -> Arg {
    let mut help = flag.help.to_owned();
    if let Some(default) = flag.default.filter(|default| !default.is_empty()) {
        help.push_str(&format!(" [default: {default}]"));
    }
    // Every flag of a component has a prefixed name, so the help doesn't repeat those.
    let aliases: Vec<_> = flag.aliases.iter().copied().filter(|name| !name.contains('.')).collect();
    if !aliases.is_empty() {
        help.push_str(&format!(" [aliases: --{}]", aliases.join(", --")));
    }
    let arg = Arg::new(flag.name).long(flag.name).help_heading(heading(flag.name)).help(help);
    let arg = arg.value_name(match flag.form {
        FlagType::Text => value_names::of(flag.name),
        FlagType::Bool => "true|false",
        FlagType::Number => "NUMBER",
        FlagType::Duration => "DURATION",
        FlagType::Path => "PATH",
        FlagType::Json => "JSON|PATH",
    });
    with_value(arg, flag)
}

/// The help shows flags of all commands after those of the command.
fn heading(flag: &str) -> Option<&'static str> {
    let common_flags = [
        "config_dir",
        "log_format",
        "context",
        "credential",
        "token_file",
        "content_type",
        "reconnect_timeout",
    ];
    (common_flags.contains(&flag) || flag.starts_with("ssl_")).then_some(CONNECTION_HEADING)
}

/// The help's heading of the flags that most commands have.
pub const CONNECTION_HEADING: &str = "Connection, authentication and logging";

/// A former name is an argument of its own, because `/flags` shows the name that was given. Mesos: both at once are an
/// error.
fn older_arg(flag: &Flag, former_name: &'static str) -> Arg {
    let others = names(flag).filter(|name| *name != former_name).map(str::to_owned);
    let arg = with_value(Arg::new(former_name).long(former_name).hide(true).conflicts_with_all(others), flag);
    if flag.form == FlagType::Bool { arg.conflicts_with(negated(flag.name)) } else { arg }
}

/// Makes the argument take one value. For a boolean the value is optional, and must follow a `=`.
fn with_value(arg: Arg, flag: &Flag) -> Arg {
    let arg = arg.action(if LISTS.contains(&flag.name) { ArgAction::Append } else { ArgAction::Set });
    let arg = arg.value_hint(READ_FROM_VARIABLE);
    match flag.form {
        FlagType::Bool => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        _ => arg.num_args(1),
    }
}

/// `--no-name`, which sets a boolean to false.
fn negation(name: &str) -> Arg {
    Arg::new(negated(name))
        .long(negated(name))
        .action(ArgAction::SetTrue)
        .hide(true)
        .conflicts_with(name.to_owned())
}

fn ignored_arg(name: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .hide(true)
        .num_args(0..=1)
        .default_missing_value("")
        .value_hint(READ_FROM_VARIABLE)
}

#[cfg(test)]
mod tests;
