//! `tepui agents remove`: marks an agent gone and revokes the certificate of its host.
//!
//! The agent comes first, since it can be told to kill its tasks only while its certificate is valid. If the second step
//! fails, repeating the command completes it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use authority::{HostInfo, HostKind};
use clap::{ArgMatches, Command};
use client::{Marathon, Master, Optional as _, Volumes, json_request};
use command_line::cluster_api::ClusterApi;
use command_line::connection::{self, Connection, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, usage};
use command_line::print::{self, visible};
use model::overview::Agent;
use model::volumes::RemovedWriter;
use serde::Serialize;
use serde_json::{Value, json};
use stack::logic::volumes::records::Records;
use stack::progress::warn_if_unknown;
use stack::volumes::listing::fetch_reservations;

use super::{agent_argument, agent_of, call, check, choose, search};

model::flags! {
    pub struct RemoveFlags {
        master: connection::MasterFlag,
        marathon: connection::MarathonFlag,
        /// Remove the agent even if it has tasks or volumes. The tasks are killed. Workloads wait for named volumes
        /// and for those with backups, until they are restored or forgotten.
        force: bool,
        /// Confirm that the host is off, so that no task of it can write any more. Also works after its removal.
        powered_off: bool,
        /// Remove all agents that don't respond, in place of AGENT.
        all_down: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

/// How long an agent that responds gets to report that its tasks have stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) const FLAGS: FlagSet = FlagSet::of::<RemoveFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Remove an agent permanently, and revoke the certificate that its host got by --join")
        .arg(agent_argument().required(false))
}

/// What is removed. At least one part is present.
#[derive(Debug)]
struct Target {
    agent: Option<Agent>,
    host: Option<HostInfo>,
}

#[derive(Debug, Serialize)]
pub(super) struct Volume {
    /// The persistence id, or the path of a named volume.
    pub volume: String,
    pub app: Option<String>,
    /// Whether its app has left it for another copy.
    pub is_replaced: bool,
    /// Whether the master knows a backup of it.
    pub has_backup: bool,
}

/// The removal of agents by one command.
struct Removal<'a> {
    master: &'a Master,
    marathon: Marathon,
    membership: Option<ClusterApi>,
    is_forced: bool,
    is_off: bool,
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let remove_flags: RemoveFlags = flags.typed();
    let name = match (remove_flags.all_down.get()?, matches.contains_id("agent")) {
        (true, false) => None,
        (false, true) => Some(agent_of(matches)?),
        _ => return Err(usage("give either an AGENT or --all_down")),
    };
    let is_forced = remove_flags.force.get()?;
    let is_off = remove_flags.powered_off.get()?;
    let as_json = flags.json()?;

    let marathon = Connection::new(flags).marathon()?;
    let membership = (flags.context.is_some() || flags.local_server.is_some())
        .then(|| ClusterApi::connect(flags))
        .transpose()?;

    with_master(flags, async |master| {
        let removal = Removal { master: &master, marathon, membership, is_forced, is_off };
        let names = match name {
            Some(name) => vec![name.to_owned()],
            None => Vec::from_iter(Records::fetch_complete(&master).await?.list.down),
        };

        if names.is_empty()
            && removal.membership.as_ref().is_some_and(|cluster| cluster.view().is_rehearsal())
        {
            print::note("this cluster is a rehearsal, and the restore has removed the former agents from it");
            return Ok(());
        }
        ensure!(!names.is_empty(), "all agents respond; nothing was removed");

        for name in names {
            let (result, text) = Box::pin(removal.remove(&name)).await?;
            print::result(as_json, &result, &text)?;
        }
        Ok(())
    })?;
    Ok(ExitCode::SUCCESS)
}

