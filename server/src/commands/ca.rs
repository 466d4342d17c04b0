//! `tepui ca`: runs the cluster's certificate authority. Its subcommands let hosts join, list them and remove them.

use std::io::{self, IsTerminal as _};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use authority::{HostCertificate, JoinToken, Names};
use clap::{Arg, ArgMatches, Command};
use cluster::standalone::{Authority, Config, Server};
use command_line::connection::JsonFlag;
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::group::{self, Member};
use command_line::input::read_up_to;
use command_line::invocation::{CommandResult, Invocation, block_on, failed, usage};
use command_line::logging::Level;
use command_line::print::{self, TextTable, utc};
use command_line::process::ShutdownSignal;
use model::flags::{BadFlag, Setting};
use model::time::format_duration;
use serde_json::{Value, json};
use serving::address::advertised_ip;

use super::service::{LOGGING, raise_open_files};

model::shared_flags! {
    /// Directory with the authority's key, members and tokens.
    pub WorkDir: PathBuf = "/var/lib/tepui/ca",
    /// Directory for the certificate and key of this host.
    pub SslDir: PathBuf = "/etc/tepui/tls",
}

model::flags! {
    /// Flags of `tepui ca`.
    pub struct ServerFlags {
        /// IP address to listen on, which other hosts can reach. Required.
        ip: Option<IpAddr>,
        /// Port to listen on.
        port: u16 = "5055",
        /// Comma-separated names and additional addresses of this host, for its certificate. Other hosts connect to the
        /// first one instead of --ip.
        hostname: Option<String>,
        /// Lifetime of certificates, from 10secs to 3650days. They are renewed after a third of it.
        lifetime: Duration = "90days",
        work_dir: WorkDir,
        ssl_dir: SslDir,
    }

    /// Flags of `tepui ca token`.
    pub struct TokenFlags {
        /// Time after which the token expires, at most 30days.
        valid: Duration = "1hrs",
        work_dir: WorkDir,
        json: JsonFlag,
    }

    /// Flags of the other commands that run on the authority's host.
    pub struct AuthorityFlags {
        work_dir: WorkDir,
        json: JsonFlag,
    }

    /// Flags of the commands that run on a member's host.
    pub struct HostFlags {
        ssl_dir: SslDir,
        json: JsonFlag,
    }
}

const SERVER: FlagSet = FlagSet::of::<ServerFlags>().ignoring(&[LOGGING]);
const DAY: u64 = 86_400;
/// Maximum number of bytes of standard input that are read for a token.
const MAX_TOKEN: u64 = 4096;

const COMMANDS: &[Member] = &[
    Member {
        name: "token",
        flags: FlagSet::of::<TokenFlags>(),
        describe: |command| {
            let names = Arg::new("names").required(true).num_args(1..).value_name("NAME");
            command
                .about("Print a join token for one host; run this on the authority's host")
                .arg(names.help("Addresses and host names by which others connect to the new host"))
        },
        run: token,
    },
    Member {
        name: "join",
        flags: FlagSet::of::<HostFlags>(),
        describe: |command| {
            let token = Arg::new("token").value_name("TOKEN");
            command
                .about("Create a key for this host, and get its certificate with a token")
                .arg(token.help("The line that `tepui ca token` has printed; standard input when left out"))
        },
        run: join,
    },
    Member {
        name: "renew",
        flags: FlagSet::of::<HostFlags>(),
        describe: |command| {
            command.about("Renew the certificate of this host now; servers renew it automatically")
        },
        run: renew,
    },
    Member {
        name: "list",
        flags: FlagSet::of::<AuthorityFlags>(),
        describe: |command| command.about("List members and unused tokens; run this on the authority's host"),
        run: list,
    },
    Member {
        name: "remove",
        flags: FlagSet::of::<AuthorityFlags>(),
        describe: |command| {
            let name = Arg::new("name").required(true).value_name("NAME");
            command
                .about("Revoke the certificate and tokens of a host; run this on the authority's host")
                .arg(name.help("One of its addresses or host names"))
        },
        run: remove,
    },
];

pub fn describe(command: Command) -> Command {
    SERVER
        .add_to(
            command.about("Start the certificate authority of a cluster: it issues and renews certificates"),
        )
        .after_help(
            "On the first host:  tepui ca --ip=10.0.0.1\n\
             For another host:   tepui ca token 10.0.0.2 | ssh 10.0.0.2 tepui ca join\n\
             Then give --ssl_dir=/etc/tepui/tls to all servers.",
        )
        .subcommands(COMMANDS.iter().map(Member::command))
        .args_conflicts_with_subcommands(true)
}

/// Runs the authority until a signal arrives.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    if matches.subcommand().is_some() {
        return group::run(invocation, matches, COMMANDS);
    }
    let flags: ServerFlags = invocation.flags(&SERVER, matches, Level::Service)?.typed();
    // `None` if --ip is missing or empty; otherwise the result of parsing it.
    let Some(ip) = flags.ip.non_empty().and(flags.ip.get().transpose()) else {
        return Err(usage("--ip is required: the address at which the other hosts reach this one"));
    };
    let config = config(&flags, ip?)?;
    raise_open_files();
    command_line::process::forbid_core_files();
    block_on(async {
        let mut stop = ShutdownSignal::listen().map_err(failed)?;
        let server = Server::start(config).map_err(failed)?;
        stop.received().await;
        tracing::info!("shutting down");
        server.stop().await;
        Ok(ExitCode::SUCCESS)
    })
}

