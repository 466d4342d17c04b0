//! The image configuration: how to run the image, and which layers it has.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use super::platform::Platform;
use crate::digest::Digest;

/// An image may expose a range of thousands of ports.
const KEPT_PORTS: usize = 16;

/// How to run an image. Labels and annotations are never read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// Environment in the image's order; entries without `=` or with an empty name are left out.
    pub env: Vec<(String, String)>,
    /// Default arguments, or the default program when there is no entrypoint.
    pub cmd: Vec<String>,
    /// Default program with its first arguments.
    pub entrypoint: Vec<String>,
    /// Working directory.
    pub working_dir: Option<String>,
    /// `user[:group]` by name or number. Mesos ignores it.
    pub user: Option<String>,
    /// Name (`SIGTERM`) or number of the signal that stops the program.
    pub stop_signal: Option<String>,
    /// Directories in which the program keeps its data.
    pub volumes: Vec<String>,
    /// The lowest TCP ports of EXPOSE, sorted.
    pub ports: Vec<u16>,
    /// HEALTHCHECK as Docker stores it, or null.
    pub healthcheck: Value,
    /// Such as `linux/amd64`; empty if the image states none.
    pub platform: String,
    /// Whether that isn't a platform of this host.
    pub is_foreign: bool,
}

/// Why an image configuration is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Not the JSON that the image specification requires.
    #[error("the image configuration is malformed: {0}")]
    Malformed(String),
    /// `rootfs.type` is something else than `layers`.
    #[error("the image configuration has a root file system of type {0:?}, not \"layers\"")]
    Rootfs(String),
    /// A value contains a NUL byte, so no program can receive it.
    #[error("the image configuration has a NUL byte in {0}")]
    Nul(&'static str),
    /// The image is for another operating system or processor.
    #[error("the image is built for {image}, but this host is {host}")]
    Platform { image: String, host: String },
}

/// The parts of the configuration that are used.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ConfigFile {
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    os: String,
    variant: Option<String>,
    config: Option<RunConfig>,
    rootfs: Rootfs,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RunConfig {
    env: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    stop_signal: Option<String>,
    /// An object of which only the keys matter. An image with anything else here is accepted.
    volumes: Value,
    exposed_ports: Value,
    healthcheck: Value,
}

#[derive(Debug, Clone, Deserialize)]
struct Rootfs {
    #[serde(rename = "type")]
    kind: String,
    diff_ids: Option<Vec<Digest>>,
}

impl ConfigFile {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ConfigError> {
        let file: Self = serde_json::from_slice(bytes).map_err(|e| ConfigError::Malformed(e.to_string()))?;
        if file.rootfs.kind != "layers" {
            return Err(ConfigError::Rootfs(file.rootfs.kind.chars().take(40).collect()));
        }
        Ok(file)
    }

    /// Digests of the uncompressed layers, lowest first.
    pub(crate) fn diff_ids(&self) -> &[Digest] {
        self.rootfs.diff_ids.as_deref().unwrap_or_default()
    }

    fn platform(&self) -> Option<Platform> {
        (!self.os.is_empty() && !self.architecture.is_empty()).then(|| Platform {
            os: self.os.clone(),
            architecture: self.architecture.clone(),
            variant: self.variant.clone(),
        })
    }

    /// Refuses an image for another operating system. An image for another processor is accepted: it may run by
    /// emulation, or its platform may be wrong, because builders copy it from the machine on which they run.
    pub(crate) fn check_platform(&self, host: &Platform) -> Result<(), ConfigError> {
        let Some(platform) = self.platform() else { return Ok(()) };
        if platform.fit(host).is_some() {
            return Ok(());
        }
        let (image, host_name) = (platform.to_string(), host.to_string());
        if platform.os != host.os {
            return Err(ConfigError::Platform { image, host: host_name });
        }
        tracing::warn!(%image, host = %host_name, "this image was built for another architecture");
        Ok(())
    }

    pub(crate) fn image_config(&self) -> Result<ImageConfig, ConfigError> {
        let run = self.config.clone().unwrap_or_default();
        let filled = |text: Option<String>| text.filter(|t| !t.is_empty());
        // Docker: `ENTRYPOINT [""]` removes the entrypoint of the base image.
        let words = |list: Option<Vec<String>>| {
            list.filter(|words| words.iter().any(|word| !word.is_empty())).unwrap_or_default()
        };

        let config = ImageConfig {
            env: run.env.unwrap_or_default().iter().filter_map(|line| variable(line)).collect(),
            cmd: words(run.cmd),
            entrypoint: words(run.entrypoint),
            working_dir: filled(run.working_dir),
            user: filled(run.user),
            stop_signal: filled(run.stop_signal),
            volumes: volumes(&run.volumes),
            ports: tcp_ports(&run.exposed_ports),
            healthcheck: run.healthcheck,
            platform: self
                .platform()
                .map(|platform| crate::printable(&platform.to_string(), 60))
                .unwrap_or_default(),
            is_foreign: self.platform().is_some_and(|platform| platform.fit(&Platform::host()).is_none()),
        };

        refuse_nul(&config)?;
        Ok(config)
    }
}

fn variable(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    (!name.is_empty()).then(|| (name.to_owned(), value.to_owned()))
}

