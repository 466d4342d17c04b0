//! Sends agents the orders for transfers of volumes, with the credentials of the backup target, and records the results.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use model::AgentId;
use model::releases::ReleaseSummary;
use model::volumes::backups::{LONGEST_PAUSE, Target};
use model::volumes::marks::Marking;
use model::volumes::transfers::{Member, Order, Progress, Replacement, Stamp, Step, Transfer, VolumeRef};
use security::{Sealed, SecretsKeys};
use serde_json::json;
use serving::clock;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::tunnels::own_caller;
use super::{Handle, Stopped, TunnelError, Tunnels};
use crate::logic::{BackupChange, Event, OperatorAction, StoredTarget, unix_millis};
use crate::view::View;

/// What the target is sealed for. No secret can have this path.
const PURPOSE: &str = "volume backup target";
const PASSPHRASE_PURPOSE: &str = "cluster backup passphrase";
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);
const SEAL_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PARALLEL: usize = 256;
/// Maximum length of a stored error, in characters.
const MAX_ERROR: usize = 800;
const READ_ONLY: &str = "this cluster is a rehearsal, which never changes the backup target";

/// Two agents that create one repository at the same time would damage it.
static CREATING: Mutex<()> = Mutex::const_new(());

#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The same request may work later.
    #[error(transparent)]
    Unavailable(#[from] TunnelError),
    #[error("{0}")]
    Refused(String),
}

impl TransferError {
    /// Its text, short enough for the registry.
    pub(super) fn summary(&self) -> String {
        shorten(&self.to_string())
    }
}

fn shorten(error: &str) -> String {
    error.chars().take(MAX_ERROR).collect()
}

impl From<Stopped> for TransferError {
    fn from(_: Stopped) -> TransferError {
        TunnelError::Stopped.into()
    }
}

pub(super) type Result<T> = std::result::Result<T, TransferError>;

pub(super) fn refused(why: impl ToString) -> TransferError {
    TransferError::Refused(why.to_string())
}

/// The ids of the agents that respond, and take orders.
pub(super) fn agents_up(view: &View) -> Vec<String> {
    let up = view
        .agents
        .values()
        .filter(|row| row.link.is_some() && row.silent_since.is_none() && row.facts.is_compatible());
    up.map(|row| row.facts.id.to_string()).collect()
}

/// Decrypts the backup target. The error tells users what to do.
pub(super) fn open_target(view: &View) -> Result<Target> {
    let stored = view.volumes.target();
    let stored = stored.ok_or_else(|| {
        refused("the cluster has no backup target; an admin sets it with `tepui volume target set`")
    })?;
    let keys = view.secrets.keys.as_deref().map_err(refused)?;
    let json = keys.open(PURPOSE, &Sealed { key_id: stored.key_id.clone(), bytes: stored.sealed.clone() });
    json.and_then(|json| serde_json::from_slice(&json).ok()).ok_or_else(|| {
        refused("the backup target was encrypted with another key; repeat `tepui volume target set`")
    })
}

/// Encrypts a target for the registry, without a passphrase for the cluster's state.
pub(crate) fn seal_target(keys: &SecretsKeys, target: &Target) -> Result<StoredTarget> {
    let Sealed { key_id, bytes } =
        keys.seal(PURPOSE, json!(target).to_string().as_bytes()).map_err(refused)?;
    Ok(StoredTarget { url: target.shown(), key_id, sealed: bytes, cluster_passphrase: None })
}

/// Fails in a rehearsal.
pub(super) fn require_writable(view: &View) -> Result<()> {
    if view.volumes.is_read_only { Err(refused(READ_ONLY)) } else { Ok(()) }
}

