//! The names that apps and jobs have in their Compose file.

use std::collections::BTreeMap;

use model::stacks::StackRecord;
use stack::logic::planner::services::service_names;

use super::stack_details;
use crate::session::PageRequest;

#[derive(Default)]
pub struct ServiceNames(BTreeMap<String, String>);

impl ServiceNames {
    pub fn new(record: &StackRecord) -> ServiceNames {
        ServiceNames(service_names(&record.name, &record.origin))
    }

    /// None for an empty name, and if the stack's record can't be read.
    pub async fn read(request: &PageRequest, stack: &str) -> ServiceNames {
        if stack.is_empty() {
            return ServiceNames::default();
        }
        Box::pin(stack_details::record(request, stack))
            .await
            .as_ref()
            .map(ServiceNames::new)
            .unwrap_or_default()
    }

    /// The name of the service with this app id or job name, or else the id.
    pub fn of<'a>(&'a self, id: &'a str) -> &'a str {
        self.0.get(id).map_or(id, String::as_str)
    }
}
