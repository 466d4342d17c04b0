//! `tepui image …`: manages an agent's image store, whether or not the agent is running, and pushes to registries.

mod in_cluster;
mod login;
mod on_agents;
mod progress;
mod prune;
mod push;
mod running_agents;
mod show;
mod store_flags;
mod tags;
mod verify;

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, provide_tls};
use command_line::logging::Level;
use command_line::{connection, names, print};
use images::{Image, ImageName, ImageStore, PullOptions};
use model::shared_flags as shared;
use serde_json::json;

use store_flags::StoreFlags;

model::flags! {
    pub struct PullFlags {
        store: StoreFlags,
        docker_registry: shared::DockerRegistry,
        docker_config: shared::DockerConfig,
        insecure_registries: shared::InsecureRegistries,
        registry_ca_file: shared::RegistryCaFile,
        registry_mirrors: shared::RegistryMirrors,
        registry_token_services: shared::RegistryTokenServices,
        image_policy: shared::ImagePolicy,
        /// Ask the registry even if the image is in the store.
        force: bool,
        json: connection::JsonFlag,
    }
}

const PULL: FlagSet = FlagSet::of::<PullFlags>();

model::flags! {
    /// Flags of the commands that use a registry but no store.
    pub struct RemoteFlags {
        docker_registry: shared::DockerRegistry,
        docker_config: shared::DockerConfig,
        insecure_registries: shared::InsecureRegistries,
        registry_ca_file: shared::RegistryCaFile,
        registry_token_services: shared::RegistryTokenServices,
        json: connection::JsonFlag,
    }
}

const REMOTE: FlagSet = FlagSet::of::<RemoteFlags>();

model::flags! {
    /// Flags of the commands that have none of their own.
    pub struct ShowFlags {
        store: StoreFlags,
        docker_registry: shared::DockerRegistry,
        json: connection::JsonFlag,
    }
}

const SHOW: FlagSet = FlagSet::of::<ShowFlags>();

pub fn describe(command: Command) -> Command {
    let name = || {
        Arg::new("image").required(true).value_name("IMAGE").help(
            "alpine, host:port/name:tag, name@sha256:…, oci:/dir:tag, docker-archive:/file.tar:name:tag",
        )
    };
    let verb = |table: &FlagSet, name: &'static str, about: &'static str| {
        table.add_to(names::verb(name).about(about))
    };

    command
        .about("Manage registry credentials, the servers' images, and this machine's image store")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([
            verb(&on_agents::FLAGS, "pull", "Pull an image into the store, or on agents of the cluster")
                .args(on_agents::arguments())
                .mut_arg("context", |context| context.requires("agents"))
                .arg(name()),
            verb(&login::FLAGS, "login", "Store a registry's credentials for the workloads at a path")
                .args(login::login_arguments())
                .after_help(login::HELP),
            verb(&login::FLAGS, "logout", "Remove a registry's credentials from a path")
                .args(login::logout_arguments())
                .after_help(
                    "Running tasks continue. Deployed apps that need these credentials can't start again until the next \
                     login, even after a crash on an agent that has their image.",
                ),
            verb(&in_cluster::PUSH, "push", "Push an OCI layout or an image archive to a registry")
                .args(push::arguments()),
            verb(&in_cluster::PUSH, "tags", "List the tags of a repository in a registry")
                .arg(tags::argument()),
            in_cluster::extend(verb(&in_cluster::SHOW, "list", "List the images in the store"))
                .arg(commands::cluster_images::filter_argument()),
            verb(&SHOW, "show", "Show the details of an image in the store").arg(name()),
            verb(&SHOW, "history", "Show the build steps of an image").arg(name()),
            in_cluster::extend(verb(&in_cluster::SHOW, "delete", "Delete an image that no container uses"))
                .arg(name()),
            verb(&SHOW, "pin", "Protect an image from being pruned").arg(name()),
            verb(&SHOW, "unpin", "Allow an image to be pruned again").arg(name()),
            in_cluster::extend(verb(
                &in_cluster::PRUNE,
                "prune",
                "Remove unused layers and, with --all or --unused_for, unused images",
            ))
            .mut_arg("unused_for", |flag| flag.conflicts_with("cluster"))
            .arg(commands::cluster_images::path_argument()),
            commands::cluster_images::QUOTA.command(),
            verb(&verify::TABLE, "verify", "Check everything in the store for damage"),
        ])
}

