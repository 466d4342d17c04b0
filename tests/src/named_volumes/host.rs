//! A host with a disk of named volumes. Its tasks append a line and finish at once.

use std::collections::{BTreeMap, VecDeque};

use master::logic::LinkId;
use model::volumes::{ExpectedVolumes, IDS_LABEL, read_label};
use model::{AgentId, Role, resources};
use wire::link::{self, from_agent, from_master};
use wire::v1;

#[derive(Default)]
struct Directory {
    id: String,
    replaces: Vec<String>,
    is_sealed: bool,
    lines: u64,
}

#[derive(Default)]
pub(super) struct Host {
    pub id: Option<AgentId>,
    pub link: Option<LinkId>,
    pub inbox: VecDeque<from_master::Body>,
    pub outbox: VecDeque<from_agent::Body>,
    /// Whether it doesn't connect.
    pub is_down: bool,
    name: String,
    address: String,
    incarnation: u64,
    is_registered: bool,
    checks_ids: bool,
    volumes: BTreeMap<String, Directory>,
    /// The volumes on the disk that is not mounted.
    unmounted: BTreeMap<String, Directory>,
    deleted: Vec<String>,
}

impl Host {
    /// All hosts begin with the same name.
    pub fn new(index: usize, checks_ids: bool) -> Host {
        Host {
            name: "debian".to_owned(),
            address: format!("10.0.0.{}:5051", index + 1),
            checks_ids,
            ..Host::default()
        }
    }

    pub fn is_idle(&self) -> bool {
        self.is_down || self.is_registered && self.inbox.is_empty() && self.outbox.is_empty()
    }

    pub fn has(&self, path: &str) -> bool {
        self.volumes.contains_key(path)
    }

    pub fn connect(&mut self, link: LinkId) {
        if self.link.is_some() || self.is_down {
            return;
        }
        self.link = Some(link);
        let agent = Some(v1::AgentInfo {
            id: self.id.as_ref().map(Into::into),
            hostname: self.name.clone(),
            resources: resources::parse("cpus:64;mem:64000", &Role::star())
                .expect("valid resources")
                .to_wire(),
            ..Default::default()
        });
        let version = "1.0.0".to_owned();
        let address = self.address.clone();
        let incarnation = self.incarnation.to_string();
        self.outbox.push_back(match self.id {
            Some(_) => link::Reregister { version, agent, address, incarnation, ..Default::default() }.into(),
            None => link::Register { version, agent, address, incarnation, ..Default::default() }.into(),
        });
    }

    pub fn disconnect(&mut self) -> Option<LinkId> {
        self.is_registered = false;
        self.inbox.clear();
        self.outbox.clear();
        self.link.take()
    }

    /// Renames or readdresses the host, or drops its agent id, with or without the data.
    pub fn change_identity(&mut self, choice: usize, number: u64) {
        self.incarnation = number;
        match choice {
            0 => self.name = format!("host{number}"),
            1 => self.address = format!("10.1.{}.{}:5051", number / 250 % 250, number % 250 + 1),
            2 => self.id = None,
            _ => {
                self.id = None;
                self.volumes.clear();
                self.unmounted.clear();
            }
        }
    }

    pub fn mount(&mut self, is_mounted: bool) {
        if is_mounted {
            self.volumes.append(&mut self.unmounted);
            self.report();
        } else {
            // The agent notices it at its next launch or registration.
            self.unmounted.append(&mut self.volumes);
        }
    }

    pub fn delete_volume(&mut self) -> Option<String> {
        let (path, directory) = self.volumes.pop_first()?;
        self.deleted.push(directory.id);
        self.report();
        Some(path)
    }

    /// Adds a copy, as a restore or a move does.
    pub fn install(&mut self, path: &str, id: &str, lines: u64) {
        self.volumes.insert(path.to_owned(), Directory { id: id.to_owned(), lines, ..Directory::default() });
        self.report();
    }

    pub fn seal(&mut self, is_sealed: bool) {
        self.volumes.values_mut().for_each(|directory| directory.is_sealed = is_sealed);
        self.report();
    }

    fn report(&mut self) {
        let held = self.volumes.iter().map(|(path, directory)| link::HeldVolume {
            path: path.clone(),
            id: directory.id.clone(),
            replaces: directory.replaces.clone(),
            is_sealed: directory.is_sealed,
            ..Default::default()
        });
        let report =
            link::HeldVolumes { volumes: held.collect(), deleted: self.deleted.clone(), has_trash: false };
        if self.is_registered {
            self.outbox.push_back(report.into());
        }
    }

    /// Handles the next message. `lines` are those that each volume must have.
    pub fn receive(&mut self, lines: &mut BTreeMap<String, u64>) -> Result<(), String> {
        match self.inbox.pop_front() {
            Some(from_master::Body::Registered(registered)) => {
                self.id = Some(AgentId::new(registered.agent_id));
                self.is_registered = true;
                self.report();
            }
            Some(from_master::Body::RunTask(launch)) => {
                let task = launch.task.as_ref().expect("a launch has a task");
                self.append(task, lines)?;
                self.report();
                self.finish(&task.task_id.value);
            }
            Some(from_master::Body::ReconcileTasks(lost)) => {
                lost.task_ids.iter().for_each(|task| self.finish(task));
            }
            _ => {}
        }
        Ok(())
    }

    fn append(&mut self, task: &v1::TaskInfo, lines: &mut BTreeMap<String, u64>) -> Result<(), String> {
        let path = &task.name;
        let expected = &read_label::<ExpectedVolumes>(task.labels.as_ref(), IDS_LABEL)[path];
        let id = expected.id.clone().expect("all volumes have ids");
        if self.checks_ids && !expected.is_new && self.volumes.get(path).is_none_or(|found| found.id != id) {
            return Ok(());
        }
        let directory = self.volumes.entry(path.clone()).or_insert(Directory { id, ..Directory::default() });
        directory.replaces.clone_from(&expected.replaces);
        let written = lines.entry(path.clone()).or_default();
        if directory.lines != *written {
            return Err(format!(
                "{path} at {} has {} of {written} lines: {expected:?}",
                self.address, directory.lines
            ));
        }
        directory.lines += 1;
        *written += 1;
        Ok(())
    }

    fn finish(&mut self, task: &str) {
        let state = v1::TaskState::TaskFinished.into();
        let status = Some(v1::TaskStatus {
            task_id: v1::TaskId { value: task.to_owned() },
            agent_id: self.id.as_ref().map(Into::into),
            state,
            uuid: Some(vec![1; 16].into()),
            ..Default::default()
        });
        let framework_id = super::FRAMEWORK.to_owned();
        self.outbox.push_back(
            link::Status { framework_id, status, latest_state: state, ..Default::default() }.into(),
        );
    }
}
