//! `tepui uninstall`: stops tepui on this host, and undoes its changes. It can be repeated after a failure.

use std::collections::BTreeSet;
use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{ArgMatches, Command};
use cluster::{HostKind, Layout, Membership};
use command_line::flags::{FlagSet, unquoted};
use command_line::invocation::{CommandResult, Invocation, failed, usage};
use command_line::legacy_arguments::read_variables;
use command_line::logging::Level;
use command_line::print;
use network::CniLeftovers;
use runtime::protocol::Command as KeeperCommand;
use runtime::{Isolation, KeeperHandle, Runtime, RuntimeConfig};

use super::files::{MARKER, NEEDRESTART_FILE, UNIT_DIR, WORK_DIR};
use super::purge::{
    CGROUP_ENTRIES, RUNTIME_DIR_ENTRIES, is_work_dir, remove, remove_entries, remove_work_dir,
};
use super::systemd::{self, systemctl};
use crate::commands::server::is_serving;

/// Each has the unit tepui-NAME.service, and directories in /etc/tepui and /var/lib/tepui.
const DAEMONS: [&str; 9] =
    ["server", "agent", "gateway", "dns", "chronos", "marathon", "master", "ensemble", "ca"];
const TASKS_SERVICE: &str = "tepui-tasks.service";
const CONFIG_DIR: &str = "/etc/tepui";
const DATA_DIR: &str = "/var/lib/tepui";
const RUNTIME_DIR: &str = "/run/tepui";
/// The usual directory of CNI plugins, which is searched last.
const CNI_PLUGINS_DIR: &str = "/opt/cni/bin";
/// Time for containers outside of [`TASKS_SERVICE`] to exit after SIGTERM, as in that unit.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
/// Time for keepers to exit after their containers.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for the DNS daemons to answer their last queries.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(5);

model::flags! {
    pub struct UninstallFlags {
        /// Also delete this host's volumes, images, keys, cluster state and flags. This can't be undone.
        purge: bool,
        /// Work directory of a server or agent that was started without --install.
        work_dir: Option<PathBuf>,
        /// Runtime directory of a server or agent that was started without --install.
        runtime_dir: Option<PathBuf>,
        /// Colon-separated directories of the CNI plugins of an agent that was started without --install.
        network_cni_plugins_dir: Option<String>,
    }
}

const TABLE: FlagSet = FlagSet::of::<UninstallFlags>();

