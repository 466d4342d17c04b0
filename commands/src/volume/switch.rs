//! Switches workloads to data that an agent has staged: the last steps of a restore, an import and a move.
//!
//! Until the master replaces its records, a failure leaves the workloads on their old data.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use api::PathId;
use client::{Error, Volumes};
use command_line::print::{self, visible};
use model::volumes::transfers::{Replacement, Step, VolumeRef};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::jobs::Jobs;
use super::lookup::Host;
use super::restore::{Restore, warn_unsealed};
use super::session::{RETRY_INTERVAL, Session};
use super::users::{Users, group_of, retry, workloads};
use super::{MISSING, TRASHED, UNREACHABLE, Volume, constraints, named, room};

/// How long the agents' reports to the master may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Data on the destination.
pub(super) struct Staged {
    pub volume: VolumeRef,
    pub run: String,
}

pub(super) struct Switch<'a> {
    pub session: &'a Session<'a>,
    pub to: Host,
    /// The copies that are replaced.
    pub old: Vec<Volume>,
    users: Users<'a>,
    jobs: Jobs,
    /// The app and instance that get persistent volumes, if not those that had them.
    pub app: Option<PathId>,
    pub instance: Option<String>,
}

fn silence(copy: &Volume) -> String {
    format!(
        "{} doesn't respond, and may still write to {}; wait for it, or run `tepui agents remove {} --force`",
        visible(&copy.host),
        copy.reference(),
        visible(&copy.agent_id)
    )
}

/// The servers have answered before, so the usual advice to log in would mislead.
fn explain_outage(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<Error>() {
        Some(Error::NoServer { server, .. } | Error::NoResponse { server, .. }) => {
            anyhow!("lost the connection to {server}; repeat the command once `tepui status` shows a leader")
        }
        _ => error,
    }
}

