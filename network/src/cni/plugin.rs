//! Finds and runs the plugins, as the CNI specification defines it.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Instant, SystemTime};

use locking::lock;
use serde_json::{Value, json};

use super::config::NetworkConfig;
use super::process::{self, Finished};

/// The versions of the specification that this agent supports, the oldest first.
const VERSIONS: [&str; 7] = ["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// The first version in which DEL gets the result of ADD.
const DEL_WITH_RESULT: &str = "0.4.0";
/// The version that has the command GC.
pub(super) const GC_VERSION: &str = "1.1.0";

/// Where plugins find `iptables` and other programs, if the agent has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Longest text of a plugin in an error message, in characters.
const MAX_MESSAGE: usize = 1000;

/// The environment of a plugin.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) command: &'static str,
    pub(super) container: &'a str,
    pub(super) interface: &'a str,
    /// Path of the container's network namespace; empty if it is gone.
    pub(super) namespace: &'a str,
    pub(super) deadline: Instant,
}

/// Cache of the CNI versions that each plugin binary supports, with the binary's modification time.
type Versions = BTreeMap<PathBuf, (SystemTime, Vec<String>)>;

/// The plugins of this host.
pub(super) struct Plugins {
    directories: Vec<PathBuf>,
    versions: Mutex<Versions>,
}

impl Plugins {
    pub(super) fn new(directories: Vec<PathBuf>) -> Plugins {
        Plugins { directories, versions: Mutex::default() }
    }

    /// Checks that all plugins of a network are installed.
    pub(super) fn check(&self, network: &NetworkConfig) -> Result<(), String> {
        network.plugins.iter().try_for_each(|plugin| self.find(name_of(plugin)).map(drop))
    }

    /// Runs the plugin that a request names in `type`. Returns its standard output.
    pub(super) fn run(&self, call: Call<'_>, request: &Value) -> Result<Vec<u8>, String> {
        let name = name_of(request);
        let program = self.find(name)?;
        let finished = self.execute(&program, call, request);
        let finished = finished.map_err(|why| format!("the CNI plugin '{name}' failed: {why}"))?;
        if !finished.status.success() {
            return Err(format!("the CNI plugin '{name}' failed: {}", explain(&finished)));
        }
        Ok(finished.output)
    }

    /// Runs ADD. Returns the result.
    pub(super) fn add(&self, call: Call<'_>, request: &Value) -> Result<Value, String> {
        let output = self.run(call, request)?;
        let result = serde_json::from_slice(&output).ok().filter(Value::is_object);
        result.ok_or_else(|| {
            let name = name_of(request);
            format!("the CNI plugin '{name}' returned no result, but '{}'", one_line(&output))
        })
    }

    /// Chooses the version for all plugins of a network: the newest configured one that they and this agent support,
    /// else the newest of all that they do. Most files for Mesos have no version and one plugin, which then uses 0.1.0.
    pub(super) fn choose_version(
        &self,
        network: &NetworkConfig,
        deadline: Instant,
    ) -> Result<Option<String>, String> {
        if network.versions.is_empty() && network.plugins.len() == 1 {
            return Ok(None);
        }
        let mut common = VERSIONS.to_vec();
        for plugin in &network.plugins {
            let supported = self.versions(name_of(plugin), deadline)?;
            // A plugin that reports no versions rules none out.
            common.retain(|version| supported.is_empty() || supported.iter().any(|other| other == version));
        }
        let configured =
            common.iter().rfind(|version| network.versions.iter().any(|listed| listed == *version));
        let chosen = configured.or(common.last()).copied().map(str::to_owned);
        let why = "its CNI plugins support no common version of the CNI specification; install plugins of one release";
        chosen.map(Some).ok_or_else(|| why.to_owned())
    }

