//! An ordinary restore beside a running cluster makes a second writer in the target, which is neither guessed nor overlooked.

use std::slice;

use integration::{FreshHost, OrFail};

use super::cluster::Cluster;

const SHARED: &str = "backup_target_shared";

/// Waits until `tepui restore` refuses to choose, and offers a line with this text. Returns that line's flag.
#[track_caller]
fn wait_for_choice(cluster: &Cluster, text: &str) -> String {
    let find = |message: &str| {
        let choice =
            message.lines().map(str::trim).find(|line| line.starts_with("--line=") && line.contains(text))?;
        choice.split(' ').next().map(str::to_owned)
    };
    let dry_run = format!("{} --dry_run", cluster.restore_command(&cluster.target_url(), "s3.env"));
    let refusal =
        cluster.site.wait_for(&dry_run, |output| output.code == 1 && find(&output.stderr).is_some());
    find(&refusal.stderr).or_fail(text)
}

/// Restores a cluster that was itself restored, on a host that reaches only the target, and waits until that has saved
/// its state.
pub fn start(cluster: &Cluster, mut host: FreshHost) -> FreshHost {
    let line_flag = wait_for_choice(cluster, &format!("on {}, restored", cluster.server.network.ip));
    // The line from before the loss is not reported as a second writer.
    let status = cluster.site.user.try_run("tepui status --json").stdout;
    assert!(status.contains("problems") && !status.contains(SHARED), "{status}");

    let hosts = cluster.agents.iter().flatten().chain([&cluster.server]);
    let production = Vec::from_iter(hosts.map(|member| member.network.clone()));
    cluster.site.network.partition(slice::from_ref(&host.network), &production);
    host.run(&format!("{} {line_flag}", cluster.restore_command(&cluster.target_url(), "s3.env")));
    host.start("exec tepui server");
    wait_for_choice(cluster, &format!("on {}, restored", host.network.ip));
    host
}

/// The cluster looks for other writers by itself, soon after it has backed up a volume.
pub fn wait_for_report(cluster: &Cluster, writer: &FreshHost) {
    let causes = format!(".problems[] | select(.kind == \"{SHARED}\") | .cause");
    let report = cluster
        .site
        .wait_for(&format!("tepui status --json | jq -r '{causes}'"), |output| !output.stdout.is_empty());
    let place = format!("another cluster on {} ", writer.network.ip);
    assert!(report.stdout.lines().all(|cause| cause.starts_with(&place)), "{report:?}");
}
