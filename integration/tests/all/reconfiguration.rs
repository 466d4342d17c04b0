//! An agent restarts with more or fewer resources than before: `--reconfiguration_policy`.

use integration::task::{scalar, shell, task};
use integration::{Cluster, Options, eventually, needs};
use serde_json::{Value, json};

fn resources(cpus: u32, ports: &str) -> String {
    format!("cpus:{cpus};mem:2048;disk:1024;ports:[{ports}]")
}

/// Restarts the agent with other resources, which it must refuse. Returns its log.
fn restart_refused(cluster: &mut Cluster, resources: &str) -> String {
    cluster.kill_agent();
    cluster.options().resources = Some(resources.to_owned());
    cluster.launch_agent();
    let status = cluster.agent_process().wait();
    assert_eq!(status.code(), Some(1), "{}", cluster.agent_process().log());
    cluster.agent_process().log()
}

/// The only agent, as the master shows it.
fn agent_state(cluster: &Cluster) -> Value {
    let page = cluster.state("/slaves");
    let agents = page["slaves"].as_array().cloned().unwrap_or_default();
    assert_eq!(agents.len(), 1, "{page}");
    agents[0].clone()
}

#[test]
#[ignore = "needs root"]
fn added_resources_of_an_agent_are_offered() {
    needs!();
    let mut options = Options { resources: Some(resources(2, "31000-31009")), ..Options::default() };
    options.agent.push("--reconfiguration_policy=equal".to_owned());
    let mut cluster = Cluster::start_with(options);
    let id = cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("stays", offer, shell("exec sleep 1000")));
    scheduler.wait_for("stays", "TASK_RUNNING");

    let log = restart_refused(&mut cluster, &resources(6, "31000-31019"));
    assert!(log.contains("--reconfiguration_policy=additive"), "{log}");
    // From here on with the default policy.
    cluster.options().agent.retain(|flag| !flag.starts_with("--reconfiguration_policy"));
    let log = restart_refused(&mut cluster, &resources(1, "31000-31009"));
    assert!(log.contains("its resources shrank from"), "{log}");

    cluster.options().resources = Some(resources(6, "31000-31019"));
    cluster.start_agent();
    assert_eq!(cluster.agent_id(), id, "it keeps its id");
    let agent = agent_state(&cluster);
    assert_eq!(
        (&agent["resources"]["cpus"], &agent["resources"]["ports"]),
        (&json!(6.0), &json!("[31000-31019]"))
    );
    assert_eq!(agent["used_resources"]["cpus"], 0.1);
    // The new resources are offered while the old task keeps running.
    eventually("all that is free is offered", || {
        (agent_state(&cluster)["offered_resources"]["cpus"] == 5.9).then_some(())
    });
    scheduler.start(|offer| {
        let mut large = task("large", offer, shell("true"));
        large["resources"] = json!([scalar("cpus", 5.0), scalar("mem", 64.0)]);
        large
    });
    assert_eq!(scheduler.wait_for_end("large")["state"], "TASK_FINISHED");
    scheduler.kill("stays");
    assert_eq!(scheduler.wait_for_end("stays")["state"], "TASK_KILLED");
    assert_eq!(scheduler.count_ends("stays"), 1);
}
