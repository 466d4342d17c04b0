//! Plans a restore, an import or a move: finds its users, and checks that they can run on the destination. The master
//! then carries it out.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::PathId;
use api::definition::Definition;
use client::text::visible;
use client::{Agent, App, Optional as _};
use model::overview::VolumeState;
use model::volumes::operations::{OldCopy, Part, Plan, Source};
use model::volumes::transfers::{Step, VolumeRef};
use tokio::time::{Instant, sleep, timeout};

use super::jobs::{JobSource, Jobs};
use super::listing::fetch_all;
use super::session::{RETRY_INTERVAL, Session, random, transfer};
use super::users::{Users, group_of, workloads};
use super::{Host, Volume, constraints, follow, handover, room};
use crate::logic::health::verdict::{Demand, Evidence, Verdict, judge};
use crate::progress::{self, Progress};

/// How long an agent may take to answer, and Marathon to adopt volumes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an app must work on other data, as after an update.
const TRIAL: Duration = Duration::from_secs(5);

/// What the end of a switch requires of the volumes' apps.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Nothing, since more data may follow. They get some time to start.
    None,
    /// Those that worked before work again.
    AsBefore,
    /// All work, unless they had ended for good.
    Working,
}

impl Requirement {
    fn applies_to(self, app: &App) -> bool {
        match self {
            Requirement::None => false,
            Requirement::AsBefore => judge(app, Demand::Settled, &Evidence::new(app)) == Verdict::Working,
            Requirement::Working => app.progress.failed + app.progress.finished == 0,
        }
    }
}

pub struct Switch<'a> {
    pub session: &'a Session,
    pub to: Host,
    /// The copies that are replaced.
    pub old: Vec<Volume>,
    users: Users<'a>,
    jobs: Jobs,
    /// The app and instance that get persistent volumes, if not those that had them.
    pub app: Option<PathId>,
    pub instance: Option<String>,
    pub requirement: Requirement,
}

/// The error message for a copy whose agent doesn't respond.
pub(crate) fn silence(copy: &Volume) -> String {
    format!(
        "{} doesn't respond, and may still write to {}; wait for it, or power it off and run `tepui agents \
         remove {} --force --powered_off`",
        visible(&copy.host),
        copy.reference(),
        visible(&copy.agent_id)
    )
}

impl<'a> Switch<'a> {
    /// Checks that the workloads of these copies can run on an agent.
    pub async fn plan(
        session: &'a Session,
        jobs: JobSource,
        volumes: &[Volume],
        old: Vec<Volume>,
        to: Host,
    ) -> anyhow::Result<Switch<'a>> {
        for copy in old.iter().filter(|copy| copy.agent_id != to.id) {
            let name = copy.reference();
            ensure!(copy.state != VolumeState::Unreachable, "{}", silence(copy));
            let is_rival = |volume: &Volume| {
                volume.volume == copy.volume && volume.agent_id == to.id && volume.is_bound()
            };
            ensure!(!volumes.iter().any(is_rival), "{} has its own copy of {name} in use", visible(&to.name));

            let stays = |volume: &Volume| {
                volume.state != VolumeState::Missing && old.iter().all(|other| other.id != volume.id)
            };
            if let Some(other) = group_of(volumes, copy).into_iter().find(stays) {
                bail!(
                    "{name} shares a workload with {}; omit --to, and use `tepui volume move` afterwards",
                    other.reference()
                );
            }
        }