    /// The CNI versions that a plugin supports; empty if it doesn't know VERSION. Cached until its binary changes.
    fn versions(&self, name: &str, deadline: Instant) -> Result<Vec<String>, String> {
        let program = self.find(name)?;
        let modified =
            fs::metadata(&program).and_then(|metadata| metadata.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
        let cached = lock(&self.versions)
            .get(&program)
            .filter(|(cached_at, _)| *cached_at == modified)
            .map(|(_, versions)| versions.clone());
        if let Some(versions) = cached {
            return Ok(versions);
        }

        // Old plugins need all variables even here.
        let call =
            Call { command: "VERSION", container: "none", interface: "none", namespace: "none", deadline };
        let newest = VERSIONS.last().copied().unwrap_or_default();
        let finished = self.execute(&program, call, &json!({"cniVersion": newest}));
        let finished =
            finished.map_err(|why| format!("the CNI plugin '{name}' can't report its versions: {why}"))?;

        let answer: Value = serde_json::from_slice(&finished.output).unwrap_or_default();
        let versions = answer["supportedVersions"].as_array().into_iter().flatten();
        let versions: Vec<String> =
            versions.filter_map(|version| version.as_str().map(str::to_owned)).collect();
        lock(&self.versions).insert(program, (modified, versions.clone()));
        Ok(versions)
    }

    /// The program of a plugin, from the first directory that has it.
    fn find(&self, name: &str) -> Result<PathBuf, String> {
        let is_program = |path: &PathBuf| {
            fs::metadata(path)
                .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
        };
        // A name with a directory part could lead out of the plugin directories.
        let is_name = Path::new(name).file_name().is_some_and(|file| file == name);
        let mut candidates = self.directories.iter().map(|directory| directory.join(name));
        if is_name && let Some(program) = candidates.find(is_program) {
            return Ok(program);
        }
        let directories: Vec<String> =
            self.directories.iter().map(|directory| directory.display().to_string()).collect();
        Err(format!(
            "there is no CNI plugin '{name}' in {}; install it, or add its directory to --network_cni_plugins_dir",
            directories.join(", ")
        ))
    }

    /// Runs a plugin with the `CNI_*` variables, and `request` on standard input. A non-zero exit status is not an error here.
    fn execute(&self, program: &Path, call: Call<'_>, request: &Value) -> Result<Finished, String> {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_else(|| OsString::from(DEFAULT_PATH)));
        command.env("CNI_PATH", env::join_paths(&self.directories).map_err(|error| error.to_string())?);
        command.env("CNI_COMMAND", call.command).env("CNI_CONTAINERID", call.container);
        command.env("CNI_IFNAME", call.interface).env("CNI_NETNS", call.namespace);
        process::run(&mut command, request.to_string().as_bytes(), call.deadline)
            .map_err(|error| error.to_string())
    }
}

fn name_of(plugin: &Value) -> &str {
    plugin["type"].as_str().unwrap_or_default()
}

/// Whether DEL gets the result of ADD in the version of this request.
pub(super) fn is_deleted_with_result(request: &Value) -> bool {
    VERSIONS
        .iter()
        .skip_while(|version| **version != DEL_WITH_RESULT)
        .any(|version| request["cniVersion"] == *version)
}

/// The reason of a failure: the error object on standard output or else any text there, and the end of standard error.
fn explain(finished: &Finished) -> String {
    let error: Value = serde_json::from_slice(&finished.output).unwrap_or_default();
    let reported = ["msg", "details"].map(|key| one_line(error[key].as_str().unwrap_or_default().as_bytes()));
    let is_reported = reported.iter().any(|text| !text.is_empty());
    let mut texts = if is_reported { Vec::from(reported) } else { vec![one_line(&finished.output)] };
    texts.push(one_line(&finished.errors));
    texts.retain(|text| !text.is_empty());
    texts.dedup();
    let code =
        error["code"].as_u64().map_or_else(|| finished.status.to_string(), |code| format!("code {code}"));
    if texts.is_empty() { code } else { format!("{} ({code})", texts.join("; ")) }
}

/// Joins the lines of a text, and shortens it.
fn one_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines.join("; ").chars().take(MAX_MESSAGE).collect()
}
