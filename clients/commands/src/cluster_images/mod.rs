//! The client of the servers' image registry, and the forms of `tepui image` that use it. A client-only build has only
//! these.
//!
//! The crate `images` needs Linux, and its uploads know neither a context's trust rules nor its other gateways.

mod chunks;
pub(crate) mod local;
pub(crate) mod registry;
pub(crate) mod upload;

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgAction, ArgMatches, Command};
use command_line::connection::{ConnectionFlags, JsonFlag, MasterClientFlags, MasterFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};
use command_line::print::{self, TextTable};
use model::cluster_images::{self, HOST, NewQuota, Prune, QuotaUse, Repository};
use model::size::parse_bytes;
use serde_json::json;

use local::LocalImage;
use stack::registry::Registry;

model::flags! {
    pub struct PruneScope {
        /// Also remove all images that are not in use.
        all: bool,
        /// Only print what would be removed.
        dry_run: bool,
    }

    pub struct PruneFlags {
        scope: PruneScope,
        master: MasterFlag,
        json: JsonFlag,
        connection: ConnectionFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<MasterClientFlags>();
/// Length of a SHA-256 digest with its prefix.
const DIGEST_LENGTH: usize = 71;

pub const COMMANDS: &[Member] = &[
    Member {
        name: "push",
        flags: FLAGS,
        describe: |command| {
            let source = Arg::new("source").required(true).value_name("SOURCE");
            command
                .about("Push an OCI layout or an image archive to the servers")
                .arg(source.help("oci:DIR[:TAG], oci-archive:FILE or docker-archive:FILE"))
                .arg(name_argument("destination"))
        },
        run: push,
    },
    Member {
        name: "tags",
        flags: FLAGS,
        describe: |command| command.about("List the tags of a repository").arg(name_argument("repository")),
        run: tags,
    },
    Member {
        name: "list",
        flags: FLAGS,
        describe: |command| command.about("List the images").args([cluster_argument(), filter_argument()]),
        run: list,
    },
    Member {
        name: "delete",
        flags: FLAGS,
        describe: |command| {
            command.about("Delete an unused image").args([cluster_argument(), name_argument("image")])
        },
        run: delete,
    },
    Member {
        name: "prune",
        flags: FlagSet::of::<PruneFlags>(),
        describe: |command| {
            command.about("Delete the images of earlier versions").args([cluster_argument(), path_argument()])
        },
        run: prune,
    },
    QUOTA,
];

pub const QUOTA: Member = Member {
    name: "quota",
    flags: FLAGS,
    describe: |command| {
        command.about("Set the room for a top-level path's images on each server").args([
            Arg::new("path").required(true).value_name("PATH").help("A team or a stack, such as /shop"),
            Arg::new("size").required(true).value_name("SIZE").help("Such as 20GB; 10GB at first"),
        ])
    },
    run: quota,
};

pub fn describe(command: Command) -> Command {
    group::describe(command, "Manage the images that the servers keep", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

pub fn cluster_argument() -> Arg {
    Arg::new("cluster")
        .long("cluster")
        .action(ArgAction::SetTrue)
        .help("Use the images that the servers keep, instead of this machine's store")
}

pub fn path_argument() -> Arg {
    Arg::new("path").value_name("PATH").requires("cluster").help(
        "With --cluster: delete the untagged images below this path that no task, job or current version of an app uses",
    )
}

pub fn filter_argument() -> Arg {
    path_argument().help("With --cluster: only the images at or below this path")
}

fn name_argument(id: &'static str) -> Arg {
    Arg::new(id).required(true).value_name("IMAGE").help("tepui.internal/PATH/NAME[:TAG]")
}

/// The trimmed value of the argument `name`; empty if it wasn't given.
pub fn text<'a>(matches: &'a ArgMatches, name: &str) -> &'a str {
    matches.get_one::<String>(name).map_or("", |text| text.trim())
}

/// The repository, and the tag or digest.
fn parse(name: &str) -> Result<(Repository, &str), CommandError> {
    let expected = || usage(format!("expected a name such as {HOST}/shop/tool:1"));
    let (repository, target) = cluster_images::split(name).ok_or_else(expected)?;
    if !cluster_images::is_valid_tag(target.trim_start_matches("sha256:")) {
        return Err(expected());
    }
    Ok((repository.parse::<Repository>().map_err(|why| usage(why.to_string()))?, target))
}

/// Turns a path or an image name into a lowercase path with a leading `/`, without the registry's host.
fn normalize(path: &str) -> String {
    format!("/{}", path.to_ascii_lowercase().trim_start_matches(HOST).trim_matches('/'))
}

pub(crate) fn describe_quota(quota: QuotaUse) -> String {
    format!("{} of {}", print::bytes(quota.used), print::bytes(quota.limit))
}

fn with_registry(flags: &Flags, work: impl AsyncFnOnce(Registry) -> anyhow::Result<()>) -> CommandResult {
    block_on(async { work(Box::pin(registry::require(flags)).await?).await.map_err(failed) })?;
    Ok(ExitCode::SUCCESS)
}

fn push(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let source = text(matches, "source");
    let destination = text(matches, "destination");
    let (repository, target) = parse(destination)?;
    let Some(("oci" | "oci-archive" | "docker-archive", rest)) = source.split_once(':') else {
        return Err(usage("the source must be oci:DIR[:TAG], oci-archive:FILE or docker-archive:FILE"));
    };
    let (path, name) = rest.split_once(':').map_or((rest, None), |(path, name)| (path, Some(name)));
    let as_json = flags.json()?;
    with_registry(flags, async |registry| {
        let image =
            LocalImage::open(Path::new(path), name).with_context(|| format!("cannot read {source}"))?;
        let sent = Box::pin(upload::push(&registry, &image, &repository, target)).await;
        let sent = sent.with_context(|| format!("cannot push {source} to {destination}"))?;
        let digest = &image.root.digest;
        let skipped = image.blobs.len().saturating_sub(sent.blobs);
        let json = json!({"name": destination, "digest": digest, "uploaded": sent.blobs, "skipped": skipped});
        Ok(print::result(as_json, &json, digest)?)
    })
}

fn tags(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (repository, _) = parse(text(matches, "repository"))?;
    let as_json = flags.json()?;
    with_registry(flags, async |registry| {
        let tags = registry.tags(&repository).await?;
        if as_json || !tags.is_empty() {
            print::result(
                as_json,
                &json!({"name": format!("{HOST}/{repository}"), "tags": tags}),
                &tags.join("\n"),
            )?;
        }
        Ok(())
    })
}

fn list(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let path = normalize(text(matches, "path"));
    let as_json = flags.json()?;

    with_registry(flags, async |registry| {
        let mut list = registry.list().await?;
        list.images.retain(|image| Path::new(&normalize(&image.name)).starts_with(&path));
        // The root path shows all quotas, and any other path only the quota of its top-level path.
        list.quotas.retain(|top, _| path == "/" || (top != "/" && Path::new(&path).starts_with(top)));
        if as_json {
            return Ok(print::json(&json!(list))?);
        }

        let mut table =
            TextTable::new(&["NAME", "TAGS", "SIZE", "PUSHED", "BACKUP", "DIGEST"]).with_whole_last_column();
        for image in list.images {
            table.row([
                image.name,
                image.tags.join(","),
                print::bytes(image.bytes),
                print::utc(image.pushed),
                if image.is_backed_up { "yes" } else { "no" }.to_owned(),
                image.digest,
            ]);
        }
        table.print()?;

        for name in registry.missing().await? {
            print::note(format_args!(
                "warning: the server has no copy of {name}; if this lasts, push it again with `tepui apply`"
            ));
        }
        for (path, quota) in list.quotas {
            print::note(format_args!("{path}: {} used", describe_quota(quota)));
        }
        Ok(())
    })
}

fn delete(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let name = text(matches, "image");
    let (repository, target) = parse(name)?;
    let as_json = flags.json()?;
    with_registry(flags, async |registry| {
        if target.starts_with("sha256:") && target.len() < DIGEST_LENGTH {
            bail!("{target} is shortened; give the whole digest from `tepui image list --cluster`");
        }
        registry.delete(&repository, target).await?;
        Ok(print::result(as_json, &json!({"removed": name}), &format!("removed {name}"))?)
    })
}

fn prune(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let path = text(matches, "path");
    if path.is_empty() {
        return Err(usage(
            "give the path of a team or a stack, as in `tepui image prune --cluster /shop`, or / for all",
        ));
    }

    let PruneScope { all, dry_run } = flags.typed();
    let path = normalize(path);
    let request = Prune { path, all: all.get()?, dry_run: dry_run.get()? };
    let as_json = flags.json()?;

    with_registry(flags, async |registry| {
        let pruned = registry.prune(&request).await?;
        let verb = if request.dry_run { "would remove" } else { "removed" };
        let mut lines: Vec<String> = pruned.names.iter().map(|name| format!("{verb} {name}")).collect();
        let noun = if pruned.names.len() == 1 { "image" } else { "images" };
        lines.push(format!("{verb} {} {noun}, {}", pruned.names.len(), print::bytes(pruned.bytes)));
        print::result(as_json, &json!(pruned), &lines.join("\n"))?;
        if !request.all && !as_json {
            print::note(
                "kept: images that are in use, needed by a running rollout, or tagged; --all ignores tags",
            );
        }
        Ok(())
    })
}

fn quota(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let bytes =
        parse_bytes(text(matches, "size")).ok_or_else(|| usage("expected a size such as 500MB or 20GB"))?;
    let quota = NewQuota { path: normalize(text(matches, "path")), bytes };
    let as_json = flags.json()?;
    with_registry(flags, async |registry| {
        registry.set_quota(&quota).await?;
        if registry.quota(&quota.path).await?.is_some_and(|current| current.used == 0) {
            print::note(format_args!("{} has no images so far", quota.path));
        }
        let line = format!("{}: its images may take {}", quota.path, model::size::format_bytes(bytes));
        Ok(print::result(as_json, &json!(quota), &line)?)
    })
}
