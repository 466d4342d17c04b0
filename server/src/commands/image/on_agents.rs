//! `tepui image pull --agents`: pulls an image on agents of the cluster, through the master.

use std::process::ExitCode;

use anyhow::bail;
use clap::{Arg, ArgMatches};
use client::{Master, Permissions};
use command_line::connection::{Connection, ConnectionFlags};
use command_line::context::ContextFlag;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, block_on, failed, usage};
use command_line::print::{self, visible};
use commands::image_pull::follow;
use model::flags::invalid_flag;
use model::image_pull::{ALL_AGENTS, PullRequest, PullState};
use model::secrets::SecretPath;
use security::access::{Path, Role};
use serde_json::json;

use super::PullFlags;

model::flags! {
    /// The flags of a local pull, and those that reach a cluster.
    pub struct ClusterPullFlags {
        pull: PullFlags,
        context: ContextFlag,
        connection: ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ClusterPullFlags>();
/// Flags of a local pull. Agents have their own.
const LOCAL_FLAGS: [&str; 9] = [
    "store",
    "work_dir",
    "docker_registry",
    "docker_config",
    "insecure_registries",
    "registry_ca_file",
    "registry_mirrors",
    "registry_token_services",
    "image_policy",
];

pub(super) fn arguments() -> [Arg; 3] {
    let argument = |name: &'static str, value: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(value).help(help)
    };
    [
        argument(
            "agents",
            "HOSTS",
            "Pull on agents of the cluster instead of here: all, or comma-separated host names or ids.",
        )
        .conflicts_with_all(LOCAL_FLAGS),
        argument(
            "pull_secret",
            "PATH",
            "With --agents: secret with Docker's config.json for pulling the image.",
        )
        .requires("agents"),
        argument(
            "path",
            "PATH",
            "With --agents: the path whose workload policy applies. Default: that of your team.",
        )
        .requires("agents"),
    ]
}

/// Whether the command line has `--agents`.
pub(super) fn is_selected(matches: &ArgMatches) -> bool {
    matches!(matches.try_get_one::<String>("agents"), Ok(Some(_)))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let mut request = read_request(flags, matches)?;
    let masters = Connection::new(flags).masters()?;
    let as_json = flags.json()?;
    let pulling = async {
        let master = masters.leader().await?;
        if request.path.is_empty() {
            request.path = default_path(&master, request.secret.as_deref()).await.to_string();
        }
        let results = follow(&masters, request.clone(), as_json).await?;
        if as_json {
            print::json(&json!({"image": request.image, "agents": results}))?;
        }
        let failed_count = results.iter().filter(|pull| pull.state != PullState::Present).count();
        match results.len() {
            0 => bail!("the cluster has no agents"),
            total if failed_count > 0 => {
                bail!("{failed_count} of {total} agents could not pull {}", visible(&request.image))
            }
            _ => Ok(ExitCode::SUCCESS),
        }
    };
    block_on(async { pulling.await.map_err(failed) })
}

/// Reads the arguments. The path is empty unless it was given.
fn read_request(flags: &Flags, matches: &ArgMatches) -> Result<PullRequest, CommandError> {
    let text = |name: &str| matches.get_one::<String>(name).map(|text| text.trim());
    let image = text("image").unwrap_or_default();
    image.parse::<images::ImageName>().map_err(|error| usage(error.to_string()))?;
    let names = text("agents").unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty());
    let names = names.map(|name| if name.eq_ignore_ascii_case(ALL_AGENTS) { ALL_AGENTS } else { name });
    let agents: Vec<String> = names.map(str::to_owned).collect();
    if agents.is_empty() {
        return Err(usage("--agents needs 'all', or host names or ids of agents"));
    }
    // The error doesn't repeat the text, which may be a value instead of a path.
    let secret = text("pull_secret").map(str::parse::<SecretPath>).transpose();
    let secret = secret.map_err(|why| invalid_flag("pull_secret", "…", &why.to_string()))?;
    let path = text("path").map(|path| Path::parse(path).map_err(|why| invalid_flag("path", path, &why)));
    Ok(PullRequest {
        image: image.to_owned(),
        force: flags.typed::<PullFlags>().force.get()?,
        secret: secret.map(|secret| secret.to_string()),
        path: path.transpose()?.map(|path| path.to_string()).unwrap_or_default(),
        agents,
        ..PullRequest::default()
    })
}

/// The directory of the secret, or `/`. If the user may not launch there, the first path below it where they may.
async fn default_path(master: &Master, secret: Option<&str>) -> Path {
    let secret = secret.and_then(|secret| secret.parse::<SecretPath>().ok());
    let widest = secret.map_or_else(Path::root, |secret| Path::of(secret.folder()));
    // Without a response the master decides, and explains a refusal.
    let permissions: Permissions = master.get("/access/may?path=/").await.unwrap_or_default();
    let roles = permissions.roles.into_iter().flatten();
    let editable: Vec<Path> = roles.filter(|(role, _)| *role >= Role::Edit).map(|(_, path)| path).collect();
    if editable.iter().any(|path| path.covers(&widest)) {
        return widest;
    }
    permissions
        .default_paths
        .into_iter()
        .flatten()
        .chain(editable)
        .find(|path| widest.covers(path))
        .unwrap_or(widest)
}
