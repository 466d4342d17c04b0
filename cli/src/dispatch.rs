//! The table of all commands, and the call of the one that the arguments name.

use std::ffi::OsString;

use ::server::commands::{
    agent, backup, ca, chronos, dev, dns, ensemble, gateway, hold_tasks, image, join, marathon, master,
    registry, server, status, supervise,
};
use clap::{ArgMatches, Command};
use command_line::invocation::{CommandResult, Invocation};
use command_line::names;
use commands::{
    access, agents, app, claim, compose, contexts, explain, frameworks, job, login, network, policy,
    port_forward, quota, reservation, role, run, schema, secret, servers, stack, task, team, token, volume,
};

use crate::{completion, docker_syntax, tips};

/// A command's name, arguments and function.
struct Entry {
    name: &'static str,
    describe: fn(Command) -> Command,
    run: fn(&Invocation, &ArgMatches) -> CommandResult,
}

const COMMANDS: &[Entry] = &[
    Entry { name: "server", describe: server::describe, run: server::run },
    Entry { name: "master", describe: master::describe, run: master::run },
    Entry { name: "agent", describe: agent::describe, run: agent::run },
    Entry { name: "marathon", describe: marathon::describe, run: marathon::run },
    Entry { name: "dns", describe: dns::describe, run: dns::run },
    Entry { name: "gateway", describe: gateway::describe, run: gateway::run },
    Entry { name: "ensemble", describe: ensemble::describe, run: ensemble::run },
    Entry { name: "ca", describe: ca::describe, run: ca::run },
    Entry { name: "chronos", describe: chronos::describe, run: chronos::run },
    Entry { name: "dev", describe: dev::describe, run: dev::run },
    Entry { name: "run", describe: run::describe, run: run::run },
    Entry { name: "apply", describe: stack::apply::describe, run: stack::apply::run },
    Entry { name: "diff", describe: stack::diff::describe, run: stack::diff::run },
    Entry { name: "delete", describe: stack::delete::describe, run: stack::delete::run },
    Entry { name: "app", describe: app::describe, run: app::run },
    Entry { name: "job", describe: job::describe, run: job::run },
    Entry { name: "task", describe: task::describe, run: task::run },
    Entry { name: "port-forward", describe: port_forward::describe, run: port_forward::run },
    Entry { name: "compose", describe: compose::describe, run: compose::run },
    Entry { name: "status", describe: status::describe, run: status::run },
    Entry { name: "agents", describe: agents::describe, run: agents::run },
    Entry { name: "servers", describe: servers::describe, run: servers::run },
    Entry { name: "token", describe: token::describe, run: token::run },
    Entry { name: "backup", describe: backup::describe, run: backup::run },
    Entry { name: "restore", describe: backup::restore::describe, run: backup::restore::run },
    Entry { name: "secret", describe: secret::describe, run: secret::run },
    Entry { name: "network", describe: network::describe, run: network::run },
    Entry { name: "access", describe: access::describe, run: access::run },
    Entry { name: "claim", describe: claim::describe, run: claim::run },
    Entry { name: "team", describe: team::describe, run: team::run },
    Entry { name: "policy", describe: policy::describe, run: policy::run },
    Entry { name: "reservation", describe: reservation::describe, run: reservation::run },
    Entry { name: "volume", describe: volume::describe, run: volume::run },
    Entry { name: "frameworks", describe: frameworks::describe, run: frameworks::run },
    Entry { name: "role", describe: role::describe, run: role::run },
    Entry { name: "quota", describe: quota::describe, run: quota::run },
    Entry { name: "explain", describe: explain::describe, run: explain::run },
    Entry { name: "image", describe: image::describe, run: image::run },
    Entry { name: "registry", describe: registry::describe, run: registry::run },
    Entry { name: "login", describe: login::describe, run: login::run },
    Entry { name: "context", describe: contexts::describe, run: contexts::run },
    Entry { name: "schema", describe: schema::describe, run: schema::run },
    Entry { name: "completion", describe: completion::describe, run: completion::run },
    Entry { name: "complete", describe: completion::describe_complete, run: completion::run_complete },
    Entry { name: "hold-tasks", describe: hold_tasks::describe, run: hold_tasks::run },
    Entry { name: "supervise", describe: supervise::describe, run: supervise::run },
];

