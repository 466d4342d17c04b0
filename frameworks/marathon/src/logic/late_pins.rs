//! Gives a version the digest of a running instance: if its tag couldn't be resolved at first, and after a restore.

use std::collections::BTreeMap;

use api::PathId;
use model::image_pull::{ImageInfo, digest_for};
use scheduling::TaskFacts;

use super::pulls::PullOrder;
use super::spec::{SharedSpec, Spec};
use super::state::{ConfigId, State, View, instances_of};
use super::{Effect, RecordChange};

impl View {
    /// The tags without a digest, each with agents that run it.
    pub fn missing_digests(&self) -> Vec<PullOrder> {
        let mut orders = Vec::new();
        for (id, app) in self.apps.iter() {
            let Some(goal) = &app.record.active else { continue };
            if !goal.spec.images().any(|name| goal.spec.lacks_digest(name)) {
                continue;
            }
            let started = self
                .instances_of(id)
                .filter(|(_, instance)| instance.record.config == goal.config && instance.has_started());
            let Some((_, first)) = started.min_by_key(|(_, instance)| instance.record.launched) else {
                continue;
            };
            for image in
                goal.spec.wanted_images().into_iter().filter(|image| goal.spec.lacks_digest(&image.name))
            {
                let agents = vec![first.record.agent.id.clone()];
                orders.push(PullOrder { app: id.clone(), config: goal.config, image, agents });
            }
        }
        orders
    }

    /// The digests of an app's definition and of those of its instances, by config and image name.
    pub fn digests(&self, id: &PathId) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut specs: BTreeMap<_, _> =
            self.instances_of(id).map(|(_, instance)| (instance.record.config, &instance.spec)).collect();
        specs.extend(self.run_spec(id).map(|(_, goal)| (goal.config, &goal.spec)));
        let by_config = specs.into_iter().map(|(config, spec)| (config.to_string(), spec.digests()));
        by_config.filter(|(_, digests)| !digests.is_empty()).collect()
    }
}

impl State {
    /// Stores the image that an agent has reported for a tag, unless the definition has got a digest meanwhile.
    pub(super) fn on_resolved(&mut self, order: &PullOrder, image: ImageInfo, out: &mut Vec<Effect>) {
        let PullOrder { app: id, config, image: requested, .. } = order;
        let spec = self.apps.get(id).and_then(|app| app.specs.get(config));

        // An agent that reads its images from a directory never reports a digest, so its answer repeats.
        if let Some(spec) = spec
            && spec.lacks_digest(&requested.name)
            && spec.pins.images.get(&requested.name) != Some(&image)
        {
            self.edit_in_place(id, *config, out, |spec| spec.set_image(requested.name.clone(), image));
        }
    }

    /// Gives a restored app the digests of its newest instance, so that no restart downgrades it on its data.
    pub(super) fn follow_survivor(&mut self, id: &PathId, facts: &TaskFacts, out: &mut Vec<Effect>) {
        if !self.is_as_restored(id) {
            return;
        }
        let Some(goal) = self.desired(id).cloned() else { return };
        let has_newer_survivor = instances_of(&self.instances, id).any(|(_, instance)| {
            instance.record.adopted && Some(instance.record.launched.time()) > facts.since
        });
        if has_newer_survivor {
            return;
        }
        for name in goal.spec.images() {
            let old = goal.spec.pins.images.get(name).cloned().unwrap_or_default();
            let running = facts.images.iter().find_map(|image| digest_for(name, image));
            if let Some(digest) = running.filter(|digest| *digest != old.digest) {
                // Without a platform, the next `apply` looks up what the image declares.
                let image = ImageInfo { digest: digest.to_owned(), platform: String::new(), ..old };
                self.edit_in_place(id, goal.config, out, |spec| spec.set_image(name.to_owned(), image));
            }
        }
    }

    /// Changes a definition without replacing its instances.
    pub(super) fn edit_in_place(
        &mut self,
        id: &PathId,
        config: ConfigId,
        out: &mut Vec<Effect>,
        edit: impl FnOnce(&mut Spec),
    ) {
        let Some(app) = self.apps.get_mut(id) else { return };
        let Some(old) = app.specs.get(&config).cloned() else { return };
        let mut spec = Spec::clone(&old);
        edit(&mut spec);
        let spec = SharedSpec::new(spec);
        app.specs.insert(config, spec.clone());

        for goal in app.record.goals_mut() {
            if goal.config == config {
                goal.spec = spec.clone();
            }
        }

        let affected = instances_of(&self.instances, id)
            .filter(|(_, instance)| instance.record.config == config && instance.spec == old);
        for instance in affected.map(|(instance, _)| instance.clone()).collect::<Vec<_>>() {
            if let Some(instance) = self.instances.get_mut(&instance) {
                instance.spec = spec.clone();
            }
        }

        out.push(Effect::Store(RecordChange::Spec(id.clone(), config, Some(spec))));
        self.pulls.apps.remove(id);
        self.set_pending(id, None);
        self.dirty.insert(id.clone());
    }
}
