//! `tepui login`: single sign-on for commands. It writes a token of the cluster to a file.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::{ArgMatches, Command};
use model::text::shell_word;
use sso::{DevicePoll, SignInClient, SignedIn};

use crate::api::{self, Connection};
use crate::context::{CommandResult, Invocation, block_on, failed, usage};
use crate::flags::FlagSet;
use crate::logging::Level;
use crate::print;

model::flags! {
    pub struct LoginFlags {
        master: api::MasterFlag,
        /// File for the token. Default: ~/.config/tepui/token.
        token_file: Option<PathBuf>,
        tls: security::tls::flags::TlsFlags,
    }
}

const TABLE: FlagSet = FlagSet::of::<LoginFlags>();
/// RFC 8628: the default interval of polls, and its growth when the provider wants fewer.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub fn describe(command: Command) -> Command {
    TABLE.add_to(
        command.about("Sign in at the cluster's identity provider, and keep a token for other commands").after_help(
        "Without single sign-on, commands read credentials from --credential=FILE. Registry credentials are read from \
         ~/.docker/config.json.",
    ),
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&TABLE, matches, Level::Command)?;
    let own: LoginFlags = flags.typed();
    let default = || Some(std::env::home_dir()?.join(".config/tepui/token"));
    let file = own.token_file.get()?.or_else(default);
    let file = file.ok_or_else(|| usage("there is no home directory; give --token_file"))?;
    let file = std::path::absolute(file).map_err(failed)?;
    let masters = Connection::new(&flags).anonymous_masters()?;
    let signed_in = block_on(async {
        let master = masters.leader().await.map_err(failed)?;
        sign_in(&SignInClient::new(&masters.http, master.address)).await.map_err(failed)
    })?;
    let written = write_token(&file, &signed_in.token);
    written.with_context(|| format!("can't write the token to {}", file.display())).map_err(failed)?;
    let teams = match signed_in.groups.is_empty() {
        true => String::new(),
        false => format!(" (teams: {})", signed_in.groups.join(", ")),
    };
    let minutes = signed_in.expires_in / 60;
    let time = if minutes < 120 { format!("{minutes} minutes") } else { format!("{} hours", minutes / 60) };
    print::note(print::visible(&format!("signed in as {}{teams} for {time}", signed_in.name)));
    if std::env::var_os("TEPUI_TOKEN_FILE").map(PathBuf::from).as_ref() != Some(&file) {
        print::line(&format!("export TEPUI_TOKEN_FILE={}", shell_word(&file.to_string_lossy())))
            .map_err(failed)?;
    }
    Ok(ExitCode::SUCCESS)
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