/// Parses the command line and runs the command.
pub fn run(invocation: &Invocation) -> CommandResult {
    join::refuse_stray_token(&invocation.arguments)?;
    let mut invocation = invocation.clone();
    docker_syntax::rewrite(&mut invocation.arguments);
    let mut matches = read(&invocation)?;
    if let Some(restored) = invocation.with_last_as_typed(count_argv(&matches)) {
        matches = read(&restored)?;
        invocation = restored;
    }
    let (name, matches) = matches.subcommand().expect("clap asks for a subcommand");
    let entry = COMMANDS.iter().find(|entry| entry.name == name).expect("clap knows only these");
    (entry.run)(&invocation, matches)
}

fn read(invocation: &Invocation) -> Result<ArgMatches, clap::Error> {
    tepui_for(&invocation.arguments).try_get_matches_from(&invocation.arguments).map_err(|error| {
        let words = invocation.arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned());
        tips::improve(error, &tepui_for(&invocation.arguments), &words.collect::<Vec<_>>())
    })
}

/// Number of arguments at the end that are a command to run.
fn count_argv(matches: &ArgMatches) -> usize {
    match matches.subcommand() {
        Some((_, matches)) => count_argv(matches),
        None => matches.try_get_many::<String>("argv").ok().flatten().map_or(0, |words| words.len()),
    }
}

/// The program with all of its commands.
pub fn tepui() -> Command {
    tepui_with(COMMANDS)
}

/// The program with only the command that the arguments name, or else with all. Building the flags of all commands
/// would double the start-up time.
pub fn tepui_for(arguments: &[OsString]) -> Command {
    let named = COMMANDS.iter().find(|entry| arguments.get(1).is_some_and(|word| word == entry.name));
    tepui_with(named.map_or(COMMANDS, std::slice::from_ref))
}

fn tepui_with(entries: &[Entry]) -> Command {
    let version = serving::version::with_commit();
    let commands =
        entries.iter().map(|entry| (entry.describe)(names::command(entry.name).version(version.clone())));
    Command::new("tepui")
        .version(version.clone())
        .about("A cluster manager compatible with Apache Mesos: master, agent, containers and commands in one binary")
        .after_help(
            "Flags can also be set by environment variables (TEPUI_WORK_DIR, MESOS_WORK_DIR) or by files in a \
             directory (--config_dir). A value file:///path is read from that file. Dashes and underscores in flag \
             names are the same.\n\nShort for `tepui task …`: tepui ps, logs, exec, attach, cp, top, stop, kill.\n\n\
             To start: `tepui dev`, then `tepui run alpine echo hello`.",
        )
        .subcommand_required(true)
        .arg_required_else_help(true)
        .propagate_version(true)
        .subcommands(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Command lines as scripts and images contain them.
    #[test]
    fn start_lines_of_marathon_chronos_and_mesos_dns_are_read() {
        for line in [
            "marathon --master a:1 --zk zk://a/b --task_launch_timeout 300000 --checkpoint --http_port 1 --http_port=2",
            "marathon -Duser.dir=/x -J-server --zk_compression --revive_offers_for_new_apps --max_instances_per_offer 100",
            "marathon --disable_metrics --internal_store_backend=zk --no-logger --event_subscriber http_callback",
            "marathon run_jar --master zk://a:1/mesos --zk_hosts a:1 --zk_state /marathon --killsPerBatch 9",
            "chronos run_jar --master zk://a:1/mesos --zk_hosts a:1 --http_port 4400 --cassandra_port 9042",
            "mesos-dns -v=2 -logtostderr -stderrthreshold INFO -config=/a.json",
            "mesos-dns -v -config /a.json -config /b.json",
        ] {
            let invocation = Invocation::read(line.split_whitespace().map(OsString::from).collect());
            let read = tepui_for(&invocation.arguments).try_get_matches_from(&invocation.arguments);
            read.unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn every_command_is_well_formed_and_explains_itself() {
        tepui().debug_assert();
        for entry in COMMANDS {
            for flag in ["--help", "--version"] {
                let error = tepui().try_get_matches_from(["tepui", entry.name, flag]).unwrap_err();
                assert_eq!(error.exit_code(), 0, "{} {flag}", entry.name);
                let arguments = ["tepui", entry.name, flag].map(OsString::from);
                let alone = tepui_for(&arguments).try_get_matches_from(&arguments).unwrap_err();
                assert_eq!(alone.to_string(), error.to_string(), "without the other commands");
            }
        }
    }
}