        let users = Users::of(&session.marathon, &old).await?;
        let jobs = Jobs::of(jobs, &old, volumes).await?;
        let requirement = Requirement::None;
        let switch = Switch { session, to, old, users, jobs, app: None, instance: None, requirement };
        Box::pin(switch.check_destination()).await?;
        Ok(switch)
    }

    /// The apps that must stop to change their agent. An app that is down never holds up its data.
    pub async fn moving_apps(&self) -> anyhow::Result<Vec<PathId>> {
        let mut apps = self.users.fetch().await?;
        apps.retain(|app| {
            let mut running = app.tasks.iter().filter(|task| task.is_running());
            running.any(|task| self.sources().any(|copy| copy.agent_id == task.slave_id))
        });
        Ok(apps.iter().map(|app| PathId::new(&app.id)).collect())
    }

    /// Checks the disk quota. If copies change their agent, also checks that the source responds and that their users fit.
    async fn check_destination(&self) -> anyhow::Result<()> {
        let master = self.session.master();
        if self.old.iter().any(|copy| copy.record.is_none()) {
            // A user who may not see the quotas learns of them from Marathon.
            room::check_quota(&master.get("/roles").await.if_available()?.unwrap_or_default(), &self.old)?;
        }

        if self.moved().is_empty() {
            return Ok(());
        }

        // The master may not have noticed yet that a host is dead.
        if let Some(copy) = self.sources().next() {
            let name = copy.reference();
            let probe = Box::pin(self.session.step(&copy.agent_id, &name, Step::Cancel));
            timeout(ANSWER_TIMEOUT, probe).await.ok().with_context(|| silence(copy))??;
        }

        let agent = self.fetch_destination().await?;
        let apps = self.users.fetch().await?;
        room::check(&agent, &self.moved(), &apps)?;

        let fit = apps.iter().try_for_each(|app| constraints::check(&Definition::of_app(&app.json), &agent));
        match fit.and(self.jobs.check(&agent).await) {
            // A spare host rarely meets production's constraints, and has none of its host paths.
            Err(why) if self.session.backups.is_rehearsal => {
                progress::note(format_args!(
                    "warning: outside of a rehearsal, this restore would be refused: {why:#}"
                ));
                Ok(())
            }
            checked => checked,
        }
    }

    async fn fetch_destination(&self) -> anyhow::Result<Agent> {
        let agent = self.session.master().agents().await?.into_iter().find(|agent| agent.id == self.to.id);
        agent.with_context(|| format!("{} has left the cluster", visible(&self.to.name)))
    }

    /// The old copies whose users change their agent.
    fn moved(&self) -> Vec<&Volume> {
        self.old.iter().filter(|copy| copy.agent_id != self.to.id).collect()
    }

    /// Whether any data is replaced, even data that is missing now.
    pub fn replaces_data(&self) -> bool {
        self.old.iter().any(|copy| copy.record.as_ref().is_none_or(|record| !record.is_only_backed_up()))
    }

    /// What the user has to confirm.
    pub fn consequence(&self) -> String {
        let users = Vec::from_iter(BTreeSet::from_iter(self.old.iter().flat_map(workloads)));
        let users =
            if users.is_empty() { String::new() } else { format!(" It affects {}.", users.join(", ")) };
        if !self.old.is_empty() && self.old.iter().all(|copy| copy.state == VolumeState::Missing) {
            return format!(
                "This takes the place of the missing volume, even if that returns with later writes.{users}"
            );
        }
        let to = &self.to.name;
        format!(
            "This replaces the current data with a copy on {to}. The old one stays, listed as `replaced`.{users}"
        )
    }

    /// The old copies that exist on another agent than the destination.
    fn sources(&self) -> impl Iterator<Item = &Volume> {
        self.old.iter().filter(|copy| copy.agent_id != self.to.id && copy.state != VolumeState::Missing)
    }

    /// The plan's part for one volume, with the old copy that it replaces, if the master must know that.
    fn part(&self, (volume, source): (VolumeRef, Source)) -> Part {
        let old =
            self.old.iter().find(|copy| copy.volume == volume.name).and_then(|copy| match &copy.record {
                Some(record) => Some(OldCopy { agent_id: record.agent_id.clone(), id: record.id.clone() }),
                None if source == Source::OldCopy => {
                    Some(OldCopy { agent_id: copy.agent_id.clone(), id: copy.volume.clone() })
                }
                None => None,
            });
        Part { volume, source, old, successor: None }
    }

    /// Has the master give the volumes this data, and waits for the result.
    pub async fn run(&self, sources: Vec<(VolumeRef, Source)>) -> anyhow::Result<()> {
        let mut parts: Vec<Part> = sources.into_iter().map(|source| self.part(source)).collect();
        let mut handover = None;
        if let Some(first) = parts.iter().find(|part| part.volume.path().is_none()).cloned() {
            let owner = self
                .old
                .iter()
                .find(|copy| copy.volume == first.volume.name)
                .and_then(|copy| copy.app.clone());
            let owner = owner.or_else(|| first.volume.instance().map(|(app, _)| app));
            let Some(app) = self.app.clone().or_else(|| owner.as_deref().map(PathId::new)) else {
                return Box::pin(self.put_in_trash(&first)).await;
            };

            // Seal the volumes that were replaced earlier: the master seals only the ones that this operation replaces.
            Box::pin(handover::seal_replaced(&self.session.master(), &self.session.marathon, &app)).await?;
            handover = Some(
                Box::pin(handover::plan(self.session, &app, self.instance.as_deref(), &mut parts)).await?,
            );
        }
        let plan = Plan { id: format!("{:016x}", random()?), agent_id: self.to.id.clone(), parts, handover };

        // Pulls and questions have taken time since the first check, and the master can't tell which host ports are fixed.
        let apps = self.users.fetch().await?;
        let changes_agent = !self.moved().is_empty();
        if changes_agent {
            let agent = self.fetch_destination().await?;
            room::check(&agent, &self.moved(), &apps)?;
        }

        let required = apps.iter().filter(|app| self.requirement.applies_to(app)).map(|app| app.id.clone());
        let required = BTreeSet::from_iter(required);

        let mut pinned = self.jobs.pinned_elsewhere(&self.to.name).await?;
        for app in apps {
            if api::constraints::pinned_host(&app.constraints).is_some_and(|pin| pin != self.to.name) {
                pinned.push(app.id.clone());
            }
        }

        follow::run(self.session, &plan, async || {
            if changes_agent {
                for workload in &pinned {
                    constraints::note_pin(workload, &self.to.name);
                }
            }
            self.await_adoption(&plan).await?;
            Box::pin(self.await_users(required)).await
        })
        .await
    }

    /// Fails if one of the `required` apps doesn't work on the new data.
    async fn await_users(&self, required: BTreeSet<String>) -> anyhow::Result<()> {
        let unwatched = "the data is in place, but its apps can't be watched";
        if self.requirement == Requirement::None {
            return self.users.await_start().await.context(unwatched);
        }

        let mut trial = Duration::ZERO;
        if self.requirement == Requirement::Working {
            trial = TRIAL;
            Box::pin(self.report_replaced()).await;
        }
        let errors = Box::pin(self.users.await_work(required, trial)).await.context(unwatched)?;
        ensure!(errors.is_empty(), "the data is in place, but its apps don't work:\n{}", errors.join("\n"));
        Ok(())
    }

    /// Names the copies with which the named volumes can be swapped again.
    async fn report_replaced(&self) {
        let in_place = |copy: &&Volume| copy.agent_id == self.to.id && copy.state != VolumeState::Missing;
        let listed = Box::pin(fetch_all(&self.session.master(), &self.session.marathon)).await;
        let volumes = client::decoration(listed).unwrap_or_default();

        let newest_id = |old: &Volume| {
            let kept = volumes.iter().filter(|copy| copy.is_replaced_copy_of(old));
            let newest =
                kept.max_by(|a, b| a.destroyed.unwrap_or(0.0).total_cmp(&b.destroyed.unwrap_or(0.0)));
            newest.map(|copy| visible(&copy.id))
        };
        let ids = Vec::from_iter(self.old.iter().filter(in_place).filter_map(newest_id));
        if !ids.is_empty() {
            progress::report(Progress::Replaced { ids: ids.join(",") });
        }
    }

    /// Waits until Marathon has given the new persistent volumes to their app. Returns at once without a handover.
    async fn await_adoption(&self, plan: &Plan) -> anyhow::Result<()> {
        let Some(app) = plan.handover.as_ref().map(|handover| PathId::new(&handover.app)) else {
            return Ok(());
        };
        let is_new = |id: &str| {
            plan.parts.iter().any(|part| part.successor.as_ref().is_some_and(|new| new.name == id))
        };
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        loop {
            let rows = handover::fetch_app(&self.session.marathon, &app).await?.volumes;
            if rows.iter().any(|row| {
                is_new(&row.persistence_id)
                    && ![VolumeState::Replaced, VolumeState::BeingCreated].contains(&row.state)
            }) {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "the data is in place, but Marathon has not given it to {app}; see its log"
            );
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Puts the data of a persistent volume without an app into the trash, and always fails, with directions.
    /// Only its framework can create such a volume, which then gets the data from the trash.
    async fn put_in_trash(&self, Part { volume, source, .. }: &Part) -> anyhow::Result<()> {
        let staged = match source.clone() {
            Source::Backup { from, id } => {
                let fetch = transfer(&self.to.id, volume, "restore", Step::Fetch { from, backup: id })?;
                self.session.complete(&fetch).await?.run
            }
            Source::Upload { run } => run,
            Source::OldCopy | Source::Replaced { .. } => {
                bail!("{volume} belongs to no app; use `tepui volume export`")
            }
        };
        let entry =
            self.session.step(&self.to.id, volume, Step::Install { staged, may_replace: false }).await?;
        bail!(
            "the data waits in the trash for `tepui volume restore {}` or `purge`: the volume belongs to another \
             framework, which has to create it again",
            visible(&entry)
        )
    }
}
