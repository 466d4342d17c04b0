//! `tepui key …`: rotates the token key and the CA on all servers.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use authority::rotation::{KEYS_PATH, KeyInfo, KeyRequest, MIN_OVERLAP, Phase, RotatedKey, Rotation};
use clap::{Arg, ArgMatches, Command};
use command_line::cluster_api::{ClusterApi, ClusterApiFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{
    CommandError, CommandResult, Invocation, block_on, failed, finish, run_async, usage,
};
use command_line::print::{self, TextTable, utc};
use serde_json::json;
use stack::progress::warn_if_unknown;

use crate::token::api::TokenApi;

/// How long a command waits for the servers. The rotation continues without it.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

model::flags! {
    pub struct RotateFlags {
        /// How long the old key stays valid, at most 365days. After a leak, give 0secs.
        overlap: Duration = "14days",
        api: ClusterApiFlags,
    }
}

const COMMANDS: &[Member] = &[
    Member {
        name: "list",
        flags: FlagSet::of::<ClusterApiFlags>(),
        describe: |command| command.about("List the keys and the state of their rotations"),
        run: list,
    },
    Member {
        name: "rotate",
        flags: FlagSet::of::<RotateFlags>(),
        describe: |command| {
            command.about("Replace a key on all servers; no task restarts").arg(key_argument()).after_help(
                "Agents and the contexts that are used during the overlap switch by themselves. CI tokens must be \
                 replaced before it ends.",
            )
        },
        run: rotate,
    },
    Member {
        name: "finish",
        flags: FlagSet::of::<ClusterApiFlags>(),
        describe: |command| {
            command.about("End the overlap of a rotation, and retire the old key").arg(key_argument())
        },
        run: |flags, matches| retire(flags, key_of(matches)?),
    },
];

pub fn describe(command: Command) -> Command {
    group::describe(command, "Rotate the key that signs tokens, and the cluster's CA", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn key_argument() -> Arg {
    Arg::new("key").required(true).value_name("KEY").help("token or ca")
}

fn key_of(matches: &ArgMatches) -> Result<RotatedKey, CommandError> {
    let text = matches.get_one::<String>("key").map_or("", |text| text.trim());
    let mut keys = [RotatedKey::Token, RotatedKey::Ca].into_iter();
    keys.find(|key| key.to_string().eq_ignore_ascii_case(text))
        .ok_or_else(|| usage("invalid key: expected token or ca"))
}

/// Describes the progress of a key's rotation; `-` if none is under way.
fn state(info: &KeyInfo) -> String {
    if !info.waiting_for.is_empty() {
        return format!("waiting for {}", info.waiting_for.join(", "));
    }
    match info.rotation.as_ref().map(Rotation::overlap_end) {
        Some(Some(end)) => format!("the old key is valid until {}", utc(end)),
        Some(None) => "in progress".to_owned(),
        None => "-".to_owned(),
    }
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let api = ClusterApi::connect(flags)?;
    run_async(async {
        let keys: Vec<KeyInfo> = api.get(KEYS_PATH).await?;
        let mut table = TextTable::new(&["KEY", "ID", "ROTATION"]).with_whole_last_column();
        keys.iter().for_each(|info| table.row([info.key.to_string(), info.id.clone(), state(info)]));
        Ok(if as_json { print::json(&json!(keys)) } else { table.print() }?)
    })
}

/// Sends a request, polls until `is_done` holds for the key, and moves the user's own context to the new key.
fn change(
    flags: &Flags,
    request: KeyRequest,
    is_done: fn(&KeyInfo) -> bool,
) -> Result<KeyInfo, CommandError> {
    let (KeyRequest::Rotate { key, .. } | KeyRequest::Finish { key }) = request;
    let api = ClusterApi::connect(flags)?;

    let work = Box::pin(async {
        let started = Instant::now();
        let mut keys: Vec<KeyInfo> = api.post(KEYS_PATH, &request).await?;
        let info = loop {
            let info =
                keys.into_iter().find(|info| info.key == key).context("the server doesn't know this key")?;
            if is_done(&info) {
                break info;
            }
            if started.elapsed() > SERVER_TIMEOUT {
                bail!(
                    "the rotation is {}; it continues once all servers are running and upgraded",
                    state(&info)
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            keys = api.get(KEYS_PATH).await.context("failed to follow the rotation, which continues")?;
        };

        if let Some(mut context) = flags.context.clone() {
            context.refresh(None).await?;
        }
        anyhow::Ok(info)
    });
    block_on(async { work.await.map_err(failed) })
}

fn rotate(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let key = key_of(matches)?;
    let overlap = flags.typed::<RotateFlags>().overlap.get()?;
    let as_json = flags.json()?;

    let request = KeyRequest::Rotate { key, overlap_seconds: overlap.as_secs().max(MIN_OVERLAP) };
    let info = change(flags, request, |info| {
        info.waiting_for.is_empty()
            && info.rotation.as_ref().is_some_and(|rotation| rotation.phase != Phase::Distributing)
    })?;
    print::note(match key {
        RotatedKey::Token => {
            "replace all CI tokens, and take a new backup; logins that aren't used during the overlap expire"
        }
        RotatedKey::Ca => {
            "replace all CI tokens, unused join tokens and your own copies of ca.pem, and take a new backup"
        }
    });

    // The command times a short overlap itself, so that it never locks out its own context.
    if overlap.as_secs() < MIN_OVERLAP {
        let end = info.rotation.as_ref().map_or(0, |rotation| rotation.since) + overlap.as_secs();
        block_on(async {
            tokio::time::sleep(overlap.min(Duration::from_secs(end.saturating_sub(authority::now())))).await;
            Ok(())
        })?;
        return retire(flags, key);
    }
    finish(print::result(as_json, &json!(info), &format!("{key}: rotated; {}", state(&info))))
}

/// One line for each token that retiring the old key affects.
/// A failed request only warns, so that it doesn't delay the retirement of a leaked key.
fn affected_tokens(flags: &Flags, key: RotatedKey) -> Result<Vec<String>, CommandError> {
    let api = ClusterApi::connect(flags)?;
    block_on(Box::pin(async {
        let keys: Vec<KeyInfo> =
            warn_if_unknown("the affected tokens", api.get(KEYS_PATH).await).unwrap_or_default();
        let rotated_at =
            keys.iter().find(|info| info.key == key).and_then(|info| Some(info.rotation.as_ref()?.since));
        let tokens = TokenApi::of_masters(api.masters()).issued_or_warn().await;
        let valid_tokens = tokens.iter().filter(|token| token.state.as_deref() != Some("retired-key"));
        let mut lines = Vec::new();
        for token in valid_tokens.filter(|token| token.created < rotated_at && !token.is_current) {
            if token.kind == "ci" && key == RotatedKey::Ca {
                lines.push(token.line("stops working in TEPUI_TOKEN"));
            } else if token.kind == "ci" {
                lines.push(token.line("stops working"));
            } else if key == RotatedKey::Token {
                lines.push(token.line("stops working, unless it was used during the overlap"));
            }
        }
        Ok(lines)
    }))
}

fn retire(flags: &Flags, key: RotatedKey) -> CommandResult {
    let as_json = flags.json()?;
    let affected = affected_tokens(flags, key)?;
    let info = change(flags, KeyRequest::Finish { key }, |info| info.rotation.is_none())?;
    affected.iter().for_each(print::note);
    finish(print::result(as_json, &json!(info), &format!("{key}: rotated; the old key is retired")))
}
