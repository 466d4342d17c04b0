//! `--pull_secret` of `apply` and `diff`: gives the secret to all images of a stack that have none.

use std::collections::BTreeMap;

use api::definition::{Definition, Field, JobSecret, Json, SecretName, SecretSource};
use compose::Location;
use compose::stack::{Reference, Stack};
use model::secrets::SecretPath;

/// The key of the secret in an app's or pod's `secrets`.
const NAME: &str = "stack-pull-secret";

/// Makes `secret` the pull secret of each image that has none, and lists it among the stack's external secrets.
pub fn add(stack: &mut Stack, secret: &SecretPath) {
    stack.external_secrets.push(Reference { path: secret.to_string(), location: Location::default() });
    for object in &mut stack.objects {
        match &mut object.definition {
            Definition::App(app) => {
                if app.docker_mut().is_some_and(|docker| refer(&mut docker.pull_config)) {
                    declare(&mut app.secrets, secret);
                }
            }
            Definition::Pod(pod) => {
                let images = pod
                    .containers
                    .get_mut()
                    .into_iter()
                    .flatten()
                    .filter_map(|container| container.image.get_mut());
                let mut is_used = false;
                for image in images {
                    is_used |= refer(&mut image.pull_config);
                }
                if is_used {
                    declare(&mut pod.secrets, secret);
                }
            }
            Definition::Job(job) => {
                let has_pull_secret =
                    job.secrets.items().iter().any(|secret| secret.pull_config.get() == Some(&true));
                if !job.image().is_empty() && !has_pull_secret && is_editable(&job.secrets) {
                    let source = secret.as_str().into();
                    job.secrets.edit().push(JobSecret {
                        source,
                        pull_config: true.into(),
                        ..JobSecret::default()
                    });
                }
            }
            Definition::Network(_) => {}
        }
    }
}

/// The path of the pull secret of an app or a job.
pub fn find(definition: &Definition) -> Option<&String> {
    if let Some(job) = definition.job() {
        let secret = job.secrets.items().iter().find(|secret| secret.pull_config.get() == Some(&true))?;
        return secret.source.get();
    }
    let name = definition.container()?.docker.get()?.pull_config.get()?.secret.get()?;
    definition.app()?.secrets.get()?.get(name)?.source.get()
}

/// Sets the secret of an image that has none. Returns whether it did.
fn refer(config: &mut Field<SecretName>) -> bool {
    let is_missing = !config.is_set();
    if is_missing {
        *config = SecretName::new(NAME).into();
    }
    is_missing
}

/// Adds the pull secret to an app's or pod's `secrets`, under `NAME`.
fn declare(secrets: &mut Field<BTreeMap<String, SecretSource>>, secret: &SecretPath) {
    if is_editable(secrets) {
        secrets.edit().insert(NAME.to_owned(), SecretSource::new(secret.as_str()));
    }
}

/// Whether a field is missing or has the right type. Any other is left alone, so that the scheduler reports it.
fn is_editable<T: Json + Clone>(field: &Field<T>) -> bool {
    field.get().is_some() || !field.is_set()
}
