//! The files of the Container Device Interface. Unknown fields are ignored.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde::Deserialize;

/// Maximum size of a spec file in bytes.
const MAX_BYTES: u64 = 4 << 20;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    #[serde(skip)]
    pub file: PathBuf,
    /// `vendor/class`.
    pub kind: String,
    pub devices: Vec<DeviceSpec>,
    /// Edits that all its devices need.
    #[serde(default)]
    pub container_edits: ContainerEdits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeviceSpec {
    pub name: String,
    #[serde(default)]
    pub container_edits: ContainerEdits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ContainerEdits {
    pub env: Vec<String>,
    pub device_nodes: Vec<DeviceNode>,
    pub mounts: Vec<Mount>,
    pub hooks: Vec<Hook>,
    net_devices: Option<serde_json::Value>,
    intel_rdt: Option<serde_json::Value>,
}

/// A device node. Its major and minor numbers in the spec are ignored: the major of `nvidia-uvm` changes between boots.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeviceNode {
    pub path: PathBuf,
    host_path: Option<PathBuf>,
    pub permissions: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mount {
    pub host_path: PathBuf,
    pub container_path: PathBuf,
    #[serde(default)]
    pub options: Vec<String>,
    r#type: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Hook {
    path: String,
    #[serde(default)]
    args: Vec<String>,
}

/// The built-in equivalent of a hook. Hooks are never run: they would work on an image's files as root of the host.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HookAction<'a> {
    /// Each is `TARGET::PATH`.
    Links(Vec<&'a str>),
    LibraryDirs(Vec<&'a str>),
    Unnecessary,
    Skipped(&'a str),
}

impl Spec {
    pub(super) fn read(file: &Path) -> io::Result<Spec> {
        let mut bytes = Vec::new();
        if File::open(file)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
            return Err(io::Error::other(format!("it is larger than {} MB", MAX_BYTES >> 20)));
        }

        let text = plain_text::decode(&bytes)?;
        let spec: Spec = if file.extension().is_some_and(|extension| extension == "json") {
            serde_json::from_str(&text)?
        } else {
            // The other lines of a YAML error only quote the file.
            let first_line = |text: String| text.lines().next().unwrap_or_default().to_owned();
            serde_saphyr::from_str(&text).map_err(|error| io::Error::other(first_line(error.to_string())))?
        };
        Ok(Spec { file: file.to_owned(), ..spec })
    }
}

impl ContainerEdits {
    /// The names of the edits that are not applied.
    pub(super) fn skipped(&self) -> impl Iterator<Item = &str> {
        let hooks = self.hooks.iter().filter_map(|hook| match hook.action() {
            HookAction::Skipped(name) => Some(name),
            _ => None,
        });
        let mounts =
            self.mounts.iter().filter(|mount| !mount.is_bind()).map(|_| "mounts other than bind mounts");
        let others =
            [self.net_devices.as_ref().map(|_| "netDevices"), self.intel_rdt.as_ref().map(|_| "intelRdt")];
        hooks.chain(mounts).chain(others.into_iter().flatten())
    }
}

impl DeviceNode {
    pub(super) fn host_path(&self) -> &Path {
        self.host_path.as_deref().filter(|path| !path.as_os_str().is_empty()).unwrap_or(&self.path)
    }
}

impl Mount {
    pub(super) fn is_bind(&self) -> bool {
        matches!(self.r#type.as_deref(), None | Some("" | "bind" | "none"))
    }
}

impl Hook {
    /// Recognises NVIDIA's hooks by program and subcommand. Any other hook is skipped.
    pub(super) fn action(&self) -> HookAction<'_> {
        let name = match (self.path.rsplit('/').next(), &self.args[..]) {
            (Some("nvidia-cdi-hook"), [_, name, ..]) => name,
            (Some("nvidia-ctk"), [_, hook, name, ..]) if hook == "hook" => name,
            _ => return HookAction::Skipped(&self.path),
        };
        match name.as_str() {
            "create-symlinks" => HookAction::Links(self.values("--link")),
            "update-ldcache" | "create-soname-symlinks" => HookAction::LibraryDirs(self.values("--folder")),
            // Directories in /dev have mode 0755, and the cgroup denies all other devices.
            "chmod" | "disable-device-node-modification" => HookAction::Unnecessary,
            name => HookAction::Skipped(name),
        }
    }

    /// The values of a repeatable option, given as `--option VALUE` or `--option=VALUE`.
    fn values(&self, option: &str) -> Vec<&str> {
        let pairs = self.args.iter().zip(self.args.iter().skip(1));
        let values = pairs.filter_map(|(previous, word)| {
            if previous == option {
                Some(word.as_str())
            } else {
                word.strip_prefix(option)?.strip_prefix('=')
            }
        });
        values.collect()
    }
}