fn volumes(value: &Value) -> Vec<String> {
    let paths = value.as_object().into_iter().flat_map(|volumes| volumes.keys());
    paths.filter(|path| !path.is_empty()).cloned().collect()
}

fn tcp_ports(value: &Value) -> Vec<u16> {
    let keys = value.as_object().into_iter().flat_map(|ports| ports.keys());
    let ports: BTreeSet<u16> = keys.filter_map(|key| key.trim_end_matches("/tcp").parse().ok()).collect();
    ports.into_iter().filter(|port| *port > 0).take(KEPT_PORTS).collect()
}

fn refuse_nul(config: &ImageConfig) -> Result<(), ConfigError> {
    let nul = |text: &String| text.contains('\0');
    let optional = |text: &Option<String>| text.as_ref().is_some_and(nul);
    let checks = [
        (config.env.iter().any(|(k, v)| nul(k) || nul(v)), "Env"),
        (config.cmd.iter().any(nul), "Cmd"),
        (config.entrypoint.iter().any(nul), "Entrypoint"),
        (optional(&config.working_dir), "WorkingDir"),
        (optional(&config.user), "User"),
        (optional(&config.stop_signal), "StopSignal"),
        (config.volumes.iter().any(nul), "Volumes"),
    ];
    checks.iter().find(|(has_nul, _)| *has_nul).map_or(Ok(()), |(_, field)| Err(ConfigError::Nul(field)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_needed_config_fields_are_parsed() {
        let hex = "b".repeat(64);
        let text = format!(
            r#"{{"architecture":"amd64","os":"linux","config":{{"Env":["PATH=/bin","A=b=c","bad","=x"],
            "Cmd":["sh"],"Entrypoint":null,"WorkingDir":"","User":"1000","StopSignal":"SIGQUIT",
            "ExposedPorts":{{"3000/tcp":{{}},"53/udp":{{}},"443":{{}}}},
            "Volumes":{{"/data":{{}}}},"Labels":{{"run":"as root"}}}},"rootfs":{{"type":"layers","diff_ids":["sha256:{hex}"]}}}}"#
        );
        let file = ConfigFile::parse(text.as_bytes()).unwrap();
        assert_eq!(file.diff_ids().len(), 1);
        let config = file.image_config().unwrap();
        assert_eq!(config.ports, [443, 3000]);
        assert_eq!(config.env, [("PATH".into(), "/bin".into()), ("A".into(), "b=c".into())]);
        assert_eq!((config.cmd, config.entrypoint.len()), (vec!["sh".to_owned()], 0));
        assert_eq!((config.working_dir, config.user), (None, Some("1000".into())));
        assert_eq!(
            (config.stop_signal.as_deref(), config.volumes),
            (Some("SIGQUIT"), vec!["/data".to_owned()])
        );
    }

    #[test]
    fn empty_entrypoint_is_treated_as_unset() {
        let text = r#"{"config":{"Entrypoint":[""],"Cmd":["sh",""]},"rootfs":{"type":"layers"}}"#;
        let config = ConfigFile::parse(text.as_bytes()).unwrap().image_config().unwrap();
        assert_eq!((config.entrypoint.len(), config.cmd.len()), (0, 2));
    }

    #[test]
    fn malformed_volumes_are_ignored() {
        for volumes in ["null", "[]", r#"["/data"]"#, r#""/data""#, "{}"] {
            let text = format!(r#"{{"config":{{"Volumes":{volumes}}},"rootfs":{{"type":"layers"}}}}"#);
            let config = ConfigFile::parse(text.as_bytes()).unwrap().image_config().unwrap();
            assert!(config.volumes.is_empty(), "{volumes}");
        }
    }

    #[test]
    fn invalid_rootfs_nul_bytes_and_foreign_platforms_are_rejected() {
        let parse = |text: &str| ConfigFile::parse(text.as_bytes());
        assert!(matches!(parse("{}"), Err(ConfigError::Malformed(_))));
        assert!(matches!(parse(r#"{"rootfs":{"type":"zfs"}}"#), Err(ConfigError::Rootfs(_))));
        assert!(parse(r#"{"rootfs":{"type":"layers","diff_ids":["sha256:../x"]}}"#).is_err());
        let nul = parse(r#"{"config":{"Env":["A=\u0000"]},"rootfs":{"type":"layers"}}"#).unwrap();
        assert_eq!(nul.image_config(), Err(ConfigError::Nul("Env")));
        let host = Platform { os: "linux".into(), architecture: "amd64".into(), variant: None };
        let other = parse(r#"{"os":"linux","architecture":"s390x","rootfs":{"type":"layers"}}"#).unwrap();
        assert!(other.check_platform(&host).is_ok(), "the name of the processor is often wrong");
        let windows = parse(r#"{"os":"windows","architecture":"amd64","rootfs":{"type":"layers"}}"#).unwrap();
        assert!(windows.check_platform(&host).unwrap_err().to_string().contains("windows/amd64"));
        let native = parse(r#"{"os":"linux","architecture":"x86_64","rootfs":{"type":"layers"}}"#).unwrap();
        assert!(native.check_platform(&host).is_ok());
    }
}
