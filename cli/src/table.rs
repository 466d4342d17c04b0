//! The table of all commands, in the groups of `tepui --help_all`.

use clap::{ArgMatches, Command};
use command_line::invocation::{CommandResult, Invocation};

use crate::completion;

/// A command's name, arguments and function.
pub struct Entry {
    pub name: &'static str,
    pub describe: fn(Command) -> Command,
    pub run: fn(&Invocation, &ArgMatches) -> CommandResult,
}

pub struct Group {
    pub heading: &'static str,
    pub entries: &'static [Entry],
}

macro_rules! client {
    ($name:literal, $($module:ident)::+) => {
        Entry { name: $name, describe: commands::$($module)::+::describe, run: commands::$($module)::+::run }
    };
}

#[cfg(feature = "server")]
macro_rules! server {
    ($name:literal, $($module:ident)::+) => {
        Entry {
            name: $name,
            describe: server::commands::$($module)::+::describe,
            run: server::commands::$($module)::+::run,
        }
    };
}

#[cfg(not(feature = "server"))]
macro_rules! server {
    ($name:literal, $module:path) => {
        Entry { name: $name, describe: unavailable::describe, run: |_, _| unavailable::refuse($name) }
    };
}

pub const GROUPS: &[Group] = &[
    Group {
        heading: "Workloads",
        entries: &[
            client!("apply", stack::apply),
            client!("diff", stack::diff),
            client!("rollback", stack::rollback),
            client!("delete", stack::delete),
            client!("run", run),
            client!("app", app),
            client!("job", job),
            client!("task", task),
            client!("port-forward", port_forward),
            client!("volume", volume),
            client!("secret", secret),
            client!("network", network),
            #[cfg(feature = "server")]
            server!("image", image),
            #[cfg(not(feature = "server"))]
            client!("image", cluster_images),
            client!("compose", compose),
        ],
    },
    Group {
        heading: "Hosts",
        entries: &[
            server!("dev", dev),
            server!("server", server),
            server!("agent", agent),
            server!("uninstall", install::uninstall),
            client!("status", status),
            client!("agents", agents),
            client!("servers", servers),
        ],
    },
    Group {
        heading: "Backups of the cluster",
        entries: &[
            #[cfg(feature = "server")]
            server!("backup", backup::stopped),
            #[cfg(not(feature = "server"))]
            client!("backup", backup),
            server!("restore", backup::restore),
            server!("recover", backup::recover),
        ],
    },
    Group {
        heading: "Access",
        entries: &[
            client!("login", login),
            client!("context", contexts),
            client!("token", token),
            client!("user", user),
            client!("key", key),
            client!("access", access),
            client!("team", team),
            client!("policy", policy),
            client!("claim", claim),
            client!("audit", audit),
        ],
    },
    Group {
        heading: "Mesos",
        entries: &[
            client!("migrate", migrate),
            client!("frameworks", frameworks),
            client!("role", role),
            client!("quota", quota),
            client!("reservation", reservation),
            client!("explain", explain),
        ],
    },
    Group {
        heading: "Tools",
        entries: &[
            Entry { name: "completion", describe: completion::describe, run: completion::run },
            Entry {
                name: "complete",
                describe: completion::describe_complete,
                run: completion::run_complete,
            },
            client!("schema", schema),
            server!("hold-tasks", hold_tasks),
            server!("supervise", supervise),
        ],
    },
    Group {
        heading: "Separate daemons, instead of `tepui server`",
        entries: &[
            server!("master", master),
            server!("marathon", marathon),
            server!("chronos", chronos),
            server!("dns", dns),
            server!("gateway", gateway),
            server!("ensemble", ensemble),
            server!("ca", ca),
            server!("registry", registry),
            server!("adopt", backup::adopt),
        ],
    },
];

pub fn entries() -> impl Iterator<Item = &'static Entry> {
    GROUPS.iter().flat_map(|group| group.entries)
}

/// The commands that a client-only build lacks. They accept any arguments, so that the user always gets the reason.
#[cfg(not(feature = "server"))]
mod unavailable {
    use clap::{Arg, Command};
    use command_line::invocation::{CommandResult, usage};

    const REASON: &str = "is not in this client-only build; run it on Linux, with a package or with \
                          `cargo install --locked --path cli`";

    pub fn describe(command: Command) -> Command {
        let words = Arg::new("words").num_args(0..).allow_hyphen_values(true).hide(true);
        command.about(format!("This command {REASON}")).hide(true).arg(words)
    }

    pub fn refuse(name: &str) -> CommandResult {
        Err(usage(format!("`tepui {name}` {REASON}")))
    }
}