impl<'a> Switch<'a> {
    /// Checks that the workloads of these copies can run on an agent.
    pub async fn plan(
        session: &'a Session<'a>,
        all: &[Volume],
        old: Vec<Volume>,
        to: Host,
    ) -> anyhow::Result<Switch<'a>> {
        for copy in old.iter().filter(|copy| copy.agent_id != to.id) {
            let name = copy.reference();
            ensure!(copy.state != UNREACHABLE, "{}", silence(copy));
            let is_rival =
                |one: &Volume| one.volume == copy.volume && one.agent_id == to.id && one.is_bound();
            ensure!(!all.iter().any(is_rival), "{} has its own copy of {name} in use", visible(&to.name));
            let stays = |one: &Volume| one.state != MISSING && old.iter().all(|other| other.id != one.id);
            if let Some(other) = group_of(all, copy).into_iter().find(stays) {
                bail!(
                    "{name} shares a workload with {}; omit --to, and use `tepui volume move` afterwards",
                    other.reference()
                );
            }
        }
        let users = Users::of(&session.marathon, &old).await?;
        let jobs = Jobs::of(session.flags, &old, all).await?;
        let switch = Switch { session, to, old, users, jobs, app: None, instance: None };
        Box::pin(switch.check_destination()).await?;
        Ok(switch)
    }

    async fn check_destination(&self) -> anyhow::Result<()> {
        let master = self.session.master();
        if self.old.iter().any(|copy| copy.record.is_none()) {
            // A user who may not see the quotas learns of them from Marathon.
            room::check_quota(&master.get("/roles").await.unwrap_or_default(), &self.old)?;
        }
        let moved: Vec<&Volume> = self.old.iter().filter(|copy| copy.agent_id != self.to.id).collect();
        if moved.is_empty() {
            return Ok(());
        }
        // The master may not have noticed yet that a host is dead.
        if let Some(copy) = self.sources().next() {
            let name = copy.reference();
            let probe = Box::pin(self.session.step(&copy.agent_id, &name, Step::Cancel));
            timeout(REPORT_TIMEOUT, probe).await.ok().with_context(|| silence(copy))??;
        }
        let agent = master.agents().await?.into_iter().find(|agent| agent.id == self.to.id);
        let agent = agent.with_context(|| format!("{} has left the cluster", visible(&self.to.name)))?;
        let apps = self.users.fetch().await?;
        room::check(&agent, &moved, &apps)?;
        apps.iter().try_for_each(|app| constraints::check(&app.id, &app.json, &agent))?;
        self.jobs.check(&agent).await
    }

    /// What the user has to confirm.
    pub fn consequence(&self) -> String {
        let users: Vec<&str> = self.old.first().into_iter().flat_map(workloads).collect();
        let users =
            if users.is_empty() { String::new() } else { format!(" It affects {}.", users.join(", ")) };
        if !self.old.is_empty() && self.old.iter().all(|copy| copy.state == MISSING) {
            return format!("This takes the place of the missing volume, even if that returns.{users}");
        }
        format!("This replaces the current data, which is kept until `tepui volume purge`.{users}")
    }

    fn sources(&self) -> impl Iterator<Item = &Volume> {
        self.old.iter().filter(|copy| copy.agent_id != self.to.id && copy.state != MISSING)
    }

    /// Stops the users, and seals the copies on other agents. Returns a token for their unchanged data.
    pub async fn stop(&self) -> anyhow::Result<String> {
        Box::pin(self.users.await_others(&self.session.master(), &self.old)).await?;
        self.users.stop(self.old.iter().any(|copy| copy.record.is_none())).await?;
        self.seal().await
    }

    /// Fails if a copy is in use. The token changes if they were unsealed meanwhile.
    pub async fn seal(&self) -> anyhow::Result<String> {
        let mut tokens = String::new();
        for copy in self.sources() {
            tokens += &self.session.step(&copy.agent_id, &copy.reference(), Step::Seal).await?;
        }
        Ok(named::id_of(&self.to.id, &tokens))
    }

    /// After a failure, lets the users go on with their old data.
    pub async fn or_undo<T>(&self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        if result.is_err() {
            let mut undone = Ok(());
            for copy in self.sources() {
                let unsealed = self.session.step(&copy.agent_id, &copy.reference(), Step::Unseal).await;
                undone = undone.and(unsealed.map(drop));
            }
            if let Err(error) = undone.and(self.users.start(None).await).map_err(explain_outage) {
                print::note(format_args!(
                    "tepui: the volume's users can't run until you repeat the command: {error:#}"
                ));
            }
        }
        result.map_err(explain_outage)
    }

    /// Stops the users as late as possible, and then [finishes](Switch::finish).
    pub async fn run(&self, staged: &[Staged]) -> anyhow::Result<()> {
        // Marathon restarts an instance itself when that adopts persistent volumes.
        if self.old.iter().any(|copy| copy.record.is_some()) {
            self.or_undo(self.stop().await).await?;
        }
        Box::pin(self.finish(staged)).await
    }

    /// Puts the data in place, and starts the users there.
    pub async fn finish(&self, staged: &[Staged]) -> anyhow::Result<()> {
        let replacements = self.or_undo(Box::pin(self.install(staged)).await).await?;
        let deadline = Instant::now() + REPORT_TIMEOUT;
        // A failed request may have had its effect, so from here on nothing is undone.
        while !replacements.is_empty()
            && let Err(error) = self.session.post(json!({"replace": replacements})).await
        {
            ensure!(
                Instant::now() < deadline,
                "{error:#}; the volume's users wait until you repeat the command"
            );
            sleep(RETRY_INTERVAL).await;
        }
        let started = self.users.start(Some(self.to.name.as_str())).await.map_err(explain_outage);
        started.context("the data is in place, but its apps are still stopped; repeat the command")?;
        let repinned = self.jobs.repin(&self.to.name).await;
        repinned.context(
            "the data is in place, but its jobs are still pinned to the old host; repeat the command",
        )
    }

    async fn install(&self, staged: &[Staged]) -> anyhow::Result<Vec<Replacement>> {
        let mut replacements = Vec::new();
        let mut instances: BTreeMap<_, Vec<Volume>> = BTreeMap::new();
        for Staged { volume, run } in staged {
            let old =
                self.old.iter().find(|copy| copy.volume == volume.name).and_then(|copy| copy.record.as_ref());
            let step = Step::Install { staged: run.clone(), may_replace: old.is_some() };
            let id = self.session.step(&self.to.id, volume, step).await?;
            if volume.path().is_none() {
                instances.entry(volume.instance()).or_default().push(Volume {
                    id,
                    volume: volume.name.clone(),
                    role: volume.role.clone(),
                    state: TRASHED.to_owned(),
                    agent_id: self.to.id.clone(),
                    host: self.to.name.clone(),
                    ..Volume::default()
                });
            } else if let Some(old) = old.filter(|old| old.id != id) {
                replacements.push(Replacement { path: volume.name.clone(), old: old.id.clone(), new: id });
            } else {
                named::await_report(&self.session.master(), &self.to.id, &volume.name, true).await?;
            }
        }
        for entries in instances.values() {
            let first = &entries[0];
            Box::pin(self.adopt(entries, first)).await.with_context(|| {
                format!(
                    "the data waits in the trash for `tepui volume restore {}` or `purge`",
                    visible(&first.id)
                )
            })?;
        }
        Ok(replacements)
    }

    /// Gives persistent volumes in the trash to their app.
    async fn adopt(&self, entries: &[Volume], first: &Volume) -> anyhow::Result<()> {
        let owner =
            self.old.iter().find(|copy| copy.volume == first.volume).and_then(|copy| copy.app.clone());
        let owner = owner.or_else(|| first.reference().instance().map(|(app, _)| app));
        let app = self.app.clone().or_else(|| owner.as_deref().map(PathId::new));
        let app = app.context("the volume belongs to another framework, which has to create it again")?;
        let marathon = &self.session.marathon;
        let known: Volumes = retry(|| marathon.get("/v2/volumes")).await?;
        let own = known.apps.iter().find(|one| one.id == app.as_str());
        ensure!(
            own.is_none_or(|own| own.names.len() <= entries.len()),
            "{app} has further volumes, which would start empty"
        );
        let row = own.and_then(|own| own.volumes.iter().find(|row| row.persistence_id == first.volume));
        let is_lost = row.is_some_and(|row| row.state == "lost");
        let row = row.filter(|row| !["lost", "replaced"].contains(&row.state.as_str()));
        let down = named::Records::fetch(&self.session.master()).await?.list.down;
        if let Some(row) = row.filter(|row| down.contains(&row.agent_id)) {
            bail!(
                "{} doesn't respond, and may still run {app}; wait for it, or remove it",
                visible(&row.host)
            );
        }
        let instance = self.instance.as_deref().or(row.map(|row| row.instance.as_str()));
        let restore = Restore { master: &self.session.master(), marathon, app: &app, instance };
        restore.run(entries, first).await?;
        let sealed = Box::pin(self.seal_replaced(&restore, if is_lost { entries } else { &[] })).await;
        sealed.unwrap_or_else(|error| warn_unsealed(&error));
        Ok(())
    }

    /// Marathon counts `lost` volumes as replaced only once another instance has started.
    async fn seal_replaced(&self, restore: &Restore<'_>, lost: &[Volume]) -> anyhow::Result<()> {
        let mut replaced = restore.fetch_replaced().await?;
        replaced.extend(lost.iter().map(Volume::reference));
        for volume in replaced {
            self.session.post(json!({"seal": volume})).await?;
        }
        Ok(())
    }
}