impl Removal<'_> {
    /// The removed agent with this name, if its tasks may still write.
    async fn find_writer(&self, name: &str) -> anyhow::Result<Option<RemovedWriter>> {
        Ok(Records::fetch(self.master)
            .await?
            .list
            .removed_writers
            .into_iter()
            .find(|writer| writer.is_named(name)))
    }

    /// Tells the master that a removed agent's host is off, so that its tasks can no longer write.
    async fn confirm_off(&self, writer: &RemovedWriter) -> anyhow::Result<()> {
        let request = json_request("/volumes", &json!({"host_stopped": writer.agent_id}));
        self.master.send(&request, "removed hosts").await?;
        Ok(())
    }

    /// Removes an agent and its host, or confirms that an already removed one is off. Returns the result as JSON and text.
    async fn remove(&self, name: &str) -> anyhow::Result<(Value, String)> {
        let master = self.master;
        let hosts: Vec<HostInfo> = match &self.membership {
            Some(cluster) => cluster.get("/cluster/hosts").await?,
            None => Vec::new(),
        };

        // The link of a dead host stays open for a while, so its agent's state is still `active`.
        let down = Records::fetch(master).await?.list.down;

        // An empty search text matches all agents. A name that matches none may be that of an agent removed earlier.
        let Target { agent, host } = match select(&search(master, "").await?, &hosts, &down, name) {
            Ok(target) => target,
            Err(error) => {
                let mut writer = self.find_writer(name).await?;
                if writer.is_none()
                    && let Some(host) = find_host(&hosts, name)
                {
                    writer = self.find_writer(&host.address.to_string()).await?;
                }
                let writer = writer.ok_or(error)?;
                ensure!(
                    self.is_off,
                    "{} is removed already; once its host is off, give --powered_off",
                    visible(name)
                );
                self.confirm_off(&writer).await?;
                let text = format!("{}: confirmed to be off", visible(name));
                return Ok((json!({"id": writer.agent_id, "state": "removed", "may_write": false}), text));
            }
        };

        let is_up = agent.as_ref().is_some_and(|agent| is_responding(agent, &down));
        let mut volumes = Vec::new();
        if let Some(agent) = &agent {
            volumes = fetch_volumes(master, &self.marathon, agent, self.is_forced).await?;
            if !self.is_forced {
                check_empty(agent, &volumes)?;
            }
            check(&call(master, "MARK_AGENT_GONE", "", agent, json!({})).await?)?;
        }

        if let Some((cluster, host)) = self.membership.as_ref().zip(host.as_ref()) {
            cluster.delete::<HostInfo>(&format!("/cluster/hosts/{}?kind=agent", host.address)).await?;
        }

        let mut text = describe_removal(name, &volumes);
        let writer = self.await_stop(agent.as_ref().map_or(name, |agent| &agent.id), is_up).await?;
        if let Some(writer) = &writer {
            let id = visible(&writer.agent_id);
            text += &format!(
                "\nIts tasks may still write. Power the host off before you restore its volumes, and confirm that with \
                 `tepui agents remove {id} --powered_off`. Until then all hosts drop its traffic."
            );
        }

        let id = agent.map(|agent| agent.id);
        let may_write = writer.is_some();
        Ok((
            json!({"id": id, "host": host, "state": "removed", "volumes": volumes, "may_write": may_write}),
            text,
        ))
    }

    /// Waits briefly until a removed agent's tasks have stopped, and returns its record if they may still write.
    /// With `--powered_off`, confirms instead that its host is off.
    async fn await_stop(&self, name: &str, is_up: bool) -> anyhow::Result<Option<RemovedWriter>> {
        let deadline = Instant::now() + if is_up { STOP_TIMEOUT } else { Duration::ZERO };
        while let Some(writer) = self.find_writer(name).await? {
            if self.is_off {
                return self.confirm_off(&writer).await.map(|()| None);
            } else if Instant::now() >= deadline {
                return Ok(Some(writer));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }
}

/// The message about a removed agent, with advice on how to get its volumes back.
fn describe_removal(name: &str, volumes: &[Volume]) -> String {
    let mut text = format!("{}: removed", visible(name));
    if !volumes.is_empty() {
        text += &format!("; the data of these volumes remains on its disk:{}", list(volumes));
    }

    let (backed_up, without_backup): (Vec<&Volume>, Vec<&Volume>) =
        volumes.iter().filter(|volume| !volume.is_replaced).partition(|volume| volume.has_backup);
    for entry in backed_up {
        let volume = visible(&entry.volume);
        text += &format!(
            "\n{volume} has backups; `tepui volume restore {volume} --to=AGENT` gets the last one, without any later writes."
        );
    }

    if !without_backup.is_empty() {
        let names = Vec::from_iter(without_backup.iter().map(|volume| visible(&volume.volume))).join(", ");
        text += &format!(
            "\nNo backup is known of {names}; `tepui volume backups --scan` searches the backup target."
        );
    }
    if without_backup.iter().any(|volume| volume.app.is_some()) {
        text += "\nApps without a backup restart with empty persistent volumes; if the host joins again, \
                 `tepui volume restore` gets the old ones.";
    }
    if without_backup.iter().any(|volume| volume.volume.starts_with('/')) {
        text += "\nWorkloads wait for their named volumes; if the host can't join again, `tepui volume forget` \
                 lets them start over.";
    }
    text
}

/// `down` has the ids of the agents that `tepui status` reports as down.
fn is_responding(agent: &Agent, down: &BTreeSet<String>) -> bool {
    agent.state == "active" && !down.contains(&agent.id)
}

/// Whether an agent runs on this joined host.
fn is_on(agent: &Agent, host: &HostInfo) -> bool {
    match agent.address.parse::<SocketAddr>() {
        Ok(address) => address.ip() == host.address,
        // After a failover the master has only the host name of an agent that is not back yet.
        Err(_) => agent.hostname.eq_ignore_ascii_case(&host.name),
    }
}

/// Finds the agent with this name, or else the joined host, whose agent may never have registered.
fn select(
    agents: &[Agent],
    hosts: &[HostInfo],
    down: &BTreeSet<String>,
    name: &str,
) -> anyhow::Result<Target> {
    let agent = match choose(agents.to_vec(), name) {
        Ok(agent) => agent,
        Err(error) => {
            let Some(host) = find_host(hosts, name) else { return Err(error) };
            let host_agents: Vec<&Agent> = agents.iter().filter(|agent| is_on(agent, host)).collect();
            match host_agents[..] {
                [] if host.kind != HostKind::Agent => return Err(error),
                [] => return Ok(Target { agent: None, host: Some(host.clone()) }),
                [agent] => agent.clone(),
                _ => bail!("{} has several agents; give an id from `tepui agents list`", host.address),
            }
        }
    };

    let host = hosts.iter().find(|host| is_on(&agent, host));
    let is_on_server = host.is_some_and(|host| host.kind != HostKind::Agent);
    ensure!(
        !is_responding(&agent, down) || !is_on_server,
        "{} is part of a server that still responds; first power the host off, or drain it and \
         restart `tepui server` there without --agent",
        visible(name)
    );

    // The host stays a member if it is a server, or if it has another agent, such as the successor of a lost one.
    let has_other_agent =
        |host: &HostInfo| agents.iter().any(|other| other.id != agent.id && is_on(other, host));
    let stays_member = is_on_server || host.is_some_and(has_other_agent);
    Ok(Target { agent: Some(agent), host: if stays_member { None } else { host.cloned() } })
}

/// The host that has this address or name, if there is exactly one.
fn find_host<'a>(hosts: &'a [HostInfo], name: &str) -> Option<&'a HostInfo> {
    let mut named_hosts =
        hosts.iter().filter(|host| name.parse() == Ok(host.address) || host.name.eq_ignore_ascii_case(name));
    let host = named_hosts.next()?;
    if named_hosts.next().is_some() { None } else { Some(host) }
}

