//! Checks that a version has one image. Every tag has moved whenever it is resolved, and the registry is down at times.

use std::collections::BTreeMap;

use ::marathon::api::pins::lookups;
use ::marathon::logic::{Change, CheckEvent, Event, Launch, PathId, Spec, Version, View};
use model::image_pull::{ImageInfo, Resolution, unpinned};
use wire::v1;

use super::Simulation;
use super::images::{MISSPELT, image_of};
use crate::framework::simulation::Simulation as _;

/// Begins the digests that versions get from their first instance.
const LATE: &str = "late";

#[derive(Default)]
pub(super) struct Digests {
    builds: u64,
    /// The first `name:tag@digest` that was stored for each config.
    stored: BTreeMap<(PathId, Version), String>,
}

impl Digests {
    fn next_build(&mut self, prefix: &str) -> ImageInfo {
        self.builds += 1;
        ImageInfo { digest: format!("{prefix}:{}", self.builds), ..ImageInfo::default() }
    }
}

/// Removes the digests that the client can't foresee.
pub(super) fn clear_late(spec: &mut Spec) {
    spec.pins.images.values_mut().filter(|it| it.digest.starts_with(LATE)).for_each(|it| it.digest.clear());
}

impl Simulation {
    /// Resolves the tags of a change as Marathon's API does, at times with `--pull`.
    pub(super) fn resolve_tags(&mut self, change: &mut Change) {
        if !self.has_images {
            return;
        }
        let Some(process) = self.processes.get(&self.store.epoch) else { return };
        let view = process.state.view();
        for target in change.apps.values_mut().filter_map(|app| app.target.as_mut()) {
            target.spec.pins.open = target.spec.images().map(str::to_owned).collect();
        }
        let pull = self.percent(40);
        for lookup in lookups(&view, change, pull).expect("all apps have digests") {
            let name = &lookup.order.image.name;
            let resolution = if name == MISSPELT || self.percent(30) {
                Resolution { message: "down".to_owned(), is_outage: true, ..Resolution::default() }
            } else {
                Resolution { image: Some(self.digests.next_build("sha256")), ..Resolution::default() }
            };
            let choice = resolution.choose(name, lookup.current.clone());
            if choice.is_moved && !pull {
                self.fail(format!("{} follows its tag without --pull", lookup.order.app));
            }
            lookup.apply(choice, change).expect("an outage refuses no change");
        }
    }

    /// Answers the leader's questions about what instances run. Agents disagree, and only the first answer may count.
    pub(super) fn report_digests(&mut self, view: &View) {
        for order in view.missing_digests() {
            for _ in 0..self.below(3) {
                let image = self.digests.next_build(LATE);
                self.pulled.insert(image.pin(&order.image.name));
                let event = CheckEvent::Resolved(order.clone().into(), image.into());
                self.deliver(self.store.epoch, Event::Check(event));
            }
        }
    }

    pub(super) fn check_stored_digest(&mut self, app: &PathId, config: Version, spec: &Spec) {
        let Some(image) = image_of(spec) else { return };
        let key = (app.clone(), config);
        if let Some(first) = self.digests.stored.get(&key).filter(|first| **first != image).cloned() {
            self.fail(format!("the version {config} of {app} changes from {first} to {image}"));
        } else if image.contains('@') {
            self.digests.stored.insert(key, image);
        }
    }

    /// Checks the image in the task that the master has got.
    pub(super) fn check_launched_digest(&mut self, launch: &Launch, task: &v1::Task) {
        if !self.has_images {
            return;
        }
        let container = task.container.as_ref();
        let Some(image) = container.and_then(|it| it.mesos.as_ref()?.image.as_ref()?.docker.as_ref()) else {
            panic!("{task:?} has no image");
        };
        let name = &image.name;
        let stored = self.digests.stored.get(&(launch.id.app.clone(), launch.instance.config)).cloned();
        let is_right = match &stored {
            // A launch may be on its way while a late digest is stored.
            Some(stored) => stored == name || stored.contains(LATE) && unpinned(stored) == name,
            None => !name.contains('@'),
        };
        if !is_right {
            self.fail(format!("{:?} is launched with {name}, but its version has {stored:?}", launch.id));
        }
    }
}
