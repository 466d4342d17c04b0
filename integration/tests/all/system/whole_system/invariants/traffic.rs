//! DNS, the VIPs on every host and the ingress lead to exactly the instances that serve.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use integration::client::Request;
use serde_json::Value;

use super::super::workloads::Identity;
use super::{App, Check, Observed, Run, compare, ensure};

/// Requests per instance in a sample of a load balancer.
const SAMPLES: usize = 8;
const DNS_API_PORT: u16 = 8123;

pub(super) fn check_writes(run: &Run, Observed { app, reachable, since, .. }: &Observed) -> Check {
    if !app.is_stateful() || reachable.is_empty() {
        return Ok(());
    }
    let is_writing = run.clients.acknowledged(*app).last().is_some_and(|line| line.began >= *since);
    ensure(is_writing, || "it acknowledges no lines".to_owned())
}

pub(super) fn check_load_balancers(run: &Run, Observed { app, reachable, .. }: &Observed) -> Check {
    let expected = Ok(reachable.iter().map(|instance| instance.identity.task.clone()).collect());
    let sample = |to: SocketAddr| -> Result<BTreeSet<String>, String> {
        let send = |_| Identity::fetch(&app.request("GET", "/"), to).map(|identity| identity.task);
        (0..SAMPLES * reachable.len()).map(send).collect()
    };
    for agent in run.expected.connected_agents() {
        let found = run.system.agents[agent].network.run(|| sample(app.vip()));
        compare(&format!("the VIP on {}", run.system.hostnames[agent]), &found, &expected)?;
    }
    compare("the ingress", &sample(run.system.ingress()), &expected)
}

pub(super) fn check_dns(run: &Run, Observed { app, reachable, .. }: &Observed) -> Check {
    if reachable.is_empty() {
        return Ok(());
    }
    let server = &run.system.server.network;
    let path = format!("/v1/services/_{}-shop._tcp.marathon.mesos", app.name());
    let reply = server.run(|| Request::new("GET", &path).send((Ipv4Addr::LOCALHOST, DNS_API_PORT).into()));
    let records = reply.map_err(|error| format!("{path}: {error}"))?.json();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let records = records.as_array().into_iter().flatten();
    let found = records.map(|record| format!("{}:{}", text(&record["ip"]), text(&record["port"])));
    let expected: BTreeSet<String> = reachable.iter().map(|instance| instance.address.to_string()).collect();
    compare("SRV records", &found.collect(), &expected)?;

    let dig =
        run.system.member.try_run(&format!("dig +short @{} {}.shop.marathon.mesos", server.ip, app.name()));
    let expected: BTreeSet<&str> = reachable.iter().map(|instance| instance.identity.ip.as_str()).collect();
    compare("A records", &dig.stdout.lines().collect(), &expected)
}

/// Each web instance reaches the database by its service name, through the team's overlay network.
pub(super) fn check_service_names(run: &Run, observed: &Observed) -> Check {
    let (App::Database, [database]) = (observed.app, &observed.reachable[..]) else { return Ok(()) };
    let web = run.observe(observed.since).into_iter().filter(|other| other.app == App::Web);
    web.flat_map(|web| web.reachable).try_for_each(|client| {
        let found = run
            .system
            .server
            .network
            .run(|| Identity::fetch(&App::Web.request("GET", "/via/db"), client.address))
            .map(|identity| identity.task);
        compare(
            &format!("`db` on {}", run.system.hostnames[client.agent]),
            &found,
            &Ok(database.identity.task.clone()),
        )
    })
}
