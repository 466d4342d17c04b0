//! Reads the ids of tasks and instances in requests to kill them.

use scheduling::json::{self, Field};
use serde_json::Value;

use crate::api::Refusal;
use crate::logic::InstanceId;

/// Reads `{"ids": ["prod_web.<uuid>"]}`.
pub(in crate::api) fn read_task_ids(body: &Value) -> Result<Vec<String>, Refusal> {
    let ids = json::validate(body, |body| body.get("ids").required("a list of task ids is needed").texts())?;
    Ok(ids.unwrap_or_default())
}

/// Reads `["prod_web.instance-<uuid>"]`.
pub(in crate::api) fn read_instance_ids(body: &Value) -> Result<Vec<InstanceId>, Refusal> {
    let read = |item: &Field<'_>| {
        let id = InstanceId::of_name(&item.text()?);
        if id.is_none() {
            item.refuse("must fully match regular expression '^(.+)\\.(instance-|marathon-)([^\\.]+)$'");
        }
        id
    };
    Ok(json::validate(body, |body| body.items().iter().filter_map(read).collect())?)
}
