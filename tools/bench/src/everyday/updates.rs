//! Updates, restarts and rollbacks of a site with several replicas. On tepui, a client sends requests meanwhile.

use std::time::Duration;

use anyhow::Result;

use super::{Project, medians, report, with_tools};
use crate::cluster::{run_command, timed, wait_until};
use crate::compose_tools::{ComposeTools, TOOLS, Tool};
use crate::failed_requests::{Requests, fetch_page, send_during};
use crate::figures::Figures;

/// The version `broken` answers each request with 500.
const SITE: &str = r##"mem_limit: 32m, environment: [EDIT],
  command: [/bin/sh, -c, 'mkdir -p /www/cgi-bin; cd /www;
    if [ $$EDIT = broken ]; then printf "#!/bin/sh\necho Status: 500 Broken\necho\n" >cgi-bin/index.cgi;
    /bin/busybox chmod +x cgi-bin/index.cgi; else echo $$EDIT >index.html; fi; exec /bin/busybox httpd -f -p 8080'],
  labels: {traefik.http.routers.web.rule: 'Host(`web.example`)', traefik.http.services.web.loadbalancer.server.port: 8080}"##;
const UP: &str = "up -d --wait";

pub fn run(figures: &mut Figures) -> Result<()> {
    with_tools(figures, compare)
}

fn compare(figures: &mut Figures, tools: &ComposeTools) -> Result<()> {
    let mut requests = Requests::default();
    for (name, deploy, what, seconds) in [
        ("three", "replicas: 3", "start-first update of 3 replicas", 16),
        ("ten", "replicas: 10", "start-first update of 10 replicas", 31),
        // One trial, three drains, and a second.
        (
            "stopping",
            "replicas: 3, update_config: {order: stop-first}",
            "stop-first update of 3 replicas",
            26,
        ),
    ] {
        let project = Project::create(tools, name, &format!("{SITE}, deploy: {{{deploy}}}"))?;
        for tool in TOOLS {
            run_command(project.command(tool, UP).env("EDIT", "1"))?;
        }

        let mut time = |words: &str| {
            medians(1, |tool, _| {
                let mut command = project.command(tool, words);
                command.env("EDIT", "2");
                match tool {
                    Tool::Tepui => send_during(|| timed(&mut command), tools.ingress, &mut requests),
                    Tool::Docker => timed(&mut command),
                }
            })
        };
        report(figures, what, time(UP)?, Duration::from_secs(seconds));

        if name == "three" {
            report(figures, "restart of 3 replicas", time("restart")?, Duration::from_secs(26));
            report(
                figures,
                "rollback of 3 failing replicas",
                time_rollback(&project)?,
                Duration::from_secs(6),
            );
        }
        project.run_on_both("down")?;
    }

    figures.size("failed requests in these updates and restarts", f64::from(requests.failed), "", 0.0);
    Ok(())
}

/// Docker Compose has no rollback, so it deploys the earlier version.
fn time_rollback(project: &Project<'_>) -> Result<[Duration; 2]> {
    let tools = project.tools;
    medians(1, |tool, _| {
        // `up` may report the errors.
        project.command(tool, UP).env("EDIT", "broken").output()?;
        if tool == Tool::Docker {
            return timed(project.command(tool, UP).env("EDIT", "2"));
        }

        wait_until("the verdict on the requests", || {
            (0..20).for_each(|_| drop(fetch_page(tools.ingress)));
            let status = tools.tepui("status").output();
            status.is_ok_and(|status| String::from_utf8_lossy(&status.stdout).contains("5xx"))
        })?;
        // Its clients go on, and their first requests fail.
        let rollback = || timed(tools.tepui("rollback").current_dir(&project.dir));
        send_during(rollback, tools.ingress, &mut Requests::default())
    })
}