/// What an agent needs to place its backups, and to tell this cluster's from those of others.
fn stamp_for(view: &View, order: &Order) -> Option<Stamp> {
    let agent = order.transfer.agent_id.as_str();
    let stack = order.members.iter().find_map(|member| view.stacks.get(&member.moment.as_ref()?.stack));
    Some(Stamp {
        line: view.volumes.line()?.clone(),
        host: view.agents.get(agent).map(|row| row.facts.info.hostname.clone()).unwrap_or_default(),
        time_ms: unix_millis(clock::now().wall),
        is_read_only: view.volumes.is_read_only,
        release: stack.and_then(|stack| stack.running_release()).map(ReleaseSummary::tag),
    })
}

/// What an agent needs to check and raise the marks of an order's volumes.
fn marking_for(view: &View, order: &Order) -> Marking {
    let members = order.members.iter().map(|member| &member.volume);
    let volumes: Vec<VolumeRef> = members.chain([&order.transfer.volume]).cloned().collect();
    let expected = view.volumes.expected_marks(&order.transfer.agent_id, &volumes);
    Marking { expected, time_ms: unix_millis(clock::now().wall) }
}

/// The passphrase with which the cluster's state is saved in the target.
pub(super) fn open_cluster_passphrase(view: &View) -> Option<String> {
    let stored = view.volumes.target()?;
    let sealed = Sealed { key_id: stored.key_id.clone(), bytes: stored.cluster_passphrase.clone()? };
    String::from_utf8(view.secrets.keys.as_deref().ok()?.open(PASSPHRASE_PURPOSE, &sealed)?.to_vec()).ok()
}

#[derive(Clone)]
pub struct Transfers {
    pub handle: Handle,
    pub tunnels: Tunnels,
}

impl Transfers {
    /// A request of the master itself.
    pub(super) fn new_transfer(&self, agent: &str, volume: VolumeRef, job: &str, step: Step) -> Transfer {
        let request = clock::now().wall.micros().unsigned_abs();
        Transfer { agent_id: agent.to_owned(), volume, job: job.to_owned(), request, step, max_pause: None }
    }

    /// Posts an order to its agent, and returns the job's progress.
    async fn send(&self, order: &Order) -> Result<Progress> {
        let agent = AgentId::from(order.transfer.agent_id.as_str());
        let body = json!(order).to_string().into();
        let sent = Box::pin(self.tunnels.post(&self.handle, agent, "/api/volumes?action=order", body));
        let (status, body) = timeout(ORDER_TIMEOUT, sent).await.map_err(|_| TunnelError::Late)??;
        match status {
            StatusCode::OK => serde_json::from_slice(&body).map_err(refused),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => Err(TunnelError::Away.into()),
            _ => Err(refused(String::from_utf8_lossy(&body).trim())),
        }
    }

    /// Follows a job to its end. The agent delays its answers meanwhile.
    async fn complete(&self, transfer: Transfer, target: Option<Target>) -> Result<()> {
        let order = Order { target, ..Order::of(transfer) };
        loop {
            if let Some(outcome) = self.send(&order).await?.outcome {
                return outcome.map(drop).map_err(refused);
            }
        }
    }

    /// Has the event loop apply a change in the master's own name, and waits until it is stored.
    pub async fn record(&self, change: BackupChange) -> Result<()> {
        let action = OperatorAction::Backups(Box::new(change));
        let caller = own_caller();
        self.handle.call(|call| Event::Operator { call, caller, action }).await?.map_err(refused)?;
        Ok(())
    }

    /// Runs the Prepare step for a volume's repository on an agent, to its end. `creates_root` also creates the target's root.
    async fn prepare(
        &self,
        agent: &str,
        volume: VolumeRef,
        target: &Target,
        creates_root: bool,
    ) -> Result<()> {
        let mut transfer = self.new_transfer(agent, volume, "", Step::Prepare { creates_root });
        // The job gets a unique name, so that it doesn't join the running test of another target.
        transfer.job = format!("prepare-{}", transfer.request);
        self.complete(transfer, Some(target.clone())).await
    }

