//! Decides which changes of an app keep the root filesystems of its replicas, and notes the roots that are lost.

use api::labels::GENERATION_LABEL;
use api::{InstanceId, PathId};
use model::Moment;
use model::replicas::{KEPT_ROOT_LABEL, RESTARTS_LABEL, ReplicaRecord};

use super::KnownReplica;
use crate::logic::Effect;
use crate::logic::spec::{Parameter, Spec};
use crate::logic::state::{ConfigId, Goal, InstanceState, State};

/// A root that a replica has lost although its definition is unchanged.
#[derive(Clone, Debug)]
pub(in crate::logic) struct LostFiles {
    pub host: String,
    /// The config that began the app's roots at that time, so that the note outlasts a restart.
    pub config: ConfigId,
    pub at: Moment,
    /// Whether a restore is the cause, rather than a move.
    pub was_stranded: bool,
    root: String,
}

/// The options of `docker run` that decide whose files a container writes, and whether it can leave privileged ones.
const RIGHTS: [&str; 7] = ["user", "userns", "privileged", "cap-add", "device", "pid", "ipc"];

/// What the files of a root depend on: the image below them, and the rights with which they were written. A definition
/// that a policy confines must not get the files of one that it would refuse. The rest may change at a restart, which
/// brings edited project files or a newer translation of a service.
#[derive(PartialEq)]
struct ContainerIdentity<'a> {
    image: Option<&'a str>,
    digest: &'a str,
    user: Option<&'a str>,
    role: Option<&'a str>,
    is_privileged: bool,
    rights: Vec<&'a Parameter>,
}

impl Spec {
    pub(crate) fn keeps_roots(&self) -> bool {
        self.labels.get(KEPT_ROOT_LABEL).is_some_and(|value| value == "true")
    }

    /// Whether it explicitly discards the kept roots of an earlier definition, as `up --force_recreate` does.
    pub(crate) fn recreates_roots(&self, earlier: &Spec) -> bool {
        earlier.keeps_roots() && self.labels.get(GENERATION_LABEL) != earlier.labels.get(GENERATION_LABEL)
    }

    fn restarts(&self) -> u64 {
        self.labels.get(RESTARTS_LABEL).and_then(|count| count.parse().ok()).unwrap_or_default()
    }

    /// Whether a restart with this definition may keep the roots of an earlier one.
    pub(crate) fn may_reuse_roots(&self, earlier: &Spec) -> bool {
        earlier.keeps_roots()
            && self.keeps_roots()
            && self.container_identity() == earlier.container_identity()
    }

    fn container_identity(&self) -> ContainerIdentity<'_> {
        let docker = self.docker();
        let pin = docker.and_then(|docker| self.pins.images.get(&docker.image));
        let parameters = docker.into_iter().flat_map(|docker| &docker.parameters);
        ContainerIdentity {
            image: docker.map(|docker| docker.image.as_str()),
            digest: pin.map_or("", |image| image.digest.as_str()),
            user: self.user.as_deref(),
            role: self.role.as_deref(),
            is_privileged: docker.is_some_and(|docker| docker.privileged),
            rights: parameters.filter(|parameter| RIGHTS.contains(&parameter.key.as_str())).collect(),
        }
    }
}

impl Goal {
    /// The config that began the roots which a new definition takes over from this goal; `None` if it gets fresh ones.
    /// Docker: a container survives `stop`, `start` and `restart`, but no edit and no `--force-recreate`.
    pub(crate) fn roots_for(&self, new: &Spec) -> Option<ConfigId> {
        let old = &*self.spec;
        if !old.keeps_roots() || !new.keeps_roots() || new.recreates_roots(old) {
            return None;
        }

        let is_same = if new.restarts() > old.restarts() {
            new.may_reuse_roots(old)
        } else {
            old.without_marks() == new.without_marks()
        };
        is_same.then(|| self.root_config())
    }

    /// The config that began its roots.
    pub(in crate::logic) fn root_config(&self) -> ConfigId {
        self.roots.unwrap_or(self.config)
    }

    /// The master keeps a replica's root as long as its launches have the same token.
    pub(super) fn root_token(&self) -> Option<String> {
        self.spec.keeps_roots().then(|| self.root_config().to_string())
    }

