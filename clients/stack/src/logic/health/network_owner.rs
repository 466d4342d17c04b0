//! Ends the wait for a service whose `network_mode` names one that won't run.

use api::labels::STACK_FORMAT_LABEL;
use client::App;
use client::stack_apps::refuse_start;
use client::text::visible;

/// The error for a service whose network owner is missing from its stack's `apps`, or is scaled to 0. Its tasks would
/// end as `TASK_DROPPED`, which a deploy doesn't count as failures, so the wait would never end.
pub fn describe_absent(service: &App, apps: &[App]) -> Option<String> {
    if service.instances == 0 || !service.labels.contains_key(STACK_FORMAT_LABEL) {
        return None;
    }

    describe_absent_owner(&service.container.network_owner()?.app, apps)
}

/// The same for any service in the network of the app `id`.
pub fn describe_absent_owner(id: &str, apps: &[App]) -> Option<String> {
    // The deploy that has stopped an owner for a migration also starts it again.
    let will_run = |app: &App| app.instances > 0 || refuse_start(app).is_some();
    if apps.iter().any(|app| app.id == id && will_run(app)) {
        return None;
    }
    Some(format!("it uses the network of {}, which doesn't run; start that first", visible(id)))
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    fn guest(instances: u64) -> App {
        let docker = json!({"parameters": [{"key": "network-of", "value": "/shop/vpn"}]});
        view(
            &json!({"instances": instances, "labels": {STACK_FORMAT_LABEL: "2"}, "container": {"docker": docker}}),
        )
    }

    fn owner(instances: u64) -> App {
        view(&json!({"id": "/shop/vpn", "instances": instances}))
    }

    #[test]
    fn a_guest_fails_only_without_an_owner_that_will_run() {
        let why = "it uses the network of /shop/vpn, which doesn't run; start that first";

        assert_eq!(describe_absent(&guest(1), &[]).as_deref(), Some(why));
        assert_eq!(describe_absent(&guest(1), &[owner(0)]).as_deref(), Some(why));
        assert_eq!(describe_absent(&guest(1), &[owner(1)]), None);
        assert_eq!(describe_absent(&guest(0), &[owner(0)]), None);
    }
}