    /// Tests a target from every agent, and encrypts it. Without a new passphrase for the cluster, the stored one stays.
    pub async fn test_target(&self, target: &Target, passphrase: Option<String>) -> Result<StoredTarget> {
        target.check().map_err(refused)?;
        let view = self.handle.view().await?;
        require_writable(&view)?;
        let keys = view.secrets.keys.as_deref().map_err(refused)?;

        let passphrase = passphrase.or_else(|| open_cluster_passphrase(&view));
        if passphrase.as_ref() == Some(&target.passphrase) {
            return Err(refused(
                "the cluster's state needs a passphrase of its own, since agents learn the target's",
            ));
        }
        let passphrase = passphrase.map(|text| keys.seal(PASSPHRASE_PURPOSE, text.as_bytes())).transpose();
        let cluster_passphrase = passphrase.map_err(refused)?.map(|sealed| sealed.bytes);
        let stored = StoredTarget { cluster_passphrase, ..seal_target(keys, target)? };

        let agents = agents_up(&view);
        if agents.is_empty() {
            return Err(refused("no agent is connected that could test the target"));
        }

        let _turn = CREATING.lock().await;
        // The first agent runs alone, because it creates the root of the target. The others follow in parallel.
        let (first, others) = agents.split_at(1);
        for (index, batch) in std::iter::once(first).chain(others.chunks(MAX_PARALLEL)).enumerate() {
            let mut tests = Vec::new();
            for agent in batch {
                tests.push(self.prepare(agent, VolumeRef::default(), target, index == 0));
            }
            for (agent, result) in batch.iter().zip(join_all(tests).await) {
                let host = view.agents.get(agent.as_str()).map_or(agent, |row| &row.facts.info.hostname);
                result.map_err(|why| refused(format!("{host}: {why}")))?;
            }
        }
        Ok(stored)
    }

    /// The target, in which the volume's repository then exists, except in a rehearsal.
    async fn target_for(&self, agent: &str, volume: &VolumeRef) -> Result<Target> {
        let view = self.handle.view().await?;
        let target = open_target(&view)?;
        if view.volumes.repository(volume).is_none() && !view.volumes.is_read_only {
            let _turn = CREATING.lock().await;
            self.prepare(agent, volume.clone(), &target, false).await?;
            self.record(BackupChange::Checked(volume.clone(), None)).await?;
        }
        Ok(target)
    }

    /// Adds the backup target and the marks to an order if its step needs them, and sends it.
    async fn dispatch(&self, order: &mut Order) -> Result<Progress> {
        let Transfer { agent_id, volume, step, .. } = &order.transfer;
        order.target = match step {
            Step::Fetch { from, .. } => Some(self.target_for(agent_id, from).await?),
            Step::Scan | Step::Survey => {
                let view = self.handle.view().await?;
                Some(open_target(&view)?)
            }
            Step::Backup | Step::List | Step::Purge | Step::Forget { .. } | Step::Verify | Step::Maintain => {
                Some(self.target_for(agent_id, volume).await?)
            }
            _ => None,
        };
        if order.target.is_some() {
            let view = self.handle.view().await?;
            order.stamp = stamp_for(&view, order);
        }
        if matches!(step, Step::Backup | Step::Install { .. } | Step::Reinstall { .. } | Step::Accept) {
            let view = self.handle.view().await?;
            order.marking = Some(marking_for(&view, order));
        }
        self.send(order).await
    }

    /// Starts or follows a job, and records what it has found out about its repository.
    pub(super) async fn poll(&self, transfer: Transfer) -> Result<Progress> {
        self.poll_order(&mut Order::of(transfer)).await
    }

