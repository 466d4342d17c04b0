//! Resolves the image names of a change before it is submitted, so that each version is stored with its digests.

use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use model::image_pull::{ImageChoice, Resolution};
use model::services::STACK_LABEL;
use tokio::time::{Instant, timeout_at};

use super::Refusal;
use super::pins::{Lookup, lookups, volume_warning};
use super::server::ApiRequest;
use crate::logic::{AppChange, Change, InstanceId, PathId, Spec, Target, View};
use crate::service::digests::resolve;

const MAX_PARALLEL: usize = 32;
/// For all names of a change. Marathon's clients give up after 10 s.
const TIMEOUT: Duration = Duration::from_millis(8500);

impl ApiRequest {
    pub(super) fn image_warnings(&self) -> MutexGuard<'_, BTreeSet<(PathId, String)>> {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The image warnings of one app, for the body of a dry run.
    pub(super) fn image_warnings_of(&self, id: &PathId) -> Vec<String> {
        self.image_warnings().iter().filter(|(app, _)| app == id).map(|(_, text)| text.clone()).collect()
    }

    /// Resolves the `lookups`, pins the chosen images in `change`, and adds warnings to the request.
    pub(super) async fn pin_images(
        &self,
        view: &View,
        lookups: &[Lookup],
        change: &mut Change,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + TIMEOUT;
        for batch in lookups.chunks(MAX_PARALLEL) {
            let choices: Vec<_> = batch.iter().map(|lookup| self.choose(lookup, deadline)).collect();
            for (lookup, choice) in batch.iter().zip(join_all(choices).await) {
                self.image_warnings()
                    .extend(choice.warning.clone().map(|text| (lookup.order.app.clone(), text)));
                let failure = choice.warning.clone();
                lookup.apply(choice, change)?;

                // The change would succeed with the image that the user wants to replace.
                if let Some(why) = failure
                    && lookup.order.image.force
                    && self.parameters.is_set("pull", false)
                {
                    let (id, name) = (&lookup.order.app, &lookup.order.image.name);
                    return Err(Refusal::new(
                        422,
                        format!("{id}: failed to pull {name}; without --pull: {why}"),
                    )
                    .about(id));
                }
            }
        }
        for (id, app) in &change.apps {
            let warning = app.target.as_ref().and_then(|target| volume_warning(view, id, &target.spec));
            self.image_warnings().extend(warning.map(|text| (id.clone(), text)));
        }
        Ok(())
    }

    /// Chooses the image for one name. If the current image is unknown, the running instances' agents are asked first.
    async fn choose(&self, lookup: &Lookup, deadline: Instant) -> ImageChoice {
        let (order, mut current) = (&lookup.order, lookup.current.clone());
        let resolving = async {
            if current.is_none() && lookup.is_running {
                current = resolve(&self.master, order, true).await.image;
                if !order.image.force {
                    return Resolution::default();
                }
            }
            resolve(&self.master, order, false).await
        };
        let timed_out = |_| Resolution {
            image: None,
            message: "no response in time".to_owned(),
            is_outage: true,
            is_timeout: true,
            is_unauthorized: false,
        };
        let resolution = timeout_at(deadline, resolving).await.unwrap_or_else(timed_out);

        let name = &order.image.name;
        // Neither an image nor an error: the name wasn't looked up, or the cluster can't resolve names.
        let is_unsupported = resolution.image.is_none() && resolution.message.is_empty();
        let is_current_unknown = current.is_none();
        let mut choice = resolution.choose(name, current);
        if let Some(warning) = &mut choice.warning
            && choice.is_refused
            && order.image.may_fetch_credentials
        {
            warning.push_str("; credentials among the fetched files apply only when a task starts");
        }

        // The running image is unknown, so an explicit pull assumes that the tag has moved.
        choice.is_moved |=
            lookup.is_pull && order.image.force && is_current_unknown && choice.image.is_some();
        if is_unsupported && order.image.force && (lookup.is_pull || !is_current_unknown) {
            choice.warning =
                Some(format!("{name} may be outdated: the master couldn't have its tag resolved"));
        }
        choice
    }

    /// Resolves the tags of the killed instances' apps again, and deploys those whose images have changed. Stacks are left alone.
    /// Marathon: with `forcePullImage`, users deploy by pushing an image and killing a task. The kill goes ahead if this fails.
    pub(super) async fn follow_moved_tags(&self, killed: &[InstanceId]) -> Result<(), Refusal> {
        let view = self.view();
        let mut change = Change::default();
        for id in killed.iter().map(|instance| &instance.app).collect::<BTreeSet<_>>() {
            let Some((_, goal)) = view.run_spec(id) else { continue };
            if !goal.spec.labels.contains_key(STACK_LABEL) {
                let mut spec = Spec::clone(&goal.spec);
                spec.pins.open = spec.digests().into_keys().collect();
                let target = Some(Target { spec, count: goal.count, restart: false });
                change.apps.insert(id.clone(), AppChange { seen: Some(goal.version), target });
            }
        }
        let lookups = lookups(&view, &mut change, false)?;
        self.pin_images(&view, &lookups, &mut change).await?;
        change.apps.retain(|id, app| {
            view.run_spec(id)
                .zip(app.target.as_ref())
                .is_some_and(|((_, goal), new)| goal.spec.pins != new.spec.pins)
        });
        if !change.apps.is_empty() {
            self.submit_change(true, change, 0).await?;
        }
        Ok(())
    }
}
