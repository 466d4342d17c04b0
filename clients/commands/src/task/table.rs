//! Formats the table of `tepui ps`. Pure.

use std::collections::BTreeMap;

use api::published::PUBLISH_LABEL;
use client::{Agent, Task};
use command_line::print::TextTable;
use model::Timestamp;

use super::names::names;

/// Formats tasks, with `now` in seconds since 1970.
pub(super) fn table(tasks: &[&Task], agents: &[Agent], now: f64, is_wide: bool) -> TextTable {
    let hosts: BTreeMap<&str, &str> =
        agents.iter().map(|agent| (agent.id.as_str(), agent.hostname.as_str())).collect();
    let row = |task: &Task, name: String| {
        let agent = task.slave_id.as_str();
        let host = hosts.get(agent).copied().filter(|host| !host.is_empty()).unwrap_or(agent);
        let image = if task.image().is_empty() { "-" } else { task.image() };
        [name, task.state.clone(), age(task, now), host.to_owned(), ports(task), image.to_owned()]
    };
    if !is_wide {
        let mut table = TextTable::new(&["NAME", "STATE", "AGE", "HOST", "PORTS", "IMAGE"]);
        tasks.iter().zip(names(tasks)).for_each(|(task, name)| table.row(row(task, name)));
        return table;
    }
    let heading = ["NAME", "STATE", "AGE", "HOST", "PORTS", "IMAGE", "RESOURCES", "ID", "AGENT", "FRAMEWORK"];
    let mut table = TextTable::new(&heading);
    for (task, name) in tasks.iter().zip(names(tasks)) {
        let [name, state, age, host, ports, image] = row(task, name);
        let [id, agent, framework] = [&task.id, &task.slave_id, &task.framework_id].map(String::clone);
        let resources = task.resources.to_string();
        table.row([name, state, age, host, ports, image, resources, id, agent, framework]);
    }
    table
}

/// Time since the task began, such as `45s`, `90m`, `5h` or `3d`.
fn age(task: &Task, now: f64) -> String {
    let times = task.statuses.iter().filter_map(|status| status.timestamp);
    let Some(begin) = times.min_by(f64::total_cmp) else { return "-".to_owned() };
    model::time::short_duration(
        Timestamp::from_secs_f64(now).since(Timestamp::from_secs_f64(begin)).as_secs(),
    )
}

/// Published or host ports with the container ports that they lead to: `8000->80, 31001->53/udp`.
fn ports(task: &Task) -> String {
    let mut shown = Vec::new();
    for network in task.container.network_infos.iter().chain([&task.container.docker]) {
        for mapping in &network.port_mappings {
            let protocol = if mapping.protocol.eq_ignore_ascii_case("udp") { "/udp" } else { "" };
            shown.push(format!(
                "{}->{}{protocol}",
                outer_port(task, mapping.host_port),
                mapping.container_port
            ));
        }
    }
    if shown.is_empty() {
        shown = allocated_ports(task);
    }
    if shown.is_empty() { "-".to_owned() } else { shown.join(", ") }
}

/// The port under which a host port is published, or else the host port itself.
fn outer_port(task: &Task, host_port: u64) -> String {
    let ports = task.discovery.ports.ports.iter().filter(|port| port.number == host_port);
    let published = ports.flat_map(|port| &port.labels.labels).find(|label| label.key == PUBLISH_LABEL);
    published.map_or_else(|| host_port.to_string(), |label| label.value.clone())
}

/// The task's ranges of host ports. A range of one port is shown as a number.
fn allocated_ports(task: &Task) -> Vec<String> {
    let allocated = task.resources.ports();
    let ranges =
        allocated.trim_matches(['[', ']']).split(',').map(str::trim).filter(|range| !range.is_empty());
    let shorten = |range: &str| match range.split_once('-') {
        Some((begin, end)) if begin == end => begin.to_owned(),
        _ => range.to_owned(),
    };
    ranges.map(shorten).collect()
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn task_row_fits_on_one_line() {
        let task = |id: &str, name: &str, at: f64, rest: Value| {
            let mut task = json!({
                "id": id, "name": name, "state": "TASK_RUNNING", "slave_id": "S0", "framework_id": "F",
                "statuses": [{"state": "TASK_RUNNING", "timestamp": at + 3.0}, {"state": "TASK_STARTING", "timestamp": at}],
            });
            task.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
            view::<Task>(&task)
        };
        let mapping = json!({"host_port": 8000, "container_port": 80, "protocol": "tcp"});
        let docker = json!({"docker": {"image": "nginx"}, "network_infos": [{"port_mappings": [mapping]}]});
        let mesos = json!({"mesos": {"image": {"type": "DOCKER", "docker": {"name": "busybox"}}}});
        let tasks = [
            task("site-1", "site", 990.0, json!({"container": docker})),
            task("shop_web.2c2ab1f6-5d4e", "web.shop", 100.0, json!({"container": mesos})),
            task(
                "shop_web.2d2ab1f6-5d4f",
                "web.shop",
                100.0,
                json!({"resources": {"cpus": 0.5, "ports": "[31000-31000, 31002-31005]"}}),
            ),
        ];
        let agents: Vec<Agent> = view(&json!([{"id": "S0", "hostname": "a1"}]));
        let tasks: Vec<&Task> = tasks.iter().collect();
        let lines = |is_wide| -> Vec<String> {
            let text = table(&tasks, &agents, 1000.0, is_wide).text(usize::MAX);
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
        };
        assert_eq!(
            lines(false),
            [
                "NAME STATE AGE HOST PORTS IMAGE",
                "site TASK_RUNNING 10s a1 8000->80 nginx",
                "shop_web.2c2ab1f6 TASK_RUNNING 15m a1 - busybox",
                "shop_web.2d2ab1f6 TASK_RUNNING 15m a1 31000, 31002-31005 -",
            ]
        );
        assert!(
            lines(true)[3].ends_with("cpus:0.5 ports:[31000-31000, 31002-31005] shop_web.2d2ab1f6-5d4f S0 F")
        );
    }

    #[test]
    fn ages_are_shown_in_a_single_unit() {
        let of = |seconds: f64| age(&view(&json!({"statuses": [{"timestamp": 0.0}]})), seconds);
        assert_eq!(
            [of(0.4), of(119.0), of(120.0), of(7200.0), of(200_000.0)],
            ["0s", "119s", "2m", "2h", "2d"]
        );
        assert_eq!(age(&Task::default(), 1.0), "-");
    }
}
