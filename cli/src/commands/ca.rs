//! `tepui ca`: runs the cluster's certificate authority. Its subcommands let hosts join, list them and remove them.

use std::io::{self, IsTerminal as _, Read as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use authority::{Authority, Config, HostCertificate, Names, Server, Token};
use clap::{Arg, ArgMatches, Command};
use model::flags::{BadFlag, Flag, FlagType, invalid_flag};
use model::time::format_duration;
use serde_json::{Value, json};
use serving::address::{advertised_ip, ip_flag};

use super::group::{self, Member};
use super::service::{LOGGING, ShutdownSignal, raise_open_files};
use crate::api::JSON;
use crate::context::{CommandResult, Invocation, block_on, failed, usage};
use crate::flags::{FlagSet, Flags, all_values, option};
use crate::logging::Level;
use crate::print::{self, TextTable, utc};

const WORK_DIR: Flag = Flag::new(
    "work_dir",
    FlagType::Path,
    Some("/var/lib/tepui/ca"),
    "Directory with the authority's key, members and tokens.",
);
const SSL_DIR: Flag = Flag::new(
    "ssl_dir",
    FlagType::Path,
    Some("/etc/tepui/tls"),
    "Directory for the certificate and key of this host.",
);
const SERVER_FLAGS: &[Flag] = &[
    option("ip", FlagType::Text, "IP address to listen on, which other hosts can reach. Required."),
    Flag::new("port", FlagType::Number, Some("5055"), "Port to listen on."),
    option(
        "hostname",
        FlagType::Text,
        "Comma-separated names and further addresses of this host, for its certificate. Other hosts connect to the \
         first one instead of --ip.",
    ),
    Flag::new(
        "lifetime",
        FlagType::Duration,
        Some("90days"),
        "Lifetime of certificates, from 10secs to 3650days. They are renewed after a third of it.",
    ),
    WORK_DIR,
    SSL_DIR,
];
const VALID: Flag = Flag::new(
    "valid",
    FlagType::Duration,
    Some("1hrs"),
    "Time after which the token expires, at most 30days.",
);
const SERVER: FlagSet = FlagSet { flags: SERVER_FLAGS, shared: &[], ignored: &[LOGGING] };
const DAY: u64 = 86_400;
/// Most bytes of standard input that are read for a token.
const MAX_TOKEN: u64 = 4096;

const fn flag_set(flags: &'static [Flag]) -> FlagSet {
    FlagSet { flags, shared: &[&[JSON]], ignored: &[] }
}

const COMMANDS: &[Member] = &[
    Member {
        name: "token",
        flags: flag_set(&[VALID, WORK_DIR]),
        describe: |command| {
            let names = Arg::new("names").required(true).num_args(1..).value_name("NAME");
            command
                .about("Print a token with which one host joins; run this on the authority's host")
                .arg(names.help("Addresses and host names by which others connect to the new host"))
        },
        run: token,
    },
    Member {
        name: "join",
        flags: flag_set(&[SSL_DIR]),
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
        flags: flag_set(&[SSL_DIR]),
        describe: |command| {
            command.about("Renew the certificate of this host now; servers do that by themselves")
        },
        run: renew,
    },
    Member {
        name: "list",
        flags: flag_set(&[WORK_DIR]),
        describe: |command| command.about("List members and unused tokens; run this on the authority's host"),
        run: list,
    },
    Member {
        name: "remove",
        flags: flag_set(&[WORK_DIR]),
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
    let flags = invocation.flags(&SERVER, matches, Level::Service)?;
    if flags.values.non_empty("ip").is_none() {
        return Err(usage("--ip is required: the address at which the other hosts reach this one"));
    }
    let config = config(&flags)?;
    raise_open_files();
    super::forbid_core_files();
    block_on(async {
        let mut stop = ShutdownSignal::listen().map_err(failed)?;
        let server = Server::start(config).map_err(failed)?;
        stop.received().await;
        tracing::info!("shutting down");
        server.stop().await;
        Ok(ExitCode::SUCCESS)
    })
}

fn config(flags: &Flags) -> Result<Config, BadFlag> {
    let ip = ip_flag(&flags.values, "ip")?;
    let hostname = flags.values.text("hostname").unwrap_or_default();
    let names = Names::try_from(vec![hostname.to_owned(), advertised_ip(ip).to_string()]);
    let port = flags.values.number("port")?.filter(|port| *port != 0);
    Ok(Config {
        ip,
        port: port.ok_or_else(|| invalid_flag("port", "0", "members need a port that stays the same"))?,
        names: names.map_err(|why| invalid_flag("hostname", hostname, &why))?,
        work_dir: path(flags, "work_dir")?,
        ssl_dir: path(flags, "ssl_dir")?,
        lifetime: duration(flags, "lifetime", 10, 3650 * DAY)?,
    })
}

fn path(flags: &Flags, name: &str) -> Result<PathBuf, BadFlag> {
    flags
        .values
        .non_empty(name)
        .map(PathBuf::from)
        .ok_or_else(|| invalid_flag(name, "", "expected a directory"))
}

/// Reads a duration between two limits in seconds.
fn duration(flags: &Flags, name: &str, least: u64, most: u64) -> Result<Duration, BadFlag> {
    let value = flags.values.duration_or(name, 0)?;
    if !(least..=most).contains(&value.as_secs()) {
        let [least, most] = [least, most].map(|seconds| format_duration(Duration::from_secs(seconds)));
        let text = flags.values.text(name).unwrap_or_default();
        return Err(invalid_flag(name, text, &format!("expected at least {least} and at most {most}")));
    }
    Ok(value)
}

fn report(flags: &Flags, value: &Value, text: &str) -> CommandResult {
    print::result(flags.values.bool("json")?, value, text).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

fn token(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let names = Names::try_from(all_values(matches, "names")).map_err(usage)?;
    let valid = duration(flags, "valid", 1, 30 * DAY)?;
    let authority = Authority::open(&path(flags, "work_dir")?).map_err(failed)?;
    let token = authority.create_token(names, valid).map_err(failed)?.reveal();
    if io::stdout().is_terminal() {
        let valid = format_duration(valid);
        print::note(format_args!("Run `tepui ca join` on that host within {valid}, and paste this line:"));
    }
    report(flags, &json!({ "token": token }), &token)
}

fn join(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let text = match matches.get_one::<String>("token") {
        Some(text) => text.clone(),
        None => read_token().context("can't read the token from standard input").map_err(failed)?,
    };
    let token: Token = text.parse().map_err(usage)?;
    let dir = path(flags, "ssl_dir")?;
    let certificate = block_on(async { authority::join(&dir, &token).await.map_err(failed) })?;
    let text =
        format!("joined as {}; servers of this host need --ssl_dir={}", certificate.names, dir.display());
    report(flags, &describe_certificate(&certificate), &text)
}

fn read_token() -> io::Result<String> {
    let mut text = String::new();
    if io::stdin().is_terminal() {
        print::note("Paste the token:");
        io::stdin().read_line(&mut text)?;
    } else {
        io::stdin().take(MAX_TOKEN).read_to_string(&mut text)?;
    }
    Ok(text)
}

fn describe_certificate(certificate: &HostCertificate) -> Value {
    json!({ "names": certificate.names, "until": utc(certificate.until) })
}

fn renew(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let dir = path(flags, "ssl_dir")?;
    let certificate = block_on(async { authority::renew(&dir).await.map_err(failed) })?;
    let text = format!("the certificate of {} is valid until {}", certificate.names, utc(certificate.until));
    report(flags, &describe_certificate(&certificate), &text)
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let authority = Authority::open(&path(flags, "work_dir")?).map_err(failed)?;
    let members = authority.members().map_err(failed)?.into_iter();
    let tokens = authority.open_tokens().map_err(failed)?.into_iter();
    let rows = members
        .map(|member| (member.names, "member", utc(member.until)))
        .chain(tokens.map(|token| (token.names, "token", utc(token.until))));
    if flags.values.bool("json")? {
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
    let authority = Authority::open(&path(flags, "work_dir")?).map_err(failed)?;
    let until = authority.remove(name).map_err(failed)?.map(utc);
    let text = match &until {
        Some(_) => {
            format!("{name}: removed; masters refuse it within seconds, other servers within five minutes")
        }
        None => format!("{name}: removed its tokens"),
    };
    report(flags, &json!({ "name": name, "until": until }), &text)
}
