//! Reads the secrets of an app or a pod, and the names that refer to them.

use std::collections::BTreeMap;

use model::secrets::SecretPath;
use scheduling::json::{Field, shortened};

use crate::logic::PathId;
use crate::logic::spec::{SecretName, SecretSource};

/// Reads `secrets` of the app or pod `id`, and checks that the definition refers to no others. Whether the secrets exist
/// is known only when a task starts.
pub(super) fn read(definition: &Field<'_>, id: &PathId) -> BTreeMap<String, SecretSource> {
    let mut secrets = BTreeMap::new();
    for (name, entry) in definition.get("secrets").entries() {
        let field = entry.get("source");
        if entry.expect_object() && !field.is_given() {
            field.missing("the path of the secret is required, such as /shop/db-password");
        }
        let source = field.text();
        let checked = source.as_ref().map(|source| source.parse::<SecretPath>()?.check_use(id.as_str()));
        if let Some(Err(why)) = checked {
            field.refuse(&why.to_string());
        }
        secrets.insert(name, SecretSource { source: source.unwrap_or_default() });
    }
    for reference in users(definition) {
        if let Some(name) = reference.get("secret").text().filter(|name| !secrets.contains_key(name)) {
            reference.refuse_because(
                "references an undefined secret",
                &format!("'secrets' has no '{}'", shortened(&name)),
            );
        }
    }
    secrets
}

/// The fields of an app or a pod that can refer to a secret.
fn users<'a>(definition: &Field<'a>) -> Vec<Field<'a>> {
    let values = |field: Field<'a>| field.entries().into_iter().map(|(_, value)| value);
    let containers = definition.get("containers");
    // Only a pod has `containers`, so this is an app.
    if !containers.is_list() {
        let container = definition.get("container");
        let variables = values(definition.get("env"));
        return variables
            .chain(container.get("volumes").items())
            .chain([container.get("docker").get("pullConfig")])
            .collect();
    }
    let mut fields: Vec<_> =
        values(definition.get("environment")).chain(definition.get("volumes").items()).collect();
    for container in containers.items() {
        fields.extend(values(container.get("environment")).chain([container.get("image").get("pullConfig")]));
    }
    fields
}

/// Reads `{"secret": NAME}`, if the field is given.
pub(super) fn name(field: &Field<'_>) -> Option<SecretName> {
    let field = field.object()?;
    let secret = field.get("secret").required("the name of an entry of 'secrets' is needed");
    Some(SecretName { secret: secret.filled_text()? })
}
