//! Hosts that leave, change or lose a disk, and the way back that the manual gives for each.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use integration::{FreshHost, OrFail, TestCommand, eventually};

use super::Run;
use super::cluster::{ADD_DEFAULT_ROUTE, MASTER_PORT, kill_service, wait_for_exit};
use super::plan::{Disk, Target};
use super::workloads::{App, DATABASE_VOLUME};

/// Distance of a new address from the highest one. It skips the site's spare hosts.
const ADDRESS_STEP: u32 = 3;
/// A network namespace outlives its host, so a reinstallation must remove the agent's rules.
const REMOVE_RULES: &str = "nft list tables | grep tepui | sed 's/^/delete /' | nft -f -";

impl Run {
    /// Lets a removed agent rejoin with its old volumes, and then restarts and kills the stateful apps.
    pub fn remove_and_rejoin(&mut self, agent: usize) {
        self.remove(agent);
        if self.expected.waiting.is_none() {
            // The hard case: Marathon first sees the old volume in the offers that the next restart asks for.
            self.wait_until_offers_are_suppressed();
        }
        self.rejoin_with_volumes(agent);
        self.expected.removed = None;
        self.expected.waiting = None;
        for disturb in [Run::restart, Run::kill_instance, Run::restart] {
            self.converge();
            self.add_waiting_app();
            App::STATEFUL.into_iter().for_each(|app| disturb(self, app));
        }
    }

    pub fn rejoin_with_volumes(&mut self, agent: usize) {
        let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
        let volumes =
            entries(self.system.volumes_of(agent).join("roles")).flat_map(|role| entries(role.path()));
        self.expected
            .returned_volumes
            .extend(volumes.filter_map(|volume| volume.file_name().into_string().ok()));
        self.join(agent);
    }

    /// The database waits for its named volume. A persistent volume is given up, so the archive starts on an empty one.
    /// From then on it must never return to the old one, whose lines stay on that host.
    fn expect_removal(&mut self, agent: usize) {
        if self.agent_of(Target::HostOf(App::Archive)) == agent {
            self.expected.give_up_volume(App::Archive);
        }
        if self.agent_of(Target::HostOf(App::Database)) == agent {
            self.expected.waiting = Some(App::Database);
        }
    }

    fn remove(&mut self, agent: usize) {
        self.expect_removal(agent);
        self.system.admin().run(&format!("tepui agents remove {} --force", self.system.hostnames[agent]));
        wait_for_exit(&self.system.agents[agent]);
        self.expected.removed = Some(agent);
        self.converge();
    }

    fn wait_until_offers_are_suppressed(&self) {
        eventually("Marathon suppresses offers", || {
            let metrics = self.system.get_json("/mesos/metrics/snapshot").ok()?;
            let is_flag = |key: &str| key.contains("/marathon/") && key.ends_with("/roles/shop/suppressed");
            let (_, suppressed) = metrics.as_object()?.iter().find(|(key, _)| is_flag(key))?;
            (suppressed.as_f64() == Some(1.0)).then_some(())
        });
    }

    /// Gives a host an unused address, as DHCP might.
    pub fn change_address(&mut self, agent: usize) {
        let highest = self.system.agents.iter().map(|host| host.network.ip).max().or_fail("a host");
        kill_service(&self.system.agents[agent]);
        let host = &mut self.system.agents[agent].network;
        host.ip = Ipv4Addr::from_bits(highest.to_bits() + ADDRESS_STEP);
        host.shell(&format!(
            "ip -4 address flush dev eth0; ip address add {}/24 dev eth0; {ADD_DEFAULT_ROUTE}",
            host.ip
        ));
        self.join(agent);
        self.restart_stateful_apps();
    }

    pub fn rename(&mut self, agent: usize) {
        self.system.hostnames[agent].push('x');
        self.kill_agent(agent);
        self.restart_stateful_apps();
    }

