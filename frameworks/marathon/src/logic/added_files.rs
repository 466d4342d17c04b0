//! Gives a Compose service a definition with other project files, and keeps its instances.
//!
//! The client has copied the files into their volume. The definition needs them for the launches that follow.

use std::collections::BTreeSet;

use api::PathId;
use model::project_files::{COPIED_LABEL, OWNERS_LABEL, SOURCE_PREFIX};

use super::event::{AppChange, Change, Target};
use super::spec::Spec;
use super::state::{Goal, Phase, State, View};
use super::{Accepted, Effect, RequestError};

impl Spec {
    /// The definition without its secret files, and without the images that are copied into volumes.
    fn without_files(&self) -> Spec {
        let mut spec = self.clone();
        spec.labels.retain(|key, _| ![COPIED_LABEL, OWNERS_LABEL].contains(&key.as_str()));
        let Some(container) = &mut spec.container else { return spec };

        let files = container.volumes.extract_if(.., |volume| {
            volume.secret.is_some()
                || (volume.image.is_some() && volume.container_path.starts_with(SOURCE_PREFIX))
        });
        for file in files {
            spec.secrets.retain(|name, _| Some(name) != file.secret.as_ref());
            spec.pins.images.retain(|name, _| Some(name) != file.image.as_ref());
        }
        spec
    }
}

impl Goal {
    fn differs_only_in_files(&self, new: &Spec) -> bool {
        self.spec.is_compose_service() && self.spec.without_files() == new.without_files()
    }
}

impl View {
    /// Whether an app has instances that all run its definition, and could stay when it gets the `new` goal.
    pub fn can_keep_instances(&self, id: &PathId, new: &Goal) -> bool {
        let Some((app, old)) = self.run_spec(id) else { return false };
        let instances: Vec<_> = self.counted_instances(id).map(|(_, instance)| instance).collect();
        let all_run = instances.iter().all(|instance| {
            instance.record.config == old.config
                && instance.phase == Phase::Running
                && !instance.record.is_stopping()
        });

        // A replica that has finished runs again with the new files.
        old.config != new.config
            && old.count == new.count
            && !instances.is_empty()
            && all_run
            && app.record.exits.finished() == 0
            && old.differs_only_in_files(&new.spec)
    }
}

impl State {
    /// Edits the definitions of all apps in a change, or of none. There is no deployment and no new version.
    pub(super) fn change_files(
        &mut self,
        change: Change,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        let mut edits = Vec::new();
        for (id, AppChange { seen, target }) in change.apps {
            let current = self.desired(&id).filter(|goal| Some(goal.version) == seen).cloned();
            let Some((current, Target { mut spec, count, .. })) = current.zip(target) else {
                return Err(RequestError::Changed(id));
            };

            self.assign_role(&id, &mut spec, Some(&current.spec), &change.groups)?;
            self.assign_service_ports(&mut spec, Some(&current.spec), &mut BTreeSet::new())?;
            if count != current.count || !current.differs_only_in_files(&spec) {
                return Err(RequestError::Changed(id));
            }
            edits.push((id, current.config, spec));
        }

        for (id, config, new) in edits {
            self.edit_in_place(&id, config, out, |spec| *spec = new);
        }
        Ok(Accepted { deployment: None, version: self.last_version })
    }
}
