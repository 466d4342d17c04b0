//! `tepui network encryption`: switches the encryption between hosts, or shows its state. The servers carry a switch out, so
//! it continues if the command is interrupted.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use authority::encryption::{ENCRYPTION_PATH, EncryptionStatus, Stage, Switch};
use clap::{Arg, ArgMatches, Command};
use command_line::cluster_api::{ClusterApi, ClusterApiFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async, usage};
use command_line::print::{self, visible};
use serde_json::json;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// After the first problem, the other hosts have this many polls to report theirs.
const POLLS_AFTER_PROBLEM: u32 = 6;

model::flags! {
    pub struct EncryptionFlags {
        /// How long to wait for the hosts.
        timeout: Duration = "90secs",
        /// Turn encryption off without asking, although that cuts off the agents behind NAT.
        yes: bool,
        api: ClusterApiFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<EncryptionFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Encrypt the traffic between hosts with WireGuard, or show whether that works")
        .arg(Arg::new("switch").value_name("on|off").help("Without it, the state and the failing pairs are shown"))
        .after_help(
            "Every host needs the package wireguard-tools, and port 51871/udp open to the others. `on` changes nothing \
             unless all pairs of hosts work, and `off` also works while hosts are down. No task restarts. Exit code: 1 if \
             a host or a pair has a problem.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let switch =
        match matches.get_one::<String>("switch").map(|text| text.trim().to_ascii_lowercase()).as_deref() {
            None | Some("status") => None,
            Some("on") => Some(Switch::On),
            Some("off") => Some(Switch::Off),
            Some(_) => return Err(usage("expected on or off, or nothing to show the state")),
        };
    let timeout = flags.typed::<EncryptionFlags>().timeout.get()?;
    let is_confirmed = flags.typed::<EncryptionFlags>().yes.get()?;
    let as_json = flags.json()?;
    let api = ClusterApi::connect(flags)?;

    run_async(async {
        if switch == Some(Switch::Off) && !is_confirmed {
            confirm_off(&api.get(ENCRYPTION_PATH).await?)?;
        }

        let status: EncryptionStatus = match switch {
            Some(switch) => tokio::select! {
                status = Box::pin(carry_out(&api, switch, timeout)) => status?,
                _ = tokio::signal::ctrl_c() => {
                    bail!("interrupted; {}", headline(&api.post(ENCRYPTION_PATH, &Switch::Cancel).await?))
                }
            },
            None => api.get(ENCRYPTION_PATH).await?,
        };

        if as_json {
            print::json(&json!(status))?;
        } else {
            print::line(&headline(&status))?;
            findings(&status).iter().try_for_each(|line| print::line(line))?;
        }
        ensure!(status.problems.is_empty(), "not all tunnels work");
        Ok(())
    })
}

/// Asks for confirmation if hosts can be reached only through the tunnels.
fn confirm_off(status: &EncryptionStatus) -> anyhow::Result<()> {
    if status.behind_nat.is_empty() || !status.stage.is_committed() {
        return Ok(());
    }
    let consequence = format!(
        "Without encryption, the ingress and other hosts can't reach the tasks behind NAT, on {}. Drain those agents first.",
        status.behind_nat.join(", ")
    );
    crate::volume::confirm(&consequence, false)
}

fn headline(status: &EncryptionStatus) -> String {
    match status.stage {
        Stage::Off => "encryption is off".to_owned(),
        Stage::Preparing => "encryption is preparing: traffic stays in clear until all pairs work".to_owned(),
        Stage::Routing => "encryption is being turned on: cleartext is still accepted".to_owned(),
        Stage::On if status.hosts == 1 => "encryption is on, for the hosts that will join".to_owned(),
        Stage::On => format!("encryption is on between {} hosts", status.hosts),
        Stage::Opening | Stage::Closing => "encryption is being turned off".to_owned(),
    }
}

fn findings(status: &EncryptionStatus) -> Vec<String> {
    let mut lines: Vec<String> =
        status.problems.iter().map(|problem| visible(&format!("  {problem}"))).collect();
    if !status.unconfirmed.is_empty() {
        lines.push(visible(&format!("  no current report from {}", status.unconfirmed.join(", "))));
    }
    lines
}

/// Asks for a switch, and waits until it is complete. An `on` that can't go ahead is taken back.
async fn carry_out(api: &ClusterApi, switch: Switch, timeout: Duration) -> anyhow::Result<EncryptionStatus> {
    let started = Instant::now();
    let mut status: EncryptionStatus = api.post(ENCRYPTION_PATH, &switch).await?;
    if status.stage == Stage::Preparing {
        print::note(format_args!("testing the tunnels between {} hosts", status.hosts));
    }

    let mut polls_with_problems = 0;
    let mut absent = Absent::default();
    loop {
        let is_late = started.elapsed() >= timeout;
        polls_with_problems = if status.problems.is_empty() { 0 } else { polls_with_problems + 1 };
        let is_stuck = is_late || polls_with_problems > POLLS_AFTER_PROBLEM;
        let details = findings(&status).join("\n");

        match (switch, status.stage) {
            (Switch::On, Stage::On) if status.unconfirmed.is_empty() => return Ok(status),
            (Switch::On, Stage::Preparing) if is_stuck => {
                let cancelled = api.post::<EncryptionStatus>(ENCRYPTION_PATH, &Switch::Cancel).await;
                let stage = cancelled.with_context(|| format!("{}\n{details}", headline(&status)))?.stage;
                let details = if details.is_empty() {
                    "  not all pairs have worked within --timeout"
                } else {
                    &details
                };
                ensure!(stage.is_committed(), "encryption stays off:\n{details}");
            }
            (Switch::On, Stage::Routing | Stage::On) if is_stuck => bail!("{}\n{details}", headline(&status)),
            (Switch::On, Stage::Preparing | Stage::Routing | Stage::On) => {}
            (Switch::Off, Stage::Off) => {
                absent.report();
                return Ok(status);
            }
            (Switch::Off, Stage::Opening | Stage::Closing) => {
                ensure!(!is_late, "{}, which continues\n{details}", headline(&status));
                absent.update(&status);
            }
            _ => bail!("another command has changed the switch: {}", headline(&status)),
        }

        sleep(POLL_INTERVAL).await;
        match api.get(ENCRYPTION_PATH).await {
            Ok(current) => status = current,
            Err(error) if is_late => {
                return Err(error).context("the switch continues; see `tepui network encryption`");
            }
            // The switch survives a failover.
            Err(_) => {}
        }
    }
}

/// The hosts that `off` has given up waiting for.
#[derive(Default)]
struct Absent {
    hosts: Vec<String>,
    since: Option<Instant>,
}

impl Absent {
    /// Running hosts confirm a stage well within this time, and the servers wait longer for the others.
    const TIME: Duration = Duration::from_secs(10);

    fn update(&mut self, status: &EncryptionStatus) {
        if self.hosts != status.unconfirmed {
            *self = Absent { hosts: status.unconfirmed.clone(), since: Some(Instant::now()) };
        }
    }

    fn report(&self) {
        if !self.hosts.is_empty() && self.since.is_some_and(|since| since.elapsed() > Absent::TIME) {
            print::note(visible(&format!(
                "warning: no answer from {}; tasks there are cut off from the other hosts until tepui runs there again",
                self.hosts.join(", ")
            )));
        }
    }
}