    /// Only a launch shows whether an app still finds its volume.
    fn restart_stateful_apps(&mut self) {
        self.converge();
        App::STATEFUL.into_iter().for_each(|app| self.restart(app));
    }

    /// Replaces a host by an empty one with its name and address. The database waits until its volume is given up.
    pub fn reinstall(&mut self, agent: usize) {
        self.expect_removal(agent);
        kill_service(&self.system.agents[agent]);
        if self.system.volumes_of(agent).exists() {
            self.system.take_disk(agent, Path::new(""));
        }
        let name = self.system.hostnames[agent].clone();
        self.system.agents[agent] = FreshHost::boot(self.system.agents[agent].network.clone(), &name);
        self.system.agents[agent].network.shell(REMOVE_RULES);
        if self.system.is_encrypted {
            self.system.agents[agent].start_wireguard();
        }
        self.system.admin().run(&format!("tepui agents remove {name} --force"));
        self.join(agent);
        self.converge();
        if let Some(app) = self.expected.waiting.take() {
            self.expected.give_up_volume(app);
            self.system.member.run(&format!("tepui volume forget {DATABASE_VOLUME}"));
            self.apply_expected();
        }
    }

    /// The database must wait for its disk, also after the agent has started without it.
    pub fn detach_disk(&mut self, disk: Disk) {
        let agent = self.agent_of(Target::HostOf(App::Database));
        let volumes = self.system.volumes_of(agent);
        let mut part = PathBuf::from("named");
        if let Disk::OneVolume = disk {
            let mut entries = fs::read_dir(volumes.join(&part)).or_fail("the named volumes").flatten();
            part.push(
                entries.find(|entry| entry.path().join("data/name").exists()).or_fail("a volume").file_name(),
            );
        }
        let mount_point = volumes.join(&part);
        let probe = self.delay_launch(agent);
        let detached = self.system.take_disk(agent, &part);
        fs::create_dir(&mount_point).or_fail("the mount point");
        if let Disk::OneVolume = disk {
            // Only the id tells this from the volume.
            fs::create_dir(mount_point.join("data")).or_fail("an empty data directory");
        }
        self.system.agents[agent].network.shell("nft delete table ip delay");
        let probe = probe.wait();
        assert!(
            probe.code != 0 && probe.stderr.contains(DATABASE_VOLUME),
            "a task got an empty volume: {probe:?}"
        );
        self.kill_instance(App::Database);
        self.expected.waiting = Some(App::Database);
        self.converge();
        self.kill_agent(agent);
        self.converge();
        fs::remove_dir_all(&mount_point).or_fail("the mount point");
        fs::rename(detached, &mount_point).or_fail("the disk");
        self.expected.waiting = None;
    }

    /// Sends a task with the database's volume on its way. From then on, only the agent can refuse it.
    fn delay_launch(&self, agent: usize) -> TestCommand {
        // Pings are short and pass, so the agent stays on offer until the launch blocks the connection.
        self.system.agents[agent].network.shell(&format!(
            "nft 'add table ip delay; add chain ip delay input {{ type filter hook input priority 0; }}; \
             add rule ip delay input ip length gt 300 tcp sport {MASTER_PORT} drop'"
        ));
        let image = self.system.image_dir();
        // Without a user, the first launch fails for another reason, and the master refuses the second.
        let probe = self.system.member.spawn(&format!(
            "tepui run --name=probe --user=root --cpus=0.01 --mem=32 -v data:/data oci:{} true",
            image.display()
        ));
        eventually("the master has launched the task", || {
            let tasks = self.system.get_json("/mesos/tasks?limit=1000").ok()?;
            let mut tasks = tasks["tasks"].as_array()?.iter();
            tasks.any(|task| task["name"] == "probe" && task["state"] == "TASK_STAGING").then_some(())
        });
        probe
    }

    /// Starts an agent on its own work directory with a new token.
    fn join(&mut self, agent: usize) {
        self.system.start_agent(agent, &self.system.site.join_command("agent"));
    }
}