    /// Whether the next instance of a replica would find its files on the recorded agent.
    pub(in crate::logic) fn reuses_root(&self, record: &ReplicaRecord) -> bool {
        record.root.is_some() && record.definition == self.root_token()
    }
}

impl State {
    /// Whether the successor of an instance takes over its root, and so can't start beside it.
    pub(in crate::logic) fn passes_root_on(&self, id: &InstanceId, instance: &InstanceState) -> bool {
        let Some(known) = self.replicas.get(&id.app, &instance.record.slot()) else { return false };
        let Some(goal) = self.apps.get(&id.app).and_then(|app| app.record.active.as_ref()) else {
            return false;
        };

        // During a start-first update the record is already the successor's, which has another root.
        let first = goal.root_config();
        let has_root =
            known.instance.as_ref() == Some(id) || (first..=goal.config).contains(&instance.record.config);

        has_root
            && goal.reuses_root(&known.state.record)
            && !instance.is_unreachable()
            && goal.spec.options().stops_first != Some(false)
    }

    /// Handles an app's containers that were created after a restored backup. The app takes over their roots if they are
    /// recognized, unless it has launched replicas on its own since the restore. Otherwise those roots are stranded.
    pub(in crate::logic) fn adopt_roots(&mut self, id: &PathId, out: &mut Vec<Effect>) {
        if self.restore_point.is_none() {
            return;
        }

        let newer = self.replicas.records_of(id).filter_map(|known| {
            let instance = &self.instances.get(known.instance.as_ref()?)?.record;
            let roots: ConfigId = known.state.record.definition.as_ref()?.parse().ok()?;
            let is_newer = instance.adopted && roots > instance.config && !known.is_stranded;
            is_newer.then(|| {
                (known.state.record.key.slot.clone(), roots, instance.config, instance.is_recognized)
            })
        });

        for (slot, roots, config, is_recognized) in Vec::from_iter(newer) {
            let Some(goal) = self.apps.get(id).and_then(|app| app.record.active.as_ref()) else { return };
            let current = goal.root_config();
            let is_edited = is_recognized && current > config && goal.config != config;
            if current == roots || is_edited {
                continue;
            }

            let is_in_use = self.replicas.records_of(id).any(|known| {
                known.instance.as_ref().is_some_and(|instance| !self.precedes_restore(instance))
                    && goal.reuses_root(&known.state.record)
            });
            if is_recognized && current <= config && !is_in_use {
                self.replace_roots(id, current, roots, out);
            } else if let Some(known) = self.replicas.records.get_mut(&(id.clone(), slot)) {
                known.is_stranded = true;
            }
        }
    }

    fn replace_roots(&mut self, id: &PathId, old: ConfigId, new: ConfigId, out: &mut Vec<Effect>) {
        let Some(app) = self.apps.get_mut(id) else { return };
        for goal in app.record.goals_mut().filter(|goal| goal.root_config() == old) {
            goal.roots = Some(new);
        }
        self.store_app(id, out);
    }

    pub(super) fn note_lost_files(&mut self, now: Moment, id: &PathId, known: &KnownReplica) {
        let record = &known.state.record;
        if !known.is_unused
            && let Some(root) = record.root.clone()
            && let Some(app) = self.apps.get_mut(id)
            && let Some(goal) = &app.record.active
            && (goal.reuses_root(record) || known.is_stranded)
        {
            app.lost_files = Some(LostFiles {
                host: record.host.clone(),
                config: goal.root_config(),
                at: now,
                was_stranded: known.is_stranded,
                root,
            });
        }
    }

    /// Withdraws the note if a record has that root again, because its instance has outlasted the replacement.
    pub(super) fn recover_files(&mut self, id: &PathId, record: &ReplicaRecord) -> bool {
        let lost = self.apps.get(id).and_then(|app| app.lost_files.as_ref());
        let is_back = lost.is_some_and(|lost| record.root.as_ref() == Some(&lost.root));
        if is_back && let Some(app) = self.apps.get_mut(id) {
            app.lost_files = None;
        }
        is_back
    }
}
