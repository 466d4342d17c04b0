//! Refuses the return to an earlier version whose image or files are gone.
//!
//! Clients also roll back by sending the earlier definition, so the check covers each change that takes up an image or a
//! secret of an earlier version. What the master or the registry doesn't answer counts as present: an outage must not
//! prevent a rollback.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::cluster_images::{HOST, Repository, split};
use model::secrets::SecretPath;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::Refusal;
use super::server::Api;
use super::stack_plan::Planned;
use crate::logic::{Change, Spec, View};

/// For all lookups of a change. Clients give up after 10 s.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The image registry of the servers.
pub trait ImageRegistry: Debug + Send + Sync {
    /// Whether the image with this tag or digest is known to be missing.
    fn lacks<'a>(&'a self, repository: &'a Repository, target: &'a str) -> BoxFuture<'a, bool>;
}

/// Something on the servers that a definition needs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// With its tag or digest.
    Image(Repository, String),
    Secret(SecretPath),
}

/// The images in the servers' registry, and the secrets, that a definition needs.
fn parts(spec: &Spec) -> BTreeSet<Part> {
    let images = spec.images().filter_map(|name| {
        let (launched, _) = spec.launched_image(name, false);
        let (repository, target) = split(&launched)?;
        Some(Part::Image(repository.parse().ok()?, target.to_owned()))
    });
    let secrets = spec.tasks().flat_map(|container| spec.secret_uses(container));
    images.chain(secrets.filter_map(|secret| secret.source.parse().ok().map(Part::Secret))).collect()
}

/// Whether the master's `/secrets` shows that an app can't get a secret.
fn lacks_secret(list: &Value, path: &SecretPath, app: &str) -> bool {
    let Some(listed) = list["secrets"].as_array() else { return false };
    let has = |path: &SecretPath| listed.iter().any(|secret| secret["path"] == path.as_str());
    list["partial"] != true && !has(path) && !path.in_top_level_of(app).is_some_and(|path| has(&path))
}

impl Api {
    /// Refuses a change that returns to an image or a secret of an earlier version that no longer exists. Those that are
    /// `planned` count as present.
    pub(super) async fn check_earlier_versions(
        &self,
        view: &View,
        change: &Change,
        planned: &Planned,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + TIMEOUT;
        let mut secrets: Option<Value> = None;
        for (id, app) in &change.apps {
            let (Some(target), Some((state, goal))) = (&app.target, view.run_spec(id)) else { continue };
            let current = parts(&goal.spec);
            let mut added = parts(&target.spec);
            added.retain(|part| !current.contains(part));
            if added.is_empty() {
                continue;
            }

            let earlier: BTreeSet<Part> = state.specs.values().flat_map(|spec| parts(spec)).collect();
            for part in added.intersection(&earlier) {
                let lost = match (part, &self.config.image_registry) {
                    (Part::Image(repository, target), Some(registry)) if !planned.has_images => {
                        let lacks = timeout_at(deadline, registry.lacks(repository, target)).await;
                        let separator = if target.contains(':') { '@' } else { ':' };
                        (lacks == Ok(true)).then(|| {
                            format!(
                                "image {HOST}/{repository}{separator}{target} is not on the servers: either it was pruned \
                                 or deleted, or a restore has not brought back its layers"
                            )
                        })
                    }
                    (Part::Secret(path), _) if !planned.secrets.contains(&path.to_string()) => {
                        if secrets.is_none() {
                            secrets = Some(self.fetch_from_master("/secrets").await.unwrap_or_default());
                        }
                        let lacks =
                            secrets.as_ref().is_some_and(|list| lacks_secret(list, path, id.as_str()));
                        lacks.then(|| format!("file or secret {path} was pruned or deleted"))
                    }
                    _ => None,
                };

                if let Some(lost) = lost {
                    let why = format!(
                        "{id} can't return to an earlier version, whose {lost}; nothing was changed. Deploy that \
                         version's sources again with `tepui apply`"
                    );
                    return Err(Refusal::rule("/", why).about(id));
                }
            }
        }
        Ok(())
    }
}