/// Fetches the volumes on an agent. The master knows all named volumes and the persistent ones of registered agents.
/// Marathon knows those of its apps, even on a lost agent.
pub(super) async fn fetch_volumes(
    master: &Master,
    marathon: &Marathon,
    agent: &Agent,
    is_forced: bool,
) -> anyhow::Result<Vec<Volume>> {
    let listed = match marathon.get::<Volumes>("/v2/volumes").await {
        Err(error) if agent.registration.is_none() && !is_forced => {
            let why = model::error_chain(&error);
            bail!("the volumes of this lost agent are unknown ({why}); give --force to remove it anyway")
        }
        listed => warn_if_unknown("the volumes of apps", listed.if_running()).flatten().unwrap_or_default(),
    };

    let mut volumes = Vec::new();
    for app in listed.apps {
        let agent_rows = app.volumes.into_iter().filter(|row| row.agent_id == agent.id);
        volumes.extend(agent_rows.map(|row| Volume {
            volume: row.persistence_id,
            app: Some(app.id.clone()),
            is_replaced: row.state == model::overview::VolumeState::Replaced,
            has_backup: false,
        }));
    }

    for volume in
        fetch_reservations(master, "agent_id", &agent.id).await?.into_iter().filter_map(|row| row.volume)
    {
        if volumes.iter().all(|listed| listed.volume != volume) {
            volumes.push(Volume { volume, app: None, is_replaced: false, has_backup: false });
        }
    }

    let records = Records::fetch(master).await?;
    ensure!(
        is_forced || !records.list.unlisted.contains_key(&agent.id),
        "the named volumes of {} are unknown; start its agent, or give --force to remove it anyway",
        visible(&agent.hostname)
    );
    volumes.extend(records.all().filter(|record| record.agent_id == agent.id).map(|record| Volume {
        volume: record.path.clone(),
        app: None,
        is_replaced: false,
        has_backup: false,
    }));

    let statuses = records.list.backups.as_ref().map_or(&[][..], |backups| &backups.statuses);
    for volume in &mut volumes {
        volume.has_backup = statuses
            .iter()
            .any(|status| status.volume.name == volume.volume && status.history.succeeded.is_some());
    }
    Ok(volumes)
}

