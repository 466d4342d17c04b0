//! Flags of `tepui image` commands for the store and registries.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, failed, usage};
use images::{DockerConfig, ImagePolicy, ImageStore, Mirrors, StoreConfig};
use model::flags::{Setting, invalid_flag};

use super::{PullFlags, running_agents};

model::flags! {
    /// Flags that locate the image store.
    pub struct StoreFlags {
        /// Directory of the image store, as the agent's --docker_store_dir. Default: images in --work_dir.
        store | docker_store_dir: Option<PathBuf>,
        /// --work_dir of the agent or of `tepui dev`. Default: tepui-dev in this directory if it exists,
        /// /var/lib/tepui, or that of an agent that runs on this machine.
        work_dir: Option<PathBuf>,
        /// Master to ask for this machine's agent, if neither --store nor --work_dir is given; also for a pull with --agents.
        master: String = "127.0.0.1:5050",
    }
}

/// Reads the flags of any `tepui image` command; `pull` has all of them.
pub fn store_config(flags: &Flags) -> Result<StoreConfig, CommandError> {
    let pull_flags: PullFlags = flags.typed();
    let work_dir = pull_flags.store.work_dir.get()?;
    let default = || default_store(work_dir, Path::new("tepui-dev"));
    let mut config = StoreConfig::at(pull_flags.store.store.get()?.unwrap_or_else(default));
    if let Some(registry) = pull_flags.docker_registry.text() {
        config.default_registry = registry.trim_start_matches("https://").to_owned();
    }
    let insecure = pull_flags.insecure_registries.text().unwrap_or_default().split(',').map(str::trim);
    config.insecure_registries = insecure.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    config.registry_ca_file = pull_flags.registry_ca_file.get()?;
    if let Some(mirrors) = pull_flags.registry_mirrors.text() {
        let parsed = mirrors.parse::<Mirrors>();
        config.mirrors = parsed.map_err(|error| pull_flags.registry_mirrors.invalid(error))?;
    }
    config.token_services = token_services(pull_flags.registry_token_services.text().unwrap_or_default())?;
    config.docker_config = credentials(pull_flags.docker_config.text())?;
    let policy = pull_flags.image_policy.path().map(|path| ImagePolicy::load(&path)).transpose();
    config.policy = policy.map_err(|error| pull_flags.image_policy.invalid(error))?;
    Ok(config)
}

/// Uses the store of an agent on this machine if the flags name none and the default path has none. Fails if there are
/// several.
pub async fn find_running(flags: &Flags, config: &mut StoreConfig) -> Result<(), CommandError> {
    let StoreFlags { store, work_dir, .. } = flags.typed();
    let is_named = store.is_given() || work_dir.is_given();
    if is_named || ImageStore::is_at(&config.root) {
        return Ok(());
    }

    let server_store = store_of_agent(Path::new(cluster::SERVER_DIR));
    if ImageStore::is_at(&server_store) {
        config.root = server_store;
        return Ok(());
    }

    match &running_agents::stores(flags).await?[..] {
        // A pull would create a store that the user takes for the cluster's.
        [] if command_line::context::select(flags).is_ok_and(|context| context.is_some()) => {
            Err(failed(anyhow!(
                "this machine has no image store, and each agent has its own; run this command as root on an agent, \
             give --work_dir or --store, or pull with --agents. For the servers' images, give list, delete or prune --cluster"
            )))
        }
        [] => Ok(()),
        [store] => {
            config.root.clone_from(store);
            Ok(())
        }
        several => {
            let names: Vec<String> =
                several.iter().map(|store| format!("--store={}", store.display())).collect();
            Err(usage(format!("several agents run on this machine; give one of {}", names.join(", "))))
        }
    }
}

/// Checks that the store exists, since only a pull creates one. The error names the flag that set its path.
pub fn check_store(flags: &Flags, root: &Path) -> Result<(), CommandError> {
    if ImageStore::is_at(root) {
        return Ok(());
    }
    let message = format!("there is no image store at {}", root.display());
    let StoreFlags { store, work_dir, .. } = flags.typed();
    match [store, work_dir].into_iter().find(Setting::is_given) {
        Some(flag) => Err(flag.invalid(message).into()),
        None => Err(failed(anyhow!(
            "{message}, and no running agent on this machine reports one; specify its directory with --work_dir"
        ))),
    }
}

/// Parses --registry_token_services: comma-separated `registry=host` pairs.
fn token_services(text: &str) -> Result<Vec<(String, String)>, CommandError> {
    let pair = |part: &str| {
        let pair = part.split_once('=').filter(|(registry, host)| !registry.is_empty() && !host.is_empty());
        let pair = pair.map(|(registry, host)| (registry.trim().to_owned(), host.trim().to_owned()));
        pair.ok_or_else(|| invalid_flag("registry_token_services", part, "expected registry=host").into())
    };
    text.split(',').filter(|part| !part.trim().is_empty()).map(pair).collect()
}

/// The image store of an agent with this --work_dir, or that of `tepui dev`.
fn default_store(work_dir: Option<PathBuf>, dev_dir: &Path) -> PathBuf {
    // Any user may have created a directory of that name.
    let has_dev_agent = dev_dir.join("agent").is_dir();
    let default_dir = || if has_dev_agent { dev_dir.to_owned() } else { PathBuf::from("/var/lib/tepui") };
    store_of_agent(&work_dir.unwrap_or_else(default_dir))
}

/// The image store in the --work_dir of an agent or of `tepui dev`.
pub fn store_of_agent(work_dir: &Path) -> PathBuf {
    let dev_agent_dir = work_dir.join("agent");
    if dev_agent_dir.is_dir() && !work_dir.join("images").is_dir() {
        dev_agent_dir.join("images")
    } else {
        work_dir.join("images")
    }
}

/// Reads --docker_config, which is JSON or a path. Without it, uses `~/.docker/config.json` if that exists.
fn credentials(text: Option<&str>) -> Result<Option<DockerConfig>, CommandError> {
    let refused = |text: &str, error: images::DockerConfigError| {
        CommandError::from(invalid_flag("docker_config", text, &error.to_string()))
    };
    match text {
        Some(json) if json.trim_start().starts_with('{') => {
            // The text may contain passwords, so the message doesn't repeat it.
            DockerConfig::parse(json).map(Some).map_err(|error| refused("{…}", error))
        }
        Some(path) => DockerConfig::load(Path::new(path)).map(Some).map_err(|error| refused(path, error)),
        None => {
            let home = std::env::var_os("HOME").map(|home| Path::new(&home).join(".docker/config.json"));
            let Some(path) = home.filter(|path| path.exists()) else { return Ok(None) };
            let read =
                DockerConfig::load(&path).with_context(|| format!("credentials in {}", path.display()));
            read.map(Some).map_err(failed)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_of_an_agent_and_of_dev_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let store = || default_store(Some(dir.path().to_owned()), Path::new("none"));
        let usual = || default_store(None, dir.path());
        assert_eq!(usual(), Path::new("/var/lib/tepui/images"));
        assert_eq!(store(), dir.path().join("images"));
        std::fs::create_dir(dir.path().join("agent")).unwrap();
        assert_eq!(store(), dir.path().join("agent/images"));
        assert_eq!(usual(), store());
        std::fs::create_dir(dir.path().join("images")).unwrap();
        assert_eq!(store(), dir.path().join("images"));
    }
}