pub fn describe(command: Command) -> Command {
    let about = "Stop tepui and its containers on this host, and remove its units and network setup";
    TABLE.add_to(command.about(about)).after_help(
        "Data and flags are kept, so --install brings the host back. To move its tasks away first, run `tepui agents drain`.",
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags: UninstallFlags = invocation.flags(&TABLE, matches, Level::Command)?.typed();
    if !rustix::process::geteuid().is_root() {
        return Err(usage("`tepui uninstall` needs root; run it with sudo"));
    }
    uninstall(&flags, flags.purge.get()?).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn uninstall(flags: &UninstallFlags, deletes_data: bool) -> anyhow::Result<()> {
    if let Some(dir) = flags.work_dir.path().filter(|dir| dir.exists()) {
        ensure!(
            is_work_dir(&dir),
            "--work_dir={}: no server or agent has used this directory",
            dir.display()
        );
    }

    let mut work_dirs = configured(WORK_DIR);
    work_dirs
        .extend(DAEMONS.map(|name| Path::new(DATA_DIR).join(name)).into_iter().chain(flags.work_dir.path()));
    work_dirs.retain(|dir| dir.exists());
    let mut runtime_dirs = configured(flags.runtime_dir.name());
    runtime_dirs.extend(flags.runtime_dir.path().into_iter().chain([RUNTIME_DIR.into()]));

    if systemd::is_running() {
        remove_services()?;
    }
    remove_needrestart_rule()?;
    for dir in &work_dirs {
        let why = format!("a server still runs on {}; stop it, and repeat this command", dir.display());
        ensure!(!is_serving(&Layout::new(dir)), why);
    }

    let mut cni = CniLeftovers::new(cni_plugin_dirs(flags));
    // An agent links its runtime directory to its work directory.
    for dir in runtime_dirs.iter().filter(|dir| dir.join(WORK_DIR).is_symlink()) {
        clean_up_after_agent(dir, &mut cni)?;
    }
    runtime::wait_until(EXIT_TIMEOUT, || (!has_other_containers()).then_some(())).context(
        "another agent, such as that of `tepui dev`, still needs the network setup; stop it, and repeat this \
         command with its --runtime_dir",
    )?;

    let released = release_cni(&cni, &runtime_dirs, &work_dirs);
    // Closes the namespaces, whose devices go with them.
    drop(cni);
    let _ = fs::remove_dir(RUNTIME_DIR);
    network::clean_host()?;
    released?;

    print::line("no services, containers or network setup of tepui are left on this host")?;
    for hint in work_dirs.iter().filter_map(|dir| removal_hint(dir)) {
        print::line(&hint)?;
    }

    if deletes_data {
        purge(&work_dirs)?;
    }

    work_dirs.insert(CONFIG_DIR.into());
    let has_files = |dir: &&PathBuf| fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    let kept: Vec<String> = work_dirs.iter().filter(has_files).map(|dir| dir.display().to_string()).collect();
    let kept = kept.join(", ");
    if !kept.is_empty() {
        let message = if deletes_data {
            format!("kept other files in {kept}")
        } else {
            format!("kept the data and flags in {kept}; `tepui uninstall --purge` deletes them")
        };
        print::line(&message)?;
    }
    Ok(print::line(&format!(
        "the program remains: remove its package, or {}",
        std::env::current_exe()?.display()
    ))?)
}

/// The directories that the units have as the value of a flag.
fn configured(flag: &str) -> BTreeSet<PathBuf> {
    let variable = format!("TEPUI_{}", flag.to_uppercase());
    let find = |daemon: &&str| {
        let variables = read_variables(&format!("/etc/default/tepui-{daemon}")).unwrap_or_default();
        let value = variables.into_iter().rfind(|(name, _)| *name == variable).and_then(|(_, value)| value);
        let value = value.or_else(|| plain_text::read(format!("{CONFIG_DIR}/{daemon}/{flag}")).ok())?;
        Some(PathBuf::from(unquoted(value.trim()))).filter(|dir| dir.is_absolute())
    };
    DAEMONS.iter().filter_map(find).collect()
}

/// The directories of CNI plugins: the given ones, those of the units, and the usual one.
fn cni_plugin_dirs(flags: &UninstallFlags) -> Vec<PathBuf> {
    let flag = &flags.network_cni_plugins_dir;
    let mut directories = Vec::new();
    for list in flag.non_empty().map(PathBuf::from).into_iter().chain(configured(flag.name())) {
        directories.extend(std::env::split_paths(&list).filter(|dir| !dir.as_os_str().is_empty()));
    }
    directories.push(CNI_PLUGINS_DIR.into());
    directories
}

/// Has the CNI plugins release the addresses and rules of all containers, which have exited.
fn release_cni(
    cni: &CniLeftovers,
    runtime_dirs: &BTreeSet<PathBuf>,
    work_dirs: &BTreeSet<PathBuf>,
) -> anyhow::Result<()> {
    let release = |dir: &Path| {
        cni.release(dir).with_context(|| {
            format!(
                "failed to clean up a CNI network; repeat this command, or delete {} to skip that",
                dir.join("cni").display()
            )
        })
    };

    for dir in runtime_dirs {
        if release(dir)? {
            // The records were its last entries.
            let _ = fs::remove_dir(dir);
        }
    }
    for dir in work_dirs {
        release(dir)?;
        release(&Layout::new(dir).agent())?;
    }
    Ok(())
}

/// Stops and disables all units, and removes those that `--install` has written. A package's units stay.
fn remove_services() -> anyhow::Result<()> {
    let services = DAEMONS.map(|name| format!("tepui-{name}.service"));
    let units = Path::new("/").join(UNIT_DIR);
    let loaded = systemctl(&["list-units", "--plain", "--no-legend", "tepui*"])?;
    for unit in services.iter().map(String::as_str).chain([TASKS_SERVICE, "tepui.slice"]) {
        let path = units.join(unit);
        let is_written = fs::read_to_string(&path).is_ok_and(|text| text.starts_with(MARKER));
        remove(&units.join("multi-user.target.wants").join(unit))?;
        if is_written || loaded.split_whitespace().any(|word| word == unit) {
            print::note(format_args!("stopping {unit}"));
            systemctl(&["stop", unit])?;
        }
        if is_written {
            remove(&path)?;
        }
    }
    systemctl(&["daemon-reload"])?;
    systemctl(&["reset-failed", "tepui*"]).map(drop)
}

/// Removes the rule, and the two directories that `--install` may have created for it if they are empty.
fn remove_needrestart_rule() -> anyhow::Result<()> {
    let path = Path::new("/").join(NEEDRESTART_FILE);
    remove(&path)?;
    for dir in path.ancestors().skip(1).take(2) {
        let _ = fs::remove_dir(dir);
    }
    Ok(())
}

/// Stops the containers of a stopped agent, and removes their cgroups and the agent's runtime directory.
fn clean_up_after_agent(runtime_dir: &Path, cni: &mut CniLeftovers) -> anyhow::Result<()> {
    let in_use =
        || format!("an agent still runs on {}; stop it, and repeat this command", runtime_dir.display());
    let _lock = agent::lock_runtime_dir(runtime_dir).ok().with_context(in_use)?;
    let roots = agent::cgroups_roots(runtime_dir);
    let mut config = RuntimeConfig::new(runtime_dir);
    config.earlier_cgroups_roots.clone_from(&roots);
    let runtime = Runtime::new(config, Runtime::probe(&Isolation::default())?)?;
    cni.hold_namespaces(&runtime, &[runtime_dir, runtime_dir.join(WORK_DIR).as_path()]);
    stop_containers(&runtime)?;
    remove_entries(runtime_dir, RUNTIME_DIR_ENTRIES)?;
    // The DNS daemons are in the keepers' cgroup, and exit only once their logs are gone.
    let layout = &runtime.host().layout;
    for root in &roots {
        let remove = || {
            let result = layout.remove_root(root);
            if layout.has_keepers_cgroup(root) { None } else { Some(result) }
        };
        runtime::wait_until(DAEMON_TIMEOUT, remove).transpose()?;
    }
    remove_entries(runtime_dir, CGROUP_ENTRIES)
}

/// Whether a keeper, or an agent that starts them, runs in this network namespace.
fn has_other_containers() -> bool {
    let namespace = fs::read_link("/proc/self/ns/net").ok();
    fs::read_dir("/proc").into_iter().flatten().flatten().any(|process| {
        let name = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
        ["tepui-keeper", "tepui-zygote"].contains(&name.trim())
            && fs::read_link(process.path().join("ns/net")).ok() == namespace
    })
}

/// Stops and removes all containers. Each gets the grace period of its task.
fn stop_containers(runtime: &Runtime) -> anyhow::Result<()> {
    let containers = runtime.containers();
    let connect = |id: &runtime::ContainerId| Some(KeeperHandle::new(id.clone(), runtime.connect(id).ok()?));
    let mut keepers: Vec<KeeperHandle> = containers.iter().filter_map(connect).collect();
    for keeper in &mut keepers {
        // This fails if the container is exiting already.
        let _ = keeper.send(&KeeperCommand::Kill { grace_ms: None, why: None });
    }
    let _ = runtime::wait_until(STOP_TIMEOUT, || {
        containers.iter().all(|id| !runtime.has_keeper(id)).then_some(())
    });
    for id in &containers {
        runtime.destroy(id).with_context(|| format!("failed to remove the container {id}"))?;
    }
    Ok(())
}

/// The command that removes this host from its cluster, if other servers still count it as a member.
fn removal_hint(work_dir: &Path) -> Option<String> {
    let Membership { address, kind, view, .. } = Membership::read(&Layout::new(work_dir)).ok()??;
    // On a clone, the address is that of the original.
    UdpSocket::bind((address, 0)).ok()?;

    let noun = if kind == HostKind::Server { "servers" } else { "agents" };
    let hint = format!("if this host leaves its cluster for good, run `tepui {noun} remove {address}` there");
    view.servers.iter().any(|server| server.address != address).then_some(hint)
}

/// Deletes tepui's data in these work directories, and the flags of all daemons. Unrecognized directories are skipped.
fn purge(work_dirs: &BTreeSet<PathBuf>) -> anyhow::Result<()> {
    for dir in work_dirs {
        if is_work_dir(dir) || dir == Path::new(cluster::SERVER_DIR) || dir == Path::new(cluster::AGENT_DIR) {
            remove_work_dir(dir)?;
        } else if DAEMONS.iter().any(|name| *dir == Path::new(DATA_DIR).join(name)) {
            remove_entries(dir, "*")?;
        } else {
            continue;
        }
        print::line(&format!("deleted the data in {}", dir.display()))?;
    }
    for name in DAEMONS {
        remove_entries(Path::new(CONFIG_DIR), &format!("{name} {name}.env"))?;
        remove(Path::new(&format!("/etc/default/tepui-{name}")))?;
    }
    let _ = fs::remove_dir(DATA_DIR);
    Ok(())
}