fn config(flags: &ServerFlags, ip: IpAddr) -> Result<Config, BadFlag> {
    let hostname = flags.hostname.text().unwrap_or_default();
    let names = Names::try_from(vec![hostname.to_owned(), advertised_ip(ip).to_string()]);
    let port = Some(flags.port.get()?).filter(|port| *port != 0);
    Ok(Config {
        ip,
        port: port.ok_or_else(|| {
            flags.port.invalid_value("0", "the port must be fixed, because members connect to it")
        })?,
        names: names.map_err(|why| flags.hostname.invalid(why))?,
        work_dir: path(&flags.work_dir)?,
        ssl_dir: path(&flags.ssl_dir)?,
        lifetime: duration(&flags.lifetime, 10, 3650 * DAY)?,
    })
}

fn path(flag: &Setting<PathBuf>) -> Result<PathBuf, BadFlag> {
    if flag.text().is_empty() { Err(flag.invalid("expected a directory")) } else { flag.get() }
}

/// Reads a duration between two limits in seconds.
fn duration(flag: &Setting<Duration>, min: u64, max: u64) -> Result<Duration, BadFlag> {
    let value = flag.get()?;
    if !(min..=max).contains(&value.as_secs()) {
        let [min, max] = [min, max].map(|seconds| format_duration(Duration::from_secs(seconds)));
        return Err(flag.invalid(format!("expected at least {min} and at most {max}")));
    }
    Ok(value)
}

fn report(flags: &Flags, value: &Value, text: &str) -> CommandResult {
    print::result(flags.json()?, value, text).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn token(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let names = Names::try_from(all_values(matches, "names")).map_err(|why| usage(why.to_string()))?;
    let token_flags: TokenFlags = flags.typed();
    let lifetime = duration(&token_flags.valid, 1, 30 * DAY)?;
    let authority = Authority::open(&path(&token_flags.work_dir)?).map_err(failed)?;
    let token = authority.create_token(names, lifetime).map_err(failed)?.reveal();
    if io::stdout().is_terminal() {
        let lifetime = format_duration(lifetime);
        print::note(format_args!("Run `tepui ca join` on that host within {lifetime}, and paste this line:"));
    }
    report(flags, &json!({ "token": token }), &token)
}

fn join(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let text = match matches.get_one::<String>("token") {
        Some(text) => text.clone(),
        None => read_token().context("can't read the token from standard input").map_err(failed)?,
    };
    let invalid =
        |_| usage("the token is invalid or incomplete; pass the line that `tepui ca token` printed");
    let token: JoinToken = text.parse().map_err(invalid)?;
    let dir = path(&flags.typed::<HostFlags>().ssl_dir)?;
    let certificate = block_on(async { authority::join(&dir, &token).await.map_err(failed) })?;
    let text =
        format!("joined as {}; servers of this host need --ssl_dir={}", certificate.names, dir.display());
    report(flags, &describe_certificate(&certificate), &text)
}

fn read_token() -> io::Result<String> {
    if !io::stdin().is_terminal() {
        return Ok(plain_text::decode(&read_up_to("-", MAX_TOKEN)?)?);
    }

    print::note("Paste the token:");
    let mut text = String::new();
    io::stdin().read_line(&mut text)?;
    Ok(text)
}

fn describe_certificate(certificate: &HostCertificate) -> Value {
    json!({ "names": certificate.names, "until": utc(certificate.until) })
}

fn renew(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let dir = path(&flags.typed::<HostFlags>().ssl_dir)?;
    let certificate = block_on(async { authority::renew(&dir).await.map_err(failed) })?;
    let text = format!("the certificate of {} is valid until {}", certificate.names, utc(certificate.until));
    report(flags, &describe_certificate(&certificate), &text)
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let authority = Authority::open(&path(&flags.typed::<AuthorityFlags>().work_dir)?).map_err(failed)?;
    let members = authority.members().map_err(failed)?.into_iter();
    let tokens = authority.open_tokens().map_err(failed)?.into_iter();
    let rows = members
        .map(|member| (member.names, "member", utc(member.until)))
        .chain(tokens.map(|token| (token.names, "token", utc(token.until))));
    if flags.json()? {
        let rows = rows.map(|(names, kind, until)| json!({ "names": names, "kind": kind, "until": until }));
        print::json(&rows.collect()).map_err(failed)?;
    } else {
        let mut table = TextTable::new(&["NAMES", "KIND", "UNTIL"]);
        rows.for_each(|(names, kind, until)| table.row([names.to_string(), kind.to_owned(), until]));
        table.print().map_err(failed)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn remove(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let name = matches.get_one::<String>("name").map_or("", String::as_str);
    let authority = Authority::open(&path(&flags.typed::<AuthorityFlags>().work_dir)?).map_err(failed)?;
    let until = authority.remove(name).map_err(failed)?.map(utc);
    // `until` is `None` if the host had only tokens, and no certificate.
    let text = match &until {
        Some(_) => {
            format!("{name}: removed; masters refuse it within seconds, other servers within five minutes")
        }
        None => format!("{name}: removed its tokens"),
    };
    report(flags, &json!({ "name": name, "until": until }), &text)
}
