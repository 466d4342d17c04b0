//! `tepui image login` and `logout`: store and remove the registry credentials of a path.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use api::registry_login::{MAX_BYTES, registry_of, secret_name};
use clap::{Arg, ArgMatches};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::input::read_up_to;
use command_line::invocation::{CommandError, CommandResult, block_on, failed, finish, provide_tls, usage};
use command_line::print::{self, visible};
use command_line::process::forbid_core_files;
use command_line::prompt::read_hidden;
use http::Method;
use images::{DockerConfig, StoreConfig};
use model::secrets::SecretPath;
use sdk::http::HttpRequest;
use serde_json::{Value, json};

pub const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub const HELP: &str = "The credentials come from your Docker configuration and its credential helpers, or else from a \
    prompt. They are stored as a secret, and all apps, jobs, tasks and stacks at the path and below it pull with them. If the \
    registry has its token service on another host, that host is shown first, and may receive them too.";

pub fn logout_arguments() -> [Arg; 2] {
    [
        Arg::new("registry")
            .required(true)
            .value_name("REGISTRY")
            .help("HOST or HOST:PORT; Docker Hub is docker.io"),
        Arg::new("path")
            .long("path")
            .value_name("PATH")
            .help("Path of the workloads, such as /shop. Default: your team"),
    ]
}

pub fn login_arguments() -> impl Iterator<Item = Arg> {
    let user = "User at the registry. The password is read from a prompt or standard input";
    let file = "Docker configuration to read. Default: config.json in $DOCKER_CONFIG or ~/.docker";
    logout_arguments().into_iter().chain([
        Arg::new("username").long("username").short('u').value_name("NAME").help(user),
        Arg::new("from_file").long("from_file").value_name("FILE").conflicts_with("username").help(file),
    ])
}

pub fn login(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    forbid_core_files();
    let as_json = flags.json()?;
    let registry = registry(matches)?;
    let path = secret_path(flags, matches, &registry)?;
    let token_service = show_token_service(&registry)?;

    let config = match matches.get_one::<String>("username") {
        Some(user) => ask_password(&registry, user)?,
        None => match from_docker(matches, &registry)? {
            Some(config) => config,
            None => ask_password(&registry, &ask_user(&registry)?)?,
        },
    };
    let config = match &token_service {
        Some(host) => with_token_service(&config, host).map_err(failed)?,
        None => config,
    };
    if config.len() > MAX_BYTES {
        return Err(usage(format!("the credentials of a registry have at most {} kB", MAX_BYTES >> 10)));
    }

    let request =
        HttpRequest::post(format!("/secrets{path}"), "application/octet-stream", config.into_bytes().into());
    commands::secret::send(flags, &HttpRequest { method: Method::PUT, ..request })?;

    let text = format!(
        "{registry}: credentials stored for {} as the secret {path}; the next pull checks them",
        path.folder()
    );
    let mut result = json!({"set": path.as_str()});
    if let Some(host) = token_service {
        result["token_service"] = host.into();
    }
    finish(print::result(as_json, &result, &text))
}

/// Finds and prints the other host that the registry sends its clients to with their credentials, if there is one.
fn show_token_service(registry: &str) -> Result<Option<String>, CommandError> {
    provide_tls();
    let config = StoreConfig::at(PathBuf::new());
    match block_on(async { Ok(images::find_token_service(config, registry).await) })? {
        Ok(None) => Ok(None),
        Ok(Some(host)) => {
            print::note(format_args!(
                "{registry}: its token service {} will receive the credentials too",
                visible(&host)
            ));
            Ok(Some(host))
        }
        // The registry may be reachable, or its certificate trusted, only in the cluster.
        Err(_) => {
            print::note(format_args!(
                "tepui: warning: can't ask {registry} for its token service from here; one on another host gets the \
                 credentials only if the agents list it in --registry_token_services"
            ));
            Ok(None)
        }
    }
}

/// Adds the host to each entry of a Docker configuration.
fn with_token_service(config: &str, host: &str) -> serde_json::Result<String> {
    let mut config: Value = serde_json::from_str(config)?;
    for entry in config["auths"].as_object_mut().into_iter().flat_map(|auths| auths.values_mut()) {
        entry["tokenservice"] = host.into();
    }
    Ok(config.to_string())
}

