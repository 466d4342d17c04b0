//! A host with a disk of named volumes. Its tasks append a line and finish at once, except for writers, which run until
//! they are killed.

use std::collections::{BTreeMap, VecDeque};

use master::logic::LinkId;
use model::volumes::marks::{ExpectedMarks, MARKS_LABEL, Marking, is_reverted};
use model::volumes::{ExpectedVolumes, IDS_LABEL, read_label};
use model::{AgentId, Role, resources};
use wire::link::{self, from_agent, from_master};
use wire::v1;

/// The start of a writer's task id.
pub(super) const WRITER: &str = "writer";
/// The start of the id of a task without volumes, which never exits.
pub(super) const FILLER: &str = "filler";

#[derive(Default)]
struct Directory {
    id: String,
    replaces: Vec<String>,
    /// The token of its seal.
    seal: Option<String>,
    lines: u64,
    /// The run that has staged the data of its last install.
    receipt: Option<String>,
    mark: u64,
    /// Its lines and mark in the host's snapshot.
    snapshot: (u64, u64),
    /// Whether it was reverted, and no user has decided about it.
    is_old: bool,
}

#[derive(Default)]
pub(super) struct Host {
    pub id: Option<AgentId>,
    pub link: Option<LinkId>,
    pub inbox: VecDeque<from_master::Body>,
    pub outbox: VecDeque<from_agent::Body>,
    /// Whether it doesn't connect.
    pub is_down: bool,
    /// The number of hosts whose traffic it drops.
    pub fenced: usize,
    /// A defect: launches don't check marks.
    pub ignores_marks: bool,
    /// The memory that it registers with, in MB.
    pub memory: u32,
    writers: Vec<v1::Task>,
    fillers: Vec<v1::Task>,
    frameworks: Vec<v1::FrameworkInfo>,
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
            memory: 64_000,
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
            resources: resources::parse(&format!("cpus:64;mem:{}", self.memory), &Role::star())
                .expect("valid resources")
                .to_wire(),
            ..Default::default()
        });
        let version = "1.0.0".to_owned();
        let address = self.address.clone();
        let incarnation = self.incarnation.to_string();
        self.outbox.push_back(match self.id {
            Some(_) => {
                let tasks = [&self.writers[..], &self.fillers].concat();
                let frameworks = if tasks.is_empty() { Vec::new() } else { self.frameworks.clone() };
                link::Reregister {
                    version,
                    agent,
                    address,
                    incarnation,
                    tasks,
                    frameworks,
                    level: link::LEVEL,
                    ..Default::default()
                }
                .into()
            }
            None => link::Register {
                version,
                agent,
                address,
                incarnation,
                level: link::LEVEL,
                ..Default::default()
            }
            .into(),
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

    /// Removes a volume's directory by hand, so that no deletion is reported.
    pub fn remove_directory(&mut self, path: &str) {
        self.volumes.remove(path);
        self.report();
    }

    /// Adds a copy, as a restore or a move does.
    pub fn install(&mut self, path: &str, id: &str, lines: u64) {
        self.volumes.insert(path.to_owned(), Directory { id: id.to_owned(), lines, ..Directory::default() });
        self.report();
    }

    pub fn seal(&mut self, is_sealed: bool) {
        self.volumes.values_mut().for_each(|directory| directory.seal = is_sealed.then(String::new));
        self.report();
    }

    /// Returns the token, which an existing seal keeps.
    pub fn set_seal(&mut self, path: &str, number: u64) -> Option<String> {
        let token = self.volumes.get_mut(path)?.seal.get_or_insert(number.to_string()).clone();
        self.report();
        Some(token)
    }

    /// A volume's lines and seal.
    pub fn read(&self, path: &str) -> Option<(u64, Option<String>)> {
        self.volumes.get(path).map(|directory| (directory.lines, directory.seal.clone()))
    }

    /// Returns the id, which an existing volume keeps.
    pub fn replace_data(&mut self, path: &str, run: &str, number: u64, lines: u64) -> String {
        let id = self.volumes.get(path).map_or_else(|| format!("{number:012x}"), |old| old.id.clone());
        self.install(path, &id, lines);
        self.volumes.get_mut(path).expect("it was just installed").receipt = Some(run.to_owned());
        id
    }

    /// The id of a volume that has got its data from this run.
    pub fn find_installed(&self, path: &str, run: &str) -> Option<String> {
        let directory = self.volumes.get(path)?;
        (directory.receipt.as_deref() == Some(run)).then(|| directory.id.clone())
    }

    pub fn retire(&mut self, path: &str, id: &str) {
        if self.volumes.get(path).is_some_and(|directory| directory.id == id) {
            self.delete_volume();
        }
    }

    pub fn take_snapshot(&mut self) {
        for directory in self.volumes.values_mut() {
            directory.snapshot = (directory.lines, directory.mark);
        }
    }

    /// Its writers keep running, as with a snapshot of the memory.
    pub fn revert(&mut self) {
        for directory in self.volumes.values_mut() {
            (directory.lines, directory.mark) = directory.snapshot;
            directory.is_old = true;
        }
    }

    pub fn is_old(&self, path: &str) -> bool {
        self.volumes.get(path).is_some_and(|directory| directory.is_old)
    }

    /// Marks a backup, or a decision that leaves the volume with these lines.
    pub fn raise_mark(&mut self, path: &str, marking: &Marking, lines: u64) {
        let directory = self.volumes.get_mut(path).expect("the host has the volume");
        directory.mark = marking.next(path, Some(directory.mark));
        directory.lines = lines;
        directory.is_old = false;
        self.report();
    }

    pub fn writers(&self) -> &[v1::Task] {
        &self.writers
    }

    pub fn stop_writers(&mut self) {
        self.writers.clear();
    }

    /// Fails unless the volume has all lines that were written.
    pub fn add_line(&mut self, path: &str, written: &mut u64) -> Result<(), String> {
        let directory = self.volumes.get_mut(path).ok_or("the volume is gone")?;
        if directory.lines != *written {
            return Err(format!("{path} at {} has {} of {written} lines", self.address, directory.lines));
        }
        directory.lines += 1;
        *written += 1;
        Ok(())
    }

    fn report(&mut self) {
        let held = self.volumes.iter().map(|(path, directory)| link::HeldVolume {
            workloads: Vec::new(),
            path: path.clone(),
            id: directory.id.clone(),
            replaces: directory.replaces.clone(),
            is_sealed: directory.seal.is_some(),
            mark: Some(directory.mark),
            containers: u32::from(!self.writers.is_empty()),
            ..Default::default()
        });
        let report = link::HeldVolumes {
            volumes: held.collect(),
            deleted: self.deleted.clone(),
            ..Default::default()
        };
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
                if task.task_id.value.starts_with(FILLER) {
                    self.frameworks = Vec::from_iter(launch.framework.clone());
                    self.fillers.push(running(task));
                    return Ok(());
                }

                let has_started = self.append(task, lines)?;
                if has_started && task.task_id.value.starts_with(WRITER) {
                    self.frameworks = Vec::from_iter(launch.framework.clone());
                    self.writers.push(running(task));
                    self.report();
                } else {
                    self.report();
                    self.finish(&task.task_id.value);
                }
            }
            Some(from_master::Body::KillTask(kill)) => {
                self.writers.retain(|task| task.task_id.value != kill.task_id);
                self.finish(&kill.task_id);
                self.report();
            }
            Some(from_master::Body::Isolation(message)) => {
                self.fenced = message.fence.as_ref().map_or(self.fenced, |fence| fence.hosts.len());
            }
            Some(from_master::Body::ReconcileTasks(lost)) => {
                lost.task_ids.iter().for_each(|task| self.finish(task));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns whether the task has started.
    fn append(&mut self, task: &v1::TaskInfo, lines: &mut BTreeMap<String, u64>) -> Result<bool, String> {
        let path = &task.name;
        let expected = &read_label::<ExpectedVolumes>(task.labels.as_ref(), IDS_LABEL)[path];
        let id = expected.id.clone().expect("all volumes have ids");
        let found = self.volumes.get(path);
        if self.checks_ids
            && !expected.is_new
            && found.is_none_or(|found| found.id != id || found.seal.is_some())
        {
            return Ok(false);
        }
        let marks: ExpectedMarks = read_label(task.labels.as_ref(), MARKS_LABEL);
        if !self.ignores_marks && is_reverted(marks.get(path).copied(), found.map(|found| found.mark)) {
            return Ok(false);
        }

        let directory = self.volumes.entry(path.clone()).or_insert(Directory { id, ..Directory::default() });
        directory.replaces.clone_from(&expected.replaces);
        // A writer's lines are added by its test.
        if !task.task_id.value.starts_with(WRITER) {
            self.add_line(path, lines.entry(path.clone()).or_default())
                .map_err(|why| format!("{why}: {expected:?}"))?;
        }
        Ok(true)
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

fn running(task: &v1::TaskInfo) -> v1::Task {
    let v1::TaskInfo { name, task_id, agent_id, resources, labels, container, .. } = task.clone();
    v1::Task {
        name,
        task_id,
        framework_id: v1::FrameworkId { value: super::FRAMEWORK.to_owned() },
        agent_id,
        state: v1::TaskState::TaskRunning.into(),
        resources,
        labels,
        container: container.map(Box::new),
        ..Default::default()
    }
}