    /// Sends an order. When its job has finished, records damage, a successful verification, the repository's size, and
    /// the lines that it has seen.
    async fn poll_order(&self, order: &mut Order) -> Result<Progress> {
        let progress = self.dispatch(order).await?;
        let Some(outcome) = &progress.outcome else { return Ok(progress) };

        let Transfer { volume, step, .. } = &order.transfer;
        let volume = if let Step::Fetch { from, .. } = step { from } else { volume };
        if progress.has_found_damage || (*step == Step::Verify && outcome.is_ok()) {
            let cause = outcome.as_ref().err().map(|why| shorten(why));
            self.record(BackupChange::Verified(volume.clone(), cause)).await?;
        }

        // The volumes come before the lines: once those are stored, no later leader repeats the scan.
        if *step == Step::Scan && outcome.is_ok() {
            self.record(BackupChange::Found(progress.found.clone())).await?;
        }
        if *step == Step::Backup && !progress.found.is_empty() {
            let agent = order.transfer.agent_id.clone();
            self.record(BackupChange::BeyondMarks(agent, progress.found.clone())).await?;
        }
        if let Some(lines) = &progress.lines {
            let has_news = self.handle.view().await?.volumes.has_news(lines);
            if *step == Step::Scan {
                self.record(BackupChange::Scanned(lines.clone())).await?;
            } else if has_news {
                self.record(BackupChange::Listed(lines.clone())).await?;
            }
        }

        if let Some(bytes) = progress.stored {
            let may_shrink = *step != Step::Backup;
            self.record(BackupChange::Measured { volume: volume.clone(), bytes, may_shrink }).await?;
        }
        Ok(progress)
    }

    /// Starts or follows an authorized transfer, and records its result.
    pub async fn advance(&self, mut transfer: Transfer, members: Vec<Member>) -> Result<Progress> {
        let scheduled = members.iter().filter_map(|member| Some(member.schedule?.max_pause)).max();
        transfer.max_pause = transfer.max_pause.or(scheduled).map(|limit| limit.min(LONGEST_PAUSE));
        let view = self.handle.view().await?;
        if transfer.step.writes_to_target() {
            require_writable(&view)?;
        }

        if members.iter().any(|member| view.volumes.history(member).is_none()) {
            // Without a target, `open_target` fails with the message for users, before any status is recorded.
            if view.volumes.target().is_none() {
                open_target(&view)?;
            }
            self.record(BackupChange::Began(members.clone())).await?;
        }
        if transfer.step == Step::Unseal && view.volumes.due_seals().any(|(_, due)| *due == transfer.volume) {
            self.record(BackupChange::SealSettled(transfer.volume.clone())).await?;
        }

        let share = view.volumes.share(&view.roles, &transfer.volume);
        drop(view);
        let mut order = Order { members, share, ..Order::of(transfer) };
        let result = self.poll_order(&mut order).await;
        let error = match &result {
            Ok(Progress { outcome: Some(outcome), .. }) => outcome.as_ref().err().map(|why| shorten(why)),
            Err(error @ TransferError::Refused(_)) => Some(error.summary()),
            // The job still runs, or the agent is unavailable: there is nothing to record yet.
            _ => return result,
        };

        let Order { transfer, mut members, .. } = order;
        let change = match (transfer.step, &result) {
            (Step::Backup, Ok(progress)) if error.is_none() => {
                let mut skipped = members.clone();
                skipped.retain(|member| progress.skipped.contains(&member.volume.name));
                if !skipped.is_empty() {
                    self.record(BackupChange::Skipped(skipped)).await?;
                }
                // The job may have begun with other volumes.
                members.retain(|member| progress.saved.contains_key(&member.volume.name));
                BackupChange::Ended(members, None)
            }
            (Step::Backup, _) => BackupChange::Ended(members, error),
            (Step::Install { .. }, _) if error.is_none() && transfer.volume.path().is_none() => {
                BackupChange::Replaced(transfer.volume)
            }
            (Step::Maintain | Step::Verify, _) => BackupChange::Checked(transfer.volume, error),
            (Step::Purge, _) if error.is_none() => BackupChange::Purged(transfer.volume),
            _ => return result,
        };

        self.record(change).await?;
        result
    }

