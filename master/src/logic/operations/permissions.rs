//! Permissions for operations on reservations and volumes.

use model::Resource;
use security::access::{AccessPolicy, Action, Denied, Object, Subject};
use wire::v1::offer::Operation;
use wire::v1::offer::operation::Type;

use crate::logic::permissions::explained;

/// Error: an operation isn't allowed for one of its resources.
pub(super) struct OperationDenied {
    pub(super) denied: Denied,
    principal: String,
    /// The role or principal for which the ACL file was consulted.
    name: Option<String>,
    pub(super) resource: Resource,
}

impl OperationDenied {
    /// The message of the operation's status. Mesos: same message.
    pub(super) fn message(&self) -> String {
        let action = match self.denied.action {
            Action::ReserveResources => "RESERVE_RESOURCES",
            Action::UnreserveResources => "UNRESERVE_RESOURCES",
            Action::CreateVolume => "CREATE_VOLUME",
            Action::DestroyVolume => "DESTROY_VOLUME",
            _ => "RESIZE_VOLUME",
        };
        let value = self.name.as_ref().map(|name| format!("\"value\":{},", serde_json::json!(name)));
        let resource = wire::json::to_string(&self.resource.to_wire());
        let text = format!(
            "Principal '{}' no authorized to perform action {action} on object {{{}\"resource\":{resource}}}",
            self.principal,
            value.unwrap_or_default()
        );
        explained(text, &self.denied)
    }
}

/// Checks an operation with these resources. The source resources of a RESERVE come last.
pub(super) fn check(
    policy: &AccessPolicy,
    subject: &Subject,
    operation: &Operation,
    resources: &[Resource],
) -> Result<(), Box<OperationDenied>> {
    let require = |action, name: Option<&str>, role: &str, resource: &Resource| {
        let object = Object { name: name.map(str::to_owned), ..Object::role(role) };
        policy.require(subject, action, &object).map_err(|denied| {
            let principal = subject.acl_principal().unwrap_or("ANY").to_owned();
            Box::new(OperationDenied { denied, principal, name: object.name, resource: resource.clone() })
        })
    };

    let kind = operation.r#type();
    let source_count = match &operation.reserve {
        Some(reserve) if kind == Type::Reserve => reserve.source.len(),
        _ => 0,
    };
    let (targets, sources) = resources.split_at(resources.len().saturating_sub(source_count));

    for resource in targets {
        let role = resource.reserved_for();
        let (action, name) = match kind {
            Type::Reserve => (Action::ReserveResources, Some(role.as_str())),
            Type::Unreserve => {
                let last = resource.kind.reservations.last();
                (Action::UnreserveResources, last.and_then(|last| last.principal.as_deref()))
            }
            Type::Create => (Action::CreateVolume, Some(role.as_str())),
            Type::Destroy => {
                let persistence = resource.kind.disk.as_ref().and_then(|disk| disk.persistence.as_ref());
                (Action::DestroyVolume, persistence.and_then(|persistence| persistence.principal.as_deref()))
            }
            _ => (Action::ResizeVolume, Some(role.as_str())),
        };
        require(action, name, role.as_str(), resource)?;
    }

    // A RESERVE with a source removes the reservations that only the source has, and adds those of the target.
    for source in sources {
        for target in targets {
            let before = &source.kind.reservations;
            let after = &target.kind.reservations;
            let common = before.iter().zip(after).take_while(|(before, after)| before == after).count();
            for removed in &before[common..] {
                require(
                    Action::UnreserveResources,
                    removed.principal.as_deref(),
                    removed.role.as_str(),
                    source,
                )?;
            }
            for added in &after[common..] {
                require(Action::ReserveResources, Some(added.role.as_str()), added.role.as_str(), target)?;
            }
        }
    }
    Ok(())
}