pub fn logout(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let registry = registry(matches)?;
    let path = secret_path(flags, matches, &registry)?;
    commands::secret::send(
        flags,
        &HttpRequest { method: Method::DELETE, ..HttpRequest::get(format!("/secrets{path}")) },
    )?;
    let text = format!(
        "{registry}: credentials removed for {}; workloads that need them can start no new tasks",
        path.folder()
    );
    finish(print::result(as_json, &json!({"deleted": path.as_str()}), &text))
}

/// The registry's host and port. Like `docker login`, this also accepts a URL or a repository.
fn registry(matches: &ArgMatches) -> Result<String, CommandError> {
    let argument = matches.get_one::<String>("registry").map_or("", |text| text.trim()).to_ascii_lowercase();
    // Drop the scheme. The added slash makes a bare host look like the start of an image name to `registry_of`.
    let rest = format!("{}/", argument.split_once("://").map_or(argument.as_str(), |(_, rest)| rest));
    let host = registry_of(&rest).filter(|host| secret_name(host).parse::<SecretPath>().is_ok());
    // The text isn't quoted: a URL may contain a password.
    host.map(str::to_owned)
        .ok_or_else(|| usage("give the registry as HOST or HOST:PORT, such as ghcr.io or docker.io"))
}

/// The path of the secret with a registry's credentials: in --path, or else in the user's only default path unless that is `/`.
fn secret_path(flags: &Flags, matches: &ArgMatches, registry: &str) -> Result<SecretPath, CommandError> {
    let directory = match matches.get_one::<String>("path").map(|text| text.trim()) {
        Some("") => return Err(usage("the path is empty; the whole cluster is /")),
        Some(path) => path.to_owned(),
        None => match with_master(flags, async |master| Ok(master.default_paths().await?))?.as_slice() {
            [only] if !only.is_root() => only.to_string(),
            _ => {
                return Err(usage(
                    "give the workloads' path, such as --path=/shop; with --path=/ all teams can use and read the credentials",
                ));
            }
        },
    };
    format!("{directory}/{}", secret_name(registry)).parse::<SecretPath>().map_err(usage)
}

/// The registry's part of the user's Docker configuration, if it has one.
fn from_docker(matches: &ArgMatches, registry: &str) -> Result<Option<String>, CommandError> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory = variable("DOCKER_CONFIG").or_else(|| Some(variable("HOME")?.join(".docker")));
    let config = match (matches.get_one::<String>("from_file"), directory) {
        (Some(file), _) => DockerConfig::load(file.as_ref()),
        (None, Some(directory)) => DockerConfig::load_if_there(&directory.join("config.json")),
        (None, None) => return Ok(None),
    };
    let config = config.map_err(failed)?;
    block_on(async { config.export(registry).await.map_err(failed) })
}

fn ask_user(registry: &str) -> Result<String, CommandError> {
    if !io::stdin().is_terminal() {
        return Err(failed(anyhow!(
            "your Docker configuration has no credentials for {registry}; give --username, and the password on standard input"
        )));
    }
    print::note(format_args!("User at {registry}:"));
    let mut user = String::new();
    io::stdin().read_line(&mut user).map_err(failed)?;
    Ok(user)
}

/// Reads the password from a prompt or standard input. Returns a Docker configuration with the credentials.
fn ask_password(registry: &str, user: &str) -> Result<String, CommandError> {
    let user = user.trim();
    let input = if io::stdin().is_terminal() {
        read_hidden(&format!("Password or token of {} (not shown):", visible(user)), "--from_file")?
    } else {
        read_up_to("-", MAX_BYTES as u64 + 1).map_err(failed)?
    };
    let input = plain_text::decode(&input).context("the password").map_err(failed)?;
    let password = input.trim_end_matches(['\r', '\n']);
    if user.is_empty() || password.is_empty() {
        return Err(usage("the user or the password is empty; nothing was stored"));
    }
    Ok(json!({"auths": {registry: {"username": user, "password": password}}}).to_string())
}
