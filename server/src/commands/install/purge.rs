//! Deletes a host's data. A directory that the operator chose may hold other files, so only tepui's own go.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use cluster::Layout;

// In these lists a final `*` matches any text. The entry by which a directory is recognized is removed last.
const SERVER_ENTRIES: &str = "ensemble gateway keys pushed-images reserve stores target-backup";
const AGENT_ENTRIES: &str = "audit.log* containers fetcher gpus images provisioner slaves volumes meta";
/// The same in a work directory of Mesos, whose checkpoints, sandboxes and volumes stay.
const SHARED_AGENT_ENTRIES: &str = "audit.log* fetcher gpus images";
const MEMBER_ENTRIES: &str = "wireguard downtimes.json executors.key fenced former-* host.json machine.json new-token tls cluster.json";
/// The entries of a runtime directory by which a repeated `uninstall` finds the cgroups.
pub(super) const CGROUP_ENTRIES: &str = "cgroups_roots work_dir";
pub(super) const RUNTIME_DIR_ENTRIES: &str = "client_containers containers dns_forwarder.log* host_check* isolation named_networks networks ports resolver.log service_instances";

fn has_agent(dir: &Path) -> bool {
    dir.join("meta/lock").exists() || dir.join("meta/slaves").exists()
}

pub(super) fn is_work_dir(dir: &Path) -> bool {
    Layout::new(dir).membership().exists() || has_agent(dir)
}

/// Removes the data of a server or an agent.
pub(super) fn remove_work_dir(dir: &Path) -> anyhow::Result<()> {
    let layout = Layout::new(dir);
    for dir in [layout.agent().as_path(), dir].into_iter().filter(|dir| has_agent(dir)) {
        // In a work directory that is shared with Mesos, only tepui's entries go, among them three of `volumes`.
        if dir.join(agent::OWN_STATE_DIR).exists() {
            remove_entries(&dir.join("volumes"), "deleted named users")?;
            // The emptied directory stays, so that a repeated purge spares the files of Mesos too.
            for entry in fs::read_dir(dir.join(agent::OWN_STATE_DIR))? {
                remove(&entry?.path())?;
            }
            remove_entries(dir, SHARED_AGENT_ENTRIES)?;
        } else {
            remove_entries(dir, AGENT_ENTRIES)?;
        }
    }
    if layout.store("cluster").exists() {
        remove_entries(dir, SERVER_ENTRIES)?;
    }
    if layout.membership().exists() {
        remove_entries(dir, MEMBER_ENTRIES)?;
    }
    Ok(())
}

/// Removes the listed entries of a directory, and then the directory if it is empty.
pub(super) fn remove_entries(dir: &Path, list: &str) -> anyhow::Result<()> {
    for pattern in list.split_whitespace() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix)) {
                remove(&entry.path())?;
            }
        }
    }
    let _ = fs::remove_dir(dir);
    Ok(())
}

pub(super) fn remove(path: &Path) -> anyhow::Result<()> {
    images::remove_tree(path).with_context(|| format!("failed to remove {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_mesos_stay_in_a_shared_work_directory() {
        let dir = tempfile::tempdir().unwrap();
        let mesos_paths = ["meta/slaves/M-S0", "slaves/M-S0", "volumes/roles/a/b", "provisioner/containers"];
        let tepui_paths = ["tepui-state/meta", "images", "volumes/named"];
        mesos_paths
            .iter()
            .chain(&tepui_paths)
            .for_each(|path| fs::create_dir_all(dir.path().join(path)).unwrap());
        for _ in 0..2 {
            remove_work_dir(dir.path()).unwrap();
            assert!(mesos_paths.iter().all(|path| dir.path().join(path).exists()));
            assert!(!tepui_paths.iter().any(|path| dir.path().join(path).exists()));
        }
    }

    #[test]
    fn other_files_in_a_work_directory_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        for name in
            ["cluster.json", "stores/cluster", "agent/meta/slaves", "former-17/keys", "backups", "images"]
        {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        remove_work_dir(dir.path()).unwrap();
        let mut left: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["backups", "images"]);
    }
}