/// The flags of a subcommand in its local form.
fn table(verb: &str) -> &'static FlagSet {
    match verb {
        "pull" => &PULL,
        "push" | "tags" => &REMOTE,
        "prune" => &prune::TABLE,
        "verify" => &verify::TABLE,
        _ => &SHOW,
    }
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let (verb, matches) = matches.subcommand().expect("clap asks for a subcommand");
    if matches!(verb, "login" | "logout") {
        let flags = invocation.flags(&login::FLAGS, matches, Level::Command)?;
        return if verb == "login" { login::login(&flags, matches) } else { login::logout(&flags, matches) };
    }
    // A local pull doesn't read the flags of the context, whose cluster may be out of reach.
    if on_agents::is_selected(matches) {
        return on_agents::run(&invocation.flags(&on_agents::FLAGS, matches, Level::Command)?, matches);
    }
    if let Some(result) = in_cluster::run(invocation, verb, matches) {
        return result;
    }

    let flags = invocation.flags(table(verb), matches, Level::Command)?;
    let image = matches.try_get_one::<String>("image").ok().flatten().map_or("", String::as_str);
    provide_tls();
    let mut config = store_flags::store_config(&flags)?;
    let as_json = flags.json()?;
    match verb {
        "push" => return block_on(push::run(config, matches, as_json)),
        "tags" => return block_on(tags::run(config, matches, as_json)),
        _ => {}
    }

    block_on(async {
        store_flags::find_running(&flags, &mut config).await?;
        if verb != "pull" {
            store_flags::check_store(&flags, &config.root)?;
        }
        let root = config.root.clone();
        let store = ImageStore::open(config).await.map_err(failed)?;

        let name = || store.name(image).map_err(|error| command_line::invocation::usage(error.to_string()));
        match verb {
            "pull" => pull(&store, &name()?, &flags).await?,
            "list" => show::list(&store, as_json)?,
            "show" => show::inspect(&store, &name()?, as_json)?,
            "history" => show::history(&store, &name()?, as_json)?,
            "pin" | "unpin" => pin(&store, &name()?, verb == "pin", as_json)?,
            "prune" => prune::run(&store, &root, &flags).await?,
            "verify" => return verify::run(&store, &flags).await,
            _ => remove(&store, &name()?, as_json).await?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn pull(store: &ImageStore, name: &ImageName, flags: &Flags) -> Result<(), CommandError> {
    let pull_flags: PullFlags = flags.typed();
    let as_json = flags.json()?;
    let options = PullOptions { force: pull_flags.force.get()?, ..PullOptions::default() };
    store.defer_sync();
    let image = store.pull(name, options, progress::display(as_json)).await.map_err(failed)?;
    store.seal().await.map_err(failed)?;
    print::result(as_json, &description(&image), &image.manifest_digest.to_string()).map_err(failed)
}

fn description(image: &Image) -> serde_json::Value {
    let layers = image.layers.iter().map(|layer| {
        json!({"digest": layer.digest.to_string(), "diff_id": layer.diff_id.to_string(), "size": layer.size})
    });
    json!({
        "name": image.name.to_string(),
        "digest": image.manifest_digest.to_string(),
        "layers": layers.collect::<Vec<_>>(),
    })
}

fn pin(store: &ImageStore, name: &ImageName, is_pinned: bool, as_json: bool) -> Result<(), CommandError> {
    store.pin(name, is_pinned).map_err(failed)?;
    if as_json {
        print::json(&json!({"name": name.to_string(), "pinned": is_pinned})).map_err(failed)?;
    }
    Ok(())
}

async fn remove(store: &ImageStore, name: &ImageName, as_json: bool) -> Result<(), CommandError> {
    let removed = store.remove(name).await.map_err(failed)?;
    let (layers, bytes) = (removed.layers, removed.bytes);
    let text = format!("removed {name}: {layers} layers, {}", print::bytes(bytes));
    let json = json!({"removed": name.to_string(), "layers": layers, "bytes": bytes});
    print::result(as_json, &json, &text).map_err(failed)
}
