//! `tepui volume target`: shows, sets or removes the place where backups of volumes go.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags, clean, unquoted};
use command_line::input::read_up_to;
use command_line::invocation::{CommandError, CommandResult, finish, usage};
use command_line::print::{self, visible};
use model::flags::Setting;
use model::volumes::backups::Target;
use model::volumes::lines::{LineSummary, NO_LINE};
use model::volumes::transfers::Progress;
use serde_json::json;

use super::backups::scan;
use super::delete::ChangeFlags;
use super::lookup::text_of;
use super::session::{CommandSession, with_session};
use crate::backup::passphrase::{Passphrase, PassphraseFlag, Purpose};

const MAX_ENV_FILE: u64 = 64 << 10;

model::flags! {
    pub struct TargetFlags {
        /// File with NAME=VALUE lines for restic, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
        env_file: Option<PathBuf>,
        passphrase: PassphraseFlag,
        /// File with another passphrase, with which the servers save the cluster's state in the target. No agent
        /// learns it. Default: the one that was given last.
        cluster_passphrase_file: Option<PathBuf>,
        /// ID of the line whose backups this cluster continues, if the target has those of several clusters. It needs
        /// no URL once the target is set.
        line: Option<String>,
        change: ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<TargetFlags>();

pub(super) fn describe(command: Command) -> Command {
    let action =
        Arg::new("action").value_name("ACTION").value_parser(["show", "set", "remove"]).default_value("show");
    command
        .about("Show, set or remove the target for backups of volumes and of the cluster")
        .arg(action.help("What to do"))
        .arg(
            Arg::new("url")
                .value_name("URL")
                .help("s3:URL, rest:URL, or a directory that all agents have mounted"),
        )
        .after_help("`set` tests the target from every agent. Neither `set` nor `remove` deletes any backup.")
}

/// Parses `NAME=VALUE` lines, with or without `export` and quotes. Errors don't quote the line, which may be a secret.
fn parse_env(text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut env = BTreeMap::new();
    for (index, line) in text.lines().map(clean).enumerate() {
        if !line.is_empty() && !line.starts_with('#') {
            let pair = line.trim_start_matches("export ").split_once('=');
            let (name, value) = pair.with_context(|| format!("line {} is not NAME=VALUE", index + 1))?;
            env.insert(name.trim().to_ascii_uppercase(), unquoted(value.trim()).to_owned());
        }
    }
    Ok(env)
}

/// A target from its URL, its passphrase and the flag `--env_file`.
pub fn read_target(
    url: &str,
    passphrase: &Passphrase,
    env_file: &Setting<Option<PathBuf>>,
) -> Result<Target, CommandError> {
    let read =
        |path: PathBuf| parse_env(&plain_text::decode(&read_up_to(&path.to_string_lossy(), MAX_ENV_FILE)?)?);
    let env = env_file.path().map(read).transpose().map_err(|why| env_file.invalid(why))?;
    let passphrase = String::from_utf8_lossy(passphrase.as_bytes()).into_owned();
    let target =
        Target { url: url.trim_end_matches('/').to_owned(), passphrase, env: env.unwrap_or_default() };
    target.check().map_err(|why| usage(why.to_string()))?;
    Ok(target)
}

fn read_cluster_passphrase(flag: &Setting<Option<PathBuf>>) -> Result<Option<String>, CommandError> {
    let read = flag.path().map(|path| Passphrase::read(&path, Purpose::Encrypt)).transpose();
    let passphrase = read.map_err(|why| flag.invalid(why))?;
    Ok(passphrase.map(|passphrase| String::from_utf8_lossy(passphrase.as_bytes()).into_owned()))
}

fn list_choices(lines: &[LineSummary]) -> String {
    let with_volumes = lines.iter().filter(|line| line.has_volumes());
    let choices = with_volumes
        .map(LineSummary::choice)
        .chain([format!("--line={NO_LINE} (only this cluster's own backups)")]);
    choices.flat_map(|choice| ["\n  ".to_owned(), choice]).collect()
}

/// Lets the cluster continue the line whose id begins with `prefix`.
async fn choose_line(session: &CommandSession<'_>, prefix: &str) -> anyhow::Result<()> {
    if prefix.eq_ignore_ascii_case(NO_LINE) {
        return session.post(json!({"line": NO_LINE})).await.map(drop);
    }
    let lines = Box::pin(scan(session)).await?.lines.unwrap_or_default();
    let matches: Vec<&LineSummary> =
        lines.iter().filter(|line| line.id.starts_with(&prefix.to_ascii_lowercase())).collect();
    let [line] = matches[..] else {
        anyhow::bail!("'{}' is not one of the target's lines:{}", visible(prefix), list_choices(&lines));
    };
    session.post(json!({"line": line.id})).await.map(drop)
}

/// Has the cluster find the backups in a target that was just set, and says what it has found.
async fn find_backups(session: &CommandSession<'_>, line: Option<&str>) -> anyhow::Result<()> {
    if let Some(line) = line {
        Box::pin(choose_line(session, line)).await.context("the target is set, but no line was chosen")?;
    }
    let scanned = match Box::pin(scan(session)).await {
        Ok(scanned) => scanned,
        Err(error) => {
            print::note(format_args!(
                "warning: earlier backups are not listed until `tepui volume backups --scan` succeeds: {error:#}"
            ));
            return Ok(());
        }
    };
    let count = scanned.found.iter().map(|status| &status.volume).collect::<BTreeSet<_>>().len();
    if count > 0 {
        print::note(format_args!(
            "volumes with backups in the target: {count}; `tepui volume backups` lists them"
        ));
    }
    note_choices(&scanned);
    Ok(())
}

/// Lists the lines of a scan, if an admin has to choose one.
pub(super) fn note_choices(scanned: &Progress) {
    if scanned.is_undecided {
        print::note(format_args!(
            "warning: the target has the backups of several clusters, so none of them counts as the latest; run `tepui \
             volume target set` with one of these:{}",
            list_choices(scanned.lines.as_deref().unwrap_or_default())
        ));
    }
}

/// `tepui volume target set --line=ID` keeps the target.
fn run_for_line(flags: &Flags, line: &str) -> CommandResult {
    let as_json = flags.json()?;
    let url = with_session(flags, async |session| {
        Box::pin(choose_line(session, line)).await?;
        Box::pin(scan(session)).await.map(|_| session.backups.target.clone().unwrap_or_default())
    })?;
    finish(print::result(
        as_json,
        &json!({"target": url}),
        &visible(&format!("backup target: {url}, line {line}")),
    ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let action = text_of(matches, "action");
    let target_flags: TargetFlags = flags.typed();
    let line = target_flags.line.trimmed();
    if let (Some("set"), None, Some(line)) = (action, text_of(matches, "url"), line) {
        return run_for_line(flags, line);
    }

    let cluster_passphrase = read_cluster_passphrase(&target_flags.cluster_passphrase_file)?;
    let target = match (action, text_of(matches, "url")) {
        (Some("set"), Some(url)) => Some(read_target(
            url,
            &Passphrase::obtain(&target_flags.passphrase, Purpose::Encrypt)?,
            &target_flags.env_file,
        )?),
        (Some("set"), None) | (_, Some(_)) => return Err(usage("write `tepui volume target set URL`")),
        _ => None,
    };
    if target.is_none() {
        target_flags.line.refuse("this is for `tepui volume target set`")?;
    }

    let url = with_session(flags, async |session| {
        if action == Some("show") {
            return Ok(session.backups.target.clone());
        }

        let mut change = json!({"target": target});
        if target.is_some()
            && let Some(passphrase) = &cluster_passphrase
        {
            change["target"]["cluster_passphrase"] = json!(passphrase);
        }

        let lacks_keys = target
            .as_ref()
            .is_some_and(|new_target| new_target.url.starts_with("s3:") && new_target.env.is_empty());
        let hint = if lacks_keys { "\nNo --env_file with S3 credentials was given." } else { "" };
        session.post(change).await.map_err(|why| anyhow::anyhow!("{why:#}{hint}"))?;

        let new_target = target.as_ref().map(Target::shown);
        if let Some(old_target) =
            session.backups.target.as_ref().filter(|old_target| Some(*old_target) != new_target.as_ref())
        {
            print::note(visible(&format!(
                "warning: earlier backups stay in {old_target}; to restore one, set that target again with its passphrase"
            )));
        }
        if new_target.is_some() {
            Box::pin(find_backups(session, line)).await?;
        }
        Ok(new_target)
    })?;

    let text = format!("backup target: {}", url.as_deref().unwrap_or("none"));
    finish(print::result(as_json, &json!({"target": url}), &visible(&text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_env_file_may_come_from_windows_or_a_shell() {
        let env = parse_env("\u{feff}# keys\r\nexport AWS_A=\"b=\"\r\n\r\naws_c = d\r\n").unwrap();
        assert_eq!(json!(env), json!({"AWS_A": "b=", "AWS_C": "d"}));
        assert_eq!(parse_env("\nsecret").unwrap_err().to_string(), "line 2 is not NAME=VALUE");
    }
}
