//! Keeps rehearsals and production apart: they never share a host, and the state of a rehearsal is never restored.
//!
//! Tasks and volumes outlast the state of a server. So those of a rehearsal are purged before any other restore, where
//! they would pass for the restored data.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use cluster::{AGENT_DIR, ClusterView, Layout, Membership, SERVER_DIR};
use command_line::local_server::server_dir;

/// The link from the default runtime directory to the work directory of the agent that has used it.
const AGENT_LINK: &str = "/run/tepui/work_dir";

/// The directories in which this host may have a server or an agent, beginning with that of the restore.
pub(super) fn work_dirs(layout: &Layout) -> Vec<PathBuf> {
    let mut dirs = vec![layout.root().to_owned(), server_dir(), SERVER_DIR.into(), AGENT_DIR.into()];
    if let Ok(agent_dir) = Path::new(AGENT_LINK).canonicalize() {
        // The agent of a server is in a subdirectory of that server's.
        let server = agent_dir.parent().filter(|parent| Layout::new(*parent).membership().exists());
        dirs.push(server.unwrap_or(&agent_dir).to_owned());
    }
    dirs
}

/// Fails if one of these directories belongs to a rehearsal.
pub(super) fn refuse_earlier_rehearsal(dirs: &[PathBuf]) -> anyhow::Result<()> {
    for dir in dirs {
        if let Ok(Some(member)) = Membership::read(&Layout::new(dir))
            && member.view.is_rehearsal()
        {
            bail!(
                "{0} belongs to a rehearsal, whose volumes and tasks would pass for restored ones; stop it, delete them \
                 with `tepui uninstall --purge --work_dir={0}`, and repeat this command",
                dir.display()
            );
        }
    }
    Ok(())
}

/// Fails unless this is a spare host: no cluster has used these directories, and it has none of production's addresses.
pub(super) fn require_spare_host(
    dirs: &[PathBuf],
    production: &[IpAddr],
    is_local: impl Fn(IpAddr) -> bool,
) -> anyhow::Result<()> {
    for dir in dirs {
        let layout = Layout::new(dir);
        let has_agent = [dir.clone(), layout.agent()].iter().any(|agent_dir| agent_dir.join("meta").exists());
        ensure!(
            !has_agent && cluster::state_entries(&layout).is_empty(),
            "this host has a server or an agent in {}; rehearse on a spare host",
            dir.display()
        );
    }
    // Every host has the loopback address.
    if let Some(address) = production.iter().find(|address| !address.is_loopback() && is_local(**address)) {
        bail!("this host has the address {address} of one of the cluster's hosts; rehearse on a spare host");
    }
    Ok(())
}

/// Fails for a rehearsal, whose state has other keys than production and lacks its hosts.
pub(super) fn refuse_saving(view: &ClusterView) -> anyhow::Result<()> {
    ensure!(
        !view.is_rehearsal(),
        "this cluster is a rehearsal, which can't be backed up, recovered or turned into production; run `tepui \
         uninstall --purge` on its hosts, and restore the backup again"
    );
    Ok(())
}

/// What to do after `tepui restore --rehearsal`. Each client command names its context, so that none reaches production.
pub(super) fn next_steps(member: &Membership, start_command: &str) -> String {
    let egress = if member.view.blocks_egress() {
        "Its containers reach only its own hosts."
    } else {
        "Its containers can reach production and the internet, with their real secrets."
    };
    format!(
        "This is a rehearsal: leave production running. It has new keys and none of the former hosts, and only reads \
         the backup target. {egress}\n\
         Start it, with the flags that production's agents and ingress have:\n  {start_command}\n\
         Run the `tepui login` command that it prints. Then bring the volumes back, and check your apps:\n  \
         tepui volume restore / --missing --context=rehearsal\n  \
         tepui status --context=rehearsal\n\
         When you are done, stop the server and delete the rehearsal:\n  \
         tepui uninstall --purge --work_dir={}\n  \
         tepui context use PRODUCTION\n  \
         tepui context delete rehearsal",
        member.layout.root().display()
    )
}
