//! Reads a job's `secrets`, which the original Chronos doesn't have.

use std::collections::BTreeSet;

use model::secrets::SecretPath;
use scheduling::json::Field;

use crate::logic::spec::{Container, JobSecret};

/// Reads the secrets of the job at `job_path`. Whether they exist is known only when a task starts.
pub(super) fn read(field: &Field<'_>, job_path: &str, container: Option<&Container>) -> Vec<JobSecret> {
    let mut targets = BTreeSet::new();
    let secret = |item: &Field<'_>| {
        let source =
            item.get("source").required("the path of the secret is required, such as /shop/db-password");
        let secret = JobSecret {
            source: source.text()?,
            variable: item.get("variable").filled_text(),
            file: item.get("file").filled_text(),
            file_mode: item.get("fileMode").file_mode(),
            pull_config: item.get("pullConfig").boolean().unwrap_or(false),
        };

        if let Err(why) = secret.source.parse::<SecretPath>().and_then(|path| path.check_use(job_path)) {
            source.refuse(&why.to_string());
        }

        let target_kinds = [secret.variable.is_some(), secret.file.is_some(), secret.pull_config];
        if target_kinds.into_iter().filter(|is_given| *is_given).count() != 1 {
            item.refuse("a secret must have exactly one of 'variable', 'file' and 'pullConfig'");
        } else if secret.variable.as_ref().is_some_and(|name| name.contains('=')) {
            item.refuse_at("/variable", "the name of a variable must not contain '='");
        } else if secret.pull_config && container.is_none_or(|container| container.image.is_empty()) {
            item.refuse_at("/pullConfig", "needs a container with an image");
        } else if secret.file_mode.is_some() && secret.file.is_none() {
            item.refuse_at("/fileMode", "only a file secret can have a fileMode");
        } else if !targets.insert((secret.variable.clone(), secret.file.clone())) {
            item.refuse("another secret has the same target");
        }
        Some(secret)
    };

    field.objects().iter().filter_map(secret).collect()
}