/// Refuses an agent with volumes or tasks. The tasks of a lost agent are no obstacle, since they can't be drained.
fn check_empty(agent: &Agent, volumes: &[Volume]) -> anyhow::Result<()> {
    let name = visible(&agent.hostname);
    ensure!(
        volumes.iter().all(|volume| volume.is_replaced),
        "{name} has volumes; move them with `tepui volume move`, or give --force to abandon them:{}",
        list(volumes)
    );
    ensure!(
        agent.tasks == 0 || agent.state != "active",
        "{name} still has tasks; move them with `tepui agents drain {name} --wait`, or kill them with --force"
    );
    ensure!(
        volumes.is_empty(),
        "{name} has only replaced volumes, which no app uses; give --force to abandon them:{}",
        list(volumes)
    );
    Ok(())
}

/// Formats volumes as an indented list. Each line begins with a newline, so the list can follow a colon.
fn list(volumes: &[Volume]) -> String {
    let line = |Volume { volume, app, is_replaced, .. }: &Volume| match app {
        Some(app) if *is_replaced => {
            format!("\n  {} (replaced; {} no longer uses it)", visible(volume), visible(app))
        }
        Some(app) => format!("\n  {} (app {})", visible(volume), visible(app)),
        None => format!("\n  {}", visible(volume)),
    };
    volumes.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(id: &str, number: u8, state: &str) -> Agent {
        Agent {
            id: id.to_owned(),
            hostname: format!("10.0.0.{number}"),
            address: format!("10.0.0.{number}:5051"),
            state: state.to_owned(),
            registration: (state == "active").then(Default::default),
            tasks: 1,
            ..Agent::default()
        }
    }

    #[test]
    fn a_host_is_removed_only_with_its_last_agent() {
        let agents = [
            agent("S1", 1, "active"),
            agent("S2", 2, "unreachable"),
            agent("S3", 3, "active"),
            agent("S4", 4, "unreachable"),
            agent("S5", 4, "active"),
            agent("S7", 7, "active"),
        ];
        let down = BTreeSet::from(["S7".to_owned()]);
        let hosts = [1, 2, 3, 4, 5, 7, 8].map(|number: u8| HostInfo {
            address: [10, 0, 0, number].into(),
            name: format!("h{number}"),
            kind: if (3..=5).contains(&number) { HostKind::Agent } else { HostKind::Server },
            joined: 0,
            certificate_until: 0,
        });
        for (name, expected) in [
            ("S1", "is part of a server"),
            ("S2", r#"Some("S2") None"#),
            ("S3", r#"Some("S3") Some("h3")"#),
            ("H3", r#"Some("S3") Some("h3")"#),
            ("S4", r#"Some("S4") None"#),
            ("h4", "has several agents"),
            ("10.0.0.5", r#"None Some("h5")"#),
            ("h6", "there is no agent"),
            ("h1", "is part of a server"),
            ("h2", r#"Some("S2") None"#),
            ("h7", r#"Some("S7") None"#),
            ("h8", "there is no agent"),
        ] {
            let found = match select(&agents, &hosts, &down, name) {
                Ok(Target { agent, host }) => format!("{:?} {:?}", agent.map(|a| a.id), host.map(|h| h.name)),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{name}: {found}");
        }
    }

    #[test]
    fn only_volumes_without_backups_are_to_be_forgotten() {
        let volume = |name: &str, has_backup| Volume {
            volume: name.to_owned(),
            app: None,
            is_replaced: false,
            has_backup,
        };
        let saved = describe_removal("a1", &[volume("/a", true)]);
        assert!(
            saved.contains("`tepui volume restore /a --to=AGENT`") && !saved.contains("forget"),
            "{saved}"
        );
        let mixed = describe_removal("a1", &[volume("/a", true), volume("/b", false)]);
        assert!(mixed.contains("No backup is known of /b;") && mixed.contains("forget"), "{mixed}");
    }

    #[test]
    fn removing_an_agent_with_volumes_or_tasks_requires_force() {
        let lost = agent("S1", 1, "unreachable");
        assert!(check_empty(&lost, &[]).is_ok());
        assert!(check_empty(&agent("S1", 1, "active"), &[]).is_err());
        let volume = Volume {
            volume: "db#data#1".to_owned(),
            app: Some("/db".to_owned()),
            is_replaced: false,
            has_backup: false,
        };
        assert!(check_empty(&lost, &[volume]).unwrap_err().to_string().ends_with("\n  db#data#1 (app /db)"));
    }
}
