//! Servers name the cause of an error in a header, so that clients needn't read its message.

use integration::client::{Request, post};
use integration::{Chronos, Cluster, Marathon, OrFail, needs};
use serde_json::json;

const HEADER: &str = "tepui-error";

#[test]
#[ignore = "needs root"]
fn error_responses_have_codes() {
    needs!();
    let cluster = Cluster::start();
    let quota = json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [{"role": "a/b"}]}});
    let refused = post(cluster.master(), "/api/v1", &quota).expect(400);
    assert_eq!(refused.header(HEADER), Some("subrole_quota_disabled"));

    let marathon = Marathon::start(&cluster, &[]);
    let app = |volume: &str| {
        let volumes = json!([{"containerPath": volume, "mode": "RW", "persistent": {"size": 1}}]);
        json!({"id": "/db", "cmd": "true", "instances": 0, "container": {"type": "MESOS", "volumes": volumes}})
    };
    post(marathon.address(), "/v2/apps", &app("data")).expect(201);
    let plan = json!({"apps": [app("other")]});
    let refused = post(marathon.address(), "/v2/apps?dryRun=true&force=true", &plan).expect(422);
    assert_eq!(refused.header(HEADER), Some("volumes_changed"));

    let chronos = Chronos::start(&cluster, &[]);
    let refused = Request::new("DELETE", "/v1/scheduler/job/a").send(chronos.address()).or_fail("a response");
    assert_eq!(refused.expect(400).header(HEADER), Some("job_not_found"));
    let job = json!({"name": "a", "command": "true", "mem": "much"});
    let body = |path| post(chronos.address(), path, &job).expect(400).json();
    assert_eq!(body("/v1/scheduler/iso8601?dryRun=true")["details"][0]["path"], "mem");
    assert_eq!(body("/v1/scheduler/iso8601").get("details"), None);
}
