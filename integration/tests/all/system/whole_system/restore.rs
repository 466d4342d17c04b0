//! The loss of the server, and the restore of a backup from the start of the run or from after the last restore.

use std::collections::BTreeSet;
use std::time::Instant;

use integration::{OrFail, eventually};
use model::problems::Problem;

use super::Run;
use super::clients::Route;
use super::cluster::{WORKERS, kill_service};
use super::workloads::{App, scan};

impl Run {
    pub fn back_up(&mut self) {
        self.system.site.back_up();
        self.expected.saved_instances = self.expected.instances;
    }

    /// All instances keep running and serving. The remedies of `tepui status` then resolve everything that it lists.
    pub fn restore_old_backup(&mut self) {
        let newer = format!("newer{}", self.expected.kept_files.len());
        self.create_app(&newer, "touch");
        self.expected.kept_files.push(newer.clone());
        App::STATEFUL.into_iter().for_each(|app| self.restart(app));
        if self.expected.instances < self.expected.saved_instances {
            // Otherwise the restored app would add instances of its old version.
            self.scale(self.expected.saved_instances);
        }
        self.converge();

        let tasks = self.running_tasks();
        let start = Instant::now();
        kill_service(&self.system.server);
        self.system.server = self.system.site.restore();
        if self.system.is_encrypted {
            self.system.server.start_wireguard();
        }
        self.system.start_server();
        self.remove_former_agents();
        self.wait_for_current_addresses();
        self.expected.is_restored = true;
        self.converge();
        assert_eq!(self.running_tasks(), tasks);
        assert_eq!(self.clients.failures_since(start, &App::ALL, &[Route::Vip]), [""; 0]);

        let problems = self.system.problems().or_fail("the problems");
        let is_unknown = |problem: &Problem| {
            problem.kind.as_str() == "unknown_tasks" && problem.subject.name.ends_with(&newer)
        };
        assert!(problems.iter().any(is_unknown), "{problems:#?}");
        self.follow_remedies("agent_down", "tepui agents remove", "");
        // Until then an agent that the backup lacks may bring a missing volume.
        eventually("the leader expects no further agents", || {
            let problems = self.system.problems().ok()?;
            problems.iter().all(|problem| !problem.cause.contains("still reconnecting")).then_some(())
        });
        self.follow_remedies("volume_missing", "tepui volume forget", "");
        self.follow_remedies("restored_tokens", "tepui token keep", "");
        self.add_waiting_app();
        self.apply_expected();
        let problems = self.system.problems().or_fail("the problems");
        let is_adopted = |problem: &Problem| {
            problem.kind.as_str() == "instances_adopted" && problem.subject.name == "/shop/web"
        };
        assert!(!problems.iter().any(is_adopted), "{problems:#?}");
        self.follow_remedies("instances_adopted", "tepui app restart", "--no-wait");
        // It starts only on its own volume.
        self.create_app(&newer, "test -e");
        self.system.admin().run(&format!("tepui app scale {newer} 0 --force --no-wait"));
        self.expected.is_restored = false;
        self.converge();
        self.remove_waiting_app();
        self.back_up();
    }

    /// Creates an app that applies a command to a file in its persistent volume, and waits until that has succeeded.
    fn create_app(&self, name: &str, command: &str) {
        self.system.admin().run(&format!(
            "tepui app create --id={name} --cpus=0.01 --mem=32 --volume=data:/mnt,10MiB --no-wait \
             --command='{command} /mnt/{name} && touch /mnt/started && exec sleep 3600'"
        ));
        eventually("the newer app uses its volume", || {
            let volumes = self.system.volume_directories();
            volumes.iter().find_map(|volume| std::fs::remove_file(volume.join("started")).ok())
        });
    }

    fn running_tasks(&self) -> BTreeSet<String> {
        scan(&self.system).into_iter().map(|instance| instance.identity.task).collect()
    }

    /// Removes the agents again that were removed after the backup.
    fn remove_former_agents(&self) {
        eventually("all agents are back", || {
            (self.system.registered_agents().ok()?.len() > WORKERS).then_some(())
        });
        let agents = self.system.get_json("/mesos/slaves").or_fail("the agents");
        for former in agents["recovered_slaves"].as_array().into_iter().flatten() {
            let id = former["id"].as_str().or(former["id"]["value"].as_str()).or_fail("an agent's id");
            self.system.admin().run(&format!("tepui agents remove {id} --force"));
        }
    }

    /// The status names no missing hosts until each agent that has moved since the backup has reached the cluster service.
    fn wait_for_current_addresses(&self) {
        eventually("the cluster lists each agent at its current address", || {
            let listing = self.system.get_json("/cluster/hosts").ok()?;
            let hosts = listing.as_array()?;
            let is_listed = |address: String| hosts.iter().any(|host| host["address"] == address);
            self.system.agents.iter().all(|agent| is_listed(agent.network.ip.to_string())).then_some(())
        });
    }

    /// Runs the command with this beginning that each problem of a kind names.
    pub fn follow_remedies(&self, kind: &str, beginning: &str, flags: &str) {
        for problem in self
            .system
            .problems()
            .or_fail("the problems")
            .iter()
            .filter(|problem| problem.kind.as_str() == kind)
        {
            let command = problem.remedy.split('`').find(|part| part.starts_with(beginning));
            self.system.admin().run(&format!("{} {flags}", command.or_fail(&problem.remedy)));
        }
    }
}
