//! `tepui login`: creates a context with a join token or with single sign-on (SSO). For a cluster of separate
//! components, it writes the token from SSO to a file.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use authority::{CiToken, GATEWAY_PORT, Login, ServerAddress};
use clap::{ArgMatches, Command};
use client::MASTER_PREFIX;
use client::context::ContextName;
use client::sso::messages::SignedIn;
use client::sso::{DevicePoll, SignInClient, SignInError};
use command_line::connection::{self, Connection};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, usage};
use command_line::logging::Level;
use command_line::print;
use coordination::HostPort;
use http::header::AUTHORIZATION;
use model::text::shell_word;
use sdk::http::{HttpClient, HttpRequest};
use security::{ClientTls, TlsSettings};

use super::contexts::{self, NewContext};

model::flags! {
    pub struct LoginFlags {
        /// Log in with this token from `tepui server` or `tepui token create user`. Other users of this host can see
        /// arguments, so prefer file:///PATH or the variable TEPUI_JOIN.
        join: Option<String>,
        /// The cluster's HOST[:PORT] from this machine, such as a DNS name or a tunnel; comma-separated for several. With
        /// --join it replaces the token's addresses. Without, log in with SSO, and give the CA in --ssl_ca_file.
        server: Option<String>,
        /// With --join or --server: the name of the new context. Default: default, or the server's address if that is taken.
        context: Option<String>,
        master: connection::MasterFlag,
        /// With --master: file for the token from SSO. Default: ~/.config/tepui/token. With --server: log in
        /// with the JWT in this file instead of SSO.
        token_file: Option<PathBuf>,
        tls: security::tls::flags::TlsFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<LoginFlags>();
/// RFC 8628: the default interval of polls, and its growth when the provider wants fewer.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub fn describe(command: Command) -> Command {
    TABLE.add_to(
        command.about("Log in to a cluster with a join token, or with single sign-on (SSO)").after_help(
        "With --join or --server, all commands then use that cluster; see `tepui context`. Without them, this signs in at \
         the identity provider of the current context, or of --master.\n\nOtherwise, commands read credentials from --credential=FILE. Registry credentials are read from \
         ~/.docker/config.json.",
    ),
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&TABLE, matches, Level::Command)?;
    let login_flags: LoginFlags = flags.typed();
    match (login_flags.join.given(), login_flags.server.parse(ServerAddress::parse_list)?) {
        (Some(token), servers) => return contexts::log_in(&flags, token, servers),
        (None, Some(servers)) => return log_in_at_servers(&flags, &login_flags, servers),
        (None, None) => {}
    }

    if let Some(context) = command_line::context::select_stored(&flags)? {
        // The context may hold another user's credentials, which must not be replaced.
        return log_in_with_sso(&flags, &context.profile.gateways(), &context.ca_file(), None);
    }
    sign_in_at_master(&flags, &login_flags)
}

/// Logs in at `--server` without a join token: with the JWT in `--token_file`, or else with SSO.
fn log_in_at_servers(flags: &Flags, login_flags: &LoginFlags, servers: Vec<ServerAddress>) -> CommandResult {
    let missing = || {
        usage(
            "--server needs --join=TOKEN, or for SSO --ssl_ca_file with the cluster's CA certificate; ask an admin for it",
        )
    };
    let ca_file = login_flags.tls.ssl_ca_file.path().ok_or_else(missing)?;
    if let Some(file) = login_flags.token_file.path() {
        let jwt = plain_text::read(&file).with_context(|| format!("failed to read {}", file.display()));
        let jwt = jwt.map_err(failed)?.trim().to_owned();
        let token = CiToken { servers, fingerprint: first_fingerprint(&ca_file)?, jwt };
        return contexts::log_in_program(flags, &token);
    }

    let gateways = ServerAddress::endpoints(&servers, GATEWAY_PORT);
    log_in_with_sso(flags, &gateways, &ca_file, login_flags.context.parse(str::parse)?)
}

/// Signs in at `--master`, and writes the token to a file instead of a context.
fn sign_in_at_master(flags: &Flags, login_flags: &LoginFlags) -> CommandResult {
    let default_file = || Some(std::env::home_dir()?.join(".config/tepui/token"));
    let file = login_flags.token_file.get()?.or_else(default_file);
    let file = file.ok_or_else(|| usage("there is no home directory; give --token_file"))?;
    let file = std::path::absolute(file).map_err(failed)?;

    let masters = Connection::new(flags).anonymous_masters()?;
    let signed_in = block_on(async {
        let master = masters.leader().await.map_err(failed)?;
        let signed_in = sign_in(&SignInClient::new(&masters.http, master.address.clone())).await;
        signed_in.map_err(|error| match error.downcast_ref() {
            Some(SignInError::Unreachable(why)) if !login_flags.master.master.is_given() => {
                failed(anyhow!(client::no_server("master", &[(&master.address, why)])))
            }
            _ => failed(error),
        })
    })?;

    let written = write_token(&file, &signed_in.token);
    written.with_context(|| format!("can't write the token to {}", file.display())).map_err(failed)?;

    print::note(print::visible(&describe_sign_in(&signed_in)));
    if std::env::var_os("TEPUI_TOKEN_FILE").map(PathBuf::from).as_ref() != Some(&file) {
        print::line(&format!("export TEPUI_TOKEN_FILE={}", shell_word(&file.to_string_lossy())))
            .map_err(failed)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn describe_sign_in(signed_in: &SignedIn) -> String {
    let teams = if signed_in.groups.is_empty() {
        String::new()
    } else {
        format!(" (teams: {})", signed_in.groups.join(", "))
    };
    let validity = model::time::rounded_duration(signed_in.expires_in);
    format!("signed in as {}{teams} for {validity}", signed_in.name)
}

/// The fingerprint of the file's first CA. A cluster has two CAs during a rotation. A file with more is refused: it
/// would be a system bundle, whose CAs must not be trusted as the cluster's.
fn first_fingerprint(ca_file: &Path) -> Result<String, CommandError> {
    match &authority::fingerprints(&authority::files::read(ca_file).map_err(failed)?)[..] {
        [first] | [first, _] => Ok(first.clone()),
        _ => Err(usage(format!("{} must contain only the cluster's CA certificate", ca_file.display()))),
    }
}

/// Signs in through these gateways, of which there is at least one, and stores a context.
fn log_in_with_sso(
    flags: &Flags,
    gateways: &[HostPort],
    ca_file: &Path,
    wanted: Option<ContextName>,
) -> CommandResult {
    let settings = TlsSettings { ca_file: Some(ca_file.to_owned()), ..TlsSettings::default() };
    let tls = ClientTls::for_any_server(settings).map_err(failed)?;
    let ca = authority::files::read(ca_file).map_err(failed)?;
    let fingerprint = first_fingerprint(ca_file)?;

    let http = HttpClient::secured(Some(tls), None).via_gateways(gateways.to_vec());
    let client = SignInClient::new(&http.with_prefix(MASTER_PREFIX), gateways[0].clone());
    let new = NewContext { wanted, fingerprint, token_id: None, gateways: gateways.to_vec() };

    contexts::add(flags, new, async |staged_ca_file| {
        atomic_file::write(staged_ca_file, ca)
            .with_context(|| format!("failed to write {}", staged_ca_file.display()))?;
        let signed_in = sign_in(&client).await;
        let signed_in =
            signed_in.context("single sign-on failed (to log in without it, give --join=TOKEN)")?;

        let until = authority::now().saturating_add(signed_in.expires_in);
        let request = HttpRequest::get("/cluster/view").header(AUTHORIZATION, &signed_in.header());
        let response = http.send_request(&gateways[0], &request).await?;
        let view = serde_json::from_slice(&response.body);
        let view = view.with_context(|| format!("failed to list the servers: {}", response.status))?;
        Ok(Login { name: signed_in.name, jwt: signed_in.token, until, view })
    })
}

/// Shows a code, and waits until the person has confirmed it at the provider.
async fn sign_in(client: &SignInClient) -> anyhow::Result<SignedIn> {
    let code = client.device_code().await.map_err(anyhow::Error::msg)?;
    let page = code.verification_uri_complete.as_ref().unwrap_or(&code.verification_uri);
    print::note(print::visible(&format!(
        "open {page} in a browser, and confirm the code {}",
        code.user_code
    )));
    let started = Instant::now();
    let mut interval =
        code.interval.map_or(POLL_INTERVAL, |seconds| Duration::from_secs(seconds.clamp(1, 60)));
    while started.elapsed().as_secs() < code.expires_in {
        tokio::time::sleep(interval).await;
        match client.poll(&code).await.map_err(anyhow::Error::msg)? {
            DevicePoll::Done(signed_in) => return Ok(signed_in),
            DevicePoll::Pending { slow_down: true } => interval += POLL_INTERVAL,
            DevicePoll::Pending { slow_down: false } => {}
        }
    }
    bail!("the code was not confirmed in time; run `tepui login` again")
}

/// Replaces the file at once, since running commands read it again. Only this user can read it.
fn write_token(file: &Path, token: &str) -> io::Result<()> {
    if let Some(directory) = file.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    atomic_file::write(file, format!("{token}\n"))
}