    /// Follows a transfer until its result is recorded, and returns whether it has succeeded. The agent delays its
    /// answers meanwhile.
    pub async fn follow(self, transfer: Transfer) -> bool {
        loop {
            match Box::pin(self.advance(transfer.clone(), Vec::new())).await {
                Ok(Progress { outcome: None, .. }) => {}
                ended => return ended.is_ok_and(|progress| matches!(progress.outcome, Some(Ok(_)))),
            }
        }
    }

    /// Has the agent of a new copy store what that replaces. If this fails, the first launch does it.
    pub async fn mark_successor(&self, replacement: &Replacement) {
        let Ok(view) = self.handle.view().await else { return };
        let new = view.volumes.map.copies(&replacement.path).iter().find(|copy| copy.id == replacement.new);
        let Some(new) = new else { return };
        let volume = VolumeRef { role: new.role().to_owned(), name: new.path.clone() };
        let step = Step::Succeed { id: new.id.clone(), replaces: new.replaces.clone() };
        if let Err(error) =
            self.complete(self.new_transfer(&new.agent_id, volume, "succeed", step), None).await
        {
            tracing::warn!(volume = new.path, "failed to mark the new copy of a volume: {error}");
        }
    }

    /// Seals a replaced persistent volume: now, or else when its host returns.
    pub async fn seal(&self, volume: VolumeRef) -> Result<()> {
        self.record(BackupChange::SealDue(volume.clone())).await?;
        // The agent sets the seal first, and then waits for the old instance to stop.
        let _ = timeout(SEAL_TIMEOUT, self.seal_due(Some(&volume))).await;
        Ok(())
    }

    /// Has the connected agents set their due seals: all, or that of one volume.
    pub(super) async fn seal_due(&self, only: Option<&VolumeRef>) {
        let Ok(view) = self.handle.view().await else { return };
        let mut due: BTreeSet<&VolumeRef> = view.volumes.due_seals().map(|(_, volume)| volume).collect();
        due.retain(|volume| only.is_none_or(|only| only == *volume));
        let mut orders = Vec::new();
        for row in view.agents.values() {
            for resource in row.total.volumes() {
                let name = resource.volume_id().unwrap_or_default().to_owned();
                let volume = VolumeRef { role: resource.reserved_for().to_string(), name };
                if row.link.is_some() && due.contains(&volume) {
                    orders.push(self.set_seal(self.new_transfer(
                        row.facts.id.as_str(),
                        volume,
                        "seal",
                        Step::Seal,
                    )));
                }
            }
        }
        for error in join_all(orders).await.into_iter().filter_map(Result::err) {
            tracing::debug!("a replaced volume is sealed later: {error}");
        }
    }

    async fn set_seal(&self, transfer: Transfer) -> Result<()> {
        let volume = transfer.volume.clone();
        self.complete(transfer, None).await?;
        self.record(BackupChange::SealSettled(volume)).await
    }

    /// Has agents move their replaced copies to the trash: all, or those of one path.
    pub async fn retire(&self, only: Option<&str>) {
        let Ok(view) = self.handle.view().await else { return };
        let mut orders = Vec::new();
        for (agent, copies) in view.volumes.outdated.iter() {
            for (path, id) in copies.iter().filter(|(path, _)| only.is_none_or(|only| only == path)) {
                let is_diverged = view.volumes.map.is_diverged(path, id);
                let Ok(path) = path.parse() else { continue };
                orders.push(self.new_transfer(
                    agent.as_str(),
                    VolumeRef::named(&path),
                    "retire",
                    Step::Retire { id: id.clone(), is_diverged },
                ));
            }
        }

        for transfer in orders {
            if let Err(error) = self.complete(transfer, None).await {
                tracing::debug!("a replaced volume stays in place for now: {error}");
            }
        }
    }
}
